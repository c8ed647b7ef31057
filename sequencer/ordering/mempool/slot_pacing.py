"""Release bundles no faster than their rollups' executors decide them (A3, O12).

Two limits decide whether a bundle that needs a verdict may enter the backlog.

* The *window* keeps the queue for the executors short, so that overload does not end in timeouts. A node lets as many
  bundles be under way as were recently decided, so the window grows with the rate and with the delay of the network.
  It is twice as large while none of those bundles is late, so that a rising load soon gets through. While a rollup has
  few undecided items, a burst may exceed the window. On a rollup with an execution client that burst is small, and the
  node holds the rest.
* A waiting bundle occupies a *slot* on each of its rollups, and a block rejects a bundle for which no slot is free. A
  node therefore orders only its share of the free slots.

A node holds a few more bundles, and tells any further client to retry, so that overload delays the acceptance of a
bundle instead of losing it afterwards.

For example, 300 of a node's bundles on two rollups were decided in the last 12 blocks, and 180 others are ordered but
undecided. If one of them is late, the node puts at most 120 more into its backlog.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Iterable
from typing import NamedTuple, Protocol, TypeAlias

from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.primitives import Digest, Height, QueueKey, RollupId

WINDOW_HEIGHTS = 12
"""The window counts the decisions of at least this many blocks. A bundle is under way for about eight."""
WINDOW_MS = 1_500
"""It also covers at least this much block time, because executors can be more distant than validators."""
LATE_HEIGHTS = 6
"""A bundle is late once it has been undecided for this many blocks and for `LATE_MS`."""
LATE_MS = 750
MIN_WINDOW = 16
BURST_ITEMS = 256
"""The undecided items that a rollup may have, together with this node's backlog, before the window applies."""
CLIENT_BURST_ITEMS = 32
"""The same for a rollup with an execution client.

A client runs its open block again after each failure, so the time for a burst grows with the square of its size.
"""
MAX_HELD_BUNDLES = 64
"""The number of its clients' bundles on the same rollups that a node holds beyond those that it may order.

Where the burst is smaller than `BURST_ITEMS`, it also holds the difference.
"""
MAX_SLOT_MISSES = 4
"""A bundle is dropped once this many blocks have rejected it for lack of a slot, because a rejection pays no fee."""

Rollups: TypeAlias = tuple[RollupId, ...]
WindowKey: TypeAlias = tuple[Rollups, bool]
"""A bundle's rollups, and whether it lists a dep, through which it could wait for any other rollup."""


def get_window_key(bundle: Bundle) -> WindowKey:
    """Return what the bundles that share a window have in common."""
    return bundle.rollups, bool(bundle.deps)


class OrderedBundle(NamedTuple):
    """The window of an undecided bundle, and the block that has ordered it."""

    key: WindowKey
    height: Height
    time_ms: int


class SlotState(Protocol):
    """The undecided items of the executed state."""

    def count_free_slots(self, bundle: Bundle, rollup: RollupId) -> int: ...

    def are_slots_scarce(self, rollup: RollupId) -> bool: ...

    def count_undecided(self, rollup: RollupId) -> int: ...

    def get_pending(self, item_id: Digest) -> object | None: ...

    def has_execution_client(self, rollup: RollupId) -> bool: ...


