"""The checkers' record of what a node has stored, decoded from the bytes that its disk has made durable.

No replica reads this record. A write that the store skips or does not sync is missing from it, and a record that the
store fails to recover is still in it, so the checkers notice both.
"""

import re
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from functools import lru_cache
from pathlib import Path
from typing import NamedTuple, TypeAlias, cast

from sequencer.node.store import encoding
from sequencer.node.store.block_reader import BlockReader
from sequencer.node.store.encoding import Frame, FrameKind
from sequencer.node.store.snapshots import SnapshotMetadata
from sequencer.protocol.chain.batch import Batch
from sequencer.protocol.chain.block import BlockHeader, FinalizedBlock
from sequencer.protocol.chain.commitment import CommitmentCertificate
from sequencer.protocol.chain.epoch_change import EpochChange
from sequencer.protocol.chain.evidence import Evidence, decode_evidence
from sequencer.protocol.chain.vote import Certificate, VoteKind
from sequencer.protocol.codec import decode
from sequencer.protocol.host.effects import PersistEpoch
from sequencer.protocol.host.recovery import FinalizedMark, RecordKind, VoteRecord
from sequencer.protocol.primitives import Digest, Epoch, Height, View
from sequencer.testing.simulation.runtime.disk import DurableChange

VOTE_FRAME_KINDS = frozenset(RecordKind)

StoreRecord: TypeAlias = (
    Batch | FinalizedBlock | CommitmentCertificate | SnapshotMetadata | Evidence | EpochChange | PersistEpoch
)
"""A record other than a vote. `PersistEpoch` stands for the start of an epoch's vote log."""

_DECODERS: dict[int, Callable[[bytes], object]] = {
    FrameKind.MARK: lambda body: decode(body, FinalizedMark, "mark"),
    FrameKind.HEADER: lambda body: decode(body, BlockHeader, "header"),
    FrameKind.CERTIFICATE: lambda body: decode(body, Certificate, "certificate"),
    FrameKind.BLOCK: encoding.decode_stored_block,
    FrameKind.BATCH: encoding.decode_batch,
    FrameKind.COMMITMENT_CERTIFICATE: encoding.decode_commitment_certificate,
    FrameKind.EVIDENCE: decode_evidence,
    FrameKind.EPOCH_CHANGE: lambda body: decode(body, EpochChange, "epoch_change"),
    FrameKind.SNAPSHOT_METADATA: lambda body: decode(body, SnapshotMetadata, "snapshot"),
}
_KIND_OFFSET = 4
"""The position of a frame's kind, which follows its length."""
_BATCH_OR_BLOCK = re.compile(b"[%s]" % re.escape(bytes((FrameKind.BATCH, FrameKind.BLOCK))))


@lru_cache(64)
def _decode(kind: int, body: bytes) -> object:
    """Decode a frame's body. Most nodes write the same frames at about the same time."""
    return _DECODERS[kind](body)


def _search_frames(data: bytes, start: int) -> Iterator[Frame]:
    """Yield the intact frames of batches and blocks that begin at any offset from `start` on."""
    for match in _BATCH_OR_BLOCK.finditer(data, start + _KIND_OFFSET):
        frame = encoding.read_frame(data, match.start() - _KIND_OFFSET)
        if frame is not None:
            yield frame


def _is_readable(frame: Frame, reader: BlockReader) -> bool:
    """Return whether the store returns the batch or the block that a frame holds."""
    if frame.kind == FrameKind.BATCH:
        return reader.get_batch(encoding.decode_batch(frame.body).digest) is not None
    return reader.get_block(encoding.decode_stored_block(frame.body).header.height) is not None


class DurableWrite(NamedTuple):
    """The bytes that one sync has made durable, and the new records in them."""

    data: bytes
    votes: list[VoteRecord]
    records: list[StoreRecord]


