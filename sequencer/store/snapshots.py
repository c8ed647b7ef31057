"""Prove a stored snapshot to strangers with what the block store holds. # R2

Keep the newest execution states, each whole or not at all, and read them chunk by chunk.

Promises: a snapshot appears under its name only when all of it is durable; one whose chunks do
not hash to what its head says is passed over for the older one at a start, and counted. A file is a frame
[header, commitment, size, digest of each chunk] followed by the state. What is served is what stands
in the file, and so is its manifest: who fetches it checks it, and a damaged byte names its server.
"""

from __future__ import annotations

import os
from collections import Counter
from functools import partial
from io import BufferedReader
from pathlib import Path
from typing import Annotated, NamedTuple

from msgspec import Meta

from sequencer.codec import U64, decode, encode
from sequencer.crypto.hashing import DIGEST_BYTES
from sequencer.errors import DecodeError
from sequencer.store.block_reader import BlockReader
from sequencer.store.disk import Disk, remove_file, try_read, wrap_os_errors
from sequencer.store.encoding import FRAME_OVERHEAD_BYTES, MAX_FRAME_BODY_BYTES, FrameKind, encode_frame, read_frame
from sequencer.types.block import BlockHeader
from sequencer.types.commitment import MAX_CHAIN_LENGTH, CertifiedChain, Commitment
from sequencer.types.primitives import Height
from sequencer.types.snapshot import (
    MAX_SNAPSHOT_CHUNKS,
    SNAPSHOT_CHUNK_BYTES,
    ChunkDigests,
    SnapshotManifest,
    compute_chunk_digests,
    count_chunks,
)

RETAINED_SNAPSHOTS = 2
"""The newest and, should it be damaged, the one before; beside them the newest that is certified."""
RETAINED_WHILE_FETCHED = 2
"""Older ones that stay as long as peers fetch them; else nobody could join who needs longer than two take to come."""
_LENGTH_BYTES = 4


