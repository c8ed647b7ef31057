"""The peer requests that a store answers, for validators and followers alike (R2, L6, E6b)."""

from dataclasses import dataclass
from typing import Protocol, TypeAlias

from sequencer.protocol.chain.block import FinalizedBlock
from sequencer.protocol.chain.commitment import CommitmentCertificate
from sequencer.protocol.chain.epoch_change import EpochChange
from sequencer.protocol.host.peer_messages import (
    Batches,
    EpochChanges,
    GetBatches,
    GetEpochChanges,
    GetSnapshot,
    GetSnapshotChunk,
    GetStateNodes,
    HeadProof,
    SnapshotChunk,
    SnapshotOffer,
    StateNodes,
    SyncRequest,
)
from sequencer.protocol.primitives import Height


@dataclass(frozen=True, slots=True)
class StoredBlocks:
    """Zero or more blocks, from which the response to a `SyncRequest` is chosen."""

    blocks: tuple[FinalizedBlock, ...]
    commitment: CommitmentCertificate | None
    oldest: Height = 0
    """The lowest stored height, or 0 if no block is stored."""
    newest: Height = 0
    """The highest stored height, or 0 if no block is stored."""
    epoch_change: EpochChange | None = None
    """The stored proof for the last block, if that closes its epoch. The blocks never continue past a closing one."""
    head: HeadProof | None = None
    """The newest stored finalization, if it is above the first block."""
    further_headers: tuple[FinalizedBlock, ...] = ()
    """If `blocks` exceed a message, a few blocks after them, without batches."""


StoreRequest: TypeAlias = SyncRequest | GetBatches | GetEpochChanges | GetSnapshot | GetSnapshotChunk | GetStateNodes
StoredData: TypeAlias = StoredBlocks | Batches | EpochChanges | SnapshotOffer | SnapshotChunk | StateNodes
"""What a store has for a request. Blocks and batches may exceed the size of a message."""


class ServingStore(Protocol):
    """The reads that peers can ask for."""

    def load_blocks(self, request: SyncRequest) -> StoredBlocks:
        """Return the requested blocks, and the newest commitment certificate at or below the last one.

        If none has a finalization, the headers that lead to the next one follow.
        """

    def load_batches(self, request: GetBatches) -> Batches:
        """Return a lane's batches from the requested tip backwards, stopping at the first missing one."""

    def load_epoch_changes(self, request: GetEpochChanges) -> EpochChanges:
        """Return the consecutive proofs from the requested epoch on that fit one message."""

    def load_snapshot(self, request: GetSnapshot) -> SnapshotOffer:
        """Return the manifest of the newest certified snapshot above a height, and the range of stored blocks."""

    def load_snapshot_chunk(self, request: GetSnapshotChunk) -> SnapshotChunk:
        """Return a snapshot chunk without verifying it. Its data is empty if the chunk does not exist."""

    def load_state_nodes(self, request: GetStateNodes) -> StateNodes:
        """Return as many of the first requested nodes as are intact and fit one message (R2i)."""


def load_requested(store: ServingStore, request: StoreRequest) -> StoredData:
    """Read what a request asks for. This blocks if the store does."""
    match request:
        case SyncRequest():
            return store.load_blocks(request)
        case GetBatches():
            return store.load_batches(request)
        case GetEpochChanges():
            return store.load_epoch_changes(request)
        case GetSnapshot():
            return store.load_snapshot(request)
        case GetSnapshotChunk():
            return store.load_snapshot_chunk(request)
        case GetStateNodes():
            return store.load_state_nodes(request)
