"""Batches, of which each validator's lane is a chain (objects.md, "BatchHeader" and "Batch")."""

from dataclasses import dataclass
from functools import cached_property
from typing import Annotated, TypeAlias

from sequencer_spec.encoding import U32, U64_MAX, DecodeError, Range, decode, encode
from sequencer_spec.hashing import Tag, hash_tagged
from sequencer_spec.signatures import SignatureKind, compute_signing_bytes
from sequencer_spec.types.primitives import MAX_ITEM_BYTES, Digest, Epoch, Signature, ValidatorIndex

MAX_BATCH_ITEMS = 4_096
MAX_BATCH_PAYLOAD_BYTES = 1 << 20
LANE_MEMORY_BYTES = 64 << 20
"""The memory for undelivered pushed batches, of which every lane has an equal share (L3)."""
BATCH_OVERHEAD_BYTES = 1_024
"""A batch counts towards that share as its payload plus this."""

Payload: TypeAlias = Annotated[bytes, Range(0, MAX_BATCH_PAYLOAD_BYTES)]
Items: TypeAlias = Annotated[tuple[Annotated[bytes, Range(0, MAX_ITEM_BYTES)], ...], Range(0, MAX_BATCH_ITEMS)]


@dataclass(frozen=True)
class BatchHeader:
    """The part of a batch that the lane's owner signs ("BatchHeader")."""

    epoch: Epoch
    lane: ValidatorIndex
    position: Annotated[int, Range(1, U64_MAX)]
    parent: Digest
    payload_hash: Digest
    payload_bytes: U32
    item_count: Annotated[int, Range(0, MAX_BATCH_ITEMS)]

    @cached_property
    def digest(self) -> Digest:
        """The batch digest, by which tips and the next batch name this one ("Hashes")."""
        return hash_tagged(Tag.BATCH_HEADER, encode(self))

    def compute_signing_bytes(self, genesis_hash: Digest) -> bytes:
        """Return the bytes that the lane's owner signs for this batch (G2)."""
        return compute_signing_bytes(
            genesis_hash=genesis_hash,
            epoch=self.epoch,
            kind=SignatureKind.BATCH_HEADER,
            number=self.position,
            digest=self.digest,
        )


@dataclass(frozen=True)
class Batch:
    """A signed header and its payload ("Batch")."""

    header: BatchHeader
    signature: Signature
    payload: Payload

    @property
    def digest(self) -> Digest:
        """The batch digest, which is that of the header ("Hashes")."""
        return self.header.digest


def compute_payload_hash(payload: bytes) -> Digest:
    """Return the `payload_hash` of a batch header ("BatchHeader")."""
    return hash_tagged(Tag.BATCH_PAYLOAD, payload)


def decode_payload(payload: bytes) -> tuple[bytes, ...]:
    """Return the items of a batch's payload, of which a malformed payload has none ("Batch")."""
    try:
        items: tuple[bytes, ...] = decode(payload, Items)
    except DecodeError:
        return ()
    return items
