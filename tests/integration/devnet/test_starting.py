"""A devnet that cannot start says why, and one that starts does not disturb another."""

import json
import os
import shlex
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from sequencer.testing import Devnet, DevnetError, ledger
from tests.support.devnet import COMMAND_TIMEOUT_SECONDS, start_devnet
from tests.support.geth import needs_geth
from tests.support.tools import needs_engine

pytestmark = pytest.mark.release

FAILING_CLIENT = "print('Reading ' + 'the genesis.', flush=True); raise SystemExit('The genesis ' + 'is damaged.')"
"""The strings are split, so that an error which only repeats the command does not contain them."""
SILENT_CLIENT = "import time; print('Loading ' + 'the state.', flush=True); time.sleep(600)"
UNREACHABLE_CLIENT = "print('listening on http://127.0.0.1:1', flush=True)"
COMMAND_WITH_TIMEOUT = (
    "import sys; from sequencer.cli.main import main; from sequencer.testing.devnet import process; "
    "process.READY_TIMEOUT_SECONDS = int(sys.argv[1]); sys.exit(main(sys.argv[2:]))"
)


def make_command(source: str) -> str:
    return shlex.join([sys.executable, "-c", source])


def fail_to_start(directory: Path, rollups: str, *options: str, ready_seconds: int = 60) -> str:
    """Return the error of a devnet, which must name no log and nothing in its temporary `directory`."""
    arguments = ["devnet", "--validators", "1", "--port", "0", "--rollups", rollups, *options]
    result = subprocess.run(
        [sys.executable, "-c", COMMAND_WITH_TIMEOUT, str(ready_seconds), *arguments],
        env={**os.environ, "TMPDIR": str(directory)},
        capture_output=True,
        text=True,
        timeout=COMMAND_TIMEOUT_SECONDS,
        check=False,
    )
    assert result.returncode == 2, result.stderr
    assert str(directory) not in result.stderr
    assert ".log" not in result.stderr
    assert "config.toml" not in result.stderr
    return result.stderr


@pytest.mark.parametrize(
    ("source", "last_lines"),
    [(FAILING_CLIENT, "Reading the genesis.\n    The genesis is damaged."), (UNREACHABLE_CLIENT, "listening on")],
    ids=["exits", "does not listen"],
)
def test_failing_client_ends_the_devnet_although_another_is_still_starting(
    source: str, last_lines: str, tmp_path: Path
) -> None:
    clients = ["--client", f"slow={make_command(SILENT_CLIENT)}", "--client", f"book={make_command(source)}"]
    error = fail_to_start(tmp_path, "slow:client:executors=1,book:client:executors=1", *clients)
    assert error.startswith("error: book-0: the client failed to start: ")
    assert last_lines in error.partition("last log lines of the client:")[2]


@pytest.mark.parametrize("options", [[], ["--client", "book=no-such-program"]])
def test_missing_client_is_reported_under_the_option_that_names_it(options: list[str], tmp_path: Path) -> None:
    assert fail_to_start(tmp_path, "book:client:executors=1", *options).startswith("error: --client")


def test_attached_script_also_avoids_a_byzantine_node(tmp_path: Path) -> None:
    with start_devnet(tmp_path, "--validators", "1", "--misbehave", "gamma-0=false_attestations") as devnet:
        ready_file = tmp_path / "attached.json"
        ready_file.write_text(json.dumps(devnet.ready))
        assert Devnet.attach(ready_file).list_urls() == [devnet.ready["validators"][0]["rpc"]]


def test_client_that_never_listens_is_quoted_after_the_timeout(tmp_path: Path) -> None:
    client = f"book={make_command(SILENT_CLIENT)}"
    error = fail_to_start(tmp_path, "book:client:executors=1", "--client", client, ready_seconds=15)
    assert "the network is not ready after 15 s: book-0 " in error
    assert error.endswith("Loading the state.\n")


@needs_engine
@needs_geth
def test_geth_that_refuses_its_genesis_ends_the_devnet(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    broken_geth = tmp_path / "geth"
    refusal = 'case "$*" in *" init "*) echo "Fatal: bad genesis" >&2; exit 1;; esac'
    broken_geth.write_text(f'#!/bin/sh\n{refusal}\nexec "{shutil.which("geth")}" "$@"\n')
    broken_geth.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}{os.pathsep}{os.environ['PATH']}")
    error = fail_to_start(tmp_path, "outer:geth:executors=1")
    assert error.startswith("error: outer-0: the client failed to start: ")
    assert error.endswith("last log lines of the client:\n    Fatal: bad genesis\n")


def test_script_gets_the_last_lines_of_a_failing_client() -> None:
    devnet = Devnet(1, "alpha,book:client:executors=1", clients={"book": make_command(FAILING_CLIENT)})
    with pytest.raises(DevnetError, match=r"Reading the genesis\.\n +The genesis is damaged") as failure, devnet:
        pass
    assert "sequencer-devnet-" not in str(failure.value)


def test_home_is_resumed_with_a_corrected_client_and_refuses_a_broken_one_again(tmp_path: Path) -> None:
    home = ["--home", str(tmp_path / "net")]
    broken = ["--client", f"book={make_command(FAILING_CLIENT)}"]
    for _ in range(2):
        assert "is damaged" in fail_to_start(tmp_path, "book:client:executors=1", *home, *broken)
        with start_devnet(tmp_path, *home, "--client", f"book={ledger.COMMAND}") as devnet:
            assert devnet.stop(signal.SIGINT) == 0


def test_second_devnet_on_a_running_home_is_refused_and_changes_nothing(tmp_path: Path) -> None:
    home = tmp_path / "net"
    with start_devnet(tmp_path, "--validators", "1", "--rollups", "alpha", "--home", str(home)) as devnet:
        for options in ([], ["--full-nodes", "1"], ["--validators", "2"]):
            second = devnet.run("devnet", "--home", str(home), *options)
            assert second.returncode == 2
            assert second.stderr.startswith(f"error: a devnet is already running in {home}; ")
        assert not (home / "full0").exists()
        assert devnet.run_json("status")["network_id"] == devnet.ready["network_id"]


def test_devnet_of_a_script_does_not_take_over_the_commands(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))
    with start_devnet(tmp_path, "--validators", "1", "--rollups", "mine") as own, Devnet(1, "scripted") as scripted:
        assert own.run_json("status")["network_id"] == own.ready["network_id"]
        assert Devnet.attach().ready["network_id"] == own.ready["network_id"]
        chosen = own.run_json("status", "--rpc", scripted.get_url("val0"))
        assert chosen["network_id"] == scripted.ready["network_id"]
