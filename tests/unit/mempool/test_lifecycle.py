"""What becomes of a transaction that is held: execution, expiry, another try, gossip. # A6"""

from __future__ import annotations

from itertools import pairwise

import pytest

from sequencer.mempool.mempool import MAX_GOSSIP_ATTEMPTS, compute_rank
from sequencer.mempool.tables import MAX_DROPPED_TXS, DroppedTx, DroppedTxs, DropReason
from sequencer.types.item import SignedBundle
from sequencer.types.outcome import Reason, Rejection
from tests.support.committee import PARAMETERS, at
from tests.support.mempool import ALICE, BOB, FEE, MempoolHarness, make_bundle

GOSSIP_MS = PARAMETERS.gossip_delay_ms
RANK_MS = PARAMETERS.rank_delay_ms


def find_ranked(rank: int, payer: bytes = ALICE) -> SignedBundle:
    """Return a bundle for which validator 0 has this rank."""
    candidates = (make_bundle(0, payer, label=label) for label in range(1, 1_000))
    return next(bundle for bundle in candidates if compute_rank(bundle.id, 0, 4) == rank)


# --- execution --------------------------------------------------------------------------


def test_executed_transaction_leaves() -> None:
    """Its sequence is used."""
    pool, bundle = MempoolHarness(), make_bundle()
    pool.submit(bundle)
    pool.execute(bundle, own=(bundle,))
    assert (pool.mempool.contains(bundle.id), pool.mempool.size) == (False, 0)


def test_transaction_whose_sequence_another_used_leaves() -> None:
    """The other validator's copy, or another item of that sequence, was first."""
    pool, bundle = MempoolHarness(), make_bundle(0, label=1)
    pool.submit(bundle)
    pool.execute(make_bundle(0, label=2))
    assert pool.mempool.size == 0


def test_A6_transaction_ordered_before_its_predecessor_is_queued_again() -> None:
    """A sequence gap through two lanes costs a second place in the lane, not the transaction."""
    pool = MempoolHarness()
    first, second = make_bundle(0), make_bundle(1)
    pool.submit(first, second)
    pool.execute(own=(second,))
    assert (pool.in_lane, pool.mempool.counters.requeued) == ([first.id, second.id, second.id], 1)


def test_A6_requeued_transaction_waits_for_its_predecessor() -> None:
    """It is not handed to the lane again while its predecessor is not there."""
    pool = MempoolHarness()
    second = make_bundle(1)
    pool.accounts.sequences[ALICE, 0] = 1
    pool.submit(second)
    pool.accounts.sequences[ALICE, 0] = 0
    pool.execute(own=(second,))
    before = list(pool.in_lane)
    pool.execute(make_bundle(0))
    assert (before, pool.in_lane) == ([second.id], [second.id, second.id])


def test_A17_delivered_transaction_that_cannot_pay_is_not_queued_for_ever() -> None:
    """An item that stays inadmissible would fill the own lane in every block."""
    pool, bundle = MempoolHarness(), make_bundle()
    pool.submit(bundle)
    pool.accounts.fee_balances[ALICE] = FEE - 1
    pool.execute(own=(bundle,))
    assert (pool.in_lane, pool.mempool.size) == ([bundle.id], 0)


def test_A3_delivered_transaction_for_which_there_was_no_room_leaves() -> None:
    """In the lane again it would be refused again, block after block; its client decides."""
    pool, bundle = MempoolHarness(), make_bundle()
    pool.submit(bundle)
    pool.execute(own=(bundle,), full=(bundle,))
    assert (pool.in_lane, pool.mempool.size) == ([bundle.id], 0)


def test_expired_transaction_leaves() -> None:
    """After its last height it can only be inadmissible."""
    pool = MempoolHarness()
    pool.submit(make_bundle(1, valid_until=3))
    sizes = []
    for _ in range(4):
        pool.execute()
        sizes.append(pool.mempool.size)
    assert (sizes, pool.mempool.counters.expired) == ([1, 1, 0, 0], 1)


def test_successor_of_an_expired_transaction_stays() -> None:
    """Another item of the lost sequence may still come."""
    pool = MempoolHarness()
    pool.submit(make_bundle(1, valid_until=1), make_bundle(2))
    pool.execute()
    assert pool.mempool.size == 1


def test_A18_what_was_replaced_says_by_what() -> None:
    """Before the lane by the next one sent, in the lane by the one that was ordered; an executed one says nothing."""
    pool = MempoolHarness()
    held, better = make_bundle(1, label=1), make_bundle(1, label=2)
    pool.submit(held)
    pool.submit(better)
    first, rival = make_bundle(0, label=3), make_bundle(0, label=4)
    pool.submit(first)
    pool.execute(rival, own=(first,))
    departures = {name: pool.mempool.dropped.get(one.id) for name, one in (("held", held), ("first", first))}
    assert departures == {
        "held": DroppedTx(DropReason.REPLACED, 0, better.id),
        "first": DroppedTx(DropReason.REPLACED, 1, rival.id),
    }
    pool.execute(better, own=(better,))
    assert pool.mempool.dropped.get(better.id) is None


