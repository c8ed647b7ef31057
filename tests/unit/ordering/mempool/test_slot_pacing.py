"""Bundles that wait in the mempool for their rollups' executors (O12)."""

from sequencer.ordering.mempool.pacers.executors import (
    EXECUTORS_OVERLOADED,
    MAX_HELD_BUNDLES,
    MAX_SLOT_MISSES,
    MIN_UNDECIDED,
)
from sequencer.ordering.mempool.ranking import compute_nonce_key_rank
from sequencer.ordering.mempool.screening import ItemScreen
from sequencer.ordering.mempool.window import AdmissionWindow
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.outcome import Reason
from tests.support.core.committee import PARAMETERS
from tests.support.core.mempool import MempoolHarness, make_bundle


def make_bundles(count: int) -> list[SignedBundle]:
    return [make_bundle(payer=number.to_bytes(32), needs_verdict=True) for number in range(count)]


def make_bundles_of_rank(rank: int, count: int) -> list[SignedBundle]:
    """Return bundles for which validator 0 has this rank."""
    payers = (number.to_bytes(32) for number in range(1_000, 2_000))
    ranked = [payer for payer in payers if compute_nonce_key_rank((payer, 0), 0, 4, frozenset()) == rank]
    return [make_bundle(payer=payer, needs_verdict=True) for payer in ranked[:count]]


def test_O12_bundles_enter_the_lane_in_order_as_slots_become_free() -> None:
    node = MempoolHarness()
    bundles = make_bundles(5)
    node.accounts.free_slots = 2
    node.submit(*bundles)
    node.accounts.free_slots = 0
    node.execute(*bundles[:2])
    assert len(node.in_lane) == 2
    node.accounts.free_slots = 2
    node.execute()
    assert node.in_lane == [bundle.id for bundle in bundles[:4]]


def test_O12_full_node_gossips_a_bundle_and_its_successors_only_once_its_executors_have_room() -> None:
    node = MempoolHarness(index=None, has_lane=False)
    *first, last = make_bundles(MIN_UNDECIDED + 1)
    successor = make_bundle(sequence=1, payer=last.bundle.payer)
    node.submit(*first, last, successor)
    node.advance_to(0)
    assert set(node.published()) == {bundle.item_bytes for bundle in first}
    node.advance_to(3 * PARAMETERS.gossip_delay_ms)
    assert set(node.published()) == {bundle.item_bytes for bundle in first}
    node.execute(*first)
    node.advance_to(node.now_ms)
    assert set(node.published()) == {last.item_bytes, successor.item_bytes}
    node.advance_to(node.now_ms + PARAMETERS.gossip_delay_ms)
    assert last.item_bytes in node.published()


def test_O12_gossiped_bundles_that_no_validator_has_do_not_stop_a_full_node_from_gossiping_its_own() -> None:
    node = MempoolHarness(index=None, has_lane=False)
    *from_stranger, own = make_bundles(2 * MIN_UNDECIDED)
    node.gossip(*from_stranger)
    node.submit(own)
    node.advance_to(0)
    assert node.published() == [own.item_bytes]


def test_O12_bundles_that_wait_for_other_validators_do_not_shut_out_those_that_this_one_must_order() -> None:
    node = MempoolHarness()
    node.gossip(*make_bundles_of_rank(3, MIN_UNDECIDED))
    gossiped = make_bundles_of_rank(0, 3)
    submitted = make_bundles(3)
    node.gossip(*gossiped)
    node.submit(*submitted)
    assert node.in_lane == [bundle.id for bundle in (*gossiped, *submitted)]


def test_O12_overloaded_node_refuses_a_new_bundle_before_decoding_it_but_passes_all_others() -> None:
    node = MempoolHarness(index=None, has_lane=False)
    *held, refused = make_bundles(MIN_UNDECIDED + MAX_HELD_BUNDLES + 1)
    replacement = make_bundle(payer=held[-1].bundle.payer, needs_verdict=True, label=2)
    embedded = make_bundle(payer=refused.bundle.payer, sequence=1)
    screen = ItemScreen(refused.bundle.network_id, node.mempool.by_bytes, node.mempool.check_header)
    items = [bundle.item_bytes for bundle in (refused, held[0], replacement, embedded)]
    node.submit(*held[:-1])
    assert screen.reserve(items, AdmissionWindow(), node.mempool.check_overload).items == items
    node.submit(held[-1])
    screened = screen.reserve(items, AdmissionWindow(), node.mempool.check_overload)
    assert screened.items == items[1:]
    assert (screened.rejected[0].item_id, screened.rejected[0].rejection) == (refused.id, EXECUTORS_OVERLOADED)
    assert screened.rejected[0].retry_after_ms > 0


def test_O12_validators_divide_scarce_slots() -> None:
    node = MempoolHarness()
    node.accounts.free_slots = 9
    node.accounts.has_scarce_slots = True
    node.submit(*make_bundles(9))
    assert len(node.in_lane) == 3


def test_O12_overload_tells_clients_to_retry_but_holds_gossip_and_passes_other_transactions() -> None:
    node = MempoolHarness()
    node.accounts.free_slots = 0
    bundles = make_bundles(MAX_HELD_BUNDLES + 1)
    *held, refused = node.submit(*bundles)
    assert all(result.rejection is None for result in held)
    assert refused.rejection is not None
    assert refused.rejection.reason is Reason.QUEUE_FULL
    assert refused.retry_after_ms > 0
    node.gossip(bundles[-1])
    assert node.mempool.contains(bundles[-1].id)
    node.submit(make_bundle())
    assert node.in_lane == [make_bundle().id]


def test_O12_bundle_that_loses_its_slot_to_another_lane_is_ordered_again_a_few_times() -> None:
    node = MempoolHarness()
    (bundle,) = make_bundles(1)
    node.submit(bundle)
    for _ in range(MAX_SLOT_MISSES):
        assert node.mempool.contains(bundle.id)
        node.execute(own=(bundle,), rejected=(bundle,))
    assert node.in_lane == [bundle.id] * MAX_SLOT_MISSES
    assert node.mempool.dropped.get(bundle.id) is not None


def test_O12_successor_of_a_refused_bundle_is_refused_although_a_slot_has_become_free() -> None:
    node = MempoolHarness()
    node.accounts.free_slots = 0
    node.submit(*make_bundles(MAX_HELD_BUNDLES))
    first = make_bundle(sequence=0, needs_verdict=True)
    second = make_bundle(sequence=1, needs_verdict=True)
    node.submit(first)
    node.accounts.free_slots = 10
    node.execute()
    node.submit(second)
    assert node.mempool.size == MAX_HELD_BUNDLES
    node.submit(first, second)
    assert node.mempool.size == MAX_HELD_BUNDLES + 2
