"""What a payer's held transactions may cost is the same, summed up as they come and go or all at once. # A17

What a mempool takes in, what it refuses and why, and when it answers. # A3 A6 A18
"""

from __future__ import annotations

import random

import pytest

from sequencer.mempool import mempool as module
from sequencer.mempool.responses import MAX_PENDING_REQUESTS, MAX_WAIT_MS
from sequencer.mempool.tables import FeeReservations
from sequencer.types.bundle import Bundle
from sequencer.types.effects import SubmissionStatus
from sequencer.types.outcome import Reason, Rejection
from sequencer.types.primitives import Address
from tests.support.committee import PARAMETERS, make_payer
from tests.support.mempool import ALICE, BOB, FEE, MempoolHarness, make_bundle

ACCEPTED, HELD, REJECTED = SubmissionStatus.ACCEPTED, SubmissionStatus.HELD, SubmissionStatus.REJECTED


def get_reason(pool: MempoolHarness, **fields: int | Address) -> Reason | None:
    """Return why a bundle is refused, or None."""
    answers = pool.submit(make_bundle(**fields))  # type: ignore[arg-type] # each test names fields that fit
    return answers[0].rejection.reason if answers and answers[0].rejection else None


def test_admitted_transaction_goes_into_the_lane_at_once() -> None:
    """The push of the lane is its dissemination."""
    pool, bundle = MempoolHarness(), make_bundle()
    pool.submit(bundle)
    assert pool.in_lane == [bundle.id]


def test_accepted_is_said_only_after_the_batch() -> None:
    """Until the own batch is durable nobody is told anything."""
    pool, bundle = MempoolHarness(), make_bundle()
    before = pool.submit(bundle)
    after = pool.batch(bundle)
    assert (before, [s.status for s in after[0].submissions]) == ([], [ACCEPTED])


def test_request_of_many_is_answered_once_in_order() -> None:
    """One answer per request, one submission per item."""
    pool = MempoolHarness()
    bundles = [make_bundle(sequence) for sequence in range(3)]
    wrong = Rejection(Reason.BAD_SIGNATURE, "item.signatures[0]")
    pool.submit(bundles[0], wrong, *bundles[1:])
    pool.batch(*bundles[1:])
    answer = pool.batch(bundles[0])[0]
    assert [s.status for s in answer.submissions] == [ACCEPTED, REJECTED, ACCEPTED, ACCEPTED]


def test_transaction_sent_again_after_its_batch_is_accepted_once_it_is_executed() -> None:
    """No further batch will hold it."""
    pool, bundle = MempoolHarness(), make_bundle()
    pool.submit(bundle)
    pool.batch(bundle)
    assert pool.submit(bundle) == []
    pool.execute(bundle, own=(bundle,))
    assert [s.status for answer in pool.responses() for s in answer.submissions] == [SubmissionStatus.ACCEPTED]


def test_batch_that_takes_too_long_is_answered_held() -> None:
    """A client waits at most a second."""
    pool = MempoolHarness()
    pool.submit(make_bundle())
    pool.advance_to(MAX_WAIT_MS)
    assert [s.status for answer in pool.responses() for s in answer.submissions] == [HELD]


def test_answer_that_timed_out_is_not_given_again() -> None:
    """One answer per request, though the batch comes later."""
    pool, bundle = MempoolHarness(), make_bundle()
    pool.submit(bundle)
    pool.advance_to(MAX_WAIT_MS)
    pool.responses()
    assert pool.batch(bundle) == []


def test_two_clients_with_the_same_transaction_are_both_answered() -> None:
    """The second one waits for the same batch."""
    pool, bundle = MempoolHarness(), make_bundle()
    pool.submit(bundle)
    pool.submit(bundle)
    assert (len(pool.batch(bundle)), pool.in_lane) == (2, [bundle.id])


def test_successor_without_its_predecessor_is_held() -> None:
    """It waits for the sequence before it."""
    pool = MempoolHarness()
    assert ([s.status for s in pool.submit(make_bundle(1))], pool.in_lane) == ([HELD], [])


def test_predecessor_takes_its_successors_with_it() -> None:
    """They go into the lane in the payer's order."""
    pool = MempoolHarness()
    late = [make_bundle(2), make_bundle(1)]
    pool.submit(*late)
    first = make_bundle(0)
    pool.submit(first)
    assert pool.in_lane == [first.id, late[1].id, late[0].id]


def test_A6_16_successors_are_held_and_a_17th_is_refused() -> None:
    """At most 16 wait beyond the next one."""
    pool = MempoolHarness()
    assert (get_reason(pool, sequence=16), get_reason(pool, sequence=17)) == (None, Reason.QUEUE_FULL)


