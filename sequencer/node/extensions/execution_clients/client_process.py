"""Start an execution client for an executor whose operator runs none, and start it again after it has exited."""

import os
import secrets
from abc import ABC, abstractmethod
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

import trio

from sequencer.api.durable_files import write_private
from sequencer.api.file_lookups import ensure_directory
from sequencer.node.extensions.execution_clients.process import ChildProcess
from sequencer.protocol.errors import LocalError
from sequencer.sdk.connection.transport import RpcCaller

if TYPE_CHECKING:
    from trio_typing import TaskStatus  # libp2p installs outdated trio stubs.

PID_FILE = "pid"
SECRET_FILE = "jwt.hex"
LOG_FILE = "output.log"
LOG_HINT = "; its output is in "
"""Introduces the end of an error that names the log. A devnet quotes the log there instead."""
MAX_LOG_BYTES = 10 << 20
"""The size at which the log replaces the previous one."""
SILENT_START_SECONDS = 120
"""How long a client may print nothing before it listens."""
STOP_SECONDS = 3.0
"""How long a client may take to exit. One that is killed only loses blocks, which it gets again after a restart."""
_KEPT_OUTPUT_BYTES = 64 << 10


class ClientProcess(ABC):
    """A client that cannot outlive this process. Its directory has its process id, its JWT secret and its output."""

    remedy: str
    """What an operator can do if the client does not start."""

    def __init__(self, nursery: trio.Nursery, directory: Path, connection: RpcCaller) -> None:
        self.directory = directory
        self._nursery = nursery
        self._connection = connection
        self._exited: trio.Event | None = None
        self._scope = trio.CancelScope()

    @abstractmethod
    async def _prepare(self) -> list[str]:
        """Create the client's files, and return its command."""

    @abstractmethod
    async def _connect(self, output: bytes, secret: bytes) -> bool:
        """Open the connection if the client's output so far has its address, and return whether it had."""

    async def start(self) -> None:
        """Start the client unless it is running, and wait until it listens. Raise `LocalError` if it does not."""
        if self._exited is not None:
            if not self._scope.cancel_called:
                return
            await self._exited.wait()
        ensure_directory(self.directory, mode=0o700)
        (self.directory / PID_FILE).unlink(missing_ok=True)
        await self._nursery.start(self._run, await self._prepare())

    def stop(self) -> None:
        """Ask a running client to save its state and exit. `start` then runs another."""
        self._scope.cancel()

    async def _run(self, command: list[str], task_status: TaskStatus[None]) -> None:
        secret = secrets.token_bytes(32)
        write_private(self.directory / SECRET_FILE, secret.hex())
        child = ChildProcess(command, STOP_SECONDS)
        assert child.process.stdout is not None
        self._scope = trio.CancelScope()
        self._exited = trio.Event()
        try:
            (self.directory / PID_FILE).write_text(str(child.process.pid))
            async with trio.lowlevel.FdStream(os.dup(child.process.stdout.fileno())) as stdout:
                await self._wait_until_listening(stdout, secret)
                task_status.started()
                with self._scope:
                    while chunk := await stdout.receive_some():
                        self._log(chunk)
        finally:
            self.stop()
            with trio.CancelScope(shield=True):
                with suppress(OSError):
                    (self.directory / PID_FILE).unlink()
                await self._connection.aclose()  # Another program may get its ports.
                await trio.to_thread.run_sync(child.stop)
            self._exited.set()

    async def _wait_until_listening(self, stdout: trio.lowlevel.FdStream, secret: bytes) -> None:
        output = b""
        while not await self._connect(output, secret):
            chunk = b""
            with trio.move_on_after(SILENT_START_SECONDS):
                chunk = await stdout.receive_some()
            if not chunk:
                raise self._make_start_error()
            self._log(chunk)
            output = output[-_KEPT_OUTPUT_BYTES:] + chunk

    def _log(self, chunk: bytes) -> None:
        path = self.directory / LOG_FILE
        with suppress(OSError), path.open("ab") as file:  # A full disk must not stop a client that works.
            file.write(chunk)
            if file.tell() > MAX_LOG_BYTES:
                path.replace(path.with_suffix(".old"))

    def _make_start_error(self) -> LocalError:
        """Return an error for the public status, which must not quote the client's output."""
        return LocalError(f"{self.remedy}{LOG_HINT}{self.directory.name}/{LOG_FILE} in the home")
