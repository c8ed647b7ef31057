"""Maintain an outbound connection, redialing with exponential backoff.

`Libp2pNetwork` runs one `Dialer` for each remote host that this node is responsible for dialing.
"""

from __future__ import annotations

import random
from collections.abc import Callable

import trio

from p2p.host import ConnectionHandler, Host
from p2p.network import RemoteHost


def compute_backoff(attempt: int, random_value: float, min_seconds: float, max_seconds: float) -> float:
    """Return the delay in seconds after failed attempt number `attempt`, counted from 0.

    The base delay doubles from `min_seconds` up to half of `max_seconds`. `random_value`, in [0, 1), adds up to 100 %
    jitter so that nodes do not redial in lockstep.
    """
    doubled = min_seconds * 2.0 ** min(attempt, 32)
    return min(min(doubled, max_seconds / 2.0) * (1.0 + random_value), max_seconds)


class Dialer:
    """Dials one remote host. `delay_seconds` holds the minimum and maximum backoff."""

    def __init__(
        self,
        host: Host,
        remote: RemoteHost,
        serve: ConnectionHandler,
        is_banned: Callable[[str], bool],
        delay_seconds: tuple[float, float],
    ) -> None:
        self._host = host
        self._remote = remote
        self._serve = serve
        self._is_banned = is_banned
        self._delay_seconds = delay_seconds
        self._retry = trio.Event()

    def retry_now(self) -> None:
        """Skip the current backoff, because the peer has just connected to another of this node's hosts."""
        self._retry.set()

    async def run(self) -> None:
        """Dial and serve connections until cancelled. A connection that became usable resets the backoff."""
        failures = 0
        while True:
            self._retry = trio.Event()
            is_usable = not self._is_banned(self._remote.peer_id) and await self._host.dial(self._remote, self._serve)
            if is_usable:
                self._retry = trio.Event()  # Discard retry requests that were made while the connection was still up.
            failures = 0 if is_usable else failures + 1
            with trio.move_on_after(compute_backoff(max(failures - 1, 0), random.random(), *self._delay_seconds)):
                await self._retry.wait()
