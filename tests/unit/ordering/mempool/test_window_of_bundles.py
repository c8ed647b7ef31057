"""The window of undecided bundles follows the time that their executors take (O12)."""

from __future__ import annotations

from collections import deque
from dataclasses import replace
from itertools import count

import pytest

from sequencer.ordering.mempool.slot_pacing import INITIAL_WINDOW, MEMORY_MS, OrderedBundle, SlotPacer
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.primitives import RollupId
from tests.support.core.mempool import FakeAccounts, make_bundle

LEFT = 1
RIGHT = 2
HOSTILE = 3
DEADLINE_MS = 5_000
TEMPLATE = make_bundle(decide_within=64).bundle
SEQUENCES = count()


def make_bundle_on(*rollups: RollupId) -> Bundle:
    legs = tuple(replace(TEMPLATE.legs[0], rollup=rollup) for rollup in rollups)
    return replace(TEMPLATE, legs=legs, sequence=next(SEQUENCES))


class Network:
    """Four validators, of which `senders` have bundles. Ordering takes two blocks and a decision three more."""

    def __init__(self, *, block_ms: int = 100, senders: int = 1, decision_blocks: int = 3) -> None:
        self.state = FakeAccounts()
        self.pacers = [SlotPacer(4, self.state) for _ in range(senders)]
        self.now_ms = 0
        self.longest_wait_ms = 0
        """The longest time from a bundle's block to its decision."""
        self._block_ms = block_ms
        self._decision_blocks = decision_blocks
        self._backlog: deque[tuple[SlotPacer, OrderedBundle]] = deque()
        self._queue: deque[tuple[int, Bundle]] = deque()
        self._blocked: set[bytes] = set()

    def submit(self, bundle: Bundle, pacer: SlotPacer) -> bool:
        if not pacer.admits(bundle, is_shared=False):
            return False
        pacer.add_backlog(bundle, 1)
        self._backlog.append((pacer, OrderedBundle(bundle, self.now_ms, is_own=True)))
        return True

    def submit_blocked(self, *rollups: RollupId) -> None:
        """Offer a bundle that will wait for the hostile rollup until its deadline."""
        bundle = make_bundle_on(*rollups)
        if self.submit(bundle, self.pacers[0]):
            self._blocked.add(bundle.id)

    def fill(self) -> int:
        """Offer bundles until the windows are full, and return how many have entered."""
        entered = 0
        for pacer in self.pacers:
            while self.submit(make_bundle_on(LEFT, RIGHT), pacer):
                entered += 1
        return entered

    def run_block(self, capacity: int) -> int:
        """Execute a block in which the executors decide up to `capacity` bundles, and return their number."""
        self.now_ms += self._block_ms
        decided = self._decide(capacity)
        ordered: dict[SlotPacer, list[OrderedBundle]] = {pacer: [] for pacer in self.pacers}
        self.state.latest = []
        while self._backlog and self._backlog[0][1].entered_ms <= self.now_ms - 2 * self._block_ms:
            pacer, entry = self._backlog.popleft()
            ordered[pacer].append(entry)
            self.state.undecided[entry.bundle.id] = entry.bundle
            self.state.latest.append(entry.bundle)
            self._queue.append((self.now_ms, entry.bundle))
            if entry.bundle.id in self._blocked:
                self.state.awaited[entry.bundle.id] = frozenset({HOSTILE})
        for pacer, entries in ordered.items():
            pacer.on_executed({entry.bundle.id: entry for entry in entries}, self.now_ms)
            for entry in entries:
                pacer.add_backlog(entry.bundle, -1)
        return decided

    def _decide(self, capacity: int) -> int:
        decided = 0
        for ordered_ms, bundle in list(self._queue):
            wait_ms = self.now_ms - ordered_ms
            if bundle.id in self._blocked:
                if wait_ms < DEADLINE_MS:
                    continue
            elif decided < capacity and wait_ms >= self._decision_blocks * self._block_ms:
                decided += 1
                self.longest_wait_ms = max(self.longest_wait_ms, wait_ms)
            else:
                continue
            self._queue.remove((ordered_ms, bundle))
            del self.state.undecided[bundle.id]
        return decided

    def run(self, *, capacity: int, blocks: int = 100) -> float:
        """Keep the windows full, and return the share of the capacity that the last 20 blocks have used."""
        decided = []
        for _ in range(blocks):
            self.fill()
            decided.append(self.run_block(capacity))
        return sum(decided[-20:]) / (20 * capacity)

    def idle(self, duration_ms: int) -> None:
        while self._backlog or self._queue:
            self.run_block(capacity=10)
        self.now_ms += duration_ms
        self.run_block(capacity=0)


