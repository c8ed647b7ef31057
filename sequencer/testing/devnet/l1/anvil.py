"""Run anvil as the L1 of a devnet.

This is synchronous, because the contract must exist before the genesis, and the devnet forks its nodes outside trio.
"""

from __future__ import annotations

import shutil
import socket
import time
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from sequencer.node.executor.process import ChildProcess
from sequencer.protocol.errors import LocalError
from sequencer.testing.devnet.errors import DevnetError
from sequencer.testing.devnet.ports import HOST, find_free_addresses, is_port_free

DEFAULT_PORT = 8_545
BLOCK_SECONDS = 0.5
"""With one slot per epoch, anvil calls a block finalized two blocks later, which is after one second."""
KEPT_STATES = 256
START_TIMEOUT_SECONDS = 60
STOP_TIMEOUT_SECONDS = 10


class Anvil(NamedTuple):
    """A running anvil."""

    url: str
    pid: int
    """It is also the id of the process group."""


def find_anvil() -> str:
    """Return the path of anvil, or raise `LocalError` with the command that installs it."""
    path = shutil.which("anvil")
    if path is None:
        raise LocalError("anvil is not on PATH; install it with `npm install -g @foundry-rs/anvil`", check="anvil")
    return path


def run_l1_anvil(state: Path | None = None, port: int | None = None) -> AbstractContextManager[Anvil]:
    """Run anvil as an L1, as `run_anvil` does. It loads the file `state` if it exists, and saves it on exit."""
    options = ["--hardfork", "prague", "--block-time", str(BLOCK_SECONDS), "--slots-in-an-epoch", "1"]
    options += ["--prune-history", str(KEPT_STATES), *(["--state", str(state)] if state else [])]
    return run_anvil(options, port)


@contextmanager
def run_anvil(options: Sequence[str], port: int | None = None) -> Iterator[Anvil]:
    """Run anvil with these options, on `port` if that is free.

    Raises:
        LocalError: anvil is not installed or failed to start.
    """
    if port is None or not is_port_free(port):
        port = find_free_addresses(1)[0].port
    common = ["--host", HOST, "--port", str(port), "--quiet", "--threads", "1"]
    anvil = ChildProcess([find_anvil(), *common, *options], STOP_TIMEOUT_SECONDS)
    try:
        _wait_until_listening(anvil, port)
        yield Anvil(f"http://{HOST}:{port}", anvil.process.pid)
    finally:
        anvil.stop()


def _wait_until_listening(anvil: ChildProcess, port: int) -> None:
    deadline = time.monotonic() + START_TIMEOUT_SECONDS
    while anvil.process.poll() is None and time.monotonic() < deadline:
        with suppress(OSError), socket.create_connection((HOST, port), timeout=1):
            return
        time.sleep(0.05)
    message = f"anvil failed to start: {anvil.stop()[-500:].decode(errors='replace').strip() or 'it does not listen'}"
    raise DevnetError(message, "port_busy" if "in use" in message else "node_failed")
