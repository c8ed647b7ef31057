"""Mempool admission, fee reservation, eviction and client responses (A3, A6, A17, A18)."""

import random

import pytest

from sequencer.ordering.mempool import occupancy
from sequencer.ordering.mempool.handover import LANE_RETRY_MS
from sequencer.ordering.mempool.responses import MAX_PENDING_REQUESTS, MAX_WAIT_MS
from sequencer.ordering.mempool.tables import DroppedTx, DropReason, FeeReservations
from sequencer.protocol.host.effects import SubmissionStatus
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.fees import compute_fee
from sequencer.protocol.items.outcome import Reason, Rejection
from sequencer.protocol.primitives import Address
from tests.support.core.committee import PARAMETERS, make_payer
from tests.support.core.mempool import ALICE, BOB, FEE, MempoolHarness, make_bundle

ACCEPTED = SubmissionStatus.ACCEPTED
HELD = SubmissionStatus.HELD
REJECTED = SubmissionStatus.REJECTED


def get_reason(pool: MempoolHarness, **fields: int | Address) -> Reason | None:
    """Submit a bundle and return its rejection reason, or None."""
    results = pool.submit(make_bundle(**fields))  # type: ignore[arg-type] # each test names fields that fit
    return results[0].rejection.reason if results and results[0].rejection else None


def test_admitted_transaction_enters_the_lane_immediately() -> None:
    pool = MempoolHarness()
    bundle = make_bundle()
    pool.submit(bundle)
    assert pool.in_lane == [bundle.id]


def test_O5_accepted_is_reported_only_after_batching() -> None:
    pool = MempoolHarness()
    bundle = make_bundle()
    before = pool.submit(bundle)
    after = pool.batch(bundle)
    assert (before, [s.status for s in after[0].submissions]) == ([], [ACCEPTED])


def test_request_with_several_items_gets_one_response_in_item_order() -> None:
    pool = MempoolHarness()
    bundles = [make_bundle(sequence) for sequence in range(3)]
    invalid = Rejection(Reason.BAD_SIGNATURE, "item.signatures[0]")
    pool.submit(bundles[0], invalid, *bundles[1:])
    pool.batch(*bundles[1:])
    response = pool.batch(bundles[0])[0]
    assert [s.status for s in response.submissions] == [ACCEPTED, REJECTED, ACCEPTED, ACCEPTED]


def test_O5b_transaction_resubmitted_after_batching_is_accepted_without_a_second_copy() -> None:
    pool = MempoolHarness()
    bundle = make_bundle()
    pool.submit(bundle)
    pool.batch(bundle)
    assert ([s.status for s in pool.submit(bundle)], pool.in_lane) == ([ACCEPTED], [bundle.id])


def test_request_that_times_out_reports_held() -> None:
    pool = MempoolHarness()
    pool.submit(make_bundle())
    pool.advance_to(MAX_WAIT_MS)
    assert [s.status for response in pool.responses() for s in response.submissions] == [HELD]


def test_timed_out_request_gets_no_second_response() -> None:
    pool = MempoolHarness()
    bundle = make_bundle()
    pool.submit(bundle)
    pool.advance_to(MAX_WAIT_MS)
    pool.responses()
    assert pool.batch(bundle) == []


def test_duplicate_submissions_share_one_lane_slot_and_both_get_responses() -> None:
    pool = MempoolHarness()
    bundle = make_bundle()
    pool.submit(bundle)
    pool.submit(bundle)
    assert (len(pool.batch(bundle)), pool.in_lane) == (2, [bundle.id])


def test_transaction_without_its_predecessor_is_held() -> None:
    pool = MempoolHarness()
    assert ([s.status for s in pool.submit(make_bundle(1))], pool.in_lane) == ([HELD], [])


def test_filling_a_sequence_gap_releases_the_successors_in_order() -> None:
    pool = MempoolHarness()
    late = [make_bundle(2), make_bundle(1)]
    pool.submit(*late)
    first = make_bundle(0)
    pool.submit(first)
    assert pool.in_lane == [first.id, late[1].id, late[0].id]


def test_A6_sequence_more_than_16_ahead_is_rejected() -> None:
    pool = MempoolHarness()
    assert (get_reason(pool, sequence=16), get_reason(pool, sequence=17)) == (None, Reason.QUEUE_FULL)


