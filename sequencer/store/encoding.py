"""Turn what executing a block gave into bytes and back; pure, as all that the store writes.

Turn records into bytes and back; pure, so that a simulated store writes the same bytes.

A frame is len u32 ‖ kind u8 ‖ body ‖ crc32 u32, big endian; `len` counts kind and body, the
checksum covers all before it. A vote record's body is epoch u64 ‖ number u64 ‖ digest. # D1
"""

from __future__ import annotations

import enum
import struct
from collections.abc import Iterator
from typing import Annotated, NamedTuple, TypeAlias, TypeVar
from zlib import crc32

from msgspec import Meta

from sequencer.codec import (
    CHUNK_LENGTH,
    U64,
    WireStruct,
    decode,
    encode,
    join_chunks,
    split_chunks,
)
from sequencer.errors import DecodeError
from sequencer.types.batch import Batch
from sequencer.types.block import BlockHeader, FinalizedBlock
from sequencer.types.commitment import Commitment, CommitmentCertificate
from sequencer.types.executed import Decision, ExecutedBlock, NamespaceList
from sequencer.types.leaves import ExecutionEntry
from sequencer.types.outcome import ItemResult, OutcomeLeaf
from sequencer.types.parameters import MAX_ITEM_BYTES
from sequencer.types.primitives import Digest, RollupId
from sequencer.types.recovery import FinalizedMark, RecordKind, VoteRecord
from sequencer.types.vote import Certificate

MAX_FRAME_BODY_BYTES = 256 << 20
"""Largest body of a frame; a longer length field is damage."""

_FRAME_HEADER = struct.Struct(">IB")
_CHECKSUM = struct.Struct(">I")
_VOTE = struct.Struct(">QQ32s")
_OFFSET = struct.Struct(">Q")
FRAME_OVERHEAD_BYTES = _FRAME_HEADER.size + _CHECKSUM.size
VOTE_FRAME_BYTES = FRAME_OVERHEAD_BYTES + _VOTE.size
"""57."""


_MAX_BATCHES = 4_096
"""Batches that a stored block may name."""


class FrameKind(enum.IntEnum):
    """What a frame holds; 1..7 are `RecordKind`."""

    MARK = 16
    HEADER = 17
    CERTIFICATE = 18
    WRITE = 19
    BATCH = 32
    BLOCK = 33
    EXECUTED = 34
    COMMITMENT_CERTIFICATE = 35
    EVIDENCE = 36
    SNAPSHOT_HEAD = 48


class Frame(NamedTuple):
    """One record found in a byte string."""

    offset: int
    kind: int
    body: bytes

    @property
    def length(self) -> int:
        """Bytes from the first of the length field to the last of the checksum."""
        return FRAME_OVERHEAD_BYTES + len(self.body)


def encode_frame(kind: int, body: bytes) -> bytes:
    """Return the frame around `body`."""
    covered = _FRAME_HEADER.pack(1 + len(body), kind) + body
    return covered + _CHECKSUM.pack(crc32(covered))


def read_frame(data: bytes, offset: int) -> Frame | None:
    """Return the frame at `offset`, or None if none stands there whole and undamaged."""
    if offset + FRAME_OVERHEAD_BYTES > len(data):
        return None
    length, kind = _FRAME_HEADER.unpack_from(data, offset)
    end = offset + 4 + length
    if not 1 <= length <= MAX_FRAME_BODY_BYTES or end + 4 > len(data):
        return None
    if crc32(memoryview(data)[offset:end]) != _CHECKSUM.unpack_from(data, end)[0]:
        return None
    return Frame(offset, kind, data[offset + _FRAME_HEADER.size : end])


def scan_frames(data: bytes, offset: int = 0) -> Iterator[Frame]:
    """Yield the frames that follow each other from `offset` on, up to the first damage."""
    while (frame := read_frame(data, offset)) is not None:
        yield frame
        offset += frame.length


def encode_write_marker(offset: int) -> bytes:
    """Return the frame that opens each write at `offset` of a vote log: all before it is durable. # D1"""
    return encode_frame(FrameKind.WRITE, _OFFSET.pack(offset))


def has_write_marker_after(data: bytes, offset: int) -> bool:
    """Tell whether a write began anywhere beyond `offset`: then damage there is no torn tail. # D1

    Within one write a loss of power may take any part and leave what follows.
    """
    head = _FRAME_HEADER.pack(1 + _OFFSET.size, FrameKind.WRITE)
    found = data.find(head, offset + 1)
    while found >= 0:
        if data.startswith(encode_write_marker(found), found):
            return True
        found = data.find(head, found + 1)
    return False


def encode_vote_record(record: VoteRecord) -> bytes:
    """Return the frame of a vote record. # D1"""
    return encode_frame(record.kind, _VOTE.pack(record.epoch, record.number, record.digest))


