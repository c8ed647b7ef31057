"""Run simulated validators on the production `NodeStore`.

The simulated disk still decides which records survive a crash and reports them to the checkers. Those records are also
written to real files, and the replica reads only from the files. Faults that corrupt synced data do not reach the
files, so fault plans must exclude `CORRUPTING_FAULTS`.
"""

from __future__ import annotations

import random
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

import pytest

from sequencer.node.store.disk import Disk, Durability
from sequencer.node.store.interface import StoreEffect
from sequencer.node.store.node_store import NodeStore, StoreOptions, initialize_store
from sequencer.protocol.chain.batch import Batch
from sequencer.protocol.chain.block import FinalizedBlock
from sequencer.protocol.chain.commitment import CommitmentCertificate
from sequencer.protocol.chain.epoch_change import EpochChange
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.host.effects import (
    Effect,
    InstallSnapshot,
    PersistBatch,
    PersistBlock,
    PersistEpoch,
    PersistEpochChange,
    SaveSnapshot,
    StoreCommitmentCertificate,
    StoreEvidence,
    StoreExecution,
)
from sequencer.protocol.host.peer_messages import (
    Batches,
    EpochChanges,
    GetBatches,
    GetEpochChanges,
    GetSnapshot,
    GetSnapshotChunk,
    SnapshotChunk,
    SnapshotOffer,
    SyncRequest,
)
from sequencer.protocol.host.recovery import RecoveredState, VoteRecord
from sequencer.protocol.host.stored_data import StoredBlocks
from sequencer.protocol.primitives import Digest
from sequencer.replica.config import ReplicaConfig
from sequencer.testing.simulation.runtime.corruption import frame_record, frame_vote
from sequencer.testing.simulation.runtime.node import Environment, SimulatedNode
from sequencer.testing.simulation.runtime.store import SimulatedSnapshot, SimulatedStore, StoreRecord

# These limits are far below the defaults, so that a one-minute run rotates and prunes files.
MAX_VOTE_LOG_RECORDS = 64
MAX_FILE_BYTES = 16 << 10
MAINTENANCE_SHARE = 0.2
"""The probability that the store indexes and prunes after a group of writes."""
INDEX_LOSS_SHARE = 0.3
"""The probability that the index is deleted before a restart."""