def test_A6_gap_in_one_nonce_key_does_not_block_another() -> None:
    pool = MempoolHarness()
    pool.submit(make_bundle(1, nonce_key=0))
    other = make_bundle(0, nonce_key=1)
    pool.submit(other)
    assert pool.in_lane == [other.id]


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({"sequence": 4}, Reason.SEQUENCE_USED),
        ({"sequence": 5, "valid_until": 7}, Reason.EXPIRED),
        ({"sequence": 5, "valid_from": 9}, Reason.NOT_YET_VALID),
        ({"sequence": 5}, None),
    ],
)
def test_A3d_bundle_inadmissible_in_the_next_block_is_rejected_with_its_reason(
    fields: dict[str, int], reason: Reason | None
) -> None:
    pool = MempoolHarness()
    pool.accounts.height = 7
    pool.accounts.sequences[ALICE, 0] = 5
    assert get_reason(pool, **fields) is reason


def test_A17_fee_balance_must_cover_pending_predecessors() -> None:
    pool = MempoolHarness()
    pool.accounts.fee_balances[ALICE] = 2 * FEE - 1
    assert (get_reason(pool, sequence=0), get_reason(pool, sequence=1)) == (None, Reason.UNFUNDED)


def test_A17_fee_balance_must_cover_pending_transactions_in_other_nonce_keys() -> None:
    pool = MempoolHarness()
    pool.accounts.fee_balances[ALICE] = 2 * FEE - 1
    assert (get_reason(pool, nonce_key=3), get_reason(pool, nonce_key=4)) == (None, Reason.UNFUNDED)


@pytest.mark.parametrize("missing", [0, 1])
def test_A17_fee_balance_must_cover_the_fees_of_pending_transactions(missing: int) -> None:
    pool = MempoolHarness()
    pool.accounts.fee_balances[ALICE] = FEE + FEE - missing
    pool.submit(make_bundle(0, needs_verdict=True))
    assert get_reason(pool, sequence=1) == (Reason.UNFUNDED if missing else None)


def test_A18_replacement_drops_a_transaction_that_is_not_yet_in_the_lane() -> None:
    pool = MempoolHarness()
    older = make_bundle(1, label=1)
    newer = make_bundle(1, label=2)
    pool.submit(older)
    pool.submit(newer)
    assert (pool.mempool.contains(older.id), pool.mempool.contains(newer.id)) == (False, True)


def test_A18_replacement_retains_the_later_transactions_of_its_payer() -> None:
    pool = MempoolHarness()
    first = make_bundle(0)
    replacement = make_bundle(1, label=2)
    later = make_bundle(2)
    pool.submit(make_bundle(1, label=1), later)
    pool.submit(replacement)
    pool.submit(first)
    assert pool.in_lane == [first.id, replacement.id, later.id]


def test_A18_replacement_does_not_reserve_a_second_fee() -> None:
    pool = MempoolHarness()
    pool.accounts.fee_balances[ALICE] = 2 * FEE
    pool.submit(make_bundle(0), make_bundle(1, label=1))
    assert get_reason(pool, sequence=1, label=2) is None


def test_A18_consuming_a_sequence_drops_both_the_original_and_its_replacement() -> None:
    pool = MempoolHarness()
    older = make_bundle(0, label=1)
    newer = make_bundle(0, label=2)
    pool.submit(older)
    pool.submit(newer)
    pool.execute(older, own=(older,))
    assert pool.mempool.size == 0


def test_A18_third_transaction_for_one_sequence_is_rejected() -> None:
    pool = MempoolHarness()
    reasons = [get_reason(pool, label=label) for label in range(1, 5)]
    assert (reasons, len(pool.in_lane)) == ([None, None, Reason.QUEUE_FULL, Reason.QUEUE_FULL], 2)


def test_mempool_at_the_count_limit_rejects_until_a_transaction_executes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(occupancy, "MAX_ENTRIES", 2)
    pool = MempoolHarness()
    first = make_bundle(0)
    pool.submit(first, make_bundle(1))
    rejected = get_reason(pool, sequence=2)
    pool.execute(first, own=(first,))
    assert (rejected, get_reason(pool, sequence=2)) == (Reason.QUEUE_FULL, None)


