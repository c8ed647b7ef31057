"""The file-backed `Store`, which combines the vote log, blocks, snapshots and evidence in a node's home directory.

Each group of writes is synced in the order batches, votes, blocks. A logged batch therefore always has its payload on
disk, and a block is never stored without the validator's own vote that finalized it (I5).

If the vote log is missing, corrupt or outdated, the validator cannot know what it has signed. It then starts as an
*observer*, which follows the chain without signing (D1).

A lane is one validator's hash chain of batches. A tip is the position and digest of one batch. A commitment certificate
is a quorum's signatures on a block's execution result.
"""

from __future__ import annotations

import fcntl
import os
import threading
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from sequencer.errors import InvariantViolation, LocalError, StoreError
from sequencer.store.block_reader import BlockReader
from sequencer.store.block_store import BlockStore
from sequencer.store.disk import Disk, wrap_os_errors
from sequencer.store.encoding import VoteLogPosition
from sequencer.store.evidence_log import EvidenceLog
from sequencer.store.interface import StoreEffect
from sequencer.store.segments import MAX_SEGMENT_BYTES
from sequencer.store.snapshots import SnapshotStore, find_provable_snapshot
from sequencer.store.vote_log import (
    VIEW_KINDS,
    UnusableVoteLogError,
    VoteLog,
    create_vote_log,
    make_genesis_mark,
    open_vote_log,
)
from sequencer.types.batch import Batch
from sequencer.types.block import BlockHeader, FinalizedBlock
from sequencer.types.commitment import Commitment, CommitmentCertificate
from sequencer.types.effects import (
    InstallSnapshot,
    LoadBatches,
    LoadSnapshot,
    LoadSnapshotChunk,
    PersistBatch,
    PersistBlock,
    PersistVote,
    SaveSnapshot,
    StoreCommitmentCertificate,
    StoreEvidence,
    StoreExecution,
)
from sequencer.types.events import BatchesLoaded, BlocksLoaded, SnapshotChunkLoaded, SnapshotLoaded
from sequencer.types.primitives import Digest, Height, View
from sequencer.types.recovery import FinalizedMark, RecoveredState, VoteRecord
from sequencer.types.vote import Certificate

MAX_LOAD_BYTES = 3 << 20
"""A soft limit on the batch payloads that one `load_blocks` call returns."""
MIN_SEGMENT_HEIGHTS = 32
"""A block segment is rotated after a quarter of `retain_heights` or after this many heights, whichever is more."""
VOTE_LOG_DIRECTORY = "votes"
EVIDENCE_FILE = "evidence.log"
LOCK_FILE = "lock"


@dataclass(frozen=True, slots=True)
class StoreOptions:
    """Local storage settings, which may differ between nodes."""

    retain_heights: int = 10_000
    """The number of recent heights whose blocks and execution results are retained. It must be at least 1."""
    max_segment_bytes: int = MAX_SEGMENT_BYTES
    """The size at which a block segment is rotated."""


@dataclass(frozen=True, slots=True)
class StoreStatistics:
    """Storage metrics. Counts start at 0 when the store is opened."""

    sync_count: int
    log_position: VoteLogPosition | None
    """The durable end of the vote log, or None if the node has no usable log."""
    block_segments: int
    counters: dict[str, int]
    """The number of corruptions and repairs, by kind. Zero counts are omitted."""


