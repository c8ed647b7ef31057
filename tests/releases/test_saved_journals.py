"""Each paying command finds the journal that an earlier release has left open, and continues its payment."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from sequencer.cli.sending.payments import Payment
from sequencer.protocol.chain.genesis import Genesis
from sequencer.sdk.sending.journal import read_journal
from sequencer.testing import Devnet
from tests.releases.record_journals import COMMANDS, OPTIONS, make_cell, run_line
from tests.support.sending.ways import ROLLUPS, Cell
from tests.support.tools import needs_engine

pytestmark = [
    needs_engine,
    pytest.mark.parametrize("file", sorted(Path(__file__).parent.glob("journals-*.json")), ids=lambda path: path.stem),
]


def read_journals(file: Path, *, of_bridge: bool) -> dict[str, dict[str, str]]:
    return {
        line: saved for line, saved in json.loads(file.read_text()).items() if line.startswith("bridge") == of_bridge
    }


@contextmanager
def start_devnet(journals: dict[str, dict[str, str]]) -> Iterator[Devnet]:
    """Start a devnet with the id of the journals' network, which an upgrade would have kept.

    That is also its genesis hash, because an upgraded network accepts the evidence that was signed under it (K3).
    """
    (network_id,) = {Path(saved["path"]).parts[1] for saved in journals.values()}
    with pytest.MonkeyPatch.context() as patch:
        for name in ("network_id", "hash"):
            patch.setattr(Genesis, name, property(lambda _: bytes.fromhex(network_id)))
        with Devnet(1, ROLLUPS, options=OPTIONS, time="virtual", seed=1, strict=False) as devnet:
            yield devnet


def restore(cell: Cell, saved: dict[str, str]) -> list[str]:
    """Write a saved journal, and return the ids in it."""
    (path := cell.directory / saved["path"]).parent.mkdir(parents=True)
    path.write_text(saved["text"])
    return ["0x" + signed.id.hex() for versions in read_journal(path).actions.values() for signed in versions]


def test_command_continues_its_journal_and_pays_once(file: Path, tmp_path: Path, capsys) -> None:
    journals = read_journals(file, of_bridge=False)
    with start_devnet(journals) as devnet:
        for line, saved in journals.items():
            cell, way = make_cell(devnet, tmp_path, line), COMMANDS.get(line)
            if way is not None:
                cell.fund(way)
            (item_id,) = restore(cell, saved)
            code = run_line(cell, line)
            errors = capsys.readouterr().err
            assert f"continuing an earlier run with transaction {item_id}" in errors, line
            assert (code, cell.list_journals()) == (int(way is not None and way.status == "aborted"), []), errors
            assert way is None or way.count_payments(cell) == 1, line


def test_command_of_the_bridge_opens_its_journal(file: Path, tmp_path: Path, capsys, monkeypatch) -> None:
    open_file = Payment.open_file

    def open_and_interrupt(payment: Payment, path: Path) -> None:
        open_file(payment, path)
        raise KeyboardInterrupt  # Going on would need an L1, as in `test_saved_files.py`.

    monkeypatch.setattr(Payment, "open_file", open_and_interrupt)
    journals = read_journals(file, of_bridge=True)
    with start_devnet(journals) as devnet:
        monkeypatch.setenv("SEQUENCER_L1_URL", devnet.get_url("val0"))
        for line, saved in journals.items():
            cell = make_cell(devnet, tmp_path, line)
            ids = restore(cell, saved)
            assert run_line(cell, line, "--json") == 3, line
            assert json.loads(capsys.readouterr().out.splitlines()[-1])["transactions"] == ids, line
