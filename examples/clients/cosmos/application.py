"""Run a Cosmos SDK binary without CometBFT, and call it over the socket protocol of ABCI 0.38."""

from __future__ import annotations

import io
import os
import shutil
import socket
import sys
import threading
import time
from contextlib import ExitStack, chdir
from pathlib import Path
from typing import Any, cast

from google.protobuf.proto import parse_length_prefixed, serialize_length_prefixed
from v4_proto.tendermint.abci.types_pb2 import Request, Response

from sequencer.sdk import LocalError
from sequencer.testing import ChildProcess

TIMEOUT_SECONDS = 120
_SOCKET = "abci.sock"
_START_OPTIONS = (
    "--with-comet=false",
    f"--address=unix://{_SOCKET}",
    "--grpc.enable=false",
    "--api.enable=false",
    "--log_level=error",
    "--minimum-gas-prices=0stake",  # The SDK demands a value, which only its mempool uses.
    "--query-gas-limit=3000000",  # A trial waits for a running query. wasmd gives contracts' queries the same limit.
    "--iavl-disable-fastnode",  # This index has no versions, so a crash in a commit can leave it ahead of the head.
)


class Application:
    """An application's process, which cannot outlive this one. Both paths must be absolute."""

    def __init__(self, binary: Path, home: Path) -> None:
        self._binary = binary
        self._home = home
        self._child: ChildProcess | None = None
        self._resources = ExitStack()

    @property
    def is_running(self) -> bool:
        return self._child is not None and self._child.process.poll() is None

    def restart(self) -> None:
        """Start a new process at the last committed block, or raise `LocalError`."""
        self.stop()
        (self._home / _SOCKET).unlink(missing_ok=True)
        # wasmd leaves files outside its home whenever it starts.
        scratch = self._home / "scratch"
        shutil.rmtree(scratch, ignore_errors=True)
        scratch.mkdir()
        command = make_confined_command(self._binary, scratch, "start", f"--home={self._home}", *_START_OPTIONS)
        # The socket's path is relative, because it may have only about 100 bytes.
        with chdir(self._home):
            self._child = ChildProcess(command, grace_seconds=0)
            self._resources.callback(self._child.stop)
            assert self._child.process.stdout is not None
            output = os.dup(self._child.process.stdout.fileno())
            threading.Thread(target=_copy_to_log, args=(output,), daemon=True).start()
            self._connection = self._resources.enter_context(self._connect())
        self._responses = self._resources.enter_context(self._connection.makefile("rb"))

    def stop(self) -> None:
        """Kill the process, which discards its uncommitted block."""
        if self._child is not None:
            # Otherwise it would log errors about the closed connection.
            self._child.process.kill()
        self._resources.close()
        self._child = None

    def call(self, method: str, **fields: object) -> Any:
        """Send the request that has this name in ABCI's `Request`, and return its response.

        Raises:
            LocalError: The application has failed. It has been stopped, because its state is unknown.
        """
        requests = io.BytesIO()
        serialize_length_prefixed(Request(**{method: fields}), requests)
        serialize_length_prefixed(Request(flush={}), requests)
        try:
            self._connection.sendall(requests.getvalue())
            response = self._receive(method)
            self._receive("flush")
        except Exception as error:
            self.stop()
            raise LocalError(f"{self._binary.name} has failed in {method}: {error}") from error
        return response

    def _receive(self, method: str) -> Any:
        response = parse_length_prefixed(Response, cast(io.BytesIO, self._responses))
        if response is None:
            raise ConnectionError("it has closed the connection; see its output in the client's log")
        if not response.HasField(method):
            raise ConnectionError(f"it has answered {response}")
        return getattr(response, method)

    def _connect(self) -> socket.socket:
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while self.is_running and time.monotonic() < deadline:
            connection = socket.socket(socket.AF_UNIX)
            connection.settimeout(TIMEOUT_SECONDS)
            if connection.connect_ex(_SOCKET) == 0:
                return connection
            connection.close()
            time.sleep(0.005)
        self.stop()
        raise LocalError(f"`{self._binary} start --with-comet=false` serves no ABCI; see the client's log")


def make_confined_command(binary: Path, directory: Path, *arguments: str) -> list[str]:
    """Return a command whose temporary files and default home are in `directory`."""
    return ["env", f"HOME={directory}", f"TMPDIR={directory}", str(binary), *arguments]


def _copy_to_log(descriptor: int) -> None:
    with open(descriptor, errors="replace") as output:
        sys.stderr.writelines(output)
