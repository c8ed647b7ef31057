"""Keep a client's reads from going back in time (E11).

The client remembers the heights of the outcomes that it has verified, and names a minimum height in each read. Only
proven heights count, because one false claim would otherwise block all later reads.
"""

from collections.abc import Awaitable, Callable, Collection

import anyio

from sequencer.protocol.chain.genesis import Genesis, Rollup
from sequencer.protocol.primitives import Height, RollupId
from sequencer.sdk.connection.attempts import is_behind
from sequencer.sdk.connection.transport import Backoff
from sequencer.sdk.errors import ResponseError

MAX_CATCH_UP_SECONDS = 15.0
"""How long a read is repeated while the nodes are behind its minimum height."""


class MinHeights:
    """The heights that a client's reads must include.

    Each external rollup has its own, so that a read does not wait for executors because of outcomes on other rollups.
    """

    def __init__(self) -> None:
        self._highest: Height = 0
        self._on_all_rollups: Height = 0
        self._by_rollup: dict[RollupId, Height] = {}

    def include(self, height: Height, rollups: Collection[RollupId] = ()) -> None:
        """Make later reads include what was decided up to `height` on these rollups, or by default on all."""
        self._highest = max(self._highest, height)
        if not rollups:
            self._on_all_rollups = max(self._on_all_rollups, height)
        for rollup in rollups:
            self._by_rollup[rollup] = max(self._by_rollup.get(rollup, 0), height)

    def get(self, external_rollup: RollupId | None = None) -> Height:
        """Return the minimum height for a read of one external rollup, or by default for any read."""
        if external_rollup is None:
            return self._highest
        return max(self._on_all_rollups, self._by_rollup.get(external_rollup, 0))


async def retry_while_behind[T](read: Callable[[], Awaitable[T]]) -> T:
    """Make a read, and repeat it for up to `MAX_CATCH_UP_SECONDS` while no node has reached its minimum height."""
    deadline = anyio.current_time() + MAX_CATCH_UP_SECONDS
    backoff = Backoff()
    while True:
        try:
            return await read()
        except ResponseError as error:
            if not is_behind(error) or anyio.current_time() >= deadline:
                raise
        await anyio.sleep(backoff.next_delay())


def find_external_rollup(genesis: Genesis, name: object) -> Rollup | None:
    """Return the rollup of this name if it is external, and so has a minimum height of its own."""
    return next((rollup for rollup in genesis.rollups if rollup.name == name and rollup.is_external), None)