def test_mempool_at_the_byte_limit_rejects(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(occupancy, "MAX_BYTES", make_bundle().decoded_bytes)
    pool = MempoolHarness()
    assert (get_reason(pool, sequence=0), get_reason(pool, sequence=1)) == (None, Reason.QUEUE_FULL)


def test_full_mempool_evicts_transactions_behind_a_gap_for_executable_ones(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(occupancy, "MAX_ENTRIES", 3)
    pool = MempoolHarness()
    gapped = [make_bundle(sequence) for sequence in (1, 2, 4)]
    pool.submit(*gapped)
    reasons = [get_reason(pool, payer=BOB, sequence=sequence) for sequence in (1, 0, 1)]
    assert reasons == [Reason.QUEUE_FULL, None, None]
    assert [pool.mempool.contains(bundle.id) for bundle in gapped] == [True, False, False]
    assert (pool.mempool.counters.evicted, pool.mempool.dropped.get(gapped[2].id)) == (
        2,
        DroppedTx(DropReason.EVICTED, 0, None),
    )


def test_large_transaction_evicts_several_small_ones(monkeypatch: pytest.MonkeyPatch) -> None:
    small = [make_bundle(1), make_bundle(2)]
    large = make_bundle(0, BOB, label=2**40)
    monkeypatch.setattr(occupancy, "MAX_BYTES", sum(bundle.decoded_bytes for bundle in small))
    pool = MempoolHarness()
    pool.submit(*small)
    pool.submit(large)
    assert (pool.in_lane, pool.mempool.size) == ([large.id], 1)


def test_transaction_that_fills_a_gap_evicts_from_other_nonce_keys_first(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(occupancy, "MAX_ENTRIES", 2)
    pool = MempoolHarness()
    successor = make_bundle(1)
    other = make_bundle(1, BOB)
    pool.submit(successor, other)
    first = make_bundle(0)
    pool.submit(first)
    assert (pool.in_lane, pool.mempool.contains(other.id)) == ([first.id, successor.id], False)


def test_successors_of_expired_or_unfunded_transactions_become_evictable(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(occupancy, "MAX_ENTRIES", 2)
    pool = MempoolHarness()
    unfunded = make_bundle(0, BOB)
    pool.submit(unfunded)
    pool.has_capacity = False
    pool.submit(make_bundle(1, BOB))
    pool.accounts.fee_balances[BOB] = 0
    pool.execute(own=(unfunded,))
    pool.submit(make_bundle(0, valid_until=2))
    pool.submit(make_bundle(1))
    pool.execute()
    pool.submit(make_bundle(1))
    reasons = [get_reason(pool, payer=make_payer(2), sequence=sequence) for sequence in range(3)]
    assert (reasons, pool.mempool.counters.evicted) == ([None, None, Reason.QUEUE_FULL], 3)


def test_waiting_requests_are_bounded() -> None:
    pool = MempoolHarness()
    bundle = make_bundle()
    for _ in range(MAX_PENDING_REQUESTS):
        pool.submit(bundle)
    pool.submit(bundle)
    pool.mempool.on_batched([])
    assert len(pool.batch(bundle)) == MAX_PENDING_REQUESTS


def test_full_lane_is_retried_after_the_retry_interval() -> None:
    pool = MempoolHarness()
    bundle = make_bundle()
    pool.has_capacity = False
    status = [s.status for s in pool.submit(bundle)]
    pool.has_capacity = True
    pool.advance_to(LANE_RETRY_MS)
    assert (status, pool.in_lane) == ([HELD], [bundle.id])


def test_node_without_a_lane_reports_held() -> None:
    pool = MempoolHarness(index=None, has_lane=False)
    assert [s.status for s in pool.submit(make_bundle())] == [HELD]


def test_admissions_and_rejections_are_counted() -> None:
    pool = MempoolHarness()
    pool.submit(make_bundle(0), make_bundle(40), Rejection(Reason.MALFORMED, "item"))
    assert (pool.mempool.counters.admitted, pool.mempool.counters.rejected) == (1, 2)


def test_gap_of_one_payer_does_not_block_another() -> None:
    pool = MempoolHarness()
    pool.submit(make_bundle(1, ALICE))
    bundle = make_bundle(0, BOB)
    pool.submit(bundle)
    assert pool.in_lane == [bundle.id]


@pytest.mark.parametrize("seed", range(5))
def test_A17_incremental_fee_reservations_match_a_full_recount(seed: int) -> None:
    rng = random.Random(seed)
    reservations = FeeReservations(PARAMETERS)
    held: dict[tuple[int, int], Bundle] = {}
    for _ in range(300):
        bundle = make_bundle(
            rng.randrange(6), nonce_key=rng.randrange(3), needs_verdict=True, label=rng.randrange(1, 9)
        ).bundle
        slot = (bundle.nonce_key, bundle.sequence)
        if slot in held and rng.random() < 0.5:
            del held[slot]
        else:
            held[slot] = bundle
        nonce = (bundle.payer, bundle.nonce_key), bundle.sequence
        reservations.update(nonce, SignedBundle(held[slot], ()) if slot in held else None)
        before = [other for key, other in held.items() if key[0] != bundle.nonce_key or key[1] < bundle.sequence]
        assert reservations.compute_pending_fees(*nonce) == sum(compute_fee(each, PARAMETERS) for each in before)
