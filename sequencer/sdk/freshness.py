"""Keep a client's reads from going back in time (E11).

The client remembers the heights of the outcomes that it has verified, and names a minimum height in each read. Only
proven heights count, because one false claim would otherwise block all later reads.

A commitment has the state of an external rollup that its executors have attested last, which is usually a few blocks
old. The system state records the height of that state and of the rollup's last change. Proofs of those two values show
whether an attested state lacks anything.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection
from typing import TypeAlias, TypeVar

import anyio

from sequencer.api.min_height import BEHIND_REASON
from sequencer.protocol.items.attestation import make_certified_key, make_changed_key
from sequencer.protocol.light import VerifiedState
from sequencer.protocol.primitives import Height, RollupId
from sequencer.sdk.errors import ResponseError
from sequencer.sdk.transport import Backoff

MAX_CATCH_UP_SECONDS = 15.0
"""How long a read is repeated while the nodes are behind its minimum height."""

SystemReader: TypeAlias = Callable[[str, Height], Awaitable[int]]
"""Returns the proven amount under a key of the system state at a height."""
_T = TypeVar("_T")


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


async def retry_while_behind(read: Callable[[], Awaitable[_T]]) -> _T:
    """Make a read, and repeat it for up to `MAX_CATCH_UP_SECONDS` while no node has reached its minimum height."""
    deadline = anyio.current_time() + MAX_CATCH_UP_SECONDS
    backoff = Backoff()
    while True:
        try:
            return await read()
        except ResponseError as error:
            if error.data.get("reason") != BEHIND_REASON or anyio.current_time() >= deadline:
                raise
        await anyio.sleep(backoff.next_delay())


async def is_attested_through(state: VerifiedState, height: Height, read_system: SystemReader) -> bool:
    """Return whether an external rollup's proven state includes all items that were decided up to `height`."""
    if state.height < height:
        return False
    if state.resolved_height >= height:
        return True
    changed_height = await read_system(make_changed_key(state.namespace), state.height)
    if state.resolved_height >= changed_height:
        return True
    attested_height = await read_system(make_certified_key(state.namespace), state.height)
    return attested_height >= min(height, changed_height)


async def find_first_attestation(rollup: RollupId, first: Height, last: Height, read_system: SystemReader) -> Height:
    """Return the lowest height whose commitment has a state of the rollup with all items decided up to `first`.

    The commitment at `last` must have such a state.
    """
    changed_height = await read_system(make_changed_key(rollup), first)
    while first < last:
        middle = (first + last) // 2
        if await read_system(make_certified_key(rollup), middle) >= changed_height:
            last = middle
        else:
            first = middle + 1
    return first