def test_what_expired_says_so() -> None:
    """Its window passed before it was ordered."""
    pool, bundle = MempoolHarness(), make_bundle(1, valid_until=1)
    pool.submit(bundle)
    pool.execute()
    assert pool.mempool.dropped.get(bundle.id) == DroppedTx(DropReason.EXPIRED, 1, None)


def test_departures_are_bounded() -> None:
    """The oldest is forgotten."""
    departures = DroppedTxs()
    ids = [number.to_bytes(32, "big") for number in range(MAX_DROPPED_TXS + 1)]
    for one in ids:
        departures.add(one, DroppedTx(DropReason.EXPIRED, 1, None))
    assert (departures.size, departures.get(ids[0]), departures.get(ids[1])) == (
        MAX_DROPPED_TXS,
        None,
        DroppedTx(DropReason.EXPIRED, 1, None),
    )


# --- gossip -----------------------------------------------------------------------------


def test_validator_gossips_what_is_not_final_after_the_delay() -> None:
    """A lane that others leave out cannot hold a transaction back."""
    pool, bundle = MempoolHarness(), make_bundle()
    pool.submit(bundle)
    pool.advance_to(GOSSIP_MS - 1)
    early = pool.published()
    pool.advance_to(GOSSIP_MS)
    assert (early, pool.published()) == ([], [bundle.item_bytes])


def test_transaction_in_a_lane_that_moves_is_not_gossiped() -> None:
    """Under load finality is late for everybody; copies would make it later."""
    pool = MempoolHarness()
    pool.submit(make_bundle())
    pool.mempool.on_lane_finalized(at(GOSSIP_MS - 1))
    pool.advance_to(2 * GOSSIP_MS - 2)
    assert pool.published() == []


def test_transaction_in_a_lane_that_came_to_rest_is_gossiped() -> None:
    """T_GOSSIP after its last step a lane counts as left out."""
    pool, bundle = MempoolHarness(), make_bundle()
    pool.submit(bundle)
    pool.mempool.on_lane_finalized(at(GOSSIP_MS - 1))
    pool.advance_to(GOSSIP_MS)
    pool.advance_to(2 * GOSSIP_MS - 1)
    assert pool.published() == [bundle.item_bytes]


def test_full_node_gossips_at_once() -> None:
    """It has no lane to wait for."""
    pool, bundle = MempoolHarness(index=None, has_lane=False), make_bundle()
    pool.submit(bundle)
    pool.advance_to(0)
    assert pool.published() == [bundle.item_bytes]


