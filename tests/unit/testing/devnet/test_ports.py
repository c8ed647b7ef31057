"""Finding free ports and identifying the owners of busy ones."""

import os
import socket
from contextlib import closing

import pytest

from p2p.sockets import describe_owner
from sequencer.protocol.errors import LocalError
from sequencer.testing.devnet import ports


def listen(port: int = 0) -> socket.socket:
    listener = socket.socket()
    listener.bind((ports.HOST, port))
    listener.listen()
    return listener


def test_port_is_free_only_after_its_listener_closes() -> None:
    with listen() as listener:
        port = listener.getsockname()[1]
        assert not ports.is_port_free(port)
    assert ports.is_port_free(port)


def test_free_ports_are_distinct_and_below_the_ephemeral_range() -> None:
    found = [address.port for address in ports.find_free_addresses(20)]
    assert len(set(found)) == 20
    assert all(ports.MIN_PORT <= port <= ports.MAX_PORT for port in found)


def test_separate_searches_never_return_the_same_port() -> None:
    found = [address.port for _ in range(700) for address in ports.find_free_addresses(1)]
    assert len(set(found)) == len(found)


def test_allocators_that_start_at_the_same_block_share_no_port(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("random.SystemRandom.randrange", lambda self, stop: 0)
    with closing(ports.PortAllocator()) as first, closing(ports.PortAllocator()) as second:
        found = [allocator.allocate(1) for _ in range(100) for allocator in (first, second)]
    assert len(set(found)) == len(found)


def test_search_skips_ranges_with_a_port_in_use(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ports, "is_port_free", lambda port: port % 4 != 0)
    assert {address.port % 4 for address in ports.find_free_addresses(5, width=3)} == {1}


def test_search_fails_when_too_few_ports_are_free(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ports, "is_port_free", lambda _: False)
    with pytest.raises(LocalError, match="3 free"):
        ports.find_free_addresses(3)


def test_owner_of_a_busy_port_is_identified_by_pid() -> None:
    with listen() as listener:
        assert f"pid {os.getpid()}" in describe_owner(listener.getsockname()[1])
