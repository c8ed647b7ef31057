"""A listener takes its waiting connections in few rounds of the event loop, and survives failed accepts."""

import errno
import os
import socket
from collections.abc import Iterator
from contextlib import ExitStack
from typing import Any

import pytest
import trio
from trio.testing import MockClock, wait_all_tasks_blocked

from p2p.addresses import HostPort
from p2p.sockets import ACCEPT_BURST, ACCEPT_RETRY_SECONDS, ACCEPTS_PER_SECOND, open_listeners, serve_listeners

SETUP_ROUNDS = 6
"""Enough rounds to start the listener's task, to poll its socket and to start a handler."""


class Server:
    """A listener on loopback that counts its connections and its failures."""

    def __init__(self, clients: ExitStack) -> None:
        self.served = 0
        self.failures = 0
        self._clients = clients

    async def start(self, nursery: trio.Nursery, waiting: int) -> None:
        """Start to accept once this many connections are waiting."""
        listeners = await open_listeners(HostPort("127.0.0.1", 0))
        self._address = listeners[0].socket.getsockname()
        self.connect(waiting)
        nursery.start_soon(serve_listeners, self._handle, listeners, self._count_failure)

    def connect(self, count: int) -> None:
        for _ in range(count):
            self._clients.enter_context(socket.create_connection(self._address, timeout=10))

    async def _handle(self, stream: trio.SocketStream) -> None:
        self.served += 1

    def _count_failure(self) -> None:
        self.failures += 1


@pytest.fixture
def server() -> Iterator[Server]:
    with ExitStack() as clients:
        yield Server(clients)


async def pass_rounds(count: int) -> None:
    for _ in range(count):
        await trio.lowlevel.checkpoint()


def fail_next_accept(monkeypatch: pytest.MonkeyPatch, number: int) -> None:
    def fail(listening: socket.socket) -> Any:
        monkeypatch.undo()
        raise OSError(number, os.strerror(number))

    monkeypatch.setattr(socket.socket, "accept", fail)


async def test_burst_is_accepted_at_once_and_a_flood_beyond_it_one_per_round(
    server: Server, nursery: trio.Nursery, mock_clock: MockClock
) -> None:
    await server.start(nursery, waiting=ACCEPT_BURST + 50)
    await pass_rounds(SETUP_ROUNDS)
    assert ACCEPT_BURST <= server.served <= ACCEPT_BURST + SETUP_ROUNDS
    await pass_rounds(50)
    assert server.served == ACCEPT_BURST + 50


async def test_stream_of_connections_does_not_pile_up_while_rounds_are_long(
    server: Server, nursery: trio.Nursery, mock_clock: MockClock
) -> None:
    per_round = 10
    rounds = 20
    await server.start(nursery, waiting=0)
    for _ in range(rounds):
        server.connect(per_round)
        mock_clock.jump(per_round / ACCEPTS_PER_SECOND)
        await pass_rounds(1)
    await pass_rounds(SETUP_ROUNDS)
    assert server.served == rounds * per_round


async def test_lack_of_descriptors_is_counted_once_and_retried_without_a_traceback(
    server: Server,
    nursery: trio.Nursery,
    mock_clock: MockClock,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    fail_next_accept(monkeypatch, errno.EMFILE)
    await server.start(nursery, waiting=10)
    await wait_all_tasks_blocked()
    assert (server.served, server.failures) == (0, 1)
    mock_clock.jump(ACCEPT_RETRY_SECONDS)
    await wait_all_tasks_blocked()
    assert (server.served, server.failures, caplog.records) == (10, 1, [])


async def test_connection_that_failed_while_it_waited_does_not_delay_the_others(
    server: Server, nursery: trio.Nursery, mock_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    fail_next_accept(monkeypatch, errno.ECONNABORTED)
    await server.start(nursery, waiting=10)
    await wait_all_tasks_blocked()
    assert (server.served, server.failures) == (10, 0)
