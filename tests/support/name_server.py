"""A stand-in for the system's resolver, whose answers a test can hold back."""

import socket
from collections.abc import Iterator
from contextlib import contextmanager
from threading import Event
from typing import Any

import pytest

from p2p import host_names

NAME = "peer.test"


class NameServer:
    """Answers for `NAME` with `addresses`, after `delay_seconds` or as soon as `released` is set."""

    def __init__(self) -> None:
        self.addresses = ["127.0.0.1"]
        self.delay_seconds = 0.0
        self.released = Event()
        self.lookups = 0
        self._resolve = socket.getaddrinfo

    def getaddrinfo(self, host: Any, port: Any, family: int = 0, type: int = 0, proto: int = 0, flags: int = 0) -> Any:
        if host not in (NAME, NAME.encode()) or flags & socket.AI_NUMERICHOST:
            return self._resolve(host, port, family, type, proto, flags)
        self.lookups += 1
        self.released.wait(self.delay_seconds)
        if not self.addresses:
            raise socket.gaierror(socket.EAI_NONAME, "unknown name")
        return [result for address in self.addresses for result in self._resolve(address, port, family, type, proto)]


@contextmanager
def run_name_server() -> Iterator[NameServer]:
    """Replace the resolver, and forget all answers before and after."""
    server = NameServer()
    host_names._get_name.cache_clear()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(socket, "getaddrinfo", server.getaddrinfo)
        try:
            yield server
        finally:
            server.released.set()
            host_names._get_name.cache_clear()
