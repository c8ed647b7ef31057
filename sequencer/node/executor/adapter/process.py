"""Find and run an anvil process that cannot outlive this one."""

from __future__ import annotations

import json
import os
import re
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import IO, TYPE_CHECKING

import trio

from sequencer.protocol.errors import LocalError
from sequencer.protocol.host.execution_api import MAX_TENTATIVE_BLOCKS

if TYPE_CHECKING:
    from trio_typing import TaskStatus  # libp2p installs outdated trio stubs.

KEPT_STATES = 8 * MAX_TENTATIVE_BLOCKS
"""The recent states that anvil keeps for reads and rollbacks. It counts those of discarded blocks too."""
MAX_STARTUP_OUTPUT_BYTES = 64 << 10
_OPTIONS = (
    *("--host", "127.0.0.1", "--port", "0", "--no-cors", "--threads", "1", "--color", "never"),
    *("--no-mining", "--order", "fifo", "--hardfork", "cancun", "--prune-history", str(KEPT_STATES)),
    *("--accounts", "0", "--disable-default-create2-deployer", "--disable-console-log"),
)
# The kernel closes the pipe on standard input however this process ends. The subshell then sends the signal $0 to the
# whole process group, which includes the real anvil if the one on PATH is npm's wrapper script.
# That script passes on only the standard descriptors, so anvil's input arrives as 2.
_WATCHDOG = (
    'exec 3<&0; (trap "" TERM; read -r _ <&3; kill -s "$0" 0; kill -s CONT 0) >/dev/null 2>&1 & exec "$@" <&2 2>&1'
)
_LISTENING = re.compile(rb"Listening on (\S+)\s")


def find_anvil() -> str:
    """Return the path of anvil, or raise `LocalError` with the command that installs it."""
    path = shutil.which("anvil")
    if path is None:
        raise LocalError("anvil is not on PATH; install it with `npm install -g @foundry-rs/anvil`", check="anvil")
    return path


class AnvilProcess:
    """An anvil in a process group of its own, which stops however this process ends.

    Args:
        options: Anvil's command-line options.
        stdin: A file that anvil reads as its standard input.
        grace_seconds: The time that anvil gets between SIGTERM and SIGKILL to save its state.

    Raises:
        LocalError: anvil is not installed.
    """

    def __init__(self, options: Sequence[str], *, stdin: IO[bytes] | None = None, grace_seconds: float = 0) -> None:
        self._grace_seconds = grace_seconds
        self.process = subprocess.Popen(
            ["/bin/sh", "-c", _WATCHDOG, "TERM" if grace_seconds else "KILL", find_anvil(), *options],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=stdin or subprocess.DEVNULL,
            start_new_session=True,
        )

    def stop(self) -> bytes:
        """Stop anvil, block until it has exited, and return its unread output. Further calls do nothing."""
        if self.process.stdout is None or self.process.stdout.closed:
            return b""
        with self.process:
            try:
                # This closes the watchdog's pipe, and returns once every process of the group has closed the output.
                return self.process.communicate(timeout=self._grace_seconds)[0]
            except subprocess.TimeoutExpired:
                with suppress(ProcessLookupError, PermissionError):
                    os.killpg(self.process.pid, signal.SIGKILL)
                return b""


def describe_failed_start(output: bytes) -> str:
    """Return the error message for an anvil that printed `output` and never listened."""
    return f"anvil failed to start: {output[-500:].decode(errors='replace').strip() or 'it does not listen'}"


async def run_anvil(genesis: Mapping[str, object], *, task_status: TaskStatus[str] = trio.TASK_STATUS_IGNORED) -> None:
    """Run a rollup's anvil until it exits or the task is cancelled. `nursery.start` returns its URL.

    Raises:
        LocalError: anvil is not installed, or exited before it listened.
    """
    with tempfile.TemporaryFile() as file:  # It has no name, so not even SIGKILL leaves it behind.
        file.write(json.dumps(genesis).encode())
        file.seek(0)
        anvil = await trio.to_thread.run_sync(lambda: AnvilProcess([*_OPTIONS, "--init", "/dev/stdin"], stdin=file))
    assert anvil.process.stdout is not None
    try:
        async with trio.lowlevel.FdStream(os.dup(anvil.process.stdout.fileno())) as stdout:
            output = b""
            while (match := _LISTENING.search(output)) is None:
                chunk = await stdout.receive_some()
                output += chunk
                if not chunk or len(output) > MAX_STARTUP_OUTPUT_BYTES:
                    raise LocalError(describe_failed_start(output))
            task_status.started(f"http://{match[1].decode()}")
            while await stdout.receive_some():  # It logs every call, and would block on a full pipe.
                pass
    finally:
        with trio.CancelScope(shield=True):
            await trio.to_thread.run_sync(anvil.stop)
