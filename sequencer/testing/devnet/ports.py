"""Find free loopback TCP ports for devnet nodes.

Ports lie below the ephemeral range, so outgoing connections cannot occupy them while a node is stopped.

Seconds can pass between choosing a port and binding it, and the port looks free meanwhile. A process therefore claims
a block of ports by binding the UDP port at its start, and hands out each port of that block once. Other programs do
not know this convention, so callers must still handle a port that has become busy.
"""

import os
import random
import socket
import threading
from collections import deque
from collections.abc import Container, Iterator
from contextlib import contextmanager

from p2p.addresses import HostPort
from sequencer.protocol.errors import LocalError

MIN_PORT = 10_000
MAX_PORT = 32_767
"""The highest port to hand out. Linux allocates ephemeral ports from 32768 upward."""
HOST = "127.0.0.1"
PORTS_PER_BLOCK = 64
MAX_CLAIMS = 16
"""A process gives up its oldest block when it has claimed more than this many."""


def is_port_free(port: int) -> bool:
    """Return whether `port` can currently be bound on the loopback address."""
    with socket.socket(socket.AF_INET, socket.SOCK_STREAM) as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((HOST, port))
        except OSError:
            return False
    return True


class PortAllocator:
    """Hands out ports that no other allocator on this machine has handed out recently."""

    def __init__(self) -> None:
        starts = range(MIN_PORT, MAX_PORT + 2 - PORTS_PER_BLOCK, PORTS_PER_BLOCK)
        self._block_starts = deque(starts)
        self._block_starts.rotate(random.SystemRandom().randrange(len(starts)))
        self._claims: deque[int] = deque()
        """The file descriptors of the UDP sockets, oldest first."""
        self._unused = range(0)
        self._lock = threading.Lock()

    def allocate(self, width: int, excluded: Container[int] = ()) -> int | None:
        """Return the first of `width` consecutive free ports, or None if no block has them."""
        with self._lock:
            for _ in range(len(self._block_starts) + 1):
                while len(self._unused) >= width:
                    ports = self._unused[:width]
                    self._unused = self._unused[width:]
                    if all(port not in excluded and is_port_free(port) for port in ports):
                        return ports.start
                self._try_next_block()
            return None

    def close(self) -> None:
        """Give up all blocks."""
        self._unused = range(0)
        while self._claims:
            os.close(self._claims.pop())

    def _try_next_block(self) -> None:
        start = self._block_starts[0]
        self._block_starts.rotate(-1)
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as claim:
            try:
                claim.bind((HOST, start))
            except OSError:
                return
            self._claims.append(claim.detach())
        self._unused = range(start, start + PORTS_PER_BLOCK)
        if len(self._claims) > MAX_CLAIMS:
            os.close(self._claims.popleft())


class _ConsecutivePorts(PortAllocator):
    """Hands out the ports in ascending order, without claiming them."""

    def __init__(self) -> None:
        super().__init__()
        self._unused = range(MIN_PORT, MAX_PORT + 1)


_allocators = [PortAllocator()]
"""The last one is in use."""


@contextmanager
def use_consecutive_ports() -> Iterator[None]:
    """Make `find_free_addresses` repeatable, for a virtual network that shares its ports with nobody."""
    _allocators.append(_ConsecutivePorts())
    try:
        yield
    finally:
        _allocators.pop()


def find_free_addresses(count: int, width: int = 1, *, excluded: Container[int] = ()) -> list[HostPort]:
    """Return `count` loopback addresses that each start `width` free ports, or raise `LocalError`.

    `excluded` are ports that look free but belong to somebody, such as those in the settings of a stopped node.
    """
    addresses = []
    for _ in range(count):
        port = _allocators[-1].allocate(width, excluded)
        if port is None:
            raise LocalError(f"cannot find {count * width} free TCP ports in {MIN_PORT}..{MAX_PORT}")
        addresses.append(HostPort(HOST, port))
    return addresses
