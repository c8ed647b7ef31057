"""Turn what executing a block gave into bytes and back; pure, as all that the store writes.

Turn records into bytes and back; pure, so that a simulated store writes the same bytes.

A frame is len u32 ‖ kind u8 ‖ body ‖ crc32 u32, big endian; `len` counts kind and body, the
checksum covers all before it. A vote record's body is epoch u64 ‖ number u64 ‖ digest. # D1
"""

from __future__ import annotations

import enum
import struct
from collections.abc import Iterator, Sequence
from functools import partial
from typing import NamedTuple, TypeVar
from zlib import crc32

from sequencer.codec import U8_MAX, U32_MAX, Fields, decode_untyped, encode, read_digest
from sequencer.errors import DecodeError
from sequencer.types.attestation import Verdict
from sequencer.types.batch import Batch
from sequencer.types.block import BlockHeader, FinalizedBlock
from sequencer.types.commitment import Commitment, CommitmentCertificate
from sequencer.types.executed import (
    Decision,
    ExecutedBlock,
    ExecutionEntry,
    NamespaceList,
    RollupVerdict,
    VerdictSource,
)
from sequencer.types.outcome import MAX_REASON_BYTES, ItemResult, OutcomeLeaf, Status
from sequencer.types.parameters import MAX_ITEM_BYTES, MAX_LEGS
from sequencer.types.primitives import Digest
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
    certificate = None if mark.finalization is None else mark.finalization.to_value()
    header = None if mark.header is None else mark.header.to_value()
    return encode_frame(FrameKind.MARK, encode((mark.epoch, mark.view, mark.height, mark.digest, certificate, header)))


def decode_mark(frame: Frame) -> FinalizedMark:
    """Read the head of a segment; raises `DecodeError`."""
    if frame.kind != FrameKind.MARK:
        raise DecodeError("mark", f"has kind {frame.kind}, not {FrameKind.MARK}")
    read = Fields(decode_untyped(frame.body, "mark"), "mark")
    mark = FinalizedMark(
        read.uint("epoch"),
        read.uint("view"),
        read.uint("height"),
        read.digest("digest"),
        read.optional("finalization", Certificate.from_value),
        read.optional("header", BlockHeader.from_value),
    )
    read.finish()
    return mark


def encode_header(header: BlockHeader) -> bytes:
    """Return the frame of a header that is logged with a vote."""
    return encode_frame(FrameKind.HEADER, encode(header.to_value()))


def decode_header(frame: Frame) -> BlockHeader:
    """Read a header; raises `DecodeError`."""
    return BlockHeader.from_value(decode_untyped(frame.body, "header"), "header")


def encode_certificate(certificate: Certificate) -> bytes:
    """Return the frame of a certificate that is logged with a vote."""
    return encode_frame(FrameKind.CERTIFICATE, encode(certificate.to_value()))


def decode_certificate(frame: Frame) -> Certificate:
    """Read a certificate; raises `DecodeError`."""
    return Certificate.from_value(decode_untyped(frame.body, "certificate"), "certificate")


class LogPosition(NamedTuple):
    """How far the vote log was durable at some moment; later positions compare greater."""

    segment: int
    size: int


class StoredBlock(NamedTuple):
    """A block as it is written: batches by digest, for they stand in the store themselves."""

    position: LogPosition
    """The vote log was durable at least this far: a shorter log is an old copy. # D1"""
    header: BlockHeader
    finalization: Certificate | None
    batches: tuple[Digest, ...]


def encode_stored_block(block: FinalizedBlock, position: LogPosition) -> bytes:
    """Return the body of a BLOCK frame."""
    certificate = None if block.finalization is None else block.finalization.to_value()
    digests = tuple(batch.digest for batch in block.batches)
    return encode((tuple(position), block.header.to_value(), certificate, digests))


def decode_stored_block(body: bytes) -> StoredBlock:
    """Read the body of a BLOCK frame; raises `DecodeError`."""
    read = Fields(decode_untyped(body, "block"), "block")
    where = Fields(read.take("position"), "block.position")
    position = LogPosition(where.uint("segment"), where.uint("size"))
    where.finish()
    block = StoredBlock(
        position,
        BlockHeader.from_value(read.take("header"), "block.header"),
        read.optional("finalization", Certificate.from_value),
        read.array("batches", _MAX_BATCHES, read_digest),
    )
    read.finish()
    return block


def decode_batch(body: bytes) -> Batch:
    """Read the body of a BATCH frame; raises `DecodeError`."""
    return Batch.from_value(decode_untyped(body, "batch"), "batch")


def decode_commitment_certificate(body: bytes) -> CommitmentCertificate:
    """Read the body of a COMMITMENT_CERTIFICATE frame; raises `DecodeError`."""
    return CommitmentCertificate.from_value(decode_untyped(body, "certificate"), "certificate")


_CHUNK = 4_096
"""Elements per inner array: an executed block may hold more than one codec array may."""
_MAX_CHUNKS = 4_096

_T = TypeVar("_T")
_M = TypeVar("_M", bound=enum.Enum)


