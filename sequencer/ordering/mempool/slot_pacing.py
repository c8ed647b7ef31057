"""Release bundles no faster than their rollups' executors decide them (A3, O12).

A bundle that waits for a verdict occupies a *slot* on each of its rollups, and a block rejects a bundle for which no
slot is free. A node therefore orders only as many bundles as there are free slots. It holds a few more, and tells any
further client to retry, so that overload delays the acceptance of a bundle instead of losing it afterwards.

For example, if slots are scarce and 10 are free, each of four validators puts at most 3 bundles into its backlog.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from typing import Protocol, TypeAlias

from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.primitives import QueueKey, RollupId

MAX_HELD_BUNDLES = 64
"""The number of its clients' bundles on the same rollups that a node holds beyond the free slots."""
MAX_SLOT_MISSES = 4
"""A bundle is dropped once this many blocks have rejected it for lack of a slot, because a rejection pays no fee."""

Rollups: TypeAlias = tuple[RollupId, ...]


class SlotState(Protocol):
    """The undecided items of the executed state."""

    def count_free_slots(self, bundle: Bundle, rollup: RollupId) -> int: ...

    def are_slots_scarce(self, rollup: RollupId) -> bool: ...


class SlotPacer:
    """Limits the bundles in a node's backlog to its share of each rollup's free slots."""

    def __init__(self, committee_size: int, state: SlotState) -> None:
        self.committee_size = committee_size
        self.state = state
        self.waiting: dict[QueueKey, Bundle] = {}
        """The nonce keys whose next bundle waits for a slot, in service order."""
        self.backlog: Counter[RollupId] = Counter()
        self.submitted: Counter[Rollups] = Counter()
        """The clients' bundles that are not gapped. Those that wait for one slow rollup must not shut out others."""

    def add_backlog(self, bundle: Bundle, sign: int) -> None:
        """Record that a bundle has entered the backlog (`sign` is 1) or left it (-1)."""
        for rollup in bundle.rollups:
            self.backlog[rollup] += sign

    def add_submitted(self, bundle: Bundle, sign: int) -> None:
        """Record that a client's bundle has entered the mempool (`sign` is 1) or left it (-1)."""
        self.submitted[bundle.rollups] += sign
        if not self.submitted[bundle.rollups]:
            del self.submitted[bundle.rollups]

    def admits(self, bundle: Bundle) -> bool:
        """Return whether the bundle may enter the backlog."""
        return all(self.backlog[rollup] < self._get_share(bundle, rollup) for rollup in bundle.rollups)

    def is_busy(self, bundle: Bundle) -> bool:
        """Return whether the bundle's rollups are close enough to overload that a client may just have been refused."""
        has_queue = self.submitted[bundle.rollups] >= MAX_HELD_BUNDLES
        return has_queue or any(map(self.state.are_slots_scarce, bundle.rollups))

    def is_overloaded(self, bundle: Bundle) -> bool:
        """Return whether a client must wait before this node takes the bundle."""
        excess = self.submitted[bundle.rollups] - MAX_HELD_BUNDLES
        if excess < 0 or self.admits(bundle):
            return False  # Bundles that wait for something else, such as a lower price, must not shut this one out.
        return any(excess >= self._get_share(bundle, rollup) for rollup in bundle.rollups)

    def serve(self, promote: Callable[[QueueKey], None]) -> None:
        """Call `promote` for the waiting nonce keys in turn, as far as their rollups have free slots."""
        full: set[Rollups] = set()
        for key, bundle in list(self.waiting.items()):
            if bundle.rollups not in full and self.admits(bundle):
                promote(key)
            else:
                full.add(bundle.rollups)

    def _get_share(self, bundle: Bundle, rollup: RollupId) -> int:
        """Return how many such bundles the backlog may have. Validators divide the slots only once they are scarce."""
        free = self.state.count_free_slots(bundle, rollup)
        if self.state.are_slots_scarce(rollup):
            return -(-free // self.committee_size)
        return free