@pytest.mark.parametrize("senders", [1, 4])
@pytest.mark.parametrize(("block_ms", "capacity"), [(100, 1), (100, 10), (400, 4), (400, 20)])
def test_O12_overloaded_executors_stay_busy_and_meet_the_deadline(block_ms: int, capacity: int, senders: int) -> None:
    network = Network(block_ms=block_ms, senders=senders)
    assert network.run(capacity=capacity) > 0.95
    assert network.longest_wait_ms < DEADLINE_MS


@pytest.mark.parametrize(("decision_blocks", "blocks"), [(36, 300), (60, 2_000)])
def test_O12_window_opens_for_executors_that_are_more_distant_than_the_validators(
    decision_blocks: int, blocks: int
) -> None:
    network = Network(block_ms=50, decision_blocks=decision_blocks)
    network.run(capacity=1, blocks=blocks)
    assert network.pacers[0].smallest_window > INITIAL_WINDOW


def test_O12_validator_that_fills_the_window_does_not_shut_out_another() -> None:
    network = Network()
    network.run(capacity=10, blocks=50)
    network.pacers.append(SlotPacer(4, network.state))
    network.run(capacity=10)
    first, second = (pacer.under_way[(LEFT, RIGHT), False] for pacer in network.pacers)
    assert second > first / 10


def test_O12_each_further_set_of_rollups_exceeds_the_window_of_a_common_rollup_by_one_bundle() -> None:
    network = Network()
    (pacer,) = network.pacers
    network.fill()
    before = pacer.backlog[LEFT]
    partners = range(10, 17)
    for partner in partners:
        while network.submit(make_bundle_on(LEFT, partner), pacer):
            pass
    assert pacer.backlog[LEFT] == before + len(partners)


def test_O12_window_shrinks_when_the_executors_slow_down() -> None:
    network = Network()
    network.run(capacity=6, blocks=50)
    network.run(capacity=2)
    network.longest_wait_ms = 0
    assert network.run(capacity=2, blocks=30) > 0.95
    assert network.longest_wait_ms < DEADLINE_MS // 2


def test_O12_window_is_remembered_for_a_while_and_validators_divide_it() -> None:
    network = Network(senders=4)
    assert network.fill() == INITIAL_WINDOW
    network.run(capacity=10, blocks=50)
    network.idle(MEMORY_MS // 2)
    assert 3 * INITIAL_WINDOW < network.fill() < 7 * INITIAL_WINDOW
    network.idle(MEMORY_MS)
    assert network.fill() == INITIAL_WINDOW


def test_O12_quick_NO_does_not_open_the_window_while_earlier_bundles_wait() -> None:
    network = Network()
    for _ in range(30):
        network.fill()
        network.run_block(capacity=0)
        if len(network.state.undecided) > 1:
            network.state.undecided.popitem()
    assert len(network.state.undecided) <= INITIAL_WINDOW


@pytest.mark.parametrize("rollups", [(LEFT, HOSTILE), (LEFT, RIGHT)], ids=["its own bundles", "bundles behind them"])
def test_O12_hostile_rollup_does_not_keep_the_window_of_others_small(rollups: tuple[RollupId, ...]) -> None:
    network = Network()
    decided = []
    for block in range(160):
        for _ in range(INITIAL_WINDOW if block < 10 else 1):
            network.submit_blocked(*rollups)
        network.fill()
        decided.append(network.run_block(capacity=8))
    assert sum(decided[60:]) > 0.95 * 8 * 100


def test_O12_bundles_for_a_dead_rollup_fill_only_its_initial_window() -> None:
    network = Network()
    for _ in range(40):
        for _ in range(INITIAL_WINDOW):
            network.submit_blocked(LEFT, HOSTILE)
        network.run_block(capacity=8)
    assert network.state.count_undecided(HOSTILE) == INITIAL_WINDOW
