"""Writes and prunes batches, blocks, execution results and commitment certificates for `NodeStore`.

Each value is appended to a *segment* file as a checksummed *frame*, and its location is then added to a SQLite index.
The segments are the source of truth. At startup the index is updated or rebuilt from them. Corrupt frames are counted
and dropped, because the node can fetch their contents from peers.

A commitment holds the Merkle roots that result from executing a block.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import TypeAlias

from sequencer.codec import encode
from sequencer.errors import DecodeError
from sequencer.store.disk import Disk, remove_file
from sequencer.store.encoding import (
    Frame,
    FrameKind,
    StoredBlock,
    VoteLogPosition,
    decode_batch,
    decode_commitment_certificate,
    decode_executed_block,
    decode_stored_block,
    encode_executed_block,
    encode_frame,
    encode_stored_block,
)
from sequencer.store.index import BlockIndex, CorruptIndexError
from sequencer.store.segments import (
    MAX_SEGMENT_BYTES,
    FrameLocation,
    SegmentReader,
    SegmentWriter,
    iterate_segments_from,
    list_segments,
)
from sequencer.types.batch import Batch
from sequencer.types.block import FinalizedBlock
from sequencer.types.commitment import CommitmentCertificate
from sequencer.types.executed import ExecutedBlock
from sequencer.types.primitives import Digest, Height

PRUNE_INTERVAL_HEIGHTS = 32
"""The number of heights between two pruning passes."""

StoredValue: TypeAlias = Batch | StoredBlock | ExecutedBlock | CommitmentCertificate

_DECODERS: dict[int, Callable[[bytes], StoredValue]] = {
    FrameKind.BATCH: decode_batch,
    FrameKind.BLOCK: decode_stored_block,
    FrameKind.EXECUTED: decode_executed_block,
    FrameKind.COMMITMENT_CERTIFICATE: decode_commitment_certificate,
}


class BlockStore:
    """Buffers appended values until `flush`. This class is not thread-safe."""

    def __init__(
        self, home: Path, disk: Disk, max_segment_bytes: int = MAX_SEGMENT_BYTES, max_segment_heights: int = 2**62
    ) -> None:
        self.directory = home / "blocks"
        self.index_path = home / "index.sqlite"
        self.counters: Counter[str] = Counter()
        """The number of corruptions and repairs, by kind."""
        self._writer = SegmentWriter(self.directory, disk, max_segment_bytes)
        self._buffered: list[tuple[StoredValue, FrameLocation]] = []
        self._buffered_batches: set[Digest] = set()
        self._max_segment_heights = max_segment_heights
        self._segment_start_height = 0
        self._last_prune_height = 0
        self._top_height = 0
        self.index = self._open_index()
        self._index_tail()
        self._remove_orphan_segments()

    def _open_index(self) -> BlockIndex:
        try:
            index = BlockIndex(self.index_path)
            reason = self._find_mismatch(index)
        except CorruptIndexError:
            return self._replace_index("index_unreadable")
        if reason is not None:
            index.close()
            return self._replace_index(reason)
        return index

    def _find_mismatch(self, index: BlockIndex) -> str | None:
        """Return the counter name for an inconsistency that requires rebuilding the index, or None."""
        end = index.get_indexed_end()
        if end is not None and end > self._writer.end:
            return "index_ahead"
        # A power loss can roll back the index's last pruning after the segment files were deleted.
        return None if set(index.get_segment_numbers()) <= set(self.get_segment_numbers()) else "index_unpruned"

    def _replace_index(self, reason: str) -> BlockIndex:
        self.counters[reason] += 1
        for suffix in ("", "-wal", "-shm"):
            remove_file(self.index_path.with_name(self.index_path.name + suffix))
        return BlockIndex(self.index_path)

    def _index_tail(self) -> None:
        """Index the frames that the index lacks, and truncate a corrupt tail of the active segment."""
        start = self.index.get_indexed_end() or FrameLocation(0, 0, 0)
        for number, frames, size in iterate_segments_from(self.directory, start):
            offset = start.offset if number == start.segment else 0
            valid_bytes = frames[-1].offset + frames[-1].length if frames else offset
            if valid_bytes < size:
                self.counters["segments_corrupt"] += 1
                if number == self._writer.number:
                    self._writer.truncate(valid_bytes)
            self._index_frames(number, frames, valid_bytes)

    def _remove_orphan_segments(self) -> None:
        """Delete segments that were pruned from the index just before a crash."""
        known = set(self.index.get_segment_numbers())
        for number in self.get_segment_numbers():
            if number < self._writer.number and number not in known:
                self.counters["segments_orphaned"] += 1
                self._writer.remove(number)

    def _index_frames(self, number: int, frames: list[Frame], valid_bytes: int) -> None:
        self.index.begin()
        top_height = 0
        for frame in frames:
            value = self._decode_frame(frame)
            if value is not None:
                top_height = max(
                    top_height, self._index_value(value, FrameLocation(number, frame.offset, frame.length))
                )
        self.index.commit(FrameLocation(number, valid_bytes, 0), top_height)

    def _decode_frame(self, frame: Frame) -> StoredValue | None:
        decoder = _DECODERS.get(frame.kind)
        try:
            return None if decoder is None else decoder(frame.body)
        except DecodeError:
            self.counters["frames_undecodable"] += 1
            return None

    def _index_value(self, value: StoredValue, location: FrameLocation) -> Height:
        """Index one value and return its height, or 0 for a batch."""
        match value:
            case Batch(header=header):
                self.index.put_batch(header, location)
                return 0
            case StoredBlock(header=header):
                self.index.put_block(value, location)
                return header.height
            case ExecutedBlock(header=header):
                self.index.put_executed(value, location)
                return header.height
            case CommitmentCertificate(height=height):
                self.index.put_certificate(height, location)
                return height

    def append_batch(self, batch: Batch) -> None:
        """Buffer a batch unless it is already buffered or stored."""
        digest = batch.digest
        if digest in self._buffered_batches or self.index.has_batch(digest):
            return
        self._buffered_batches.add(digest)
        self._append(FrameKind.BATCH, encode(batch), batch)

    def unindex_corrupt_batches(self, digests: tuple[Digest, ...]) -> None:
        """Clear the index locations of any of these batches that are corrupt, so that they can be stored again."""
        reader = SegmentReader(self.directory)
        for digest in digests:
            location = self.index.get_batch_location(digest)
            if location is not None and reader.read(location) is None:
                self.counters["frames_unreadable"] += 1
                self.index.clear_batch_location(digest)
        reader.close()

    def append_block(self, block: FinalizedBlock, position: VoteLogPosition) -> None:
        """Buffer a block and its missing batches. `position` is the current durable end of the vote log."""
        for batch in block.batches:
            self.append_batch(batch)
        stored = StoredBlock(position, block.header, block.finalization, tuple(b.digest for b in block.batches))
        self._append(FrameKind.BLOCK, encode_stored_block(block, position), stored)

    def append_executed(self, block: ExecutedBlock) -> None:
        """Buffer a block's execution result."""
        self._append(FrameKind.EXECUTED, encode_executed_block(block), block)

    def append_certificate(self, certificate: CommitmentCertificate) -> None:
        """Buffer a commitment certificate."""
        self._append(FrameKind.COMMITMENT_CERTIFICATE, encode(certificate), certificate)

    def _append(self, kind: FrameKind, body: bytes, value: StoredValue) -> None:
        self._buffered.append((value, self._writer.append(encode_frame(kind, body))))

    def flush(self, sync: bool) -> None:
        """Write the buffered values, make them durable if `sync` is set, and then index them."""
        if not self._buffered:
            return
        self._writer.write(sync)
        self.index.begin()
        top_height = max(self._index_value(value, location) for value, location in self._buffered)
        self.index.commit(self._writer.end, top_height)
        self._top_height = max(self._top_height, top_height)
        self._buffered.clear()
        self._buffered_batches.clear()
        self._rotate()

    def _rotate(self) -> None:
        """Start a new segment if the active one is full, or spans so many heights that it would delay pruning."""
        if self._segment_start_height == 0:
            self._segment_start_height = self._top_height
        is_old = self._top_height >= self._segment_start_height + self._max_segment_heights
        if self._writer.rotate_if_full(force=is_old):
            self._segment_start_height = self._top_height

    def prune(self, query_floor: Height, block_floor: Height) -> bool:
        """Periodically prune old data, and return whether a segment was deleted.

        Args:
            query_floor: The lowest height whose execution results and certificates are retained.
            block_floor: The lowest height whose blocks and batches are retained.
        """
        if self._top_height < self._last_prune_height + PRUNE_INTERVAL_HEIGHTS:
            return False
        self._last_prune_height = self._top_height
        floor = min(query_floor, block_floor)
        self.index.begin()
        self.index.prune(query_floor, block_floor)
        expired = self.index.get_segments_below(floor, self._writer.number)
        self._copy_live_frames(expired)
        for number in expired:
            self.index.delete_segment(number)
        self.index.commit(self._writer.end, 0)
        for number in expired:
            self._writer.remove(number)
        return bool(expired)

    def _copy_live_frames(self, expired: list[int]) -> None:
        """Durably copy frames that are still indexed, such as unordered batches, out of the expired segments."""
        reader = SegmentReader(self.directory)
        for table, location in [found for number in expired for found in self.index.get_live_frames(number)]:
            frame = reader.read(location)
            if frame is None:
                self.counters["frames_unreadable"] += 1
                continue
            self.index.move(table, location, self._writer.append(encode_frame(frame.kind, frame.body)))
        reader.close()
        self._writer.write(sync=bool(expired))

    @property
    def end(self) -> FrameLocation:
        """The location of the next frame."""
        return self._writer.end

    def get_segment_numbers(self) -> list[int]:
        """Return the numbers of the segments on disk."""
        return list_segments(self.directory)

    def close(self) -> None:
        """Close the files and discard any buffered values."""
        self._writer.close()
        self.index.close()
