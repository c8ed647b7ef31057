"""Run anvil as the L1 of a devnet.

This is synchronous, because the contract must exist before the genesis, and the devnet forks its nodes outside trio.
"""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from sequencer.adapter.process import find_anvil
from sequencer.devnet.errors import DevnetError
from sequencer.devnet.ports import HOST, find_free_addresses, is_port_free

DEFAULT_PORT = 8_545
BLOCK_SECONDS = 0.5
"""With one slot per epoch, anvil calls a block finalized two blocks later, which is after one second."""
KEPT_STATES = 256
START_TIMEOUT_SECONDS = 60
STOP_TIMEOUT_SECONDS = 10
# The kernel closes the pipe on standard input however this process ends. The subshell then stops the whole process
# group, which includes the real anvil if the one on PATH is npm's wrapper script. On SIGTERM, anvil saves its state.
_WATCHDOG = 'exec 3<&0; (trap "" TERM; read -r _ <&3; kill -s TERM 0; kill -s CONT 0) >/dev/null 2>&1 & exec "$@"'


class Anvil(NamedTuple):
    """A running anvil."""

    url: str
    pid: int
    """It is also the id of the process group."""


@contextmanager
def run_l1_anvil(state: Path | None = None, port: int | None = None) -> Iterator[Anvil]:
    """Run anvil, on `port` if that is free. It loads the file `state` if it exists, and saves it on exit.

    Raises:
        LocalError: anvil is not installed or failed to start.
    """
    if port is None or not is_port_free(port):
        port = find_free_addresses(1)[0].port
    options = ["--host", HOST, "--port", str(port), "--quiet", "--threads", "1", "--hardfork", "prague"]
    options += ["--block-time", str(BLOCK_SECONDS), "--slots-in-an-epoch", "1", "--prune-history", str(KEPT_STATES)]
    options += ["--state", str(state)] if state else []
    command = ["/bin/sh", "-c", _WATCHDOG, "sh", find_anvil(), *options]
    pipe = subprocess.PIPE
    with subprocess.Popen(
        command, stdin=pipe, stdout=pipe, stderr=subprocess.STDOUT, start_new_session=True
    ) as process:
        try:
            _wait_until_listening(process, port)
            yield Anvil(f"http://{HOST}:{port}", process.pid)
        finally:
            _stop(process)


def _wait_until_listening(process: subprocess.Popen[bytes], port: int) -> None:
    deadline = time.monotonic() + START_TIMEOUT_SECONDS
    while process.poll() is None and time.monotonic() < deadline:
        with suppress(OSError), socket.create_connection((HOST, port), timeout=1):
            return
        time.sleep(0.05)
    output = _stop(process)[-500:].decode(errors="replace").strip()
    reason = "port_busy" if "in use" in output else "node_failed"
    raise DevnetError(f"anvil failed to start: {output or 'it does not listen'}", reason)


def _stop(process: subprocess.Popen[bytes]) -> bytes:
    """Close the standard input, and return the output once every process of the group has closed it."""
    if process.stdout is None or process.stdout.closed:
        return b""
    try:
        return process.communicate(timeout=STOP_TIMEOUT_SECONDS)[0]
    except subprocess.TimeoutExpired:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        return b""
