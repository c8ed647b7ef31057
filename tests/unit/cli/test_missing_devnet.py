"""A command that finds no node says how to start a devnet, unless the user has named a node."""

import json
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from sequencer.api.discovery import make_discovery_path
from sequencer.cli.main import main
from sequencer.testing.devnet.ready import publish
from tests.support.repository import ROOT

SWAP = str(ROOT / "docs/examples/bundles/swap.json")


@pytest.fixture(autouse=True)
def default_url(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    """Hide all devnets, and move the default URL to a port that refuses connections."""
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))
    monkeypatch.delenv("SEQUENCER_RPC", raising=False)
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        url = f"http://127.0.0.1:{reserved.getsockname()[1]}"
        for module in ("common", "testing.workloads"):
            monkeypatch.setattr(f"sequencer.cli.{module}.DEFAULT_RPC_URL", url)
        yield url


@pytest.mark.parametrize(
    "arguments",
    [
        ["status"],
        ["account", "balance", "alice"],
        ["load"],
        ["bundle", "send", SWAP],
        ["bundle", "trace", "0x1234abcd"],
        ["query", "validators"],
        ["rollup", "list"],
        ["example", "swap"],
        ["fault", "list"],
    ],
    ids=lambda arguments: " ".join(arguments[:2]),
)
def test_command_without_a_devnet_says_how_to_start_one(
    arguments: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    assert main([*arguments, "--json"]) == 2
    output = capsys.readouterr()
    assert json.loads(output.out)["error"] == "no_devnet"
    assert "start one with `sequencer devnet`" in output.err


def test_named_node_is_reported_as_unreachable_even_at_the_default_url(
    default_url: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["status", "--rpc", default_url]) == 2
    assert capsys.readouterr().err.startswith(f"error: {default_url}/: ")
    monkeypatch.setenv("SEQUENCER_RPC", default_url)
    assert main(["status"]) == 2
    assert capsys.readouterr().err.startswith(f"error: {default_url}/: ")


def test_load_goes_to_the_node_that_the_environment_names(
    default_url: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("SEQUENCER_RPC", f"{default_url}/mine")
    assert main(["load"]) == 2
    assert f"{default_url}/mine" in capsys.readouterr().err


def test_dead_node_of_a_running_devnet_is_reported_by_name(
    default_url: str, capsys: pytest.CaptureFixture[str]
) -> None:
    publish(make_discovery_path(), {"validators": [{"name": "val0", "rpc": default_url}]})
    assert main(["status"]) == 2
    assert capsys.readouterr().err.startswith(f"error: val0 ({default_url}): ")