def decode_vote_record(frame: Frame) -> VoteRecord:
    """Read a vote record; raises `DecodeError`."""
    if len(frame.body) != _VOTE.size or frame.kind not in RecordKind._value2member_map_:
        raise DecodeError("vote_record", f"has kind {frame.kind} and {len(frame.body)} bytes")
    epoch, number, digest = _VOTE.unpack(frame.body)
    return VoteRecord(RecordKind(frame.kind), epoch, number, digest)


def encode_mark(mark: FinalizedMark) -> bytes:
    """Return the frame that opens a segment of the vote log."""
    return encode_frame(FrameKind.MARK, encode(mark))


def decode_mark(frame: Frame) -> FinalizedMark:
    """Read the head of a segment; raises `DecodeError`."""
    if frame.kind != FrameKind.MARK:
        raise DecodeError("mark", f"has kind {frame.kind}, not {FrameKind.MARK}")
    return decode(frame.body, FinalizedMark, "mark")


def encode_header(header: BlockHeader) -> bytes:
    """Return the frame of a header that is logged with a vote."""
    return encode_frame(FrameKind.HEADER, encode(header))


def decode_header(frame: Frame) -> BlockHeader:
    """Read a header; raises `DecodeError`."""
    return decode(frame.body, BlockHeader, "header")


def encode_certificate(certificate: Certificate) -> bytes:
    """Return the frame of a certificate that is logged with a vote."""
    return encode_frame(FrameKind.CERTIFICATE, encode(certificate))


def decode_certificate(frame: Frame) -> Certificate:
    """Read a certificate; raises `DecodeError`."""
    return decode(frame.body, Certificate, "certificate")


class LogPosition(NamedTuple):
    """How far the vote log was durable at some moment; later positions compare greater."""

    segment: U64
    size: U64


class StoredBlock(NamedTuple):
    """A block as it is written: batches by digest, for they stand in the store themselves."""

    position: LogPosition
    """The vote log was durable at least this far: a shorter log is an old copy. # D1"""
    header: BlockHeader
    finalization: Certificate | None
    batches: Annotated[tuple[Digest, ...], Meta(max_length=_MAX_BATCHES)]


def encode_stored_block(block: FinalizedBlock, position: LogPosition) -> bytes:
    """Return the body of a BLOCK frame."""
    digests = tuple(batch.digest for batch in block.batches)
    return encode(StoredBlock(position, block.header, block.finalization, digests))


def decode_stored_block(body: bytes) -> StoredBlock:
    """Read the body of a BLOCK frame; raises `DecodeError`."""
    return decode(body, StoredBlock, "block")


def decode_batch(body: bytes) -> Batch:
    """Read the body of a BATCH frame; raises `DecodeError`."""
    return decode(body, Batch, "batch")


def decode_commitment_certificate(body: bytes) -> CommitmentCertificate:
    """Read the body of a COMMITMENT_CERTIFICATE frame; raises `DecodeError`."""
    return decode(body, CommitmentCertificate, "certificate")


_T = TypeVar("_T")
_Array: TypeAlias = Annotated[tuple[_T, ...], Meta(max_length=CHUNK_LENGTH)]
_Leaf: TypeAlias = Annotated[bytes, Meta(max_length=2 * MAX_ITEM_BYTES)]


class _StoredExecution(WireStruct, frozen=True):
    """The layout of an `ExecutedBlock`. Lists that can exceed the codec's array limit are split into chunks."""

    header: BlockHeader
    commitment: Commitment
    is_checkpoint: bool
    results: _Array[_Array[ItemResult]]
    outcomes: _Array[_Array[OutcomeLeaf]]
    namespaces: _Array[tuple[RollupId, _Array[_Array[_Leaf]]]]
    exec_entries: _Array[ExecutionEntry]
    decisions: _Array[_Array[Decision]]


def encode_executed_block(block: ExecutedBlock) -> bytes:
    """Return the body of an EXECUTED frame."""
    stored = _StoredExecution(
        block.header,
        block.commitment,
        block.is_checkpoint,
        split_chunks(block.results),
        split_chunks(block.outcomes),
        tuple((entry.namespace, split_chunks(entry.leaves)) for entry in block.namespaces),
        block.exec_entries,
        split_chunks(block.decisions),
    )
    return encode(stored)


def decode_executed_block(body: bytes) -> ExecutedBlock:
    """Decode the body of an EXECUTED frame, or raise `DecodeError`."""
    stored = decode(body, _StoredExecution, "executed")
    return ExecutedBlock(
        stored.header,
        stored.commitment,
        stored.is_checkpoint,
        join_chunks(stored.results),
        join_chunks(stored.outcomes),
        tuple(NamespaceList(namespace, join_chunks(leaves)) for namespace, leaves in stored.namespaces),
        stored.exec_entries,
        join_chunks(stored.decisions),
    )
