"""Replace the SDK's sockets with servers whose raw responses a test chooses."""

from collections.abc import Callable

import httpcore
import pytest


class ScriptedStream(httpcore.AsyncNetworkStream):
    """A socket that answers each write. It seems closed once the response has been read."""

    def __init__(self, answer: Callable[[bytes], bytes]) -> None:
        self.is_closed = False
        self._answer = answer
        self._unread = memoryview(b"")

    async def write(self, buffer: bytes, timeout: float | None = None) -> None:  # noqa: ASYNC109
        self._unread = memoryview(self._answer(buffer))

    async def read(self, max_bytes: int, timeout: float | None = None) -> bytes:  # noqa: ASYNC109
        data = bytes(self._unread[:max_bytes])
        self._unread = self._unread[max_bytes:]
        return data

    async def aclose(self) -> None:
        self.is_closed = True


def script_servers(monkeypatch: pytest.MonkeyPatch, answer: Callable[[str, bytes], bytes]) -> list[ScriptedStream]:
    """Let `answer` respond to each request, given its host. Return the list to which each new socket is added."""
    streams = []

    async def connect(host: str, port: int, seconds: float) -> ScriptedStream:
        streams.append(ScriptedStream(lambda request: answer(host, request)))
        return streams[-1]

    monkeypatch.setattr("sequencer.sdk.connection.http_connection._connect_tcp", connect)
    return streams
