"""The limits on the decoded size and the age of transactions (O8)."""

import tracemalloc
from dataclasses import replace

import pytest

from sequencer.ordering.mempool import limits, queues
from sequencer.ordering.mempool.tables import DroppedTx, DropReason
from sequencer.protocol.codec import decode, encode
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.items.bundle import AccessMode, InRange, Leg, Operation, OutputReference
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.item import peek_bundle_id
from tests.support.core.mempool import ALICE, BOB, MempoolHarness, make_bundle

EMPTY = Leg(1, ALICE, (), (), None)
REFERENCES = Operation("ab", (OutputReference(0, "abcd"),) * 8)
LEGS = {
    "empty": EMPTY,
    "references": replace(EMPTY, operations=(REFERENCES,) * 4),
    "arguments": replace(EMPTY, operations=(Operation("ab", ("ab",) * 8),) * 64),
    "wide text": replace(EMPTY, operations=(Operation("ab", ("\U0001f600" + "a" * 124,) * 8),) * 3),
    "conditions": replace(EMPTY, conditions=(InRange("ab", 300, 2**63),) * 64),
    "access": replace(EMPTY, access=tuple((f"{n:03}", AccessMode.READ) for n in range(256))),
    "entries": replace(EMPTY, entries=(b"ab",) * 1_000),
}


def with_legs(signed: SignedBundle, leg: Leg) -> SignedBundle:
    return replace(signed, bundle=replace(signed.bundle, legs=(leg,) * 16))


@pytest.mark.parametrize("shape", LEGS)
def test_O8_decoded_size_covers_the_measured_memory(shape: str) -> None:
    item = encode(with_legs(make_bundle(), LEGS[shape]))
    assert decode(item, SignedBundle, "item").id == peek_bundle_id(item)
    tracemalloc.start()
    try:
        signed = decode(item, SignedBundle, "item")
        _ = signed.id, signed.item_bytes, signed.bundle.inputs, [leg.access_modes for leg in signed.bundle.legs]
        measured = tracemalloc.get_traced_memory()[0]
    finally:
        tracemalloc.stop()
    assert measured <= signed.decoded_bytes


def test_A15_decoding_stops_at_the_first_leg_with_too_many_references() -> None:
    item = encode(with_legs(make_bundle(), replace(EMPTY, operations=(REFERENCES,) * 5)))
    with pytest.raises(DecodeError) as caught:
        decode(item, SignedBundle, "item")
    assert caught.value.path == "item.body.legs[0].operations"


def test_O8_payer_cannot_pin_memory_behind_gaps_but_can_fill_them() -> None:
    pool = MempoolHarness()
    results = pool.submit(
        *(with_legs(make_bundle(1, nonce_key=nonce_key), LEGS["arguments"]) for nonce_key in range(16))
    )
    assert {result.rejection and result.rejection.path for result in results} == {None, "item.body.payer"}
    assert pool.mempool.get_bounds()["mempool_bytes"][0] <= limits.MAX_BYTES_TO_PARK
    pool.submit(with_legs(make_bundle(0), LEGS["arguments"]))
    assert len(pool.in_lane) == 2


def test_O8_payer_at_its_limit_leaves_room_for_others(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "MAX_BYTES_PER_PAYER", make_bundle().decoded_bytes)
    pool = MempoolHarness()
    pool.submit(make_bundle(0), make_bundle(1), make_bundle(0, BOB))
    assert pool.in_lane == [make_bundle(0).id, make_bundle(0, BOB).id]


@pytest.mark.parametrize("has_lane", [True, False])
def test_O8_old_transaction_is_evicted_unless_it_is_in_the_lane_and_can_be_resubmitted(has_lane: bool) -> None:
    pool = MempoolHarness(has_lane=has_lane)
    ready = make_bundle(0)
    parked = make_bundle(2)
    pool.submit(ready, parked)
    for now_ms in range(0, queues.MAX_AGE_MS + 1, 1_000):
        assert pool.mempool.size == 2
        pool.advance_to(now_ms)
        pool.execute()
    assert pool.mempool.dropped.get(parked.id) == DroppedTx(DropReason.EVICTED, pool.accounts.height, None)
    assert pool.mempool.contains(ready.id) == has_lane
    pool.submit(parked)
    assert (pool.mempool.contains(parked.id), pool.mempool.dropped.get(parked.id)) == (True, None)
