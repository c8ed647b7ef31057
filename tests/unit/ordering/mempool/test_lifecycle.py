"""Execution, expiry, requeueing and gossip of admitted transactions (A6)."""

import pytest

from sequencer.ordering.mempool.queues import MAX_AGE_MS
from sequencer.ordering.mempool.ranking import compute_nonce_key_rank, compute_rank
from sequencer.ordering.mempool.tables import MAX_DROPPED_TXS, DroppedTx, DroppedTxs, DropReason
from sequencer.protocol.chain.batch import encode_payload
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.outcome import Reason, Rejection
from tests.support.core.committee import PARAMETERS, at
from tests.support.core.mempool import ALICE, BOB, FEE, MempoolHarness, make_bundle

GOSSIP_MS = PARAMETERS.gossip_delay_ms
RANK_MS = PARAMETERS.rank_delay_ms


def find_ranked(rank: int, payer: bytes = ALICE) -> SignedBundle:
    """Return a bundle for which validator 0 has this rank."""
    candidates = (make_bundle(0, payer, nonce_key) for nonce_key in range(16))
    return next(bundle for bundle in candidates if compute_nonce_key_rank(bundle.nonces[0][0], 0, 4) == rank)


# Execution


def test_executed_transaction_is_removed() -> None:
    pool = MempoolHarness()
    bundle = make_bundle()
    pool.submit(bundle)
    pool.execute(bundle, own=(bundle,))
    assert (pool.mempool.contains(bundle.id), pool.mempool.size) == (False, 0)


def test_transaction_is_removed_when_another_consumes_its_sequence() -> None:
    pool = MempoolHarness()
    bundle = make_bundle(0, label=1)
    pool.submit(bundle)
    pool.execute(make_bundle(0, label=2))
    assert pool.mempool.size == 0


def test_A6_transaction_ordered_before_its_predecessor_is_requeued() -> None:
    pool = MempoolHarness()
    first = make_bundle(0)
    second = make_bundle(1)
    pool.submit(first, second)
    pool.execute(own=(second,))
    assert (pool.in_lane, pool.mempool.counters.requeued) == ([first.id, second.id, second.id], 1)


def test_A6_requeued_transaction_waits_for_its_predecessor() -> None:
    pool = MempoolHarness()
    first = make_bundle(0)
    second = make_bundle(1)
    pool.submit(first, second)
    pool.execute(own=(first, second), rejected=(first,))
    assert (pool.in_lane, pool.mempool.client_window.active) == ([first.id, second.id], 0)
    pool.execute(first)
    assert pool.in_lane == [first.id, second.id, second.id]


def test_A17_ordered_but_unfunded_transaction_is_not_requeued() -> None:
    pool = MempoolHarness()
    bundle = make_bundle()
    pool.submit(bundle)
    pool.accounts.fee_balances[ALICE] = FEE - 1
    pool.execute(own=(bundle,))
    assert (pool.in_lane, pool.mempool.size) == ([bundle.id], 0)


def test_A3c_transaction_rejected_by_a_pending_limit_is_not_requeued() -> None:
    pool = MempoolHarness()
    bundle = make_bundle()
    pool.submit(bundle)
    pool.execute(own=(bundle,), rejected=(bundle,))
    assert (pool.in_lane, pool.mempool.size) == ([bundle.id], 0)


def test_expired_transaction_is_removed() -> None:
    pool = MempoolHarness()
    pool.submit(make_bundle(1, valid_until=3))
    sizes = []
    for _ in range(4):
        pool.execute()
        sizes.append(pool.mempool.size)
    assert (sizes, pool.mempool.counters.expired) == ([1, 1, 0, 0], 1)


def test_successor_of_an_expired_transaction_is_retained() -> None:
    pool = MempoolHarness()
    pool.submit(make_bundle(1, valid_until=1), make_bundle(2))
    pool.execute()
    assert pool.mempool.size == 1


def test_A18_replaced_transaction_is_recorded_with_its_replacement() -> None:
    pool = MempoolHarness()
    held = make_bundle(1, label=1)
    replacement = make_bundle(1, label=2)
    pool.submit(held)
    pool.submit(replacement)
    first = make_bundle(0, label=3)
    conflicting = make_bundle(0, label=4)
    pool.submit(first)
    pool.execute(conflicting, own=(first,))
    dropped = {name: pool.mempool.dropped.get(one.id) for name, one in (("held", held), ("first", first))}
    assert dropped == {
        "held": DroppedTx(DropReason.REPLACED, 0, replacement.id),
        "first": DroppedTx(DropReason.REPLACED, 1, conflicting.id),
    }
    pool.execute(replacement, own=(replacement,))
    assert pool.mempool.dropped.get(replacement.id) is None


