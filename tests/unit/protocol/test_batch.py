"""Batch digests and payload decoding."""

from __future__ import annotations

from dataclasses import replace

import pytest

from sequencer.protocol.chain.batch import BatchHeader, decode_payload, encode_payload
from sequencer.protocol.codec import convert, encode
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.parameters import MAX_BATCH_ITEMS, MAX_ITEM_BYTES
from tests.support.core.committee import SigningCommittee, name_digest
from tests.support.errors import raises

BATCH = SigningCommittee().batch(1, 3, name_digest("parent"), (b"a", b"b"))


def test_payload_round_trips() -> None:
    assert decode_payload(BATCH.payload) == (b"a", b"b")


@pytest.mark.parametrize(
    "payload",
    [
        b"",
        b"\xff",
        encode_payload([b"a"]) + b"\x00",
        encode(1),
        encode((b"a", 1)),
        encode(("a",)),
        encode_payload([bytes(MAX_ITEM_BYTES + 1)]),
        encode_payload([b""] * (MAX_BATCH_ITEMS + 1)),
    ],
    ids=["nothing", "noise", "trailing", "number", "mixed", "text", "item too large", "too many"],
)
def test_A4_malformed_payload_counts_as_empty(payload: bytes) -> None:
    assert decode_payload(payload) == ()


def test_payload_at_the_count_and_size_limits_is_accepted() -> None:
    sizes = [len(decode_payload(encode_payload(items))) for items in ([b""] * MAX_BATCH_ITEMS, [bytes(MAX_ITEM_BYTES)])]
    assert sizes == [MAX_BATCH_ITEMS, 1]


@pytest.mark.parametrize(
    "field", ["epoch", "lane", "position", "parent", "payload_hash", "payload_bytes", "item_count"]
)
def test_L1_batch_digest_covers_every_header_field(field: str) -> None:
    value = name_digest("other") if field in ("parent", "payload_hash") else 77
    assert replace(BATCH.header, **{field: value}).digest != BATCH.digest  # type: ignore[arg-type] # one of the fields


@pytest.mark.parametrize("payload", [b"", BATCH.payload + b"x", BATCH.payload[:-1] + b"x"])
def test_L3_payload_with_wrong_size_or_hash_is_not_intact(payload: bytes) -> None:
    assert not replace(BATCH, payload=payload).is_payload_intact


def test_L1_position_zero_is_rejected() -> None:
    with raises(DecodeError, "header.position"):
        convert(replace(BATCH.header, position=0), BatchHeader, "header")