@dataclass(slots=True)
class DurableIndex:
    """The durable records of one node. Blocks, batches and snapshots leave it when their file is deleted."""

    epoch: Epoch = 0
    """The epoch of the vote log."""
    marked_view: View = 0
    """The finalized view at which the vote log's newest file starts."""
    votes: set[VoteRecord] = field(default_factory=set)
    """All votes. A message may leave after the log that had its vote has been rotated, or replaced in a new epoch."""
    headers: dict[Digest, BlockHeader] = field(default_factory=dict)
    """The headers in the epoch's log, in the order of writing."""
    certificates: dict[tuple[VoteKind, View], Certificate] = field(default_factory=dict)
    """The certificates in the epoch's log, in the order of writing."""
    batches: dict[Digest, Batch] = field(default_factory=dict)
    blocks: dict[Height, FinalizedBlock] = field(default_factory=dict)
    certificate: CommitmentCertificate | None = None
    """The newest certificate of a commitment."""
    snapshots: dict[Height, SnapshotMetadata] = field(default_factory=dict)
    epoch_changes: list[EpochChange] = field(default_factory=list)
    """The proof of each epoch's end, from the first epoch of the genesis on."""
    _files: dict[Path, list[StoreRecord]] = field(default_factory=dict)
    _block_frames: dict[bytes, FinalizedBlock] = field(default_factory=dict)
    """Each block that has been durable, by the body of its frame."""
    _behind_holes: list[tuple[Path, Frame]] = field(default_factory=list)
    """The intact frames that follow the torn part of a write. The store may recover them when it next opens."""

    @property
    def snapshot(self) -> SnapshotMetadata | None:
        """The newest snapshot, if there is one."""
        return self.snapshots[max(self.snapshots)] if self.snapshots else None

    @property
    def height(self) -> Height:
        """The height from which the node continues after a restart."""
        return max((*self.blocks, *self.snapshots), default=0)

    @property
    def header(self) -> BlockHeader | None:
        """The header at that height, or None at the genesis."""
        newest = self.blocks.get(self.height) or self.snapshot
        return None if newest is None else newest.header

    @property
    def certified_height(self) -> Height:
        """The height of the newest certificate, or 0 before the first."""
        return 0 if self.certificate is None else self.certificate.height

    def apply(self, change: DurableChange, *, is_opening: bool) -> DurableWrite:
        """Update the record with a change of the disk, and return what it has added.

        A store that is opening copies the blocks behind a damaged frame, which does not deliver them a second time.
        """
        write = DurableWrite(change.data or b"", [], [])
        if change.data is None and change.path in self._files:
            del self._files[change.path]
            self._index_files()
        end = 0
        for frame in encoding.scan_frames(write.data):
            end += frame.length
            if frame.kind in VOTE_FRAME_KINDS:
                vote = encoding.decode_vote_record(frame)
                if vote not in self.votes:
                    self.votes.add(vote)
                    write.votes.append(vote)
            elif is_opening and frame.body in self._block_frames:
                self.add(self._block_frames[frame.body])
                self._files.setdefault(change.path, []).append(self._block_frames[frame.body])
            elif frame.kind in _DECODERS and (record := self._read_frame(frame)) is not None:
                self.add(record)
                self._files.setdefault(change.path, []).append(record)
                write.records.append(record)
        self._behind_holes += [(change.path, frame) for frame in _search_frames(write.data, end)]
        return write

    def take_recovered(self, reader: BlockReader) -> list[DurableChange]:
        """Return the batches and blocks behind a torn write that a newly opened store can read, and forget the rest.

        The store finds them only if its index reaches beyond the hole, so the bytes alone do not tell.
        """
        recovered = [
            DurableChange(path, encoding.encode_frame(frame.kind, frame.body))
            for path, frame in self._behind_holes
            if _is_readable(frame, reader)
        ]
        self._behind_holes = []
        return recovered

    def _read_frame(self, frame: Frame) -> StoreRecord | None:
        """Return a frame's record, or None for a header, a certificate or a mark that starts no new epoch.

        Those only accompany votes, and are indexed here instead.
        """
        match _decode(frame.kind, frame.body):
            case BlockHeader() as header:
                self.headers[header.digest] = header
            case Certificate() as certificate:
                self.certificates[certificate.kind, certificate.view] = certificate
            case encoding.StoredBlock() as block:
                batches = tuple(self.batches[digest] for digest in block.batches if digest in self.batches)
                self._block_frames[frame.body] = FinalizedBlock(block.header, block.finalization, batches, block.shares)
                return self._block_frames[frame.body]
            case FinalizedMark() as mark:
                self.marked_view = mark.view
                return PersistEpoch(mark.epoch) if mark.epoch > self.epoch else None
            case record:
                return cast("StoreRecord", record)
        return None

    def add(self, record: StoreRecord) -> None:
        """Index a durable record."""
        match record:
            case Batch():
                self.batches[record.digest] = record
            case FinalizedBlock():
                self.blocks[record.header.height] = record
            case CommitmentCertificate() if record.height >= self.certified_height:
                self.certificate = record
            case SnapshotMetadata():
                self.snapshots[record.header.height] = record
            case EpochChange() if not self.epoch_changes or record.epoch == self.epoch_changes[-1].epoch + 1:
                self.epoch_changes.append(record)
            case PersistEpoch(epoch) if epoch > self.epoch:
                self.epoch = epoch
                self.headers = {}
                self.certificates = {}

    def _index_files(self) -> None:
        """Index the blocks, batches and snapshots afresh. A record can be in several files."""
        self.blocks = {}
        self.batches = {}
        self.snapshots = {}
        for records in self._files.values():
            for record in records:
                self.add(record)

    def forget_logged(self, frames: Iterable[Frame]) -> None:
        """Forget frames of the vote log that a fault has destroyed."""
        for frame in frames:
            if frame.kind in VOTE_FRAME_KINDS:
                self.votes.discard(encoding.decode_vote_record(frame))
            elif frame.kind == FrameKind.HEADER:
                self.headers.pop(encoding.decode_header(frame).digest, None)
            elif frame.kind == FrameKind.CERTIFICATE:
                certificate = encoding.decode_certificate(frame)
                self.certificates.pop((certificate.kind, certificate.view), None)

    def forget_unreadable(self, reader: BlockReader) -> None:
        """Keep only what the store has salvaged from damaged block files, since no rule says how much that must be."""
        self._index_files()  # A store that has rebuilt its index can find records that an earlier start has dropped.
        self.blocks = {height: self.blocks[height] for height in sorted(self.blocks) if reader.get_block(height)}
        self.batches = {digest: batch for digest, batch in self.batches.items() if reader.get_batch(digest)}
        self.certificate = reader.get_newest_certificate(self.certified_height)
