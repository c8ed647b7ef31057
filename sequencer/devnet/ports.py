"""Find free loopback TCP ports for devnet nodes.

Ports lie below the ephemeral range, so outgoing connections cannot occupy them while a node is stopped. They are not
reserved, and callers must handle another process binding one first.
"""

from __future__ import annotations

import socket
from collections.abc import Iterator

from sequencer.errors import LocalError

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


def find_free_ports(count: int, start: int) -> tuple[int, ...]:
    """Return `count` free ports, or raise `LocalError` if there are too few.

    The search begins at offset `start` in the port range and wraps around, so any integer is valid.
    """
    found: list[int] = []
    for port in _iterate_from(start):
        if len(found) == count:
            return tuple(found)
        if is_port_free(port):
            found.append(port)
    raise LocalError(f"cannot find {count} free TCP ports in {MIN_PORT}..{MAX_PORT}")


def _iterate_from(start: int) -> Iterator[int]:
    span = MAX_PORT - MIN_PORT + 1
    first = start % span
    return (MIN_PORT + (first + step) % span for step in range(span))


def describe_owner(port: int) -> str:
    """Return a message suffix such as ` by pid 4711 (python)`, or an empty string if the listener is unknown."""
    import psutil

    try:
        for connection in psutil.net_connections("tcp"):
            if connection.status == psutil.CONN_LISTEN and connection.laddr.port == port and connection.pid:
                return f" by pid {connection.pid} ({psutil.Process(connection.pid).name()})"
    except psutil.Error:
        return ""
    return ""