def test_A6_channels_are_independent() -> None:
    """A gap in one channel holds no other back."""
    pool = MempoolHarness()
    pool.submit(make_bundle(1, channel=0))
    other = make_bundle(0, channel=1)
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
def test_A3_stateful_checks_refuse_with_their_reason(fields: dict[str, int], reason: Reason | None) -> None:
    """What would be inadmissible in the next block is refused now."""
    pool = MempoolHarness()
    pool.accounts.height, pool.accounts.sequences[ALICE, 0] = 7, 5
    assert get_reason(pool, **fields) is reason


def test_A17_deposit_must_cover_what_waits_before_it() -> None:
    """Two fees do not come out of a deposit for one."""
    pool = MempoolHarness()
    pool.accounts.fee_balances[ALICE] = 2 * FEE - 1
    assert (get_reason(pool, sequence=0), get_reason(pool, sequence=1)) == (None, Reason.UNFUNDED)


def test_A17_deposit_must_cover_what_waits_in_other_channels() -> None:
    """Sixteen channels do not make one deposit sixteen."""
    pool = MempoolHarness()
    pool.accounts.fee_balances[ALICE] = 2 * FEE - 1
    assert (get_reason(pool, channel=3), get_reason(pool, channel=4)) == (None, Reason.UNFUNDED)


@pytest.mark.parametrize("missing", [0, 1])
def test_A17_deposit_must_cover_what_undecided_ones_may_cost(missing: int) -> None:
    """What waits for a split rollup keeps rent for every height that it may wait."""
    pool, within = MempoolHarness(), 10
    rent = PARAMETERS.fee_per_rollup_height * within
    pool.accounts.fee_balances[ALICE] = FEE + rent + FEE - missing
    pool.submit(make_bundle(0, decide_within=within))
    assert get_reason(pool, sequence=1) == (Reason.UNFUNDED if missing else None)


def test_A18_replacement_while_held_drops_the_older() -> None:
    """A payer cancels by another item of the same sequence."""
    pool = MempoolHarness()
    older, newer = make_bundle(1, label=1), make_bundle(1, label=2)
    pool.submit(older)
    pool.submit(newer)
    assert (pool.mempool.contains(older.id), pool.mempool.contains(newer.id)) == (False, True)


def test_A18_replacement_does_not_count_twice_against_the_deposit() -> None:
    """Only one of the two can ever be executed."""
    pool = MempoolHarness()
    pool.accounts.fee_balances[ALICE] = 2 * FEE
    pool.submit(make_bundle(0), make_bundle(1, label=1))
    assert get_reason(pool, sequence=1, label=2) is None


def test_A18_replacement_after_the_lane_leaves_nothing_behind() -> None:
    """Whichever of the two comes first, both are gone when the sequence is used."""
    pool = MempoolHarness()
    older, newer = make_bundle(0, label=1), make_bundle(0, label=2)
    pool.submit(older)
    pool.submit(newer)
    pool.execute(older, own=(older,))
    assert pool.mempool.size == 0


def test_A18_one_sequence_does_not_fill_the_lane() -> None:
    """Of many items of one sequence all but one are free of charge, so only a few are taken."""
    pool = MempoolHarness()
    reasons = [get_reason(pool, label=label) for label in range(1, 5)]
    assert (reasons, len(pool.in_lane)) == ([None, None, Reason.QUEUE_FULL, Reason.QUEUE_FULL], 2)


def test_pool_full_of_transactions_refuses(monkeypatch: pytest.MonkeyPatch) -> None:
    """The count is bounded, and what leaves makes room."""
    monkeypatch.setattr(module, "MAX_ENTRIES", 2)
    pool = MempoolHarness()
    first = make_bundle(0)
    pool.submit(first, make_bundle(1))
    refused = get_reason(pool, sequence=2)
    pool.execute(first, own=(first,))
    assert (refused, get_reason(pool, sequence=2)) == (Reason.QUEUE_FULL, None)


def test_pool_full_of_bytes_refuses(monkeypatch: pytest.MonkeyPatch) -> None:
    """The bytes are bounded too."""
    monkeypatch.setattr(module, "MAX_BYTES", len(make_bundle().item_bytes))
    pool = MempoolHarness()
    assert (get_reason(pool, sequence=0), get_reason(pool, sequence=1)) == (None, Reason.QUEUE_FULL)


def test_full_pool_lets_go_what_waits_for_a_missing_predecessor(monkeypatch: pytest.MonkeyPatch) -> None:
    """It might wait for ever and never pay; it has not expired, so nothing is said of it."""
    monkeypatch.setattr(module, "MAX_ENTRIES", 3)
    pool, stranded = MempoolHarness(), [make_bundle(sequence) for sequence in (1, 2, 4)]
    pool.submit(*stranded)
    reasons = [get_reason(pool, payer=BOB, sequence=sequence) for sequence in (1, 0, 1)]
    assert reasons == [Reason.QUEUE_FULL, None, None]
    assert [pool.mempool.contains(bundle.id) for bundle in stranded] == [True, False, False]
    assert (pool.mempool.counters.evicted, pool.mempool.dropped.get(stranded[2].id)) == (2, None)


