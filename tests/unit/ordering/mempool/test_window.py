"""The admission window's control loop, and the active transactions that the mempool reports to it (O6)."""

import random
from collections import deque
from statistics import median

import pytest

from sequencer.ordering.mempool.limits import MAX_SUCCESSORS
from sequencer.ordering.mempool.screening import ItemScreen, ScreenedItems
from sequencer.ordering.mempool.window import INITIAL_LIMIT, TARGET_QUEUE_MS, AdmissionWindow, BlockShare
from tests.support.core.committee import PARAMETERS, at
from tests.support.core.mempool import ALICE, BOB, NETWORK_ID, MempoolHarness, make_bundle

BLOCK_MS = 100


def fill(window: AdmissionWindow, payer: bytes, offered: int) -> int:
    """Add as many small transactions as fit to the active transactions, and return their number."""
    count = next((count for count in range(offered) if not window.try_reserve(payer, 1)), offered)
    window.release([(payer, count)])
    window.add_active(payer, count)
    return count


class OverloadModel:
    """A window that is always full, in front of a network with a fixed delay and a fixed capacity."""

    def __init__(self) -> None:
        self._window = AdmissionWindow()
        self._queue: deque[int] = deque()
        self._now_ms = 0

    def run(self, per_second: int, delay_ms: int, seconds: int = 90) -> tuple[float, float]:
        """Return the utilization and the median queueing delay in ms during the last ten seconds."""
        delays = []
        end_ms = self._now_ms + seconds * 1000
        while self._now_ms < end_ms:
            count = fill(self._window, ALICE, 3 * per_second * BLOCK_MS // 1000)
            self._queue.extend([self._now_ms] * count)
            self._now_ms += BLOCK_MS
            block = [
                self._queue.popleft()
                for _ in range(per_second * BLOCK_MS // 1000)
                if self._queue and self._queue[0] + delay_ms <= self._now_ms
            ]
            if block:
                self._window.add_active(ALICE, -len(block))
                self._window.on_executed(BlockShare(1, [(ALICE, len(block))], block, self._now_ms))
                self._window.on_certified(1, self._now_ms)
            if self._now_ms > end_ms - 10_000:
                delays += [self._now_ms - entered_ms - delay_ms for entered_ms in block]
        return len(delays) / (10 * per_second), median(delays)


@pytest.mark.parametrize("per_second", [100, 3_000])
@pytest.mark.parametrize("delay_ms", [100, 1_000])
def test_O6_window_uses_the_capacity_with_a_short_queue(per_second: int, delay_ms: int) -> None:
    utilization, queue_ms = OverloadModel().run(per_second, delay_ms)
    assert utilization > 0.95
    assert queue_ms <= 1.4 * TARGET_QUEUE_MS + delay_ms * 3 // 4


def test_O6_window_shrinks_when_the_machine_slows_down() -> None:
    model = OverloadModel()
    model.run(2_000, 100, seconds=20)
    assert model.run(300, 100)[1] <= 1.5 * TARGET_QUEUE_MS


def test_O6_window_recovers_when_the_network_delay_rises() -> None:
    model = OverloadModel()
    model.run(1_000, 100, seconds=20)
    assert model.run(1_000, 3 * TARGET_QUEUE_MS, seconds=270)[0] > 0.95


def test_O6_unused_window_does_not_grow() -> None:
    window = AdmissionWindow()
    for now_ms in range(0, 10_000, 100):
        window.add_active(ALICE, -fill(window, ALICE, 1))
        window.on_executed(BlockShare(1, [(ALICE, 1)], [now_ms], now_ms + 10))
        window.on_certified(1, now_ms + 10)
    assert window.limit == INITIAL_LIMIT


def test_O6_prefix_counts_bytes_and_ends_at_the_first_unknown_item_that_does_not_fit() -> None:
    large = bytes(60_000)
    screen = ItemScreen(NETWORK_ID, {b"known"}, lambda *_: None)
    window = AdmissionWindow(20)
    screened = screen.reserve([large, large, b"known", b"small", b"known"], window)
    assert (len(screened.items), screened.excess, window.used) == (3, 2, 30)


def test_O6_contiguous_sequences_are_not_limited_per_nonce_key() -> None:
    pool = MempoolHarness()
    bundles = [make_bundle(sequence) for sequence in range(500)]
    pool.submit(*bundles)
    assert pool.in_lane == [bundle.id for bundle in bundles]


def test_O6_transactions_count_only_while_no_gap_precedes_them() -> None:
    pool = MempoolHarness()
    pool.has_capacity = False
    window = pool.mempool.client_window
    pool.submit(make_bundle(1), make_bundle(2))
    assert window.active == 0
    pool.submit(make_bundle(0, valid_until=1))
    assert window.active == 3
    pool.execute()
    assert window.active == 0


@pytest.mark.parametrize("seed", range(4))
def test_O6_window_drains_after_random_gaps_replacements_and_expiries(seed: int) -> None:
    rng = random.Random(seed)
    pool = MempoolHarness()
    bundles = {}
    for step in range(300):
        pool.has_capacity = step >= 250 or rng.random() < 0.7
        pool.advance_to(step * 200)
        for _ in range(3 if step < 250 else 0):
            payer = rng.choice((ALICE, BOB))
            sequence = pool.accounts.get_sequence(payer, 0) + rng.randrange(5)
            bundle = make_bundle(sequence, payer, valid_until=step + rng.choice((1, 3, 1_000)))
            bundles[bundle.id] = bundle
            (pool.submit if rng.random() < 0.7 else pool.gossip)(bundle)
        own = tuple(bundles[item_id] for item_id in pool.in_lane[:3])
        pool.in_lane = pool.in_lane[3:]
        expected = {payer: pool.accounts.get_sequence(payer, 0) for payer in (ALICE, BOB)}
        consumed = []
        for signed in own:
            if signed.bundle.sequence == expected[signed.bundle.payer] and step < signed.bundle.valid_until:
                expected[signed.bundle.payer] += 1
                consumed.append(signed)
        pool.execute(*consumed, own=own)
    assert (pool.mempool.client_window.active, pool.mempool.gossip_window.active) == (0, 0)
    assert all(number > expected[key[0]] for signed in pool.mempool.by_bytes.values() for key, number in signed.nonces)


@pytest.mark.parametrize(("check_ms", "certificate_ms"), [(0, 0), (2_000, 0), (0, 2_000)])
def test_O6_slow_checks_or_late_certificates_shrink_the_window(check_ms: int, certificate_ms: int) -> None:
    pool = MempoolHarness()
    first = make_bundle(0)
    second = make_bundle(1)
    window = pool.mempool.client_window
    pool.submit(first)
    pool.execute(first)
    pool.advance_to(check_ms)
    pool.mempool.on_submitted(2, ScreenedItems([second.item_bytes]), [second], at(check_ms), waited_ms=check_ms)
    pool.execute(second)
    pool.mempool.on_certified(1, at(0))
    assert window.used == 1
    pool.mempool.on_certified(2, at(check_ms + certificate_ms))
    assert (window.used, window.limit < INITIAL_LIMIT) == (0, check_ms + certificate_ms > 0)


@pytest.mark.parametrize(("is_chain_advancing", "active"), [(True, 0), (False, 1)])
def test_O6_transaction_that_validators_ignore_leaves_a_full_nodes_window(
    is_chain_advancing: bool, active: int
) -> None:
    harness = MempoolHarness(index=None, has_lane=False)
    bundle = make_bundle()
    harness.submit(bundle)
    for step in range(40):
        harness.advance_to(step * PARAMETERS.gossip_delay_ms)
        if is_chain_advancing:
            harness.execute()
    assert (harness.mempool.client_window.active, harness.mempool.size) == (active, 1)
    harness.execute(bundle)
    assert (harness.mempool.client_window.active, harness.mempool.size) == (0, 0)


@pytest.mark.parametrize("cause", ["expired", "unfunded"])
def test_O6_dropping_a_predecessor_parks_a_limited_number_of_successors(cause: str) -> None:
    harness = MempoolHarness(index=None, has_lane=False)
    first = make_bundle(0, valid_until=1)
    harness.submit(first, *map(make_bundle, range(1, 100)))
    if cause == "expired":
        harness.execute()
    else:
        harness.accounts.unfunded.add(first.id)
        harness.advance_to(0)
        harness.advance_to(PARAMETERS.gossip_delay_ms)
    assert (harness.mempool.client_window.active, harness.mempool.size) == (0, MAX_SUCCESSORS)


def test_O5_accepted_successors_are_requeued_if_the_same_block_fills_their_gap() -> None:
    harness = MempoolHarness()
    successors = tuple(map(make_bundle, range(1, 40)))
    harness.submit(make_bundle(0, valid_until=1), *successors)
    harness.batch(*successors)
    harness.execute()
    harness.in_lane.clear()
    harness.execute(make_bundle(0), own=successors)
    assert harness.in_lane == [bundle.id for bundle in successors]


def test_O6_one_payer_gets_a_whole_idle_window_but_cannot_shut_out_another() -> None:
    window = AdmissionWindow(100)
    assert (fill(window, ALICE, 999), fill(window, BOB, 999)) == (100, 50)
    window.add_active(ALICE, -50)
    assert fill(window, ALICE, 999) == 0


def test_O6_many_payers_overdraw_the_window_by_at_most_half() -> None:
    window = AdmissionWindow(100)
    assert sum(fill(window, bytes([number]), 999) for number in range(200)) == 150


def test_O6_filling_a_gap_releases_successors_only_as_the_window_allows() -> None:
    pool = MempoolHarness()
    bundles = [make_bundle(sequence) for sequence in range(17)]
    pool.mempool.client_window.limit = 4
    pool.submit(*reversed(bundles))
    assert len(pool.in_lane) == pool.mempool.client_window.used == 4
    pool.execute(*bundles[:4])
    pool.mempool.on_certified(1, at(0))
    assert pool.in_lane == [bundle.id for bundle in bundles]