class RealStore(SimulatedStore):
    """A simulated disk that mirrors its durable records to a `NodeStore` in the directory `home`."""

    real: NodeStore
    """The production store, which is reopened at every boot."""

    def __init__(self, home: Path, genesis: Genesis, rng: random.Random) -> None:
        super().__init__()
        self.installs: dict[Digest, InstallSnapshot] = {}
        """Snapshots from state sync that are not yet durable, by header digest."""
        self.executions: list[StoreExecution] = []
        """Execution results since the last sync. A crash that loses any record also loses these."""
        self._home = home
        self._options = StoreOptions(genesis.parameters.retain_heights, MAX_FILE_BYTES, retain_empty_heights=0)
        self._rng = rng
        self._opened = ExitStack()
        home.mkdir(parents=True)
        initialize_store(home, genesis.header.digest, Disk(Durability.OS))

    def drop_unreadable(self) -> None:
        """Reopen the production store, sometimes without its index. The node calls this at every boot."""
        super().drop_unreadable()
        self.installs.clear()
        self.close()
        if self._rng.random() < INDEX_LOSS_SHARE:
            for path in self._home.glob("index.sqlite*"):
                path.unlink()
        self.real = NodeStore(self._home, Disk(Durability.OS), options=self._options)
        self._opened.callback(self.real.close)

    def close(self) -> None:
        self._opened.close()

    def _make_durable(self, count: int) -> tuple[list[VoteRecord], list[StoreRecord]]:
        """Write the newly durable records in one group commit, as a real node does (D1, I5)."""
        written = self._unsynced_votes
        votes, records = super()._make_durable(count)
        effects = [*written[: len(votes)], *map(self._make_effect, records)]
        if not self.unsynced_count:
            effects.extend(self.executions)
        self.executions.clear()
        self.real.perform([effect for effect in effects if not isinstance(effect, SaveSnapshot)])
        for effect in effects:
            if isinstance(effect, SaveSnapshot):
                self.real.save_snapshot(effect)
        if self._rng.random() < MAINTENANCE_SHARE:
            self.real.maintain()
        self._leave_torn_frame()
        return votes, records

    def _make_effect(self, record: StoreRecord) -> StoreEffect | SaveSnapshot:
        match record:
            case Batch():
                return PersistBatch(record)
            case FinalizedBlock():
                return PersistBlock(record)
            case CommitmentCertificate():
                return StoreCommitmentCertificate(record)
            case SimulatedSnapshot(header, state, commitment):
                return self.installs.pop(header.digest, None) or SaveSnapshot(header, state, commitment)
            case EpochChange():
                return PersistEpochChange(record)
            case PersistEpoch():
                return record
            case _:
                return StoreEvidence(record)

    def _leave_torn_frame(self) -> None:
        """Append part of the first frame that a crash loses. Recovery must truncate it."""
        if self._unsynced_batches:
            self._write_part("blocks", frame_record(self._unsynced_batches[0]))
        elif self._unsynced_votes:
            self._write_part("votes", frame_vote(self._unsynced_votes[0])[0])
        elif self._unsynced_records and isinstance(self._unsynced_records[0], FinalizedBlock):
            self._write_part("blocks", frame_record(self._unsynced_records[0]))

    def _write_part(self, directory: str, frame: bytes) -> None:
        with max((self._home / directory).iterdir()).open("ab") as newest:
            newest.write(frame[: self._rng.randrange(len(frame))])

    def load(self) -> RecoveredState:
        super().load()  # This drops the simulated blocks that a snapshot has replaced.
        return self.real.load()

    def load_blocks(self, request: SyncRequest) -> StoredBlocks:
        return self.real.load_blocks(request)

    def load_batches(self, request: GetBatches) -> Batches:
        return self.real.load_batches(request)

    def load_epoch_changes(self, request: GetEpochChanges) -> EpochChanges:
        return self.real.load_epoch_changes(request)

    def load_snapshot(self, request: GetSnapshot) -> SnapshotOffer:
        return self.real.load_snapshot(request)

    def load_snapshot_chunk(self, request: GetSnapshotChunk) -> SnapshotChunk:
        return self.real.load_snapshot_chunk(request)


class NodeOnRealStore(SimulatedNode):
    """A simulated node that passes its `RealStore` the additional effects that the production store needs."""

    store: RealStore

    def __init__(
        self,
        directory: Path,
        homes: ExitStack,
        environment: Environment,
        config: ReplicaConfig,
        index: int,
        wall_offset_ms: int,
    ) -> None:
        super().__init__(environment, config, index, wall_offset_ms)
        self.store = RealStore(
            directory / str(index), config.genesis, random.Random(f"{environment.seed}/home/{index}")
        )
        homes.callback(self.store.close)

    def _write(self, effect: Effect) -> None:
        super()._write(effect)
        if isinstance(effect, InstallSnapshot):
            self.store.installs[effect.manifest.header.digest] = effect

    def _on_store_execution(self, effect: StoreExecution) -> None:
        self.store.executions.append(effect)
        super()._on_store_execution(effect)


@contextmanager
def real_stores(directory: Path) -> Iterator[None]:
    """Give each correct validator a store under `directory`. Create only one simulation inside the context."""
    with pytest.MonkeyPatch.context() as patch, ExitStack() as homes:
        patch.setattr(
            "sequencer.testing.simulation.simulator.SimulatedNode", partial(NodeOnRealStore, directory, homes)
        )
        patch.setattr("sequencer.node.store.vote_log.MAX_FILE_RECORDS", MAX_VOTE_LOG_RECORDS)
        yield
