"""Batch digests and payload decoding."""

from dataclasses import replace

import pytest

from sequencer.protocol.chain.batch import decode_payload, encode_payload
from sequencer.protocol.parameters import MAX_BATCH_ITEMS, MAX_ITEM_BYTES
from tests.support.core.committee import SigningCommittee, name_digest

BATCH = SigningCommittee().batch(1, 3, name_digest("parent"), (b"a", b"b"))


def test_payload_at_the_count_and_size_limits_is_accepted() -> None:
    sizes = [len(decode_payload(encode_payload(items))) for items in ([b""] * MAX_BATCH_ITEMS, [bytes(MAX_ITEM_BYTES)])]
    assert sizes == [MAX_BATCH_ITEMS, 1]


@pytest.mark.parametrize(
    "field", ["epoch", "lane", "position", "parent", "payload_hash", "payload_bytes", "item_count"]
)
def test_L1b_batch_digest_covers_every_header_field(field: str) -> None:
    value = name_digest("other") if field in ("parent", "payload_hash") else 77
    assert replace(BATCH.header, **{field: value}).digest != BATCH.digest  # type: ignore[arg-type] # one of the fields


@pytest.mark.parametrize("payload", [b"", BATCH.payload + b"x", BATCH.payload[:-1] + b"x"])
def test_L3_payload_with_wrong_size_or_hash_is_not_intact(payload: bytes) -> None:
    assert not replace(BATCH, payload=payload).is_payload_intact