def test_full_node_gossips_for_ever_but_ever_later() -> None:
    """Validators drop what found no room, and nobody tells the node; its client was told that it is held."""
    pool = MempoolHarness(index=None, has_lane=False)
    pool.submit(make_bundle())
    times = []
    for now_ms in range(0, 100_000, 500):
        pool.advance_to(now_ms)
        times.extend([now_ms // GOSSIP_MS] * len(pool.published()))
    assert times == [0, 1, 2, 4, 8, 16, 32]


def test_full_node_gossips_again_soon_if_the_client_asks_again() -> None:
    """Also what another client's node gossiped before; and not more often however often it is asked."""
    pool, sent, heard = MempoolHarness(index=None, has_lane=False), make_bundle(), make_bundle(payer=BOB)
    pool.submit(sent)
    pool.gossip(heard)
    pool.advance_to(40 * GOSSIP_MS)
    pool.published()
    for now_ms in range(41 * GOSSIP_MS, 43 * GOSSIP_MS, GOSSIP_MS // 4):
        pool.submit(sent, heard)
        pool.advance_to(now_ms)
    assert sorted(pool.published()) == sorted([sent.item_bytes, heard.item_bytes] * 2)


def test_full_node_drops_what_can_be_taken_in_no_more() -> None:
    """Deposits can be spent elsewhere; 20,000 such transactions would shut out every other client."""
    pool = MempoolHarness(index=None, has_lane=False)
    pool.submit(make_bundle())
    pool.gossip(make_bundle(payer=BOB))
    pool.accounts.fee_balances = {ALICE: 0, BOB: 0}
    pool.advance_to(GOSSIP_MS)
    assert pool.mempool.size == 2, "a deposit that is held for another transaction may come back"
    pool.advance_to(2 * GOSSIP_MS)
    assert (pool.mempool.size, pool.mempool.counters.expired) == (0, 2)


def test_full_node_has_room_for_others_when_a_first_transaction_left(monkeypatch: pytest.MonkeyPatch) -> None:
    """Its successors lack it now, and wait for ever."""
    monkeypatch.setattr("sequencer.mempool.mempool.MAX_ENTRIES", 3)
    pool = MempoolHarness(index=None, has_lane=False)
    pool.submit(make_bundle(0), make_bundle(1), make_bundle(2))
    pool.accounts.unfunded = {make_bundle(0).id}
    pool.advance_to(GOSSIP_MS)
    pool.advance_to(2 * GOSSIP_MS)
    for channel in range(2):
        pool.submit(make_bundle(payer=BOB, channel=channel))
    assert pool.mempool.contains(make_bundle(payer=BOB, channel=1).id)


def test_executed_transaction_is_not_gossiped() -> None:
    """What is final needs nobody."""
    pool, bundle = MempoolHarness(), make_bundle()
    pool.submit(bundle)
    pool.execute(bundle, own=(bundle,))
    pool.advance_to(GOSSIP_MS)
    assert pool.published() == []


def test_gossip_is_repeated_a_few_times_and_ever_later() -> None:
    """A transaction that stays behind is not published for ever."""
    pool = MempoolHarness()
    pool.submit(make_bundle(1))
    times = []
    for now_ms in range(0, 100_000, 500):
        pool.advance_to(now_ms)
        times.extend([now_ms] * len(pool.published()))
    gaps = [later - earlier for earlier, later in pairwise(times)]
    assert (len(times), gaps) == (MAX_GOSSIP_ATTEMPTS, [GOSSIP_MS, 2 * GOSSIP_MS])


def test_gossip_disabled_publishes_nothing() -> None:
    """A node may be told to keep silent."""
    pool = MempoolHarness(is_gossip=False)
    pool.submit(make_bundle())
    pool.advance_to(100_000)
    assert pool.published() == []


def test_gossiped_transaction_is_not_gossiped_again() -> None:
    """Whoever admitted it repeats it."""
    pool = MempoolHarness()
    pool.gossip(make_bundle(1))
    pool.advance_to(100_000)
    assert pool.published() == []


@pytest.mark.parametrize("rank", [0, 1, 2, 3])
def test_gossiped_transaction_is_included_by_rank(rank: int) -> None:
    """Rank 0 includes at once, rank j after j seconds."""
    pool, bundle = MempoolHarness(), find_ranked(rank)
    pool.gossip(bundle)
    if rank:
        pool.advance_to(rank * RANK_MS - 1)
        assert pool.in_lane == []
        pool.advance_to(rank * RANK_MS)
    assert (pool.in_lane, pool.mempool.counters.gossip_included) == ([bundle.id], 1)


def test_gossiped_transaction_executed_meanwhile_is_not_included() -> None:
    """The validator before in rank did it."""
    pool, bundle = MempoolHarness(), find_ranked(2)
    pool.gossip(bundle)
    pool.execute(bundle)
    pool.advance_to(2 * RANK_MS)
    assert pool.in_lane == []


def test_gossiped_transaction_from_a_client_too_is_included_at_once() -> None:
    """Whoever is asked directly does not wait for its rank."""
    pool, bundle = MempoolHarness(), find_ranked(3)
    pool.gossip(bundle)
    pool.submit(bundle)
    assert pool.in_lane == [bundle.id]


def test_ranks_are_a_permutation_and_differ_by_transaction() -> None:
    """Exactly one validator is first for each transaction, and not always the same."""
    bundles = [make_bundle(label=label) for label in range(1, 41)]
    ranks = [[compute_rank(bundle.id, index, 4) for index in range(4)] for bundle in bundles]
    assert all(sorted(row) == [0, 1, 2, 3] for row in ranks)
    assert {row.index(0) for row in ranks} == {0, 1, 2, 3}


def test_wrong_gossip_is_dropped_in_silence() -> None:
    """Nobody waits for it; it is counted."""
    pool = MempoolHarness()
    pool.gossip(Rejection(Reason.MALFORMED, "item"), make_bundle(99))
    assert (pool.mempool.size, pool.mempool.counters.gossip_received, pool.responses()) == (0, 2, [])


# --- timers and bounds ------------------------------------------------------------------


def test_timers_always_move_forward() -> None:
    """After the work of a timer the next is strictly later, or there is none."""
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


def test_I11_executed_transactions_leave_no_trace() -> None:
    """Thousands that come and go leave the tables as small as before."""
    pool = MempoolHarness()
    for sequence in range(3_000):
        bundle = make_bundle(sequence)
        pool.submit(bundle)
        pool.batch(bundle)
        pool.execute(bundle, own=(bundle,))
    assert count_references(pool) < 3_000


def count_references(pool: MempoolHarness) -> int:
    """Return how many elements the mempool's own tables have, whatever they are called."""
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
