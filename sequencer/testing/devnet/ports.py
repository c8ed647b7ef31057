"""Find free loopback TCP ports for devnet nodes.

Ports lie below the ephemeral range, so outgoing connections cannot occupy them while a node is stopped. They are not
reserved, and callers must handle another process binding one first.
"""

from __future__ import annotations

import random
import socket

from p2p.addresses import HostPort
from sequencer.protocol.errors import LocalError

MIN_PORT = 10_000
MAX_PORT = 32_767
"""Linux allocates ephemeral ports from 32768 upward."""
HOST = "127.0.0.1"


def is_port_free(port: int) -> bool:
    """Return whether `port` can currently be bound on the loopback address."""
    with socket.socket(socket.AF_INET, socket.SOCK_STREAM) as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((HOST, port))
        except OSError:
            return False
    return True


def find_free_addresses(count: int, width: int = 1) -> list[HostPort]:
    """Return `count` loopback addresses that each start `width` free ports, or raise `LocalError`.

    The search starts at a random port, so that concurrent devnets rarely collide.
    """
    candidates = range(MIN_PORT, MAX_PORT + 2 - width, width)
    start = random.SystemRandom().randrange(len(candidates))
    found: list[HostPort] = []
    for port in (*candidates[start:], *candidates[:start]):
        if len(found) == count:
            return found
        if all(map(is_port_free, range(port, port + width))):
            found.append(HostPort(HOST, port))
    raise LocalError(f"cannot find {count * width} free TCP ports in {MIN_PORT}..{MAX_PORT}")
