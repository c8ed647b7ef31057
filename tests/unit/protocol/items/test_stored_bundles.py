"""Bundles of protocol version 22 keep their ids wherever a node has stored them (U8)."""

from dataclasses import replace

import pytest

from sequencer.execution.atomicity.pending_record import UsedTicks
from sequencer.execution.atomicity.stored_records import decode_record, get_stored_form, read_pending_leaf
from sequencer.protocol.codec import decode, encode
from sequencer.protocol.codec.stream import ValueStream
from sequencer.protocol.crypto.hashing import Tag, hash_tagged
from sequencer.protocol.crypto.merkle import compute_leaf
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.items.bundle import Bundle, Leg, Operation, OutputReference
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.extensions.steps import Step
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.items.stored_bundles import decode_stored, encode_as_signed
from sequencer.protocol.results.data_proof import CommittedBundle

NETWORK_ID = b"n" * 32
PAYER = b"p" * 32
LEGS = (
    Leg(1, PAYER, (), (Operation("set", ("kv/a", 1)),), None),
    Leg(2, PAYER, (), (Operation("set", ("kv/b", OutputReference(0, "out"))),), None),
)
OLD_FIELDS = (NETWORK_ID, PAYER, 3, 4, 5, 6, 30, (), LEGS, False, 100)
OLD_ID = hash_tagged(
    Tag.BUNDLE, NETWORK_ID, encode((PAYER, 3, 4, 5, 6, 30, (), [leg.digest for leg in LEGS], False, 100))
)


def test_U8_old_bundle_keeps_its_id_its_legs_and_its_signed_form_however_often_it_is_stored() -> None:
    step = decode_stored(encode((OLD_FIELDS, None, 7, 8, ())), Step, "step")
    again = decode_stored(encode(step), Step, "step")
    assert again == step
    assert again.bundle is not None
    assert (again.bundle.id, again.bundle.legs, again.bundle.no_verdict) == (OLD_ID, LEGS, False)
    assert encode_as_signed(again.bundle) == encode(OLD_FIELDS)
    assert CommittedBundle.from_bundle(again.bundle, 1).compute_id(NETWORK_ID) == OLD_ID


def test_U8_neither_form_of_an_old_bundle_is_a_valid_item() -> None:
    item = encode((1, OLD_FIELDS, (bytes(64),)))
    stored = decode_stored(item, SignedBundle, "item")
    for data in (item, encode(stored)):
        with pytest.raises(DecodeError):
            decode(data, SignedBundle, "item")


def test_U8_stored_bundle_cannot_drop_its_verdict_and_keep_its_id() -> None:
    forged = replace(decode_stored(encode(OLD_FIELDS), Bundle, "bundle"), no_verdict=True)
    with pytest.raises(DecodeError):
        decode_stored(encode(forged), Bundle, "bundle")


@pytest.mark.parametrize(("status", "leaf_deadline"), [(Status.PENDING, 42), (Status.ABORT, 0)])
def test_U8_old_pending_record_keeps_its_leaf_until_a_block_makes_it_anew(status: Status, leaf_deadline: int) -> None:
    fields = (9, 0, 1_000, 12, 42, status, False, 5, 6, ((2, 42, (), 13, ()),))
    data = encode((OLD_FIELDS, None, *fields))
    record = decode_record(data, "record")

    digest = hash_tagged(Tag.PENDING, encode((OLD_ID, *fields)))
    assert record.leaf == (OLD_ID, compute_leaf(encode((OLD_ID, leaf_deadline, digest))))
    assert encode(get_stored_form(record)) == data
    assert (record.used_ticks, record.participants[0].known_tick, record.deposit) == (UsedTicks(), 13, 6)

    renewed = replace(record)
    stored = encode(get_stored_form(renewed))
    assert renewed.leaf == read_pending_leaf(ValueStream(stored, "record")) == decode_record(stored, "record").leaf
    assert renewed.leaf != record.leaf
