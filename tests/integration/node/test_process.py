"""Startup errors and shutdown of a node that runs as a separate process."""

import json
import os
import select
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from sequencer.api.keys import PASSPHRASE_VARIABLE, write_key
from sequencer.cli.main import main
from sequencer.node.genesis.files import write_homes
from sequencer.testing.devnet.configs import make_configs
from sequencer.testing.devnet.network import DevnetConfig, generate_network
from sequencer.testing.devnet.ports import find_free_addresses

STDIN_CLOSED = b"sequencer: val0 stopped: standard input was closed\n"


@pytest.fixture
def home(tmp_path: Path) -> Path:
    network = generate_network(DevnetConfig(1, "alpha", None))
    write_homes(network, tmp_path, make_configs(network))
    return tmp_path / "val0"


@pytest.fixture
def process(home: Path) -> Iterator[subprocess.Popen[bytes]]:
    with start(home, [*make_command(home), "--stop-when-stdin-closes"]) as running:
        assert running.stdout is not None
        line = running.stdout.readline()
        assert b"http" in line, line
        yield running
        running.kill()


def make_command(home: Path) -> list[str]:
    return [sys.executable, "-m", "sequencer", "node", "--home", str(home), "--json"]


@contextmanager
def start(home: Path, command: list[str] | None = None) -> Iterator[subprocess.Popen[bytes]]:
    """Start a node, and wait for its exit when the block ends. Kill it if the block fails."""
    command = command or make_command(home)
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        try:
            yield process
        except BaseException:
            process.kill()
            raise


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT, signal.SIGHUP], ids=lambda number: number.name)
def test_stop_signal_exits_with_status_0_and_is_logged(
    process: subprocess.Popen[bytes], number: signal.Signals, home: Path
) -> None:
    os.kill(process.pid, number)
    assert process.wait(30) == 0
    assert process.stderr is not None
    assert process.stderr.read().decode() == f"sequencer: val0 stopped: received {number.name}\n"
    last = json.loads((home / "events.jsonl").read_text().splitlines()[-1])
    assert (last["event"], last["cause"], last["reason"]) == ("stopped", "requested", f"received {number.name}")


def test_node_started_with_nohup_survives_sighup_and_prints_its_stack_on_sigusr1(home: Path) -> None:
    with start(home, ["nohup", *make_command(home)]) as process:
        assert process.stdout is not None
        assert process.stderr is not None
        assert b"http" in process.stdout.readline()
        process.send_signal(signal.SIGHUP)
        process.send_signal(signal.SIGUSR1)
        assert any(b"run_process" in line for line in process.stderr)
        process.terminate()
        assert process.wait(30) == 0  # A second stop signal would give 1.


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT], ids=lambda number: number.name)
def test_signals_during_startup_have_their_usual_effect(home: Path, number: signal.Signals) -> None:
    os.mkfifo(pipe := home / "passphrase")  # Reading it blocks the startup.
    with start(home, [*make_command(home), "--passphrase-file", str(pipe)]) as process, pipe.open("wb"):
        assert process.stderr is not None
        while not select.select([process.stderr], [], [], 0.2)[0]:  # A signal just before the read does not end it.
            process.send_signal(signal.SIGUSR1)
        assert any(b"read_passphrase" in line for line in process.stderr)
        process.send_signal(number)
    assert process.returncode == 0


def test_watched_stdin_that_was_never_open_stops_the_node(home: Path) -> None:
    with start(home, ["sh", "-c", 'exec "$@" <&-', "sh", *make_command(home), "--stop-when-stdin-closes"]) as process:
        assert (process.communicate(timeout=60)[1], process.returncode) == (STDIN_CLOSED, 0)


def test_closed_stdin_exits_with_status_0_and_says_so(process: subprocess.Popen[bytes]) -> None:
    """A node must not outlive a supervisor that was killed."""
    assert process.stdin is not None
    process.stdin.close()
    assert process.wait(30) == 0
    assert process.stderr is not None
    assert process.stderr.read() == STDIN_CLOSED


def test_second_process_on_the_same_home_exits_2_and_names_the_first(
    process: subprocess.Popen[bytes], home: Path
) -> None:
    with start(home) as second:
        output, errors = second.communicate(timeout=30)
    assert second.returncode == 2
    assert b" %d" % process.pid in errors
    assert json.loads(output)["error"] == "failed"
    assert process.poll() is None


def test_node_command_prints_its_address_and_stops_on_sigterm(home: Path) -> None:
    with start(home) as running:
        assert running.stdout is not None
        assert json.loads(running.stdout.readline())["rpc"].startswith("http://127.0.0.1:")
        os.kill(running.pid, signal.SIGTERM)
        assert running.wait(30) == 0


def test_production_node_imports_no_test_tools(home: Path) -> None:
    command = [sys.executable, "-X", "importtime", "-m", "sequencer", "node", "--home", str(home), "--json"]
    result = subprocess.run(
        [*command, "--stop-when-stdin-closes"], input="", capture_output=True, text=True, timeout=60, check=True
    )
    assert " sequencer.node.node\n" in result.stderr
    assert "sequencer.testing" not in result.stderr


def test_key_that_does_not_match_the_genesis_prevents_startup(home: Path) -> None:
    write_key(home / "keys" / "consensus.pem", bytes(32))
    with start(home) as rejected:
        output, errors = rejected.communicate(timeout=30)
    assert (rejected.returncode, json.loads(output)["error"]) == (2, "key_mismatch")
    assert b"keys/consensus.pem" in errors


def test_encrypted_home_starts_only_with_its_passphrase(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    port = find_free_addresses(1, width=4)[0].port
    monkeypatch.setenv(PASSPHRASE_VARIABLE, "secret")
    assert main(["init", "--home", str(tmp_path / "net"), "--validators", f"a=127.0.0.1:{port}"]) == 0
    home = tmp_path / "net" / "a"

    monkeypatch.delenv(PASSPHRASE_VARIABLE)
    with start(home) as locked:
        assert json.loads(locked.communicate(timeout=30)[0])["error"] == "passphrase_required"

    (tmp_path / "passphrase").write_text("secret")
    options = ["--home", str(home), "--json", "--passphrase-file", str(tmp_path / "passphrase")]
    with start(home, [sys.executable, "-m", "sequencer", "node", *options, "--stop-when-stdin-closes"]) as running:
        assert running.stdout is not None
        assert json.loads(running.stdout.readline())["event"] == "listening"
    assert running.returncode == 0


def test_D1_validator_without_a_vote_log_warns_on_stderr(home: Path) -> None:
    for file in (home / "votes").iterdir():
        file.unlink()
    with start(home) as running:
        assert running.stdout is not None
        running.stdout.readline()
        os.kill(running.pid, signal.SIGTERM)
        _, errors = running.communicate(timeout=60)
    assert b"observer" in errors
    assert b"vote log" in errors