class SnapshotMetadata(NamedTuple):
    """What a snapshot is of, and what its bytes hash to."""

    header: BlockHeader
    commitment: Commitment
    """Of the header's height: under its roots lies the state."""
    size: U64
    chunks: Annotated[ChunkDigests, Meta(min_length=1, max_length=MAX_FRAME_BODY_BYTES // DIGEST_BYTES)]


class StoredSnapshot(NamedTuple):
    """An execution state with its head."""

    metadata: SnapshotMetadata
    state: bytes


class SnapshotStore:
    """The snapshots of one home; one thread at a time writes, any thread reads."""

    def __init__(self, directory: Path, disk: Disk) -> None:
        self.counters: Counter[str] = Counter()
        """Damage that was met, by name."""
        self._directory = directory
        self._disk = disk
        with wrap_os_errors("create", directory):
            directory.mkdir(parents=True, exist_ok=True)
        for leftover in directory.glob("*.tmp"):
            remove_file(leftover)
        self._metadata = {height: self._read_metadata(height) for height in self._list_heights()}
        self._hashed: dict[Height, tuple[int, SnapshotMetadata | None]] = {}
        self._fetched: Counter[Height] = Counter()
        """Chunks read of each since the last was saved."""

    @property
    def heights(self) -> tuple[Height, ...]:
        """Heights of the snapshots on disk, ascending."""
        return tuple(sorted(self._metadata))

    def save(self, header: BlockHeader, commitment: Commitment, state: bytes, certified: Height) -> None:
        """Keep a snapshot durably, then remove all but the newest two, the newest at or below `certified`, and what is
        being fetched.
        """
        head = SnapshotMetadata(header, commitment, len(state), compute_chunk_digests(state))
        body = encode((header, commitment, head.size, head.chunks))
        self._disk.replace(self._get_path(header.height), encode_frame(FrameKind.SNAPSHOT_HEAD, body) + state)
        heads: dict[Height, SnapshotMetadata | None] = {**self._metadata, header.height: head}
        heights = sorted(heads)
        provable = [height for height in heights if height <= certified]
        kept = {*heights[-RETAINED_SNAPSHOTS:], *provable[-1:]}
        fetched, self._fetched = self._fetched, Counter()
        older = [height for height, _ in fetched.most_common() if height in heads and height not in kept]
        kept.update(older[:RETAINED_WHILE_FETCHED])
        self._metadata = {height: heads[height] for height in heights if height in kept}
        known = self._hashed.copy()  # a reader may add to it meanwhile
        self._hashed = {height: known[height] for height in known if height in kept}
        for height in self._list_heights():
            if height not in kept:
                remove_file(self._get_path(height))

    def load_newest(self) -> StoredSnapshot | None:
        """Return the newest undamaged snapshot; None means genesis."""
        for height in reversed(self.heights):
            path = self._get_path(height)
            with wrap_os_errors("read", path):
                data = try_read(path.read_bytes)
            try:
                return decode_snapshot(data or b"")
            except DecodeError:
                self.counters["snapshots_damaged"] += 1
        return None

    def get_metadata(self, height: Height) -> SnapshotMetadata | None:
        """Return the head of the snapshot of `height` with the manifest of the bytes that now stand in the file.

        None if there is none, or its head is damaged. A file is hashed again only when it was touched.
        """
        path = self._get_path(height)
        with wrap_os_errors("read", path):
            try:
                touched_ns = path.stat().st_mtime_ns
                known = self._hashed.get(height)
                if known is None or known[0] != touched_ns:
                    known = self._hashed[height] = (touched_ns, _hash_file(path))
            except FileNotFoundError:  # a newer one took its place meanwhile
                return None
        return known[1]

    def read_chunk(self, height: Height, index: int) -> bytes:
        """Return a chunk as it stands on disk, unchecked; empty if there is no such snapshot or chunk."""
        head, path = self._metadata.get(height), self._get_path(height)
        if head is None or index >= len(head.chunks):
            return b""
        with wrap_os_errors("read", path):
            try:
                self._fetched[height] += 1
                with path.open("rb") as file:
                    return try_read(partial(_read_chunk, file, index)) or b""
            except FileNotFoundError:  # a newer one took its place meanwhile
                return b""

    def get_block_floor(self, certified: Height) -> Height:
        """Return the lowest height whose block is needed by a restart from the older snapshot, or by peers. # L7"""
        heights = self.heights
        if len(heights) < RETAINED_SNAPSHOTS or heights[-RETAINED_SNAPSHOTS] > certified:
            return 1
        return heights[-RETAINED_SNAPSHOTS] + 1

    def get_proof_floor(self, certified: Height) -> Height | None:
        """Return the lowest height whose commitment may be needed to prove the newest provable snapshot. # R2"""
        newest = max((height for height in self._metadata if height <= certified), default=None)
        return None if newest is None else newest + 1

    def _read_metadata(self, height: Height) -> SnapshotMetadata | None:
        path = self._get_path(height)
        with wrap_os_errors("read", path), path.open("rb") as file:
            data = try_read(partial(_read_metadata_bytes, file))
        try:
            return decode_metadata(data or b"")[0]
        except DecodeError:
            return None

    def _list_heights(self) -> tuple[Height, ...]:
        return tuple(sorted(int(path.stem) for path in self._directory.glob("[0-9]*.snapshot")))

    def _get_path(self, height: Height) -> Path:
        return self._directory / f"{height:012d}.snapshot"


def decode_snapshot(data: bytes) -> StoredSnapshot:
    """Read a snapshot file; raises `DecodeError` if any byte is not what was written."""
    head, length = decode_metadata(data)
    state = data[length:]
    if len(state) != head.size or compute_chunk_digests(state) != head.chunks:
        raise DecodeError("snapshot.state", "does not hash to what its head says")
    return StoredSnapshot(head, state)


def _read_metadata_bytes(file: BufferedReader) -> bytes:
    length = int.from_bytes(file.read(_LENGTH_BYTES), "big")
    file.seek(0)
    return file.read(min(length + FRAME_OVERHEAD_BYTES, os.fstat(file.fileno()).st_size))


def _read_chunk(file: BufferedReader, index: int) -> bytes:
    length = int.from_bytes(file.read(_LENGTH_BYTES), "big")
    file.seek(length + FRAME_OVERHEAD_BYTES - 1 + index * SNAPSHOT_CHUNK_BYTES)
    return file.read(SNAPSHOT_CHUNK_BYTES)


def _hash_file(path: Path) -> SnapshotMetadata | None:
    data = try_read(path.read_bytes) or b""
    try:
        head, length = decode_metadata(data)
    except DecodeError:
        return None
    state = data[length:]
    return head._replace(size=len(state), chunks=compute_chunk_digests(state))


def decode_metadata(data: bytes) -> tuple[SnapshotMetadata, int]:
    """Read the head of a snapshot file, and how long it is; raises `DecodeError`."""
    frame = read_frame(data, 0)
    if frame is None or frame.kind != FrameKind.SNAPSHOT_HEAD:
        raise DecodeError("snapshot.head", "is damaged")
    head = decode(frame.body, SnapshotMetadata, "snapshot.head")
    if len(head.chunks) != count_chunks(head.size):
        raise DecodeError("snapshot.head.chunks", "must be one per chunk")
    return head, frame.length


def find_provable_snapshot(snapshots: SnapshotStore, reader: BlockReader, above: Height) -> SnapshotManifest | None:
    """Return the newest snapshot above a height that a stored certificate covers, with its proof."""
    heights = [height for height in snapshots.heights if height > above]
    claims = (prove_snapshot(snapshots, reader, height) for height in reversed(heights))
    return next((claim for claim in claims if claim is not None), None)


def prove_snapshot(snapshots: SnapshotStore, reader: BlockReader, height: Height) -> SnapshotManifest | None:
    """Join head, commitments and certificate; None if the height is not certified, or commitments are missing."""
    head, certificate = snapshots.get_metadata(height), reader.get_certificate_covering(height)
    if head is None or len(head.chunks) > MAX_SNAPSHOT_CHUNKS:  # more than a claim may name: who made it starts from it
        return None
    if certificate is None or certificate.height - height >= MAX_CHAIN_LENGTH:
        return None
    blocks = [reader.get_executed(above) for above in range(height + 1, certificate.height + 1)]
    commitments = tuple(block.commitment for block in blocks if block is not None)
    if len(commitments) < len(blocks):
        return None
    chain = CertifiedChain((head.commitment, *commitments), certificate)
    return SnapshotManifest(head.header, head.size, head.chunks, chain)