class SlotPacer:
    """Limits the bundles in a node's backlog to their window and to the node's share of each rollup's free slots."""

    def __init__(self, committee_size: int, state: SlotState) -> None:
        self.committee_size = committee_size
        self.state = state
        self.waiting: dict[QueueKey, Bundle] = {}
        """The nonce keys whose next bundle waits for a slot, in service order."""
        self.backlog: Counter[RollupId] = Counter()
        self.submitted: Counter[Rollups] = Counter()
        """The clients' bundles that are not gapped. Those that wait for one slow rollup must not shut out others."""
        self.under_way: Counter[WindowKey] = Counter()
        """The bundles that are in the backlog or in `undecided`."""
        self.undecided: dict[Digest, OrderedBundle] = {}
        """The bundles from the backlog that wait in the pending table, which bounds their number."""
        self._late: set[WindowKey] = set()
        self._decided: Counter[WindowKey] = Counter()
        self._recent: deque[tuple[int, Counter[WindowKey]]] = deque()
        """The time and the decisions of each block that `_decided` counts."""

    def on_executed(self, ordered: Iterable[Bundle], height: Height, time_ms: int) -> None:
        """Update the windows after the block with this height and timestamp has taken `ordered` from the backlog."""
        for bundle in ordered:
            if bundle.id not in self.undecided and self.state.get_pending(bundle.id) is not None:
                self.undecided[bundle.id] = OrderedBundle(get_window_key(bundle), height, time_ms)
                self.under_way[get_window_key(bundle)] += 1
        decided_ids = [bundle_id for bundle_id in self.undecided if self.state.get_pending(bundle_id) is None]
        decided = Counter(self.undecided.pop(bundle_id).key for bundle_id in decided_ids)
        self._late = {
            waiting.key
            for waiting in self.undecided.values()
            if height >= waiting.height + LATE_HEIGHTS and time_ms >= waiting.time_ms + LATE_MS
        }
        self.under_way -= decided
        self._decided += decided
        self._recent.append((time_ms, decided))
        while len(self._recent) > WINDOW_HEIGHTS and self._recent[0][0] <= time_ms - WINDOW_MS:
            _, expired = self._recent.popleft()
            self._decided -= expired

    def add_backlog(self, bundle: Bundle, sign: int) -> None:
        """Record that a bundle has entered the backlog (`sign` is 1) or left it (-1)."""
        for rollup in bundle.rollups:
            self.backlog[rollup] += sign
        self.under_way[get_window_key(bundle)] += sign

    def add_submitted(self, bundle: Bundle, sign: int) -> None:
        """Record that a client's bundle has entered the mempool (`sign` is 1) or left it (-1)."""
        self.submitted[bundle.rollups] += sign
        if not self.submitted[bundle.rollups]:
            del self.submitted[bundle.rollups]

    def admits(self, bundle: Bundle) -> bool:
        """Return whether the bundle may enter the backlog."""
        if any(self.backlog[rollup] >= self._get_share(bundle, rollup) for rollup in bundle.rollups):
            return False
        key = get_window_key(bundle)
        window = self._decided[key] if key in self._late else 2 * self._decided[key]
        if self.under_way[key] < max(MIN_WINDOW, window):
            return True
        return all(
            self.backlog[rollup] + self.state.count_undecided(rollup) < self._get_burst(rollup)
            for rollup in bundle.rollups
        )

    def is_busy(self, bundle: Bundle) -> bool:
        """Return whether the bundle's rollups are close enough to overload that a client may just have been refused."""
        has_queue = self.submitted[bundle.rollups] >= self._get_max_held(bundle)
        return has_queue or any(map(self.state.are_slots_scarce, bundle.rollups))

    def is_overloaded(self, bundle: Bundle) -> bool:
        """Return whether a client must wait before this node takes the bundle."""
        excess = self.submitted[bundle.rollups] - self._get_max_held(bundle)
        if excess < 0 or self.admits(bundle):
            return False  # Bundles that wait for something else, such as a lower price, must not shut this one out.
        return any(excess >= min(self.backlog[rollup], self._get_share(bundle, rollup)) for rollup in bundle.rollups)

    def serve(self, promote: Callable[[QueueKey], None]) -> None:
        """Call `promote` for the waiting nonce keys in turn, as far as their bundles may enter the backlog."""
        full: set[WindowKey] = set()
        for key, bundle in list(self.waiting.items()):
            if get_window_key(bundle) not in full and self.admits(bundle):
                promote(key)
            else:
                full.add(get_window_key(bundle))

    def _get_burst(self, rollup: RollupId) -> int:
        return CLIENT_BURST_ITEMS if self.state.has_execution_client(rollup) else BURST_ITEMS

    def _get_max_held(self, bundle: Bundle) -> int:
        """Return how many such bundles may wait, so that a client can send as many at once on any kind of rollup."""
        return MAX_HELD_BUNDLES + BURST_ITEMS - min(map(self._get_burst, bundle.rollups))

    def _get_share(self, bundle: Bundle, rollup: RollupId) -> int:
        """Return how many such bundles the backlog may have. Validators divide the slots only once they are scarce."""
        free = self.state.count_free_slots(bundle, rollup)
        if self.state.are_slots_scarce(rollup):
            return -(-free // self.committee_size)
        return free
