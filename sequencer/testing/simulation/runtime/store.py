"""An in-memory model of a node's disk, with injectable crashes and corruption.

Like a real node, it has a block store and a vote log. A sync makes batches durable first, then votes, and then blocks,
certificates, snapshots and the start of a new vote log. A crash preserves a prefix of the unsynced records in that
order. For torn writes and flipped bits, the records are encoded and the real store's parser decides which survive.
"""

from __future__ import annotations

import random
from dataclasses import dataclass, field, replace

from sequencer.node.store.encoding import encode_certificate, encode_header, encode_vote_record, read_frame
from sequencer.node.store.interface import list_header_only_heights
from sequencer.node.store.states import ROOTS_KEY, StateStore
from sequencer.node.store.vote_log import UnusableVoteLogError, parse_file
from sequencer.protocol.chain.batch import Batch
from sequencer.protocol.chain.block import BlockHeader, FinalizedBlock
from sequencer.protocol.chain.commitment import CertifiedChain, Commitment, CommitmentCertificate
from sequencer.protocol.chain.epoch_change import EpochChange
from sequencer.protocol.chain.evidence import Equivocation, Evidence, InvalidBatch, InvalidProposal
from sequencer.protocol.chain.snapshot import SnapshotManifest, compute_chunk_digests, split_snapshot
from sequencer.protocol.chain.vote import Certificate, VoteKind
from sequencer.protocol.host.effects import (
    PersistEpoch,
    PersistVote,
)
from sequencer.protocol.host.peer_messages import (
    MAX_EPOCH_CHANGES_PER_RESPONSE,
    Batches,
    EpochChanges,
    GetBatches,
    GetEpochChanges,
    GetSnapshot,
    GetSnapshotChunk,
    GetStateNodes,
    SnapshotChunk,
    SnapshotOffer,
    StateNodes,
    SyncRequest,
)
from sequencer.protocol.host.recovery import EMPTY_RECOVERY, RecordKind, RecoveredState, VoteRecord
from sequencer.protocol.host.stored_data import StoredBlocks
from sequencer.protocol.primitives import Digest, Epoch, Height, View
from sequencer.protocol.state.storage import MAX_INLINE_STATE_BYTES, SplitSnapshot
from sequencer.testing.simulation.runtime.corruption import (
    SimulatedSnapshot,
    StoreRecord,
    count_complete_groups,
    encode_vote_log,
    flip_bit,
    frame_record,
    frame_vote,
    lose_sector,
)
from sequencer.testing.simulation.runtime.crash_points import Survival
from sequencer.testing.simulation.runtime.database import SimulatedDatabase

__all__ = ["DurableIndex", "SimulatedSnapshot", "SimulatedStore", "StoreRecord"]

STATE_CACHE_BYTES = 16 << 10
"""So small that even a simulated state is read from the database."""
_VIEW_KINDS = frozenset({RecordKind.PROPOSAL, RecordKind.NOTARIZE, RecordKind.NULLIFY, RecordKind.FINALIZE})


@dataclass(slots=True)
class DurableIndex:
    """The durable records, indexed for recovery and for the checkers."""

    votes: set[VoteRecord] = field(default_factory=set)
    headers: dict[Digest, BlockHeader] = field(default_factory=dict)
    """Headers logged with votes, in the order of writing."""
    certificates: dict[tuple[VoteKind, View], Certificate] = field(default_factory=dict)
    """Certificates logged with votes, in the order of writing."""
    batches: dict[Digest, Batch] = field(default_factory=dict)
    blocks: dict[Height, FinalizedBlock] = field(default_factory=dict)
    certificate: CommitmentCertificate | None = None
    """Newest certificate of a commitment."""
    commitments: dict[Height, Commitment] = field(default_factory=dict)
    snapshots: dict[Height, SimulatedSnapshot] = field(default_factory=dict)
    """The two newest snapshots and the newest certified one, in ascending order."""
    evidence: list[Evidence] = field(default_factory=list)
    epoch_changes: list[EpochChange] = field(default_factory=list)
    """The proof of each epoch's end, from the first epoch of the genesis on."""
    epoch: Epoch = 0
    """The epoch of the vote log."""
    unordered: dict[Digest, Batch] = field(default_factory=dict)
    """The batches that no stored block includes."""

    @property
    def snapshot(self) -> SimulatedSnapshot | None:
        """The newest snapshot; None means genesis."""
        return self.snapshots[max(self.snapshots)] if self.snapshots else None

    @property
    def height(self) -> Height:
        """The height from which the node continues after a restart."""
        return max((*self.blocks, *self.snapshots), default=0)

    @property
    def certified_height(self) -> Height:
        """Height of the newest certificate; 0 before the first."""
        return 0 if self.certificate is None else self.certificate.height


