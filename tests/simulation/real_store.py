"""Let simulated validators live on the files of production: `NodeStore` keeps what the simulated disk makes durable.

The simulated disk still decides what a crash leaves, torn writes too, and tells the checkers what is durable; a
replica is given only what the real store answers. Faults beyond the crash model do not reach the files, so plans must
leave them out: lost_fsync, vote_log_rot, empty_disk and bit_rot.
"""

from __future__ import annotations

import random
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

import pytest

from sequencer.replica.config import ReplicaConfig
from sequencer.simulation.runtime.corruption import frame_record, frame_vote
from sequencer.simulation.runtime.node import Environment, SimulatedNode
from sequencer.simulation.runtime.scheduler import MILLISECOND
from sequencer.simulation.runtime.store import SimulatedSnapshot, SimulatedStore, StoreRecord
from sequencer.store.disk import Disk, Durability
from sequencer.store.interface import StoreEffect
from sequencer.store.node_store import NodeStore, StoreOptions, initialize_store
from sequencer.types.batch import Batch
from sequencer.types.block import FinalizedBlock
from sequencer.types.commitment import CommitmentCertificate
from sequencer.types.effects import (
    Effect,
    InstallSnapshot,
    LoadBatches,
    LoadBlocks,
    LoadSnapshot,
    LoadSnapshotChunk,
    PersistBatch,
    PersistBlock,
    SaveSnapshot,
    StoreCommitmentCertificate,
    StoreEvidence,
    StoreExecution,
)
from sequencer.types.events import SnapshotChunkLoaded, SnapshotLoaded
from sequencer.types.genesis import Genesis
from sequencer.types.primitives import Digest
from sequencer.types.recovery import RecoveredState, VoteRecord

MAX_VOTE_LOG_RECORDS = 64
"""Instead of 4,096: the vote log goes on in a new segment several times a minute."""
PRUNE_INTERVAL_HEIGHTS = 2
"""Instead of 32."""
MAX_SEGMENT_BYTES = 16 << 10
"""Instead of 64 MiB: a block segment spans a few heights, so that whole ones go."""
INDEX_LOSS_SHARE = 0.3
"""Chance of a start to find no index."""


class RealStore(SimulatedStore):
    """The simulated disk of one node, and a home that holds the same."""

    real: NodeStore
    """What is open between a start and the next one."""

    def __init__(self, home: Path, genesis: Genesis, rng: random.Random) -> None:
        super().__init__()
        self.installs: dict[Digest, InstallSnapshot] = {}
        """By header: snapshots from peers that are written and not yet durable."""
        self.executions: list[StoreExecution] = []
        """Written since the last sync; a crash that loses anything loses them too."""
        self._home = home
        self._options = StoreOptions(genesis.parameters.retain_heights, MAX_SEGMENT_BYTES)
        self._rng = rng
        self._opened = ExitStack()
        home.mkdir(parents=True)
        initialize_store(home, genesis.header.digest, Disk(Durability.OS))

    def drop_unreadable(self) -> None:
        """Open the home anew, as every start does, though its index may be gone."""
        super().drop_unreadable()
        self.installs.clear()
        self.close()
        if self._rng.random() < INDEX_LOSS_SHARE:
            for path in self._home.glob("index.sqlite*"):
                path.unlink()
        self.real = NodeStore(self._home, Disk(Durability.OS), options=self._options)
        self._opened.callback(self.real.close)

    def close(self) -> None:
        """Let go of the home; idempotent."""
        self._opened.close()

    def _make_durable(self, count: int) -> tuple[list[VoteRecord], list[StoreRecord]]:
        """Let the real store write what becomes durable, in one group as the driver does. # D1 I5"""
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
            case _:
                return StoreEvidence(record)

    def _leave_torn_frame(self) -> None:
        """Write a part of the first frame that a crash loses where it would stand: the next start must cut it off."""
        if self._unsynced_batches:
            self._write_part("blocks", frame_record(self._unsynced_batches[0]))
        elif self._unsynced_votes:
            self._write_part("votes", frame_vote(self._unsynced_votes[0])[0])
        elif self._unsynced_records and isinstance(self._unsynced_records[0], FinalizedBlock):
            self._write_part("blocks", frame_record(self._unsynced_records[0]))

    def _write_part(self, folder: str, frame: bytes) -> None:
        with max((self._home / folder).iterdir()).open("ab") as newest:
            newest.write(frame[: self._rng.randrange(len(frame))])

    def load(self) -> RecoveredState:
        """Return what the real store recovers. # R1 R2"""
        super().load()  # so that the simulated one forgets what a snapshot from peers has replaced
        return self.real.load()

    def load_batches(self, effect: LoadBatches) -> tuple[Batch, ...]:
        """Return what the real store answers."""
        return self.real.load_batches(effect).batches

    def load_snapshot(self, effect: LoadSnapshot) -> SnapshotLoaded:
        """Return what the real store answers."""
        return self.real.load_snapshot(effect)

    def load_snapshot_chunk(self, effect: LoadSnapshotChunk) -> SnapshotChunkLoaded:
        """Return what the real store answers."""
        return self.real.load_snapshot_chunk(effect)


class NodeOnRealStore(SimulatedNode):
    """A simulated machine with a real home; its store is given the effects that a simulated one does not need."""

    store: RealStore

    def __init__(
        self,
        folder: Path,
        homes: ExitStack,
        machine: Environment,
        config: ReplicaConfig,
        index: int,
        wall_offset_ms: int,
    ) -> None:
        super().__init__(machine, config, index, wall_offset_ms)
        self.store = RealStore(folder / str(index), config.genesis, random.Random(f"{machine.seed}/home/{index}"))
        homes.callback(self.store.close)

    def _write(self, effect: Effect) -> None:
        super()._write(effect)
        if isinstance(effect, InstallSnapshot):
            self.store.installs[effect.manifest.header.digest] = effect

    def _on_store_execution(self, effect: StoreExecution) -> None:
        self.store.executions.append(effect)
        super()._on_store_execution(effect)

    def _on_load_blocks(self, effect: LoadBlocks) -> None:
        answer = self.store.real.load_blocks(effect.request, effect.from_height, effect.count)
        self._scheduler.call_after(MILLISECOND, self._handle_if_current, self._incarnation, answer)


@contextmanager
def real_stores(folder: Path) -> Iterator[None]:
    """Give each correct validator of the one simulation that is made inside a home below `folder`."""
    with pytest.MonkeyPatch.context() as patch, ExitStack() as homes:
        patch.setattr("sequencer.simulation.simulator.SimulatedNode", partial(NodeOnRealStore, folder, homes))
        patch.setattr("sequencer.store.vote_log.MAX_SEGMENT_RECORDS", MAX_VOTE_LOG_RECORDS)
        patch.setattr("sequencer.store.block_store.PRUNE_INTERVAL_HEIGHTS", PRUNE_INTERVAL_HEIGHTS)
        yield
