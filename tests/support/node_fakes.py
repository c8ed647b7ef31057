"""Fake replica, store and effect sink for testing the node runtime."""

import threading
import time
from collections.abc import Callable, Sequence
from contextlib import nullcontext
from unittest.mock import AsyncMock

import trio
from prometheus_client import CollectorRegistry

from sequencer.node.peers.event_queue import EventQueue
from sequencer.node.runtime.clock import Clock
from sequencer.node.runtime.driver import Driver
from sequencer.node.store.interface import StoreEffect
from sequencer.protocol.chain.batch import Batch
from sequencer.protocol.chain.block import FinalizedBlock
from sequencer.protocol.chain.commitment import Commitment, CommitmentCertificate
from sequencer.protocol.chain.epoch_change import Membership
from sequencer.protocol.chain.evidence import Evidence
from sequencer.protocol.chain.genesis import ItemRules
from sequencer.protocol.crypto.signatures import verify_ed25519_batch
from sequencer.protocol.host.effects import (
    Effect,
    SaveSnapshot,
    Send,
)
from sequencer.protocol.host.events import (
    Event,
)
from sequencer.protocol.host.execution_api import ExecutionCall
from sequencer.protocol.host.peer_messages import (
    Batches,
    EpochChanges,
    GetBatches,
    GetBlockHeaders,
    GetEpochChanges,
    GetSnapshot,
    GetSnapshotChunk,
    GetStateNodes,
    PeerMessage,
    SnapshotChunk,
    SnapshotOffer,
    StateNodes,
    SyncRequest,
)
from sequencer.protocol.host.recovery import EMPTY_RECOVERY, RecoveredState
from sequencer.protocol.host.stored_data import StoredBlocks
from sequencer.protocol.items.attestation import ExecutorVote
from sequencer.protocol.primitives import Height, Instant, ValidatorIndex
from sequencer.protocol.results.executed import ExecutedBlock
from sequencer.replica.sync.recent_chain import RecentChain

MAX_SUBMISSIONS = 512


class ScriptedCore:
    """A replica that returns `first` at startup and `script(event)` for each event, and records the events."""

    def __init__(self, script: Callable[[Event], Sequence[Effect]] | None = None, first: Sequence[Effect] = ()) -> None:
        self.events: list[Event] = []
        self.instants: list[Instant] = []
        self.timer: int | None = None
        self._script = script or (lambda event: ())
        self._first = tuple(first)

    def start(self, now: Instant) -> tuple[Effect, ...]:
        return self._first

    def handle(self, event: Event, now: Instant) -> tuple[Effect, ...]:
        self.events.append(event)
        self.instants.append(now)
        return tuple(self._script(event))

    def has_handled(self, count: int) -> bool:
        return len(self.events) >= count

    def get_timer(self) -> int | None:
        return self.timer


class GatedStore:
    """A store whose writes block until `gate` is set. It records each group of writes."""

    def __init__(self) -> None:
        self.gate = threading.Event()
        self.gate.set()
        self.groups: list[list[StoreEffect]] = []
        self.entered = 0
        self.failure: Exception | None = None
        self.blocks: tuple[FinalizedBlock, ...] = ()
        self.batches: tuple[Batch, ...] = ()
        self.oldest: Height = 0
        self.loads = 0
        self.snapshot = b""

    def load(self) -> RecoveredState:
        return EMPTY_RECOVERY

    def perform(self, effects: Sequence[StoreEffect]) -> None:
        self.entered += 1
        assert self.gate.wait(60)
        if self.failure is not None:
            raise self.failure
        self.groups.append(list(effects))

    def save_snapshot(self, effect: SaveSnapshot) -> None:
        assert self.gate.wait(60)

    def load_blocks(self, request: SyncRequest) -> StoredBlocks:
        self.loads += 1
        return StoredBlocks(self.blocks, None, self.oldest, self.oldest)

    def load_batches(self, request: GetBatches) -> Batches:
        return Batches(request.lane, self.batches)

    def load_epoch_changes(self, request: GetEpochChanges) -> EpochChanges:
        return EpochChanges(())

    def load_snapshot(self, request: GetSnapshot) -> SnapshotOffer:
        return SnapshotOffer(1, len(self.blocks), None)

    def load_state_nodes(self, request: GetStateNodes) -> StateNodes:
        return StateNodes(request.digest, ())

    def load_snapshot_chunk(self, request: GetSnapshotChunk) -> SnapshotChunk:
        return SnapshotChunk(request.height, request.index, self.snapshot)

    def close(self) -> None:
        pass


