"""Run anvil as the L1 of a devnet.

This is synchronous, because the contract must exist before the genesis, and the devnet forks its nodes outside trio.
"""

import secrets
import shutil
import socket
import time
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from typing import NamedTuple

from sequencer.node.extensions.execution_clients.process import ChildProcess
from sequencer.protocol.errors import LocalError
from sequencer.testing.devnet.errors import DevnetError
from sequencer.testing.devnet.ports import HOST, find_free_addresses

DEFAULT_PORT = 8_545
BLOCK_SECONDS = 0.5
"""The time between L1 blocks.

With one slot per epoch, anvil calls a block finalized two blocks later, which is after one second.
"""
KEPT_STATES = 256
START_TIMEOUT_SECONDS = 60
STOP_TIMEOUT_SECONDS = 10


class Anvil(NamedTuple):
    """A running anvil."""

    url: str
    pid: int
    """The id of anvil's process and of its process group."""


def find_anvil() -> str:
    """Return the path of anvil, or raise `LocalError` with the command that installs it."""
    path = shutil.which("anvil")
    if path is None:
        raise LocalError("anvil is not on PATH; install it with `npm install -g @foundry-rs/anvil`", check="anvil")
    return path


def run_l1_anvil(options: Sequence[str] = ()) -> AbstractContextManager[Anvil]:
    """Run anvil as an L1, as `run_anvil` does."""
    timing = ["--block-time", str(BLOCK_SECONDS), "--slots-in-an-epoch", "1"]
    return run_anvil(["--hardfork", "prague", *timing, "--prune-history", str(KEPT_STATES), *options])


@contextmanager
def run_anvil(options: Sequence[str]) -> Iterator[Anvil]:
    """Run anvil with these options, at a random loopback address.

    Raises:
        LocalError: anvil is not installed or failed to start.
    """
    host = _choose_host()
    port = find_free_addresses(1)[0].port
    common = ["--host", host, "--port", str(port), "--no-cors", "--quiet", "--threads", "1"]
    anvil = ChildProcess([find_anvil(), *common, *options], STOP_TIMEOUT_SECONDS)
    try:
        _wait_until_listening(anvil, host, port)
        yield Anvil(f"http://{host}:{port}", anvil.process.pid)
    finally:
        anvil.stop()


def _choose_host() -> str:
    """Return an address that a web page cannot find by scanning, because anvil accepts any page's WebSocket."""
    host = "127." + ".".join(str(1 + secrets.randbelow(254)) for _ in range(3))
    with suppress(OSError), socket.create_server((host, 0)):
        return host
    return HOST  # macOS has no other loopback address.


def _wait_until_listening(anvil: ChildProcess, host: str, port: int) -> None:
    deadline = time.monotonic() + START_TIMEOUT_SECONDS
    while anvil.process.poll() is None and time.monotonic() < deadline:
        with suppress(OSError), socket.create_connection((host, port), timeout=1):
            return
        time.sleep(0.05)
    message = f"anvil failed to start: {anvil.stop()[-500:].decode(errors='replace').strip() or 'it does not listen'}"
    raise DevnetError(message, "port_busy" if "in use" in message else "node_failed")