def test_expired_transaction_is_recorded_as_dropped() -> None:
    pool = MempoolHarness()
    bundle = make_bundle(1, valid_until=1)
    pool.submit(bundle)
    pool.execute()
    assert pool.mempool.dropped.get(bundle.id) == DroppedTx(DropReason.EXPIRED, 1, None)


def test_full_table_of_dropped_transactions_evicts_the_oldest() -> None:
    dropped = DroppedTxs()
    ids = [number.to_bytes(32, "big") for number in range(MAX_DROPPED_TXS + 1)]
    for one in ids:
        dropped.add(one, DroppedTx(DropReason.EXPIRED, 1, None))
    assert (dropped.size, dropped.get(ids[0]), dropped.get(ids[1])) == (
        MAX_DROPPED_TXS,
        None,
        DroppedTx(DropReason.EXPIRED, 1, None),
    )


# Gossip


def run_empty_blocks(pool: MempoolHarness, until_ms: int) -> list[int]:
    """Execute an empty block every 100 ms, and return the time of each gossiped transaction."""
    times = []
    for now_ms in range(pool.now_ms, until_ms, 100):
        pool.advance_to(now_ms)
        pool.execute()
        times.extend([now_ms] * len(pool.published()))
    return times


def test_O7_transaction_that_blocks_leave_out_is_gossiped_at_doubling_intervals() -> None:
    pool = MempoolHarness()
    pool.submit(make_bundle(0), make_bundle(2))
    assert run_empty_blocks(pool, 5 * GOSSIP_MS) == [GOSSIP_MS, 2 * GOSSIP_MS, 4 * GOSSIP_MS]


def test_O7_transaction_in_an_advancing_lane_is_not_gossiped() -> None:
    pool = MempoolHarness()
    bundles = [make_bundle(sequence) for sequence in range(5)]
    pool.submit(*bundles)
    for bundle in bundles:
        assert run_empty_blocks(pool, pool.now_ms + GOSSIP_MS) == []
        pool.execute(bundle, own=(bundle,))


def test_O7_nothing_is_gossiped_during_a_stall_or_while_catching_up_after_it() -> None:
    pool = MempoolHarness()
    pool.submit(make_bundle())
    pool.advance_to(50 * GOSSIP_MS)
    for _ in range(50):
        pool.execute()
    assert pool.published() == []


def test_O7_full_node_repeats_nothing_during_an_outage_and_then_resumes_with_short_intervals() -> None:
    pool = MempoolHarness(index=None, has_lane=False)
    pool.advance_to(5 * GOSSIP_MS)
    pool.submit(make_bundle())
    for delays in range(5, 71):
        pool.advance_to(delays * GOSSIP_MS)
    assert len(pool.published()) == 1
    assert run_empty_blocks(pool, 77 * GOSSIP_MS) == [delays * GOSSIP_MS for delays in (71, 72, 74)]


def test_full_node_gossips_immediately() -> None:
    pool = MempoolHarness(index=None, has_lane=False)
    bundle = make_bundle()
    pool.submit(bundle)
    pool.advance_to(0)
    assert pool.published() == [bundle.item_bytes]


