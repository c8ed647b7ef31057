"""Keep one connection to one peer: dial, serve it until it ends, wait, and dial again for ever.

Say how long to wait before the next dial. Pure: the random value comes from the caller.
"""

from __future__ import annotations

import random
from collections.abc import Callable

import trio

from p2p.host import ConnectionHandler, Host
from p2p.network import RemoteHost


def compute_backoff(attempt: int, random_value: float, min_seconds: float, max_seconds: float) -> float:
    """Return the pause after failure number `attempt` (0 is the first), in seconds, between the two bounds.

    The least pause doubles from `min_seconds` to half of `max_seconds`; `random_value` in [0, 1)
    adds up to as much again, so that nodes that failed together do not come back together.
    """
    doubled = min_seconds * 2.0 ** min(attempt, 32)
    return min(min(doubled, max_seconds / 2.0) * (1.0 + random_value), max_seconds)


class Dialer:
    """The side that dials; there is exactly one per pair of hosts."""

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
        """End the present pause: the peer reached us on another host, so it is there."""
        self._retry.set()

    async def run(self) -> None:
        """Dial for ever; the pauses start anew after a connection that had become usable."""
        failures = 0
        while True:
            self._retry = trio.Event()
            is_usable = not self._is_banned(self._remote.peer_id) and await self._host.dial(self._remote, self._serve)
            if is_usable:
                self._retry = trio.Event()  # what came while it lasted says nothing of now
            failures = 0 if is_usable else failures + 1
            with trio.move_on_after(compute_backoff(max(failures - 1, 0), random.random(), *self._delay_seconds)):
                await self._retry.wait()
