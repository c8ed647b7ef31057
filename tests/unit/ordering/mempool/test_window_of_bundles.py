"""A node lets as many bundles be under way as their executors have recently decided (O12)."""

from __future__ import annotations

from collections import deque
from dataclasses import replace
from itertools import count

from sequencer.ordering.mempool.slot_pacing import BURST_ITEMS, WINDOW_HEIGHTS, SlotPacer
from sequencer.protocol.primitives import Digest
from tests.support.core.mempool import FakeAccounts, make_bundle

BLOCK_MS = 400
DECISION_HEIGHTS = 5
BUNDLE = make_bundle(decide_within=64).bundle


def run_blocks(*, offered: int, capacity: int) -> tuple[SlotPacer, int]:
    """Run a distant network at these rates per block. Return its pacer, and the bundles that its last block took."""
    state = FakeAccounts()
    pacer = SlotPacer(4, state)
    sequences = count()
    queue: deque[tuple[int, Digest]] = deque()
    for height in range(50):
        backlog = []
        for _ in range(offered):
            if pacer.admits(BUNDLE):
                backlog.append(replace(BUNDLE, sequence=next(sequences)))
                pacer.add_backlog(BUNDLE, 1)
        for bundle in backlog:
            pacer.add_backlog(bundle, -1)
            state.undecided.add(bundle.id)
            queue.append((height + DECISION_HEIGHTS, bundle.id))
        for _ in range(capacity):
            if queue and queue[0][0] <= height:
                state.undecided.remove(queue.popleft()[1])
        pacer.on_executed(backlog, height, height * BLOCK_MS)
    return pacer, len(backlog)


def test_O12_window_grows_to_the_offered_rate_while_executors_keep_up() -> None:
    pacer, ordered = run_blocks(offered=150, capacity=1_000)
    assert ordered == 150
    assert len(pacer.undecided) == 150 * DECISION_HEIGHTS > BURST_ITEMS


def test_O12_overloaded_executors_stay_busy_and_their_queue_stays_short() -> None:
    pacer, ordered = run_blocks(offered=150, capacity=40)
    assert ordered == 40
    assert len(pacer.undecided) <= 40 * WINDOW_HEIGHTS


def test_O12_bundles_for_dead_executors_fill_only_their_own_window() -> None:
    pacer, ordered = run_blocks(offered=150, capacity=0)
    assert ordered == 0
    assert len(pacer.undecided) <= BURST_ITEMS
    assert pacer.admits(replace(BUNDLE, legs=(*BUNDLE.legs, replace(BUNDLE.legs[0], rollup=2))))
