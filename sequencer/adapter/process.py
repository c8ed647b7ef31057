"""Find and run an anvil process that cannot outlive this one."""

from __future__ import annotations

import json
import os
import re
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Mapping
from contextlib import suppress
from typing import TYPE_CHECKING

import trio

from sequencer.errors import LocalError
from sequencer.types.execution_api import MAX_TENTATIVE_BLOCKS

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
# The kernel closes the pipe on standard input however this process ends. The subshell then kills the whole process
# group, which includes the real anvil if the one on PATH is npm's wrapper script.
# That script passes on only the standard descriptors, so the genesis file arrives as 2 and becomes anvil's input.
_WATCHDOG = 'exec 3<&0; (read -r _ <&3; kill -s KILL 0) >/dev/null 2>&1 & exec "$@" <&2 2>&1'
_LISTENING = re.compile(rb"Listening on (\S+)\s")


def find_anvil() -> str:
    """Return the path of anvil, or raise `LocalError` with the command that installs it."""
    path = shutil.which("anvil")
    if path is None:
        raise LocalError("anvil is not on PATH; install it with `npm install -g @foundry-rs/anvil`", check="anvil")
    return path


async def run_anvil(genesis: Mapping[str, object], *, task_status: TaskStatus[str] = trio.TASK_STATUS_IGNORED) -> None:
    """Run anvil until it exits or the task is cancelled. `nursery.start` returns its URL.

    Raises:
        LocalError: anvil is not installed, or exited before it listened.
    """
    with tempfile.TemporaryFile() as file:  # It has no name, so not even SIGKILL leaves it behind.
        file.write(json.dumps(genesis).encode())
        file.seek(0)
        process = await trio.lowlevel.open_process(
            ["/bin/sh", "-c", _WATCHDOG, "sh", find_anvil(), *_OPTIONS, "--init", "/dev/stdin"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=file,
            start_new_session=True,
        )
    assert process.stdin is not None
    assert process.stdout is not None
    try:
        output = b""
        while (match := _LISTENING.search(output)) is None:
            chunk = await process.stdout.receive_some()
            output += chunk
            if not chunk or len(output) > MAX_STARTUP_OUTPUT_BYTES:
                raise LocalError(f"anvil failed to start: {output[-500:].decode(errors='replace').strip()}")
        task_status.started(f"http://{match[1].decode()}")
        while await process.stdout.receive_some():  # It logs every call, and would block on a full pipe.
            pass
    finally:
        with suppress(ProcessLookupError, PermissionError):
            os.killpg(process.pid, signal.SIGKILL)
        with trio.CancelScope(shield=True):
            await process.stdin.aclose()
            await process.stdout.aclose()
            await process.wait()
