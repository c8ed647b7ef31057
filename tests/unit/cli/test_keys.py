"""The `keys` commands."""

from __future__ import annotations

import io
import json
from pathlib import Path

import pytest

from sequencer.cli.main import main
from sequencer.keys import read_key
from sequencer.sdk import Account


@pytest.fixture(autouse=True)
def _keyring(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SEQUENCER_KEYRING", str(tmp_path))


@pytest.mark.parametrize("name", ["erin", "../erin", "0x12", ""])
def test_taken_or_invalid_name_changes_nothing(tmp_path: Path, name: str) -> None:
    assert main(["keys", "new", "erin"]) == 0
    before = {path: path.read_bytes() for path in tmp_path.iterdir()}
    assert main(["keys", "new", name]) == 2
    assert {path: path.read_bytes() for path in tmp_path.iterdir()} == before


def test_imported_keys_are_listed_without_their_passphrase(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    seed = bytes(range(32))
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(f"0x{seed.hex()}\n".encode())))
    assert main(["keys", "import", "plain"]) == 0
    monkeypatch.setenv("SEQUENCER_PASSPHRASE", "secret")
    assert main(["keys", "import", "locked", str(tmp_path / "plain.pem")]) == 0
    monkeypatch.delenv("SEQUENCER_PASSPHRASE")
    assert "ENCRYPTED" in (tmp_path / "locked.pem").read_text()
    assert read_key(tmp_path / "locked.pem", b"secret") == seed
    assert main(["keys", "list", "--json"]) == 0
    keys = json.loads(capsys.readouterr().out.splitlines()[-1])["keys"]
    address = "0x" + Account(seed).address.hex()
    assert {key["name"]: key["address"] for key in keys} == {"locked": address, "plain": address}
