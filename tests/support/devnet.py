"""Run a devnet and commands for end-to-end tests, in virtual time or as subprocesses."""

import io
import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager, redirect_stderr, redirect_stdout
from pathlib import Path
from typing import Any

import psutil
import pytest

from sequencer.api.discovery import make_discovery_path
from sequencer.cli.main import main
from sequencer.protocol.parameters import Parameters
from sequencer.testing import Devnet, wait_until
from sequencer.testing.devnet.ready import publish
from sequencer.testing.rpc import call_batch

SHORT_RETENTION = "--retain 8 --set storage.retain_empty_heights=0"
INIT_TIMING = [
    f"--param={name}={getattr(Parameters(), name)}"
    for name in (
        "view_timeout_base_ms",
        "max_view_timeout_ms",
        "pace_ms",
        "batch_interval_ms",
        "have_interval_ms",
        "fetch_retry_ms",
    )
]
"""The options that give a devnet the timing of a network that `sequencer init` has made."""
STOP_TIMEOUT_SECONDS = 60
COMMAND_TIMEOUT_SECONDS = 90
LOG_LINES = 30


def run_cli(devnet: Devnet, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Run a command in this process, so that it can reach a virtual devnet. It connects to `devnet` by default."""
    with (
        pytest.MonkeyPatch.context() as patch,
        redirect_stdout(io.StringIO()) as output,
        redirect_stderr(io.StringIO()) as errors,
    ):
        patch.setenv("XDG_RUNTIME_DIR", str(devnet.directory))
        discovery_file = make_discovery_path()
        publish(discovery_file, devnet.ready)
        status = main(arguments)
        discovery_file.unlink()
    return subprocess.CompletedProcess(arguments, status, output.getvalue(), errors.getvalue())


def run_json(devnet: Devnet, *arguments: str) -> dict[str, Any]:
    """Run a command with --json as `run_cli` does, and return its result."""
    return _read_result(run_cli(devnet, *arguments, "--json"))


def _read_result(command: subprocess.CompletedProcess[str]) -> dict[str, Any]:
    assert command.returncode == 0, command.stderr + command.stdout
    return dict(json.loads(command.stdout.splitlines()[-1]))


class DevnetProcess:
    """A `sequencer devnet --json` process. The constructor blocks until the network is ready."""

    def __init__(self, directory: Path, *arguments: str) -> None:
        self.environment = {**os.environ, "XDG_RUNTIME_DIR": str(directory), "NO_COLOR": "1"}
        self.ready_file = directory / "ready.json"
        self.errors = (directory / "stderr.txt").open("w+")
        options = (
            "--json",
            "--port",
            "0",
            "--set",
            "storage.durability=os",
            "--ready-file",
            str(self.ready_file),
            *arguments,
        )
        self.process = subprocess.Popen(
            [sys.executable, "-m", "sequencer", "devnet", *options],
            stdout=subprocess.PIPE,
            stderr=self.errors,
            stdin=subprocess.DEVNULL,
            env=self.environment,
            start_new_session=True,
            text=True,
        )
        with ExitStack() as on_failure:
            on_failure.callback(self.close)
            self.ready = self.wait_for_event("ready")
            on_failure.pop_all()
        entries = (*self.ready["validators"], *self.ready["executors"], *self.ready["full_nodes"])
        self.nodes = [psutil.Process(entry["pid"]) for entry in entries]

    def wait_for_event(self, name: str) -> dict[str, Any]:
        """Read output until an event with this name arrives, and return it."""
        assert self.process.stdout is not None
        for line in self.process.stdout:
            event = dict(json.loads(line))
            assert "event" in event, f"the devnet reported an error instead of {name!r}: {line}"
            if event["event"] == name:
                return event
        raise AssertionError(f"ended without {name!r}: {self.read_errors()}")

    def read_errors(self) -> str:
        """Return the devnet's stderr so far."""
        self.errors.flush()
        return Path(self.errors.name).read_text()

    def print_logs(self) -> None:
        """Print the state of each node's first process and the end of its log, which has the traceback of a crash."""
        for entry in (*self.ready["validators"], *self.ready["executors"], *self.ready["full_nodes"]):
            state = "running" if psutil.pid_exists(entry["pid"]) else "EXITED"
            log = Path(entry["home"]) / "node.log"
            lines = log.read_text(errors="replace").splitlines() if log.exists() else []
            print(f"--- {entry['name']} ({state})", *lines[-LOG_LINES:], sep="\n")

    def stop(self, number: signal.Signals) -> int:
        """Signal only the parent process and return its exit code."""
        self.process.send_signal(number)
        return self.process.wait(STOP_TIMEOUT_SECONDS)

    def wait_for_orphans(self) -> list[psutil.Process]:
        """Wait for the nodes to exit and return any that outlive the timeout."""
        _, alive = psutil.wait_procs(self.nodes, timeout=STOP_TIMEOUT_SECONDS)
        return list(alive)

    def run(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        """Run a CLI command, which connects to this devnet by default."""
        return subprocess.run(
            [sys.executable, "-m", "sequencer", *arguments],
            env=self.environment,
            capture_output=True,
            text=True,
            timeout=COMMAND_TIMEOUT_SECONDS,
            check=False,
        )

    def run_json(self, *arguments: str) -> dict[str, Any]:
        """Run a command with --json and return its result."""
        return _read_result(self.run(*arguments, "--json"))

    @staticmethod
    def call(url: str, method: str, **parameters: object) -> Any:
        """Return the result of one RPC method, without the SDK."""
        return call_batch(url, method, [parameters], COMMAND_TIMEOUT_SECONDS)[0]["result"]

    def close(self) -> None:
        """Kill the devnet and any remaining nodes."""
        self.process.kill()
        self.process.wait()
        for node in getattr(self, "nodes", []):
            if node.is_running():
                node.kill()
        if self.process.stdout is not None:
            self.process.stdout.close()
        self.errors.close()


@contextmanager
def start_devnet(directory: Path, *arguments: str) -> Iterator[DevnetProcess]:
    """Start a devnet and kill it when the block exits. If the block fails, print the nodes' logs."""
    devnet = DevnetProcess(directory, *arguments)
    try:
        yield devnet
    except BaseException:
        devnet.print_logs()
        raise
    finally:
        devnet.close()


def restart_with_settings(devnet: Devnet, settings: Mapping[str, object]) -> None:
    """Change the settings of every node, restart them, and wait until they execute new blocks."""
    for name in devnet.nodes:
        for setting, value in settings.items():
            devnet.change_setting(name, setting, value)
        devnet.restart(name)
    devnet.wait_for_height(devnet.nodes, max(_read_status(devnet, "height")) + 3, 120)


def wait_for_pruning(devnet: Devnet) -> None:
    """Wait until no node has any of the blocks that exist now."""
    height = max(_read_status(devnet, "height"))
    wait_until(lambda: min(_read_status(devnet, "oldest_height")) > height + 1, 120, "pruning")


def prune_first_blocks(devnet: Devnet) -> None:
    """Let a devnet that was started with `SHORT_RETENTION` prune its first blocks, and keep the later ones."""
    wait_for_pruning(devnet)
    # So short a retention would also prune the receipts that a guide is about to use.
    restart_with_settings(devnet, {"storage.retain_heights": 10_000})


def _read_status(devnet: Devnet, field: str) -> list[Any]:
    return [devnet.call(name, "seq_status")[field] for name in devnet.nodes]