def encode_executed_block(block: ExecutedBlock) -> bytes:
    """Return the canonical bytes of an executed block."""
    return encode(
        (
            block.header.to_value(),
            block.commitment.to_value(),
            block.is_checkpoint,
            _chunk([(r.index, r.item_id, r.status, r.reason, r.fee) for r in block.results]),
            _chunk(block.outcomes),
            tuple((entry.namespace, _chunk(entry.leaves)) for entry in block.namespaces),
            block.exec_entries,
            _chunk([_decision_to_value(decision) for decision in block.decisions]),
        )
    )


def decode_executed_block(body: bytes) -> ExecutedBlock:
    """Read an executed block; raises `DecodeError`."""
    read = Fields(decode_untyped(body, "executed"), "executed")
    block = ExecutedBlock(
        BlockHeader.from_value(read.take("header"), "executed.header"),
        Commitment.from_value(read.take("commitment"), "executed.commitment"),
        read.flag("is_scheduled"),
        _join(read.array("results", _MAX_CHUNKS, _read_results)),
        _join(read.array("outcomes", _MAX_CHUNKS, _read_outcomes)),
        read.array("namespaces", _CHUNK, _read_namespace),
        read.array("rows", _CHUNK, _read_row),
        _join(read.array("decisions", _MAX_CHUNKS, _read_decisions)),
    )
    read.finish()
    return block


def _chunk(elements: Sequence[_T]) -> tuple[tuple[_T, ...], ...]:
    return tuple(tuple(elements[start : start + _CHUNK]) for start in range(0, len(elements), _CHUNK))


def _join(chunks: tuple[tuple[_T, ...], ...]) -> tuple[_T, ...]:
    return tuple(element for chunk in chunks for element in chunk)


def _read_results(value: object, path: str) -> tuple[ItemResult, ...]:
    return Fields((value,), path).array("results", _CHUNK, _read_result)


def _read_result(value: object, path: str) -> ItemResult:
    read = Fields(value, path)
    result = ItemResult(
        read.uint("index", U32_MAX),
        read.digest("item_id"),
        _read_status(read, path),
        read.text("reason", MAX_REASON_BYTES * 8),
        read.uint("fee"),
    )
    read.finish()
    return result


def _read_status(read: Fields, path: str) -> Status:
    code = read.uint("status", U8_MAX)
    if code not in Status._value2member_map_:
        raise DecodeError(f"{path}.status", f"{code} is not known")
    return Status(code)


def _read_outcomes(value: object, path: str) -> tuple[OutcomeLeaf, ...]:
    return Fields((value,), path).array("outcomes", _CHUNK, OutcomeLeaf.from_value)


def _read_namespace(value: object, path: str) -> NamespaceList:
    read = Fields(value, path)
    entry = NamespaceList(read.uint("namespace", U32_MAX), _join(read.array("leaves", _MAX_CHUNKS, _read_leaves)))
    read.finish()
    return entry


def _read_leaves(value: object, path: str) -> tuple[bytes, ...]:
    return Fields((value,), path).array("leaves", _CHUNK, _read_leaf)


def _read_leaf(value: object, path: str) -> bytes:
    return Fields((value,), path).blob("leaf", 2 * MAX_ITEM_BYTES)


def _read_row(value: object, path: str) -> ExecutionEntry:
    read = Fields(value, path)
    row = ExecutionEntry(
        read.uint("namespace", U32_MAX),
        read.uint("resolved_height"),
        read.digest("state_root"),
        read.digest("receipt_root"),
        read.digest("outbox_root"),
    )
    read.finish()
    return row


def _decision_to_value(decision: Decision) -> tuple[object, ...]:
    verdicts = tuple((v.rollup, v.verdict, v.reason, v.source and v.source.value) for v in decision.verdicts)
    ordered = (decision.ordered_height, decision.ordered_index)
    return (decision.item_id, *ordered, decision.status, decision.reason, decision.fee, verdicts)


def _read_decisions(value: object, path: str) -> tuple[Decision, ...]:
    return Fields((value,), path).array("decisions", _CHUNK, _read_decision)


def _read_decision(value: object, path: str) -> Decision:
    read = Fields(value, path)
    decision = Decision(
        read.digest("item_id"),
        read.uint("ordered_height"),
        read.uint("ordered_index", U32_MAX),
        _read_status(read, path),
        read.text("reason", MAX_REASON_BYTES),
        read.uint("fee"),
        read.array("verdicts", MAX_LEGS, _read_rollup_verdict),
    )
    read.finish()
    return decision


def _read_rollup_verdict(value: object, path: str) -> RollupVerdict:
    read = Fields(value, path)
    verdict = RollupVerdict(
        read.uint("rollup", U32_MAX),
        read.optional("verdict", partial(_read_member, Verdict)),
        read.text("reason", MAX_REASON_BYTES),
        read.optional("source", partial(_read_member, VerdictSource)),
    )
    read.finish()
    return verdict


def _read_member(kind: type[_M], value: object, path: str) -> _M:
    try:
        return kind(value)
    except ValueError:
        raise DecodeError(path, f"{value!r} is not known") from None