class FakeProgress:
    """A chain height that the test advances."""

    def __init__(self, height: Height = 0) -> None:
        self.height = height
        self.recent_chain = RecentChain()
        self._update_count = 1
        self._changed = trio.Event()

    def advance_to(self, height: Height) -> None:
        self.height = height
        self._update_count += 1
        self._changed.set()
        self._changed = trio.Event()

    async def wait_for_update(self, seen: int) -> int:
        while self._update_count <= seen:
            await self._changed.wait()
        return self._update_count


class RecordingSink:
    """Records each released effect as a line of text."""

    def __init__(self) -> None:
        self.lines: list[str] = []

    def send(self, peer: ValidatorIndex, message: PeerMessage) -> None:
        assert isinstance(message, GetBlockHeaders)
        self.lines.append(f"send {message.count}")

    def broadcast(self, message: PeerMessage) -> None:
        assert isinstance(message, GetBlockHeaders)
        self.lines.append(f"broadcast {message.count}")

    def ban(self, peer: ValidatorIndex, reason: str) -> None:
        self.lines.append(f"ban {peer}")

    def update_membership(self, membership: Membership) -> None:
        self.lines.append(f"membership {membership.committee.epoch}")

    def publish(self, items: Sequence[bytes]) -> None:
        self.lines.append(f"publish {len(items)}")

    def publish_votes(self, votes: Sequence[ExecutorVote]) -> None:
        self.lines.append(f"publish {len(votes)} votes")

    def on_persisted(self, block: FinalizedBlock) -> None:
        pass

    def on_executed(self, block: ExecutedBlock) -> None:
        self.lines.append(f"executed {block.header.height}")

    def on_certified(self, certificate: CommitmentCertificate) -> None:
        self.lines.append(f"certified {certificate.height}")

    def on_evidence(self, evidence: Evidence) -> None:
        self.lines.append(f"evidence {evidence.kind.rule}")

    def on_installed(self, commitment: Commitment) -> None:
        self.lines.append(f"installed {commitment.height}")

    def on_alarm(self, reason: str) -> None:
        self.lines.append(f"alarm {reason}")


def make_send(number: int) -> Send:
    """Return an effect that `RecordingSink` records as `send <number>`."""
    return Send(1, GetBlockHeaders(bytes(32), number))


def make_driver(
    core: ScriptedCore,
    store: GatedStore,
    sink: RecordingSink,
    *,
    call_client: Callable[[ExecutionCall], None] | None = None,
) -> Driver:
    """Return a real driver that connects the three fakes."""
    rules = ItemRules(
        network_id=bytes(32),
        genesis_hash=bytes(32),
        executor_sets={},
    )
    return Driver(
        core=core,
        store=store,
        sink=sink,
        get_rules=lambda: rules,
        executed_rollups=(),
        verify_batch=verify_ed25519_batch,
        registry=CollectorRegistry(),
        coalesce=nullcontext,
        clock=Clock(time.time_ns, 0, 500),
        event_queue=EventQueue(),
        call_client=call_client,
        fetch_rollup_state=AsyncMock(),
        find_execution_wait=lambda: None,
        get_newest_block_time_ms=lambda: None,
        has_writer_thread=True,
        max_submissions=MAX_SUBMISSIONS,
    )
