"""Bundles that wait in the mempool for their rollups' executors (O12)."""

from __future__ import annotations

from sequencer.ordering.mempool.slot_pacing import BURST_ITEMS, CLIENT_BURST_ITEMS, MAX_HELD_BUNDLES, MAX_SLOT_MISSES
from sequencer.protocol.items.item import SignedBundle
from sequencer.protocol.items.outcome import Reason
from tests.support.core.mempool import MempoolHarness, make_bundle


def make_bundles(count: int) -> list[SignedBundle]:
    return [make_bundle(payer=number.to_bytes(32), decide_within=10) for number in range(count)]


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


def test_O12_burst_for_an_execution_client_is_accepted_whole_but_ordered_in_parts() -> None:
    node = MempoolHarness()
    node.accounts.has_clients = True
    results = node.submit(*make_bundles(BURST_ITEMS))
    assert all(result.rejection is None for result in results)
    assert len(node.in_lane) == CLIENT_BURST_ITEMS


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
    first = make_bundle(sequence=0, decide_within=10)
    second = make_bundle(sequence=1, decide_within=10)
    node.submit(first)
    node.accounts.free_slots = 10
    node.execute()
    node.submit(second)
    assert node.mempool.size == MAX_HELD_BUNDLES
    node.submit(first, second)
    assert node.mempool.size == MAX_HELD_BUNDLES + 2