class SimulatedStore:
    """The disk of one node, which outlives the node's crashes."""

    def __init__(self, max_inline_bytes: int = MAX_INLINE_STATE_BYTES, first_epoch: Epoch = 0) -> None:
        self._first_epoch = first_epoch
        self.database = SimulatedDatabase()
        self.states = StateStore(self.database, STATE_CACHE_BYTES, max_inline_bytes)
        self.vote_log: list[VoteRecord] = []
        self.durable = DurableIndex()
        self.lost_count = 0
        """The number of unsynced records lost in crashes."""
        self.is_corrupted = False
        """Whether the disk has lost durable data, which makes the node faulty."""
        self.has_lost_votes = False
        """Whether a durable vote was lost undetectably, so that the node may equivocate after a restart."""
        self._observer_reason: str | None = None
        self._log_floor = 0
        """The length of the durable vote log when the newest block was written."""
        self._last_synced: list[VoteRecord] = []
        self._corrupted: set[Digest] = set()
        """Digests of batches and blocks that cannot be read any more."""
        self._has_lost_snapshots = False
        self._unsynced_batches: list[Batch] = []
        self._unsynced_votes: list[PersistVote] = []
        self._unsynced_records: list[StoreRecord] = []

    def append_vote(self, effect: PersistVote) -> None:
        """Write a vote record with its header and certificates. They become durable at the next `sync`."""
        self._unsynced_votes.append(effect)

    def append(self, record: StoreRecord) -> None:
        """Write a block-store record; durable at the next `sync`."""
        if isinstance(record, Batch):
            self._unsynced_batches.append(record)
        else:
            self._unsynced_records.append(record)

    def append_snapshot(self, header: BlockHeader, commitment: Commitment, snapshot: SplitSnapshot) -> None:
        """Save the large states now, and the rest of the snapshot at the next `sync`."""
        self.append(SimulatedSnapshot(header, snapshot.data, commitment, self.states.save(snapshot.states)))

    @property
    def unsynced_count(self) -> int:
        """Records that a crash now could lose."""
        return len(self._unsynced_batches) + len(self._unsynced_votes) + len(self._unsynced_records)

    def sync(self) -> tuple[list[VoteRecord], list[StoreRecord]]:
        """Make all written records durable and return them as (votes, block store records)."""
        return self._make_durable(self.unsynced_count)

    def crash(
        self, rng: random.Random, survival: Survival = Survival.PREFIX
    ) -> tuple[list[VoteRecord], list[StoreRecord], int]:
        """Apply a crash to the unsynced records. Return the surviving votes and records, and the number lost."""
        written = self.unsynced_count
        if survival is Survival.NOTHING:
            kept = 0
        elif survival is Survival.TORN:
            kept = self._tear(rng)
        else:
            kept = rng.randint(0, written)
        votes, records = self._make_durable(kept)
        self._unsynced_batches, self._unsynced_votes, self._unsynced_records = [], [], []
        if self.database.unsynced:
            own = random.Random(len(self.database.records))  # The other faults must not depend on the database.
            self.database.crash(own.randint(0, len(self.database.unsynced)))
        self.lost_count += written - kept
        return votes, records, written - kept

    def _tear(self, rng: random.Random) -> int:
        """Truncate the unsynced bytes at a random offset and return the number of records that are still readable."""
        batches = [[frame_record(record)] for record in self._unsynced_batches]
        votes = [frame_vote(effect) for effect in self._unsynced_votes]
        records = [[frame_record(record)] for record in self._unsynced_records]
        groups = [*batches, *votes, *records]
        cut = rng.randint(0, sum(len(frame) for group in groups for frame in group))
        write = b"".join(frame for group in votes for frame in group)
        offset = cut - sum(len(frame) for group in batches for frame in group)
        if 0 <= offset < len(write):
            self._lose_sector(write, offset, rng)
        return count_complete_groups(groups, cut)

    def _lose_sector(self, write: bytes, offset: int, rng: random.Random) -> None:
        """Lose one sector in the middle of an unsynced write. The parser must not mistake that for corruption (D1)."""
        log = encode_vote_log([write])
        try:
            parse_file(lose_sector(log, len(log) - len(write) + offset, rng), "1")
        except UnusableVoteLogError as error:
            self._observer_reason = str(error)

    def lose_last_sync(self) -> int:
        """Undo the last sync of the vote log and return the number of records lost."""
        lost = self._last_synced
        if lost:
            self.is_corrupted = self.has_lost_votes = True
            self._truncate_vote_log(len(self.vote_log) - len(lost))
        return len(lost)

    def lose_vote_log(self, reason: str) -> None:
        """Mark the vote log as unusable, so that the node restarts as a non-voting observer."""
        self.is_corrupted = True
        self._observer_reason = reason

    def corrupt_vote_log(self, rng: random.Random) -> bool:
        """Flip one bit of the vote log. Return False if the log is empty.

        The parser detects the corruption unless it is in the last write, where it looks like a torn write.
        """
        if not self.vote_log:
            return False
        justification = [*map(encode_certificate, self.durable.certificates.values())]
        justification.extend(map(encode_header, self.durable.headers.values()))
        records = [*map(encode_vote_record, self.vote_log)]
        newest = len(records) - len(self._last_synced)
        data = encode_vote_log([b"".join([*justification, *records[:newest]]), b"".join(records[newest:])])
        try:
            content = parse_file(flip_bit(data, rng), "1")
        except UnusableVoteLogError as error:
            self.lose_vote_log(str(error))
        else:
            self.is_corrupted = self.has_lost_votes = True
            self._truncate_vote_log(len(content.records))
        return True

    def _truncate_vote_log(self, count: int) -> None:
        """Keep the first `count` records of the vote log."""
        self.durable.votes.difference_update(self.vote_log[count:])
        self.vote_log = self.vote_log[:count]
        self._last_synced = []
        if count < self._log_floor:
            self._observer_reason = "vote log is older than the block store: records are missing"
            self.has_lost_votes = False

    def corrupt_record(self, rng: random.Random) -> bool:
        """Flip one bit of a durable batch or block, making it unreadable. Return False if there is none."""
        digests = [*self.durable.batches, *(block.header.digest for block in self.durable.blocks.values())]
        if not digests:
            return False
        digest = rng.choice(digests)
        record = self.durable.batches.get(digest) or next(
            block for block in self.durable.blocks.values() if block.header.digest == digest
        )
        if read_frame(flip_bit(frame_record(record), rng), 0) is None:
            self.is_corrupted = True
            self._corrupted.add(digest)
        return True

    def corrupt_states(self, rng: random.Random) -> None:
        """Flip a bit in about a quarter of the stored tree nodes."""
        nodes = sorted(key for key in self.database.records if key != ROOTS_KEY)
        self.database.damaged.update(key for key in nodes if rng.random() < 0.25)
        self.is_corrupted |= bool(self.database.damaged)

    def discard_states(self) -> None:
        """Delete the snapshots and the database of a stopped node, as the error about damage advises."""
        self.database, self.durable.snapshots, self._has_lost_snapshots = SimulatedDatabase(), {}, True

    def drop_unreadable(self) -> None:
        """At startup, drop unreadable records and all blocks above the first gap (R1)."""
        self.states = StateStore(self.database, STATE_CACHE_BYTES, self.states.max_inline_bytes)
        if not (self._corrupted or self._has_lost_snapshots):
            return
        self._has_lost_snapshots = False
        blocks = self.durable.blocks
        height = 0 if self.durable.snapshot is None else self.durable.snapshot.header.height
        while height + 1 in blocks and self._is_readable(blocks[height + 1]):
            height += 1
        self.durable.blocks = {
            other: block for other, block in blocks.items() if other <= height and self._is_readable(block)
        }
        for digest in self._corrupted:
            self.durable.batches.pop(digest, None)
        ordered = {batch.digest for block in self.durable.blocks.values() for batch in block.batches}
        self.durable.unordered = {key: batch for key, batch in self.durable.batches.items() if key not in ordered}
        self._corrupted.clear()

    def _is_readable(self, block: FinalizedBlock) -> bool:
        digests = (block.header.digest, *(batch.digest for batch in block.batches))
        return self._corrupted.isdisjoint(digests)

    def _make_durable(self, count: int) -> tuple[list[VoteRecord], list[StoreRecord]]:
        """Make the first `count` unsynced records durable, in sync order (D1, I5)."""
        batch_count = min(count, len(self._unsynced_batches))
        vote_count = min(count - batch_count, len(self._unsynced_votes))
        record_count = count - batch_count - vote_count
        batches, self._unsynced_batches = self._unsynced_batches[:batch_count], self._unsynced_batches[batch_count:]
        logged, self._unsynced_votes = self._unsynced_votes[:vote_count], self._unsynced_votes[vote_count:]
        others, self._unsynced_records = self._unsynced_records[:record_count], self._unsynced_records[record_count:]
        records: list[StoreRecord] = [*batches, *others]
        votes = [effect.record for effect in logged]
        self.vote_log.extend(votes)
        self._last_synced = votes or self._last_synced
        self.durable.votes.update(votes)
        for effect in logged:
            if effect.header is not None:
                self.durable.headers[effect.header.digest] = effect.header
            self.durable.certificates.update(((c.kind, c.view), c) for c in effect.certificates)
        for record in records:
            self._index(record)
        if any(isinstance(record, SimulatedSnapshot) for record in others):
            self._select_newest_states()
            self.states.prune(root for each in self.durable.snapshots.values() for root in each.roots)
        if any(isinstance(record, FinalizedBlock) for record in others):
            self._log_floor = len(self.vote_log)
        if self._corrupted:
            self._corrupted.difference_update(digest for record in records for digest in _get_digests(record))
        return votes, records

    def _select_newest_states(self) -> None:
        if (snapshot := self.durable.snapshot) is not None:
            self.states.set_newest(snapshot.header.height, snapshot.roots)

    def _index(self, record: StoreRecord) -> None:
        durable = self.durable
        match record:
            case Batch():
                durable.batches[record.digest] = durable.unordered[record.digest] = record
            case FinalizedBlock():
                durable.blocks[record.header.height] = record
                durable.batches.update((batch.digest, batch) for batch in record.batches)
                for batch in record.batches:
                    durable.unordered.pop(batch.digest, None)
            case EpochChange() if record.epoch == self._first_epoch + len(durable.epoch_changes):
                durable.epoch_changes.append(record)
            case PersistEpoch(epoch) if epoch > durable.epoch:
                self._start_vote_log(epoch)
            case CommitmentCertificate():
                durable.certificate = record
            case SimulatedSnapshot():
                self._store_snapshot(record)
            case Equivocation() | InvalidProposal() | InvalidBatch():
                durable.evidence.append(record)

    def _start_vote_log(self, epoch: Epoch) -> None:
        self.vote_log = [record for record in self.vote_log if record.kind is RecordKind.ROLLBACK]
        self._last_synced, self._log_floor = [], 0
        self.durable.epoch, self.durable.votes = epoch, set(self.vote_log)
        self.durable.headers, self.durable.certificates = {}, {}

    def get_newest_header(self) -> BlockHeader | None:
        """Return the header of the newest durable block or snapshot."""
        newest = self.durable.blocks[max(self.durable.blocks)].header if self.durable.blocks else None
        snapshot = self.durable.snapshot
        if snapshot is not None and (newest is None or snapshot.header.height > newest.height):
            return snapshot.header
        return newest

    def _store_snapshot(self, snapshot: SimulatedSnapshot) -> None:
        kept = {**self.durable.snapshots, snapshot.header.height: snapshot}
        provable = [height for height in sorted(kept) if height <= self.durable.certified_height]
        self.durable.snapshots = {height: kept[height] for height in sorted({*sorted(kept)[-2:], *provable[-1:]})}

    def store_commitment(self, height: Height, commitment: Commitment) -> None:
        """Store the commitment of an executed height. It is treated as durable because a node can recompute it."""
        self.durable.commitments[height] = commitment

    def prune(self, retain_heights: int) -> int:
        """Delete old blocks that a certified snapshot covers, and return their number (L7)."""
        durable = self.durable
        if len(durable.snapshots) < 2:
            return 0
        heights = sorted(durable.snapshots)
        if heights[-2] > durable.certified_height:
            return 0
        floor = min(max(durable.blocks, default=0) - retain_heights, heights[-2]) + 1
        if floor <= 1:
            return 0
        pruned = [height for height in durable.blocks if height < floor]
        for height in pruned:
            for batch in durable.blocks.pop(height).batches:
                durable.batches.pop(batch.digest, None)
        ended = sum(change.commitment.height < floor for change in durable.epoch_changes) if pruned else 0
        for digest in [
            digest for digest, batch in durable.unordered.items() if batch.header.epoch < self._first_epoch + ended
        ]:
            del durable.unordered[digest]
            durable.batches.pop(digest, None)
        for height in [height for height in durable.commitments if height < floor]:
            del durable.commitments[height]
        return len(pruned)

    def load_snapshot(self, request: GetSnapshot) -> SnapshotOffer:
        """Return the newest certified snapshot above the requested height (R2)."""
        durable = self.durable
        oldest, newest = min(durable.blocks, default=0), max(durable.blocks, default=0)
        heights = [height for height in sorted(durable.snapshots, reverse=True) if height > request.above]
        manifests = (self._make_manifest(durable.snapshots[height]) for height in heights)
        return SnapshotOffer(oldest, newest, next((manifest for manifest in manifests if manifest), None))

    def _make_manifest(self, snapshot: SimulatedSnapshot) -> SnapshotManifest | None:
        certificate, height = self.durable.certificate, snapshot.header.height
        if (change := self._get_change(snapshot.header.epoch)) is not None:
            certificate = change.certificate  # Only the snapshot's own committee can certify it.
        if certificate is None or certificate.height < height or not snapshot.header.view:
            return None
        above = [self.durable.commitments.get(number) for number in range(height + 1, certificate.height + 1)]
        commitments = tuple(commitment for commitment in above if commitment is not None)
        if len(commitments) < len(above):
            return None
        chain = CertifiedChain((snapshot.commitment, *commitments), certificate)
        return SnapshotManifest(snapshot.header, len(snapshot.state), compute_chunk_digests(snapshot.state), chain)

    def load_snapshot_chunk(self, request: GetSnapshotChunk) -> SnapshotChunk:
        """Return a chunk of a stored snapshot, or an empty chunk if the snapshot has been pruned (R2)."""
        snapshot = self.durable.snapshots.get(request.height)
        chunks = [] if snapshot is None else split_snapshot(snapshot.state)
        data = chunks[request.index] if request.index < len(chunks) else b""
        return SnapshotChunk(request.height, request.index, data)

    def load_state_nodes(self, request: GetStateNodes) -> StateNodes:
        """Return the first requested nodes of a large state (R2)."""
        return StateNodes(request.digest, self.states.read_for_peer(request.namespace, request.nodes))

    def read_blocks(self, from_height: Height, count: int) -> tuple[FinalizedBlock, ...]:
        """Return up to `count` consecutive durable blocks from `from_height` on."""
        blocks = []
        for height in range(from_height, from_height + count):
            block = self.durable.blocks.get(height)
            if block is None or (self._corrupted and not self._is_readable(block)):
                break
            blocks.append(block)
        return tuple(blocks)

    def load_blocks(self, request: SyncRequest) -> StoredBlocks:
        """Return the requested blocks with the latest certificate and the range of stored heights."""
        blocks, durable = self.load_provable(request.from_height, request.count), self.durable
        oldest, newest = min(durable.blocks, default=0), max(durable.blocks, default=0)
        change = self._get_change(blocks[-1].header.epoch) if blocks and blocks[-1].header.is_closing else None
        return StoredBlocks(blocks, durable.certificate, oldest, newest, change)

    def load_epoch_changes(self, request: GetEpochChanges) -> EpochChanges:
        """Return the stored proofs from the requested epoch on (E6)."""
        changes = filter(
            None, map(self._get_change, range(request.first, request.first + MAX_EPOCH_CHANGES_PER_RESPONSE))
        )
        return EpochChanges(tuple(changes))

    def _get_change(self, epoch: Epoch) -> EpochChange | None:
        changes, index = self.durable.epoch_changes, epoch - self._first_epoch
        return changes[index] if 0 <= index < len(changes) else None

    def load_provable(self, from_height: Height, count: int) -> tuple[FinalizedBlock, ...]:
        """Return `count` blocks. If none has a finalization, append the descendants that lead to one (R2).

        The result never continues past a closing block.
        """
        blocks = self.read_blocks(from_height, count)
        for number, block in enumerate(blocks, 1):
            if block.header.is_closing:
                return blocks[:number]
        if len(blocks) < count or any(block.finalization is not None for block in blocks):
            return blocks
        above = range(from_height + count, max(self.durable.blocks) + 1)
        proof = next((height for height in above if self._is_proven(height)), None)
        if proof is None:
            return blocks
        descendants = [self.read_blocks(height, 1) for height in list_header_only_heights(from_height, count, proof)]
        return (*blocks, *(block for found in descendants for block in found)) if all(descendants) else blocks

    def _is_proven(self, height: Height) -> bool:
        block = self.durable.blocks.get(height)
        return block is not None and (block.finalization is not None or block.header.is_closing)

    def load_batches(self, request: GetBatches) -> Batches:
        """Return the requested batches from the tip downwards, stopping at the first missing one."""
        batches: list[Batch] = []
        digest = request.tip_digest
        for _ in range(request.high - request.low + 1):
            batch = self.durable.batches.get(digest)
            if batch is None or digest in self._corrupted:
                break
            batches.append(batch)
            digest = batch.header.parent
        return Batches(request.lane, tuple(batches))

    def load(self) -> RecoveredState:
        """Return the state from which a replica recovers (R1)."""
        durable = self.durable
        if not (self.vote_log or durable.blocks or durable.batches or durable.snapshots or durable.epoch_changes):
            return replace(EMPTY_RECOVERY, observer_reason=self._observer_reason, storage=self.states)
        base = 0 if durable.snapshot is None else durable.snapshot.header.height
        self._select_newest_states()
        self._drop_blocks_below(base)
        finalized = self._get_newest_finalization()
        finalized_view = 0 if finalized is None or finalized[1].epoch != durable.epoch else finalized[1].view
        return RecoveredState(
            snapshot=None if durable.snapshot is None else durable.snapshot.state,
            snapshot_header=None if durable.snapshot is None else durable.snapshot.header,
            blocks=self.read_blocks(base + 1, len(durable.blocks)),
            finalization=None if finalized is None else finalized[0],
            finalized_header=None if finalized is None else finalized[1],
            votes=self._get_votes(finalized_view),
            batches=self._get_undelivered_batches(),
            commitment=durable.certificate,
            observer_reason=self._observer_reason,
            headers=tuple(header for header in durable.headers.values() if header.view > finalized_view),
            certificates=tuple(c for c in durable.certificates.values() if c.view > finalized_view),
            evidence=tuple(durable.evidence),
            epoch_changes=tuple(durable.epoch_changes),
            vote_log_epoch=durable.epoch,
            storage=self.states,
        )

    def _get_votes(self, finalized_view: View) -> tuple[VoteRecord, ...]:
        if self._observer_reason is not None:
            return ()
        return tuple(r for r in self.vote_log if r.kind not in _VIEW_KINDS or r.number > finalized_view)

    def _drop_blocks_below(self, base: Height) -> None:
        """Drop the blocks below a snapshot from state sync, because they do not connect to it (R2)."""
        blocks = self.durable.blocks
        if base not in blocks:
            for height in [height for height in blocks if height < base]:
                del blocks[height]

    def _get_newest_finalization(self) -> tuple[Certificate | None, BlockHeader] | None:
        """Return the newest finalization and its header. A snapshot from state sync has a header only."""
        for height in sorted(self.durable.blocks, reverse=True):
            block = self.durable.blocks[height]
            if block.finalization is not None and block.finalization.digest == block.header.digest:
                return block.finalization, block.header
        snapshot = self.durable.snapshot
        return None if snapshot is None or snapshot.header.height in self.durable.blocks else (None, snapshot.header)

    def _get_undelivered_batches(self) -> tuple[Batch, ...]:
        newest = self.get_newest_header()
        if newest is None:
            return tuple(self.durable.batches.values())
        return tuple(
            batch
            for batch in self.durable.batches.values()
            if (
                batch.header.position > newest.cut[batch.header.lane].position
                if batch.header.epoch == newest.epoch
                else batch.digest in self.durable.unordered
            )
        )


def _get_digests(record: StoreRecord) -> tuple[Digest, ...]:
    """Return the digests of the batches and blocks that a record writes."""
    match record:
        case Batch():
            return (record.digest,)
        case FinalizedBlock():
            return (record.header.digest, *(batch.digest for batch in record.batches))
        case _:
            return ()


def make_empty_disk(max_inline_bytes: int = MAX_INLINE_STATE_BYTES) -> SimulatedStore:
    """Return a replacement for a lost disk. A node that starts on it must not sign anything (D1)."""
    store = SimulatedStore(max_inline_bytes)
    store.lose_vote_log("vote log is missing")
    return store
