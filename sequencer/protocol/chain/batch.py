"""Batches, the unit in which validators disseminate items (transactions and other log entries).

Each validator appends batches to its own hash chain, called its lane, and pushes them to its peers. Consensus then
orders only references to the lanes, as in Autobahn (rule L1).
"""

from collections.abc import Sequence
from functools import cached_property
from typing import Annotated, TypeAlias

from msgspec import Meta

from sequencer.protocol.codec import U32, WireStruct, decode, encode
from sequencer.protocol.crypto.hashing import Tag, hash_prefixed, hash_tagged
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.parameters import MAX_BATCH_ITEMS, MAX_BATCH_PAYLOAD_BYTES, MAX_ITEM_BYTES
from sequencer.protocol.primitives import Digest, Epoch, Signature, ValidatorIndex
from sequencer.protocol.signing import SignatureKind, compute_signing_bytes

ITEM_OVERHEAD_BYTES = 5
"""The most that the framing adds to a payload for each item, and for their list."""

Payload: TypeAlias = Annotated[bytes, Meta(max_length=MAX_BATCH_PAYLOAD_BYTES)]
_Items: TypeAlias = Annotated[
    tuple[Annotated[bytes, Meta(max_length=MAX_ITEM_BYTES)], ...], Meta(max_length=MAX_BATCH_ITEMS)
]


class BatchHeader(WireStruct, frozen=True, dict=True):
    """The part of a batch that the lane's owner signs."""

    epoch: Epoch
    lane: ValidatorIndex
    position: Annotated[int, Meta(ge=1)]
    parent: Digest
    """The digest of the lane's previous batch, or zero at position 1."""
    payload_hash: Digest
    payload_bytes: U32
    item_count: Annotated[int, Meta(ge=0, le=MAX_BATCH_ITEMS)]

    @cached_property
    def digest(self) -> Digest:
        """The hash that identifies the batch."""
        return hash_tagged(Tag.BATCH_HEADER, encode(self))

    def compute_signing_bytes(self, genesis_hash: Digest) -> bytes:
        """Return the bytes that the lane's owner signs."""
        return compute_signing_bytes(genesis_hash, self.epoch, SignatureKind.BATCH_HEADER, self.position, self.digest)


class Batch(WireStruct, frozen=True, dict=True):
    """A signed header and its payload. Consensus treats the payload as opaque bytes."""

    header: BatchHeader
    signature: Signature
    payload: Payload

    @cached_property
    def digest(self) -> Digest:
        """The digest of the header."""
        return self.header.digest

    @cached_property
    def is_payload_intact(self) -> bool:
        """Whether the payload has the size and hash that the header declares (L3)."""
        header = self.header
        return len(self.payload) == header.payload_bytes and compute_payload_hash(self.payload) == header.payload_hash


def encode_payload(items: Sequence[bytes]) -> bytes:
    """Return the batch payload that carries these encoded items."""
    return encode(tuple(items))


def decode_payload(payload: bytes) -> tuple[bytes, ...]:
    """Return the encoded items of a payload.

    A malformed payload counts as empty. Its batch may already be finalized, so nodes must be able to execute it (A4).
    """
    try:
        items: tuple[bytes, ...] = decode(payload, _Items, "payload")
    except DecodeError:
        return ()
    return items


def compute_payload_hash(payload: bytes) -> Digest:
    """Return the `payload_hash` of a batch header."""
    return hash_prefixed(Tag.BATCH_PAYLOAD, payload)