def test_full_pool_lets_go_as_many_as_the_bytes_need(monkeypatch: pytest.MonkeyPatch) -> None:
    """One that is larger takes the room of two."""
    small, large = [make_bundle(1), make_bundle(2)], make_bundle(0, BOB, label=2**40)
    monkeypatch.setattr(module, "MAX_BYTES", sum(len(bundle.item_bytes) for bundle in small))
    pool = MempoolHarness()
    pool.submit(*small)
    pool.submit(large)
    assert (pool.in_lane, pool.mempool.size) == ([large.id], 1)


def test_missing_predecessor_displaces_others_before_its_own_successors(monkeypatch: pytest.MonkeyPatch) -> None:
    """With it they can be executed."""
    monkeypatch.setattr(module, "MAX_ENTRIES", 2)
    pool, successor, other = MempoolHarness(), make_bundle(1), make_bundle(1, BOB)
    pool.submit(successor, other)
    first = make_bundle(0)
    pool.submit(first)
    assert (pool.in_lane, pool.mempool.contains(other.id)) == ([first.id, successor.id], False)


def test_successors_of_what_expired_or_could_not_pay_make_room(monkeypatch: pytest.MonkeyPatch) -> None:
    """Their predecessor was there once, and is missing all the same."""
    monkeypatch.setattr(module, "MAX_ENTRIES", 2)
    pool, poor = MempoolHarness(), make_bundle(0, BOB)
    pool.submit(poor)
    pool.has_capacity = False
    pool.submit(make_bundle(1, BOB))
    pool.accounts.fee_balances[BOB] = 0
    pool.execute(own=(poor,))
    pool.submit(make_bundle(0, valid_until=2))
    pool.submit(make_bundle(1))
    pool.execute()
    pool.submit(make_bundle(1))
    reasons = [get_reason(pool, payer=make_payer(2), sequence=sequence) for sequence in range(3)]
    assert (reasons, pool.mempool.counters.evicted) == ([None, None, Reason.QUEUE_FULL], 2)


def test_requests_that_wait_are_bounded() -> None:
    """The oldest is answered `held` when one too many waits."""
    pool = MempoolHarness()
    bundle = make_bundle()
    for _ in range(MAX_PENDING_REQUESTS):
        pool.submit(bundle)
    pool.submit(bundle)
    pool.mempool.on_batched([])
    assert len(pool.batch(bundle)) == MAX_PENDING_REQUESTS


def test_lane_without_room_is_tried_again_soon() -> None:
    """The transaction is held, and the timer says when it is tried again."""
    pool, bundle = MempoolHarness(), make_bundle()
    pool.has_capacity = False
    status = [s.status for s in pool.submit(bundle)]
    pool.has_capacity = True
    pool.advance_to(module.LANE_RETRY_MS)
    assert (status, pool.in_lane) == ([HELD], [bundle.id])


def test_node_without_a_lane_holds_and_gossips() -> None:
    """With `--disable-lane` or on a full node nothing is accepted, only held."""
    pool = MempoolHarness(index=None, has_lane=False)
    assert [s.status for s in pool.submit(make_bundle())] == [HELD]


def test_rejections_are_counted() -> None:
    """The statistics tell admitted and rejected apart."""
    pool = MempoolHarness()
    pool.submit(make_bundle(0), make_bundle(40), Rejection(Reason.MALFORMED, "item"))
    assert (pool.mempool.counters.admitted, pool.mempool.counters.rejected) == (1, 2)


def test_payers_do_not_wait_for_each_other() -> None:
    """A gap of one payer holds nobody else back."""
    pool = MempoolHarness()
    pool.submit(make_bundle(1, ALICE))
    bundle = make_bundle(0, BOB)
    pool.submit(bundle)
    assert pool.in_lane == [bundle.id]


@pytest.mark.parametrize("seed", range(5))
def test_A17_sums_agree_with_what_is_held(seed: int) -> None:
    """Whatever came, was replaced and left before."""
    rng, holds = random.Random(seed), FeeReservations(PARAMETERS)
    held: dict[tuple[int, int], Bundle] = {}
    for _ in range(300):
        bundle = make_bundle(rng.randrange(6), channel=rng.randrange(3), decide_within=rng.randrange(1, 9)).bundle
        place = (bundle.channel, bundle.sequence)
        if place in held and rng.random() < 0.5:
            del held[place]
        else:
            held[place] = bundle
        holds.update((bundle.payer, bundle.channel), bundle.sequence, held.get(place))
        before = [other for key, other in held.items() if key[0] != bundle.channel or key[1] < bundle.sequence]
        assert holds.compute_pending_fees(bundle) == sum(map(compute_cost, before))


def compute_cost(bundle: Bundle) -> int:
    """Fee and rent, as A17 states them."""
    fee = PARAMETERS.fee_base + PARAMETERS.fee_per_operation * bundle.operation_count
    return fee + PARAMETERS.fee_per_rollup_height * len(bundle.rollups) * bundle.decide_within
