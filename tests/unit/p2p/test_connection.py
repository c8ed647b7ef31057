"""Socket tuning."""

from __future__ import annotations

import errno

import trio

from p2p.connection import tune_socket


class DeadSocket:
    """Behaves like a macOS socket whose peer disconnected before it was accepted."""

    def setsockopt(self, *_: object) -> None:
        raise OSError(errno.EINVAL, "Invalid argument")


async def test_tuning_a_disconnected_socket_does_not_raise() -> None:
    """An exception would escape from the accept loop and stop the node."""
    ours, theirs = trio.socket.socketpair()
    stream = trio.SocketStream(ours)
    stream.socket = DeadSocket()  # type: ignore[assignment] # a minimal fake
    assert tune_socket(stream) is stream
    ours.close()
    theirs.close()
