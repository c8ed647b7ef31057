"""Run the program that `executor.command` names."""

import re
import shlex
from pathlib import Path

import trio

from sequencer.api.execution import DIRECTORY_VARIABLE, SECRET_FILE_VARIABLE
from sequencer.api.file_lookups import ensure_directory
from sequencer.node.extensions.execution_clients.client_process import SECRET_FILE, ClientProcess
from sequencer.node.extensions.execution_clients.remote.connection import RemoteClient

CLIENT_DIRECTORY = "client"
"""The directory in a home that has the program's data, log and secret."""
_LISTENING = re.compile(rb"listening on (http://[!-~]+)\s")


class RemoteProcess(ClientProcess):
    """A program that serves the execution protocol. `client` is pointed at it whenever it starts."""

    remedy = "check the client's command, which must print `listening on URL`"

    def __init__(self, nursery: trio.Nursery, directory: Path, command: str, client: RemoteClient) -> None:
        super().__init__(nursery, directory.absolute(), client)
        self._command = shlex.split(command)
        self._client = client

    async def _prepare(self) -> list[str]:
        data = self.directory / "data"
        ensure_directory(data)
        variables = f"{DIRECTORY_VARIABLE}={data}", f"{SECRET_FILE_VARIABLE}={self.directory / SECRET_FILE}"
        return ["env", *variables, *self._command]

    async def _connect(self, output: bytes, secret: bytes) -> bool:
        listening = _LISTENING.search(output)
        if listening is None:
            return False
        await self._client.connect(listening[1].decode(), lambda: secret)
        return True