def test_full_node_keeps_gossiping_at_doubling_intervals() -> None:
    """A full node is not notified when validators drop its transaction."""
    pool = MempoolHarness(index=None, has_lane=False)
    pool.submit(make_bundle())
    times = []
    for now_ms in range(0, 100_000, 500):
        pool.advance_to(now_ms)
        pool.execute()
        times.extend([now_ms // GOSSIP_MS] * len(pool.published()))
    assert times == [0, 1, 2, 4, 8, 16, 32]


def test_resubmission_makes_a_full_node_gossip_once_per_gossip_delay() -> None:
    pool = MempoolHarness(index=None, has_lane=False)
    sent = make_bundle()
    gossiped = make_bundle(payer=BOB)
    pool.submit(sent)
    pool.gossip(gossiped)
    pool.advance_to(40 * GOSSIP_MS)
    pool.published()
    for now_ms in range(41 * GOSSIP_MS, 43 * GOSSIP_MS, GOSSIP_MS // 4):
        pool.submit(sent, gossiped)
        pool.advance_to(now_ms)
    assert sorted(pool.published()) == sorted([sent.item_bytes, gossiped.item_bytes] * 2)


def test_full_node_drops_a_transaction_that_fails_admission_twice() -> None:
    pool = MempoolHarness(index=None, has_lane=False)
    pool.submit(make_bundle())
    pool.gossip(make_bundle(payer=BOB))
    pool.accounts.fee_balances = {ALICE: 0, BOB: 0}
    pool.advance_to(GOSSIP_MS)
    assert pool.mempool.size == 2, "one failure is tolerated, because a refund may restore the balance"
    pool.advance_to(2 * GOSSIP_MS)
    assert (pool.mempool.size, pool.mempool.counters.evicted) == (0, 2)


def test_full_node_evicts_the_successors_of_a_dropped_transaction(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sequencer.ordering.mempool.occupancy.MAX_ENTRIES", 3)
    pool = MempoolHarness(index=None, has_lane=False)
    pool.submit(make_bundle(0), make_bundle(1), make_bundle(2))
    pool.accounts.unfunded = {make_bundle(0).id}
    pool.advance_to(GOSSIP_MS)
    pool.advance_to(2 * GOSSIP_MS)
    for nonce_key in range(2):
        pool.submit(make_bundle(payer=BOB, nonce_key=nonce_key))
    assert pool.mempool.contains(make_bundle(payer=BOB, nonce_key=1).id)


def test_executed_transaction_is_not_gossiped() -> None:
    pool = MempoolHarness()
    bundle = make_bundle()
    pool.submit(bundle)
    pool.execute(bundle, own=(bundle,))
    pool.advance_to(GOSSIP_MS)
    assert pool.published() == []


def test_nothing_is_published_when_gossip_is_disabled() -> None:
    pool = MempoolHarness(is_gossip=False)
    pool.submit(make_bundle())
    assert run_empty_blocks(pool, 5 * GOSSIP_MS) == []


def test_O7_validator_gossips_a_left_out_transaction_that_a_client_submitted_after_it_came_by_gossip() -> None:
    pool = MempoolHarness()
    pool.gossip(make_bundle())
    pool.submit(make_bundle())
    assert run_empty_blocks(pool, 3 * GOSSIP_MS) == [GOSSIP_MS, 2 * GOSSIP_MS]


def test_O7_constantly_repeated_transaction_is_neglected_at_growing_intervals() -> None:
    pool = MempoolHarness()
    bundle = make_bundle()
    neglected_seconds = []
    for second in range(22):
        pool.advance_to(1_000 * second)
        pool.execute()
        if pool.mempool.is_neglected(bundle.item_bytes):
            neglected_seconds.append(second)
        pool.gossip(bundle)
    assert neglected_seconds == [2, 4, 6, 9, 14, 21]


def test_O7_transaction_is_not_neglected_behind_a_gap_or_during_a_stall() -> None:
    pool = MempoolHarness()
    ready = make_bundle(0)
    gapped = make_bundle(2)
    pool.gossip(ready, gapped)
    pool.advance_to(5 * GOSSIP_MS)
    assert not pool.mempool.is_neglected(ready.item_bytes)
    pool.execute()
    assert pool.mempool.is_neglected(ready.item_bytes)
    assert not pool.mempool.is_neglected(gapped.item_bytes)


def test_transaction_received_by_gossip_is_not_gossiped_again() -> None:
    pool = MempoolHarness()
    pool.gossip(make_bundle())
    assert run_empty_blocks(pool, 5 * GOSSIP_MS) == []


@pytest.mark.parametrize("rank", [0, 1, 2, 3])
def test_gossiped_transaction_is_included_after_its_rank_delay(rank: int) -> None:
    pool = MempoolHarness()
    bundle = find_ranked(rank)
    pool.gossip(bundle)
    if rank:
        pool.advance_to(rank * RANK_MS - 1)
        assert pool.in_lane == []
        pool.advance_to(rank * RANK_MS)
    assert (pool.in_lane, pool.mempool.counters.gossip_included) == ([bundle.id], 1)


def test_gossiped_transaction_executed_during_its_rank_delay_is_not_included() -> None:
    pool = MempoolHarness()
    bundle = find_ranked(2)
    pool.gossip(bundle)
    pool.execute(bundle)
    pool.advance_to(2 * RANK_MS)
    assert pool.in_lane == []


def test_O7_transaction_in_another_lane_postpones_the_turn_once() -> None:
    pool = MempoolHarness()
    bundle = find_ranked(1)
    pool.gossip(bundle)
    for _ in range(2):
        pool.mempool.on_other_batch(encode_payload([bundle.item_bytes]))
    pool.advance_to(4 * RANK_MS - 1)
    assert pool.in_lane == []
    pool.advance_to(4 * RANK_MS)
    assert pool.in_lane == [bundle.id]


def test_client_submission_cancels_the_rank_delay() -> None:
    pool = MempoolHarness()
    bundle = find_ranked(3)
    pool.gossip(bundle)
    pool.submit(bundle)
    assert pool.in_lane == [bundle.id]


def test_ranks_are_a_permutation_that_varies_by_transaction() -> None:
    bundles = [make_bundle(label=label) for label in range(1, 41)]
    ranks = [[compute_rank(bundle.id, index, 4) for index in range(4)] for bundle in bundles]
    assert all(sorted(row) == [0, 1, 2, 3] for row in ranks)
    assert {row.index(0) for row in ranks} == {0, 1, 2, 3}


def test_invalid_gossip_is_counted_and_dropped_without_a_response() -> None:
    pool = MempoolHarness()
    pool.gossip(Rejection(Reason.MALFORMED, "item"), make_bundle(99))
    assert (pool.mempool.size, pool.mempool.counters.gossip_received, pool.responses()) == (0, 2, [])


# Timers and bounds


def test_no_timer_stays_due_after_it_has_fired() -> None:
    pool = MempoolHarness()
    pool.has_capacity = False
    pool.submit(make_bundle(0), make_bundle(1))
    pool.gossip(find_ranked(3, BOB))
    for _ in range(200):
        timer = pool.mempool.get_timer()
        assert timer is not None
        pool.advance_to(max(timer, pool.now_ms))
        after = pool.mempool.get_timer()
        assert after is None or after > pool.now_ms


def test_I11_executed_transactions_do_not_accumulate_in_any_table() -> None:
    pool = MempoolHarness()
    for sequence in range(3_000):
        bundle = make_bundle(sequence)
        pool.submit(bundle)
        pool.batch(bundle)
        pool.execute(bundle, own=(bundle,))
    assert count_references(pool) < 3_000


def count_references(pool: MempoolHarness) -> int:
    """Count the elements of all dicts and lists reachable from the mempool."""
    seen: set[int] = set()
    total = 0
    waiting: list[object] = [vars(pool.mempool)]
    while waiting:
        value = waiting.pop()
        if id(value) in seen or value is pool.accounts:
            continue
        seen.add(id(value))
        if isinstance(value, dict):
            total += len(value)
            waiting.extend(value.values())
        elif isinstance(value, list):
            total += len(value)
        elif hasattr(value, "__dict__"):
            waiting.append(vars(value))
    return total


def test_E5d_accepted_bundle_that_waits_for_a_new_lane_is_replaced_by_its_client_but_not_by_gossip() -> None:
    pool = MempoolHarness()
    accepted = make_bundle(0)
    rival = make_bundle(0, label=2)
    pool.submit(accepted)
    pool.batch(accepted)
    pool.mempool.rebind(4, None, pool.accounts, None)
    pool.mempool.resume(at(0))

    pool.mempool.on_gossiped([rival], at(0))
    assert pool.mempool.list_waiting() == [accepted.item_bytes]
    pool.submit(rival)
    assert pool.mempool.list_waiting() == [rival.item_bytes]


def test_E5d_validator_that_leaves_while_cut_off_keeps_an_accepted_transaction() -> None:
    pool = MempoolHarness()
    accepted = make_bundle(0)
    held = make_bundle(1)
    pool.submit(accepted, held)
    pool.batch(accepted)
    assert pool.mempool.list_waiting() == [held.item_bytes]
    pool.mempool.rebind(4, None, pool.accounts, None)
    pool.mempool.resume(at(0))
    for _ in range(5 * MAX_AGE_MS // GOSSIP_MS):
        pool.now_ms += GOSSIP_MS
        pool.mempool.on_timer(at(pool.now_ms))
        pool.execute()
    assert pool.mempool.list_waiting() == [accepted.item_bytes]