class NodeStore:
    """Implements `Store`. The home directory stays locked until `close`."""

    def __init__(
        self, home: Path, disk: Disk, *, is_validator: bool = True, options: StoreOptions | None = None
    ) -> None:
        self.home = home
        self._disk = disk
        self._options = options or StoreOptions()
        self._lock = lock_home(home)
        self._has_failed = False
        max_segment_heights = max(MIN_SEGMENT_HEIGHTS, self._options.retain_heights // 4)
        self._blocks = BlockStore(home, disk, self._options.max_segment_bytes, max_segment_heights)
        self._snapshots = SnapshotStore(home / "snapshots", disk)
        self._snapshot_lock = threading.Lock()
        self._evidence = EvidenceLog(home / EVIDENCE_FILE, disk)
        self.reader = BlockReader(self._blocks.directory, self._blocks.index_path)
        self._vote_log: VoteLog | None = None
        self._observer_reason: str | None = None
        if is_validator:
            self._open_vote_log()
        self._newest_mark: FinalizedMark | None = None
        self._proven_height: Height | None = next(iter(self.reader.get_finalized_heights()), None)
        """The height of the newest stored block that has its own finalization certificate."""
        self._top_height: Height = self.reader.get_block_heights()[1]
        newest = self.reader.get_newest_certificate(2**62)
        self._certified_height: Height = 0 if newest is None else newest.height

    def _open_vote_log(self) -> None:
        try:
            log = open_vote_log(self.home / VOTE_LOG_DIRECTORY, self._disk)
        except UnusableVoteLogError as error:
            self._observer_reason = str(error)
            return
        if log.position < self._blocks.index.get_log_position():
            log.close()
            self._observer_reason = "vote log is older than the block store: records are missing"
            return
        log.seal_tail()
        self._vote_log = log

    def load(self) -> RecoveredState:
        """Return the newest valid snapshot, the unbroken run of blocks above it, and the logged votes (R1)."""
        snapshot = self._snapshots.load_newest()
        base = 0 if snapshot is None else snapshot.metadata.header.height
        is_from_peers = snapshot is not None and not self._blocks.index.has_block(base)
        if snapshot is not None and is_from_peers:
            self._prune_below_snapshot(snapshot.metadata.header)
        top = self._drop_blocks_after_gap(base)
        self._blocks.unindex_corrupt_batches(self._blocks.index.get_unordered_batches())
        finalization, header = self._find_finalization()
        if snapshot is not None and is_from_peers and (header is None or header.view < snapshot.metadata.header.view):
            # A snapshot from peers has a commitment certificate, but no finalization certificate (R2).
            finalization, header = None, snapshot.metadata.header
        finalized_view = 0 if header is None else header.view
        return RecoveredState(
            snapshot=None if snapshot is None else snapshot.state,
            snapshot_header=None if snapshot is None else snapshot.metadata.header,
            blocks=self.reader.iterate_blocks(base + 1, top + 1),
            finalization=finalization,
            finalized_header=header,
            votes=self._get_votes(finalized_view),
            batches=self.reader.get_unordered_batches(),
            commitment=self.reader.get_newest_certificate(2**62),
            observer_reason=self._observer_reason,
            headers=self._get_headers(finalized_view),
            certificates=self._get_certificates(finalized_view),
            evidence=self._evidence.stored,
        )

    def _prune_below_snapshot(self, header: BlockHeader) -> None:
        """Prune the history up to a snapshot from peers, because it does not connect to later blocks (R2)."""
        self._blocks.index.begin()
        self._blocks.index.delete_below(header.height + 1)
        self._blocks.index.delete_orphan_batches(header.cut)
        self._blocks.index.commit(self._blocks.end, 0)

    def _drop_blocks_after_gap(self, base: Height) -> Height:
        """Unindex all blocks from the first missing or corrupt one above `base`, and return the height before it.

        Their batches are retained, because a validator that has lost its own batches cannot extend its lane (L1).
        """
        top = self._blocks.index.get_contiguous_height(base)
        corrupt = (height for height in range(base + 1, top + 1) if self.reader.get_block(height) is None)
        top = next(corrupt, top + 1) - 1
        if top < self.reader.get_block_heights()[1]:
            self._blocks.counters["block_gaps"] += 1
            self._blocks.index.delete_above(max(top, base))
        self._top_height = top
        return top

    def _find_finalization(self) -> tuple[Certificate | None, BlockHeader | None]:
        """Return the newest finalization certificate in the block store or vote log, and its block's header."""
        found: tuple[Certificate | None, BlockHeader | None] = (None, None)
        for height in self.reader.get_finalized_heights():
            stored = self.reader.get_stored_block(height)
            if stored is not None and _is_own_finalization(stored.finalization, stored.header.digest):
                found = (stored.finalization, stored.header)
                break
        mark = None if self._vote_log is None else self._vote_log.mark
        if mark is not None and mark.view > (0 if found[0] is None else found[0].view):
            return mark.finalization, mark.header
        return found

    def _get_votes(self, finalized_view: View) -> tuple[VoteRecord, ...]:
        if self._vote_log is None:
            return ()
        floor = max(finalized_view, self._vote_log.mark.view)
        return tuple(r for r in self._vote_log.records if r.kind not in VIEW_KINDS or r.number > floor)

    def _get_headers(self, finalized_view: View) -> tuple[BlockHeader, ...]:
        headers = () if self._vote_log is None else self._vote_log.headers
        return tuple(header for header in headers if header.view > finalized_view)

    def _get_certificates(self, finalized_view: View) -> tuple[Certificate, ...]:
        certificates = () if self._vote_log is None else self._vote_log.certificates
        return tuple(certificate for certificate in certificates if certificate.view > finalized_view)

    def perform(self, effects: Sequence[StoreEffect]) -> None:
        """Write the effects as one group. After any failure, all later calls raise `StoreError`."""
        if self._has_failed:
            raise StoreError("the store stopped after an earlier failure", check="store.stopped")
        try:
            if any(isinstance(effect, PersistVote) for effect in effects):
                self._write([effect for effect in effects if isinstance(effect, PersistBatch)])
                self._write_votes([effect for effect in effects if isinstance(effect, PersistVote)])
                effects = [effect for effect in effects if not isinstance(effect, PersistBatch | PersistVote)]
            self._write(effects)
            if self._vote_log is not None and self._newest_mark is not None:
                self._vote_log.rotate_if_full(self._newest_mark)
            self._evidence.flush()
            self._prune()
        except (StoreError, InvariantViolation):
            self._has_failed = True
            raise

    def _write_votes(self, effects: Sequence[PersistVote]) -> None:
        if self._vote_log is None:
            kind, number = effects[0].record.kind, effects[0].record.number
            raise InvariantViolation(f"cannot sign {kind.name} {number} without a vote log", check="vote_log.missing")
        for effect in effects:
            self._vote_log.append(effect.record, effect.header, effect.certificates)
        self._vote_log.sync()

    def _write(self, effects: Sequence[StoreEffect]) -> None:
        """Write effects other than votes, syncing the block segment only if one of them must be durable."""
        for effect in effects:
            self._append(effect)
        self._blocks.flush(sync=any(isinstance(e, PersistBatch | PersistBlock | InstallSnapshot) for e in effects))
        self._install([effect for effect in effects if isinstance(effect, InstallSnapshot)])

    def _append(self, effect: StoreEffect) -> None:
        match effect:
            case PersistBatch(batch):
                self._blocks.append_batch(batch)
            case PersistBlock(block):
                self._append_block(block)
            case StoreExecution(executed):
                self._blocks.append_executed(executed)
            case StoreCommitmentCertificate(certificate):
                self._append_certificate(certificate)
            case StoreEvidence(evidence):
                self._evidence.append(evidence)
            case InstallSnapshot():
                self._append_certificate(effect.manifest.chain.certificate)

    def _append_certificate(self, certificate: CommitmentCertificate) -> None:
        self._blocks.append_certificate(certificate)
        self._certified_height = max(self._certified_height, certificate.height)

    def _install(self, effects: Sequence[InstallSnapshot]) -> None:
        """Save snapshots from peers. Their certificates must already be durable (R2)."""
        for effect in effects:
            self._save(effect.manifest.header, effect.manifest.commitment, effect.snapshot)

    def _append_block(self, block: FinalizedBlock) -> None:
        self._blocks.unindex_corrupt_batches(self.reader.drain_unreadable())
        position = VoteLogPosition(0, 0) if self._vote_log is None else self._vote_log.position
        self._blocks.append_block(block, position)
        header = block.header
        self._top_height = max(self._top_height, header.height)
        if _is_own_finalization(block.finalization, header.digest):
            self._proven_height = header.height
            self._newest_mark = FinalizedMark(
                header.epoch, header.view, header.height, header.digest, block.finalization, header
            )

    def _prune(self) -> None:
        query_floor = self._top_height - self._options.retain_heights + 1
        query_floor = min(query_floor, self._snapshots.get_proof_floor(self._certified_height) or query_floor)
        block_floor = self._snapshots.get_block_floor(self._certified_height)
        # A leader needs a finalization certificate to propose after a restart (P1).
        if self._proven_height is not None:
            block_floor = min(block_floor, self._proven_height)
        if query_floor > 1 and self._blocks.prune(query_floor, min(query_floor, block_floor)):
            self.reader.close_removed_segments()

    def save_snapshot(self, effect: SaveSnapshot) -> None:
        """Durably save a snapshot of the node's own state."""
        self._save(effect.header, effect.commitment, effect.snapshot)

    def _save(self, header: BlockHeader, commitment: Commitment, state: bytes) -> None:
        with self._snapshot_lock:
            self._snapshots.save(header, commitment, state, self._certified_height)

    def load_blocks(self, request: int, from_height: Height, count: int) -> BlocksLoaded:
        """Return blocks from `from_height`, and the newest commitment certificate at or below the last one."""
        blocks = self.reader.get_blocks(from_height, count, MAX_LOAD_BYTES)
        until = blocks[-1].header.height if blocks else 0
        return BlocksLoaded(request, blocks, self.reader.get_newest_certificate(until), *self._get_stored_heights())

    def _get_stored_heights(self) -> tuple[Height, Height]:
        """Return the lowest and highest stored block heights, or (0, 0) if there are no blocks."""
        oldest, newest = self.reader.get_block_heights()
        return (oldest, newest) if newest else (0, 0)

    def load_snapshot(self, effect: LoadSnapshot) -> SnapshotLoaded:
        """Return the manifest of the newest certified snapshot above `effect.above`, if there is one (R2)."""
        manifest = find_provable_snapshot(self._snapshots, self.reader, effect.above)
        return SnapshotLoaded(effect.request, *self._get_stored_heights(), manifest)

    def load_snapshot_chunk(self, effect: LoadSnapshotChunk) -> SnapshotChunkLoaded:
        """Return a snapshot chunk without verifying it. Its data is empty if the chunk does not exist."""
        data = self._snapshots.read_chunk(effect.height, effect.index)
        return SnapshotChunkLoaded(effect.request, effect.height, effect.index, data)

    def load_batches(self, effect: LoadBatches) -> BatchesLoaded:
        """Return a lane's batches from the requested tip backwards, stopping at the first missing one."""
        batches: list[Batch] = []
        digest = effect.tip_digest
        for position in range(effect.high, effect.low - 1, -1):
            batch = self.reader.get_batch(digest)
            if batch is None or (batch.header.lane, batch.header.position) != (effect.lane, position):
                break
            batches.append(batch)
            digest = batch.header.parent
        return BatchesLoaded(effect.request, tuple(batches))

    def get_statistics(self) -> StoreStatistics:
        """Return the current metrics. Any thread may call this."""
        counters: Counter[str] = self._blocks.counters + self._snapshots.counters + self._evidence.counters
        return StoreStatistics(
            self._disk.sync_count,
            None if self._vote_log is None else self._vote_log.position,
            len(self._blocks.get_segment_numbers()),
            {name: counters[name] for name in sorted(counters)},
        )

    def close(self) -> None:
        """Close all files and unlock the home directory."""
        self.reader.close()
        self._blocks.close()
        self._evidence.close()
        if self._vote_log is not None:
            self._vote_log.close()
        os.close(self._lock)


def initialize_store(home: Path, genesis_digest: Digest, disk: Disk) -> None:
    """Create a new validator's vote log, or raise `StoreError` if one exists."""
    create_vote_log(home / VOTE_LOG_DIRECTORY, make_genesis_mark(genesis_digest), disk)


def lock_home(home: Path) -> int:
    """Lock the home directory and return the lock's descriptor. Raise `LocalError` if it is already locked."""
    path = home / LOCK_FILE
    with wrap_os_errors("open", path):
        descriptor = os.open(path, os.O_RDWR | os.O_CREAT, 0o600)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError:
        holder = os.pread(descriptor, 32, 0).decode(errors="replace").strip()
        os.close(descriptor)
        message = f"home {home} is in use by process {holder or 'unknown'}; stop that process first"
        raise LocalError(message, check="home.locked") from None
    with wrap_os_errors("write", path):
        os.ftruncate(descriptor, 0)
        os.pwrite(descriptor, f"{os.getpid()}\n".encode(), 0)
    return descriptor


def _is_own_finalization(certificate: Certificate | None, digest: Digest) -> bool:
    return certificate is not None and certificate.digest == digest
