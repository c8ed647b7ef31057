"""A socket is fitted to libp2p as far as the system lets us."""

from __future__ import annotations

import errno

import trio

from p2p.connection import tune_socket


class DeadSocket:
    """Behaves as a socket of macOS whose peer has left between connecting and being accepted."""

    def setsockopt(self, *_: object) -> None:
        raise OSError(errno.EINVAL, "Invalid argument")


async def test_peer_that_left_before_it_was_accepted_stops_nobody() -> None:
    """An error here would leave the task that accepts, and end the node."""
    ours, theirs = trio.socket.socketpair()
    stream = trio.SocketStream(ours)
    stream.socket = DeadSocket()  # type: ignore[assignment] # all that is asked
    assert tune_socket(stream) is stream
    ours.close()
    theirs.close()
