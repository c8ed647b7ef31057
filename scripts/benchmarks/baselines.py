"""Models of alternative concurrency control designs, which the contention benchmark uses as baselines.

The models track keys and heights but no rollup state. A bundle touches two rollups, and a plain transaction touches
one. If executors can vote on a bundle at height h, it is decided at the start of block h + 1 + lag.

- `nowait`: A pending bundle locks its keys, and any item that needs a locked key fails.
- `defer`: Like `nowait`, but a plain transaction waits for the lock.
- `wound`: Like `nowait`, but a plain transaction aborts the bundles that hold its locks.
- `queue_decided`: There are no locks, and executors vote only after all earlier conflicting bundles are decided.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TypeAlias

from scripts.benchmarks.workload import Item, Key


@dataclass(slots=True)
class Tally:
    """The outcome counts of one run."""

    bundles: int = 0
    committed: int = 0
    latencies: list[int] = field(default_factory=list)
    """The number of blocks from ordering to decision for each committed bundle."""
    plain: int = 0
    plain_failed: int = 0


@dataclass(slots=True)
class PendingBundle:
    """A bundle that is ordered but not yet decided."""

    item: Item
    height: int
    dependencies: frozenset[int]
    """The numbers of the earlier pending bundles on which it depends."""
    certified_at: int | None
    """The height at which it will be decided, or None while its executors cannot vote."""


class LockingDesign:
    """A design with exclusive locks. `on_plain` is its policy for plain transactions."""

    def __init__(self, lag: int, on_plain: Callable[[LockingDesign, Item], None]) -> None:
        self._lag = lag
        self._on_plain = on_plain
        self.tally = Tally()
        self.pending: dict[int, PendingBundle] = {}
        self.locks: dict[Key, int] = {}

    def run_block(self, height: int, items: Iterable[Item]) -> None:
        """Decide the bundles that are due, and then admit the block's items."""
        for number in [n for n, bundle in self.pending.items() if bundle.certified_at == height]:
            self._decide(number, height)
        for item in items:
            if not item.is_bundle:
                self.tally.plain += 1
                self._on_plain(self, item)
            else:
                self._admit(item, height)

    def _admit(self, item: Item, height: int) -> None:
        self.tally.bundles += 1
        if any(key in self.locks for key in item.keys):
            return
        self.pending[item.number] = PendingBundle(item, height, frozenset(), height + 1 + self._lag)
        self.locks.update(dict.fromkeys(item.keys, item.number))

    def _decide(self, number: int, height: int) -> None:
        bundle = self.drop(number)
        if not bundle.item.must_fail:
            self.tally.committed += 1
            self.tally.latencies.append(height - bundle.height)

    def drop(self, number: int) -> PendingBundle:
        """Remove a pending bundle and release its locks."""
        bundle = self.pending.pop(number)
        for key in bundle.item.keys:
            del self.locks[key]
        return bundle


def fail_plain(design: LockingDesign, item: Item) -> None:
    """Fail the transaction if one of its keys is locked."""
    design.tally.plain_failed += any(key in design.locks for key in item.keys)


def defer_plain(design: LockingDesign, item: Item) -> None:
    """Make the transaction wait, locking its other keys until the blocking bundle is decided."""
    for number in {design.locks[key] for key in item.keys if key in design.locks}:
        bundle = design.pending[number]
        unlocked = [key for key in item.keys if key not in design.locks]
        bundle.item = bundle.item.with_keys(unlocked)
        design.locks.update(dict.fromkeys(unlocked, number))


def wound_by_plain(design: LockingDesign, item: Item) -> None:
    """Abort the bundles that hold locks on the transaction's keys."""
    for number in {design.locks[key] for key in item.keys if key in design.locks}:
        design.drop(number)


class QueueDecidedDesign:
    """A design that queues conflicting items like the coordinator, but does not execute them speculatively."""

    def __init__(self, lag: int, decide_within: int) -> None:
        self._lag = lag
        self._decide_within = decide_within
        self.tally = Tally()
        self._pending: dict[int, PendingBundle] = {}
        self._dependencies_by_key: dict[Key, frozenset[int]] = {}
        """For each key, the pending bundles on which the next item with that key depends."""

    def run_block(self, height: int, items: Iterable[Item]) -> None:
        """Decide the bundles that are due, admit the items, apply timeouts, and schedule the votes that can start."""
        for number in [n for n, bundle in self._pending.items() if bundle.certified_at == height]:
            self._decide(number, height, is_timeout=False)
        for item in items:
            self._admit(item, height)
        for number in [n for n, w in self._pending.items() if height == w.height + self._decide_within]:
            self._decide(number, height, is_timeout=True)
        for bundle in self._pending.values():
            if bundle.certified_at is None and not (bundle.dependencies & self._pending.keys()):
                bundle.certified_at = height + 1 + self._lag

    def _admit(self, item: Item, height: int) -> None:
        """Record the item's dependencies. A plain transaction passes its own on to later items with its keys."""
        dependencies = frozenset(
            n for key in item.keys for n in self._dependencies_by_key.get(key, ()) if n in self._pending
        )
        if item.is_bundle:
            self.tally.bundles += 1
            self._pending[item.number] = PendingBundle(item, height, dependencies, None)
            dependencies |= {item.number}
        else:
            self.tally.plain += 1
        for key in item.keys:
            self._dependencies_by_key[key] = dependencies

    def _decide(self, number: int, height: int, is_timeout: bool) -> None:
        bundle = self._pending.pop(number)
        if not is_timeout and not bundle.item.must_fail:
            self.tally.committed += 1
            self.tally.latencies.append(height - bundle.height)


Design: TypeAlias = LockingDesign | QueueDecidedDesign
BASELINES: Mapping[str, Callable[[int, int], Design]] = {
    "nowait": lambda lag, decide_within: LockingDesign(lag, fail_plain),
    "defer": lambda lag, decide_within: LockingDesign(lag, defer_plain),
    "wound": lambda lag, decide_within: LockingDesign(lag, wound_by_plain),
    "queue_decided": QueueDecidedDesign,
}
"""The constructor of each model, which takes the executors' lag and the timeout, both in blocks."""


def run_design(name: str, blocks: Sequence[Sequence[Item]], lag: int, decide_within: int) -> Tally:
    """Run the blocks under a model, followed by enough empty blocks to decide every bundle."""
    design = BASELINES[name](lag, decide_within)
    empty: list[Sequence[Item]] = [()] * (decide_within + 1)
    for height, items in enumerate([*blocks, *empty], 1):
        design.run_block(height, items)
    return design.tally
