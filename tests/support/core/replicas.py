"""A deterministic in-memory driver for tests that script a few complete replicas."""

import heapq
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.node.store.interface import list_header_only_heights
from sequencer.protocol.bounds import select_queue_sizes
from sequencer.protocol.chain.batch import Batch
from sequencer.protocol.chain.block import BlockHeader, FinalizedBlock
from sequencer.protocol.chain.commitment import CommitmentCertificate
from sequencer.protocol.chain.epoch_change import EpochChange
from sequencer.protocol.chain.evidence import Evidence
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.chain.vote import Certificate
from sequencer.protocol.crypto.signatures import Verifier
from sequencer.protocol.host import effects as out
from sequencer.protocol.host import events
from sequencer.protocol.host.peer_messages import (
    MAX_EPOCH_CHANGES_PER_RESPONSE,
    Batches,
    EpochChanges,
    GetBatches,
    GetEpochChanges,
    PeerMessage,
    SyncRequest,
)
from sequencer.protocol.host.recovery import RecordKind, RecoveredState, VoteRecord
from sequencer.protocol.host.stored_data import StoredBlocks
from sequencer.protocol.items.bundle import Bundle, Leg, Operation
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.extensions.evm_bundle import EvmBundle
from sequencer.protocol.items.item import check_items
from sequencer.protocol.primitives import Digest, Instant
from sequencer.protocol.private_keys import PrivateKeys
from sequencer.replica.config import ReplicaConfig
from sequencer.replica.replica import Replica
from tests.support.core.committee import TOKEN_SCHEME, VERIFY, at, make_genesis, make_signer
from tests.support.core.encryption import get_decryption_key

HOP_MS = 2
"""The latency of every message."""


def make_bundle(genesis: Genesis, sequence: int, payer: int = 0, nonce_key: int = 0) -> SignedBundle:
    """Return a signed bundle that sets a key."""
    signer = TOKEN_SCHEME.make_signer(f"payer {payer}")
    leg = Leg(1, signer.public_key, (), (Operation("set", (f"kv/{payer}/{sequence}", sequence + 1)),), None)
    bundle = Bundle(
        network_id=genesis.network_id,
        payer=signer.public_key,
        nonce_key=nonce_key,
        sequence=sequence,
        valid_from=0,
        valid_until=2**40,
        deps=(),
        legs=(leg,),
    )
    return SignedBundle(bundle, (signer.sign(bundle.signing_bytes),))


@dataclass
class FakeDisk:
    """The data that one replica has persisted."""

    votes: list[VoteRecord] = field(default_factory=list)
    headers: list[BlockHeader] = field(default_factory=list)
    certificates: list[Certificate] = field(default_factory=list)
    batches: dict[Digest, Batch] = field(default_factory=dict)
    blocks: list[FinalizedBlock] = field(default_factory=list)
    commitment: CommitmentCertificate | None = None
    evidence: list[Evidence] = field(default_factory=list)
    epoch_changes: list[EpochChange] = field(default_factory=list)
    epoch: int = 0

    def write(self, effect: out.Effect) -> None:
        """Store the data of an effect, if it has any to persist."""
        match effect:
            case out.PersistVote(record, header, certificates):
                self.votes.append(record)
                if header is not None:
                    self.headers.append(header)
                self.certificates.extend(certificates)
            case out.PersistBatch(batch):
                self.batches[batch.digest] = batch
            case out.PersistBlock(block):
                self.blocks.append(block)
            case out.PersistEpochChange(change):
                self.epoch_changes.append(change)
            case out.PersistEpoch(epoch) if epoch > self.epoch:
                self.epoch = epoch
                self.headers = []
                self.certificates = []
            case out.StoreCommitmentCertificate(certificate):
                self.commitment = certificate
            case out.StoreEvidence(evidence):
                self.evidence.append(evidence)
            case _:
                pass

    def find_batches(self, request: GetBatches) -> tuple[Batch, ...]:
        """Return the requested batches from the tip downwards, as far as they are stored."""
        found: list[Batch] = []
        digest = request.tip_digest
        while digest in self.batches and len(found) <= request.high - request.low:
            found.append(self.batches[digest])
            digest = found[-1].header.parent
        return tuple(found)

    def load_blocks(self, from_height: int, count: int) -> tuple[FinalizedBlock, ...]:
        """Return the blocks that the real store would load for a sync request (R2)."""
        found = self.blocks[from_height - 1 : from_height - 1 + count]
        for number, block in enumerate(found, 1):
            if block.header.is_closing:
                return tuple(found[:number])
        above = (block.header.height for block in self.blocks[from_height - 1 + count :] if block.finalization)
        proven_height = next(above, None)
        if any(block.finalization for block in found) or proven_height is None:
            return tuple(found)
        header_only = list_header_only_heights(from_height, count, proven_height)
        return (*found, *(self.blocks[height - 1] for height in header_only))

    def recover(self, **changes: object) -> RecoveredState:
        """Return the state for a restart, overriding the fields in `changes`."""
        final = next((block for block in reversed(self.blocks) if block.finalization is not None), None)
        ordered = {batch.digest for block in self.blocks for batch in block.batches}
        above = [batch for batch in self.batches.values() if batch.digest not in ordered]
        mark = 0 if final is None or final.header.epoch != self.epoch else final.header.view
        votes = [record for record in self.votes if record.epoch == self.epoch or record.kind is RecordKind.ROLLBACK]
        recovery = RecoveredState(
            snapshot=None,
            snapshot_header=None,
            blocks=tuple(self.blocks),
            finalization=None if final is None else final.finalization,
            finalized_header=None if final is None else final.header,
            votes=tuple(record for record in votes if record.kind >= 5 or record.number > mark),
            batches=tuple(above),
            commitment=self.commitment,
            observer_reason=None,
            headers=tuple(header for header in self.headers if header.view > mark),
            certificates=tuple(certificate for certificate in self.certificates if certificate.view > mark),
            evidence=tuple(self.evidence),
            epoch_changes=tuple(self.epoch_changes),
            vote_log_epoch=self.epoch,
        )
        return replace(recovery, **changes)  # type: ignore[arg-type] # any field


class ReplicaStep(NamedTuple):
    """One call to a replica and its effects. The event is None for `start`."""

    replica: int
    now_ms: int
    event: events.Event | None
    effects: tuple[out.Effect, ...]


class _QueuedEvent(NamedTuple):
    """An event for one run of a replica. The ticket orders events that are due at the same time."""

    due_ms: int
    ticket: int
    target: int
    replica: Replica
    event: events.Event


class ReplicaCluster:
    """Replicas that share a genesis and a virtual clock. `steps` records every call to them."""

    is_rollback_checked = False
    """Off by default, because scripts sign messages with the keys of running validators (D3)."""

    verifier: Verifier = staticmethod(VERIFY)
    clock_offset_ms = 0
    """How far the wall clock is ahead of the test committee's."""

    def __init__(self, genesis: Genesis | None = None, indices: Sequence[int | None] | None = None) -> None:
        self.genesis = genesis or make_genesis()
        self.now_ms = 0
        self.replicas: dict[int, Replica] = {}
        self.disks: dict[int, FakeDisk] = {}
        self.steps: list[ReplicaStep] = []
        self.is_dropped: Callable[[int, int, PeerMessage], bool] = lambda source, target, message: False
        self._queue: list[_QueuedEvent] = []
        self._tickets = 0
        self._broken: set[frozenset[int]] = set()
        self.effects_left: dict[int, int] = {}
        """The number of effects that a validator may still perform before it crashes."""
        if indices is None:
            indices = range(self.genesis.committee.size)
        for index in indices:
            assert index is not None
            self.start(index)

    @property
    def now(self) -> Instant:
        return Instant(self.now_ms, at(self.now_ms).wall_ms + self.clock_offset_ms)

    def start(self, index: int, recovery: RecoveredState | None = None, **changes: object) -> Replica:
        """Start a validator with config overrides from `changes`, and connect it to the running ones."""
        keys = PrivateKeys(make_signer(index), decryption_key=get_decryption_key(index))
        config = ReplicaConfig(self.genesis, (keys,), self.verifier, is_rollback_checked=self.is_rollback_checked)
        config = replace(config, **changes)  # type: ignore[arg-type] # any field
        self.disks.setdefault(index, FakeDisk())
        replica = Replica(config) if recovery is None else Replica(config, recovery)
        self.replicas[index] = replica
        self._perform(index, None, replica.start(self.now))
        for other in sorted(self.replicas):
            if other != index:
                self.handle(index, events.PeerConnected(other))
                self.handle(other, events.PeerConnected(index))
        return replica

    def stop(self, index: int) -> FakeDisk:
        """Crash a validator, losing the events queued for it, and return its disk."""
        self.replicas.pop(index, None)
        self.effects_left.pop(index, None)
        for other in sorted(self.replicas):
            self.handle(other, events.PeerDisconnected(index))
        return self.disks[index]

    def restart(self, index: int, **changes: object) -> Replica:
        """Crash a validator and start it from its disk. `changes` override fields of the recovered state."""
        return self.start(index, self.stop(index).recover(**changes))

    def disconnect(self, *pairs: tuple[int, int]) -> None:
        """Break each link in both directions and drop its messages in flight."""
        for pair in pairs:
            self._broken.add(frozenset(pair))
            for source, target in (pair, pair[::-1]):
                self.handle(source, events.PeerDisconnected(target))
        self._queue = [entry for entry in self._queue if not self._is_cut(entry)]
        heapq.heapify(self._queue)

    def heal(self) -> None:
        """Restore all broken links."""
        broken = sorted(sorted(pair) for pair in self._broken)
        self._broken = set()
        for first, second in broken:
            self.handle(first, events.PeerConnected(second))
            self.handle(second, events.PeerConnected(first))

    def _is_cut(self, entry: _QueuedEvent) -> bool:
        event = entry.event
        return isinstance(event, events.MessageReceived) and frozenset((entry.target, event.peer)) in self._broken

    def submit(self, index: int, *bundles: SignedBundle, request: int = 1) -> None:
        """Submit bundles to one replica in a single request."""
        self.handle(index, events.ItemsSubmitted(request, tuple(bundle.item_bytes for bundle in bundles)))

    def handle(self, index: int, event: events.Event) -> tuple[out.Effect, ...]:
        """Give an event to a replica, and perform and return its effects. A stopped replica has none."""
        if index not in self.replicas:
            return ()
        effects = self.replicas[index].handle(event, self.now)
        self._perform(index, event, effects)
        return effects

    def run(self, until_ms: int, is_done: Callable[[], bool] = lambda: False) -> None:
        """Process events and timers until `is_done` returns true or the clock reaches `until_ms`."""
        while not is_done():
            timer_ms, timer_index = min(self._list_timers(), default=(until_ms + 1, -1))
            queue_ms = self._queue[0].due_ms if self._queue else until_ms + 1
            if min(timer_ms, queue_ms) > until_ms:
                self.now_ms = until_ms
                return
            self.now_ms = max(self.now_ms, min(timer_ms, queue_ms))
            if queue_ms <= timer_ms:
                queued = heapq.heappop(self._queue)
                if self.replicas.get(queued.target) is queued.replica:
                    self.handle(queued.target, queued.event)
            else:
                self._fire_timer(timer_index)

    def _list_timers(self) -> list[tuple[int, int]]:
        """Return the due time and the index of each replica that has set a timer."""
        timers = []
        for index, replica in sorted(self.replicas.items()):
            due_ms = replica.get_timer()
            if due_ms is not None:
                timers.append((due_ms, index))
        return timers

    def _fire_timer(self, index: int) -> None:
        self.handle(index, events.TimerFired())
        if index in self.replicas:
            due_ms = self.replicas[index].get_timer()
            assert due_ms is None or due_ms > self.now_ms, f"timer of {index} did not advance beyond {self.now_ms}"

    def run_until_drained(self, max_ms: int = 10_000) -> None:
        """Run until the queues of all replicas are empty, and fail if that takes longer than `max_ms` (I11)."""
        self.run(self.now_ms + max_ms, lambda: not self._list_filled_queues())
        assert not self._list_filled_queues(), self._list_filled_queues()

    def _list_filled_queues(self) -> list[str]:
        return [
            f"{name} of replica {index} is {size}"
            for index, replica in self.replicas.items()
            for name, size in select_queue_sizes(replica.get_bounds(self.now)).items()
            if size
        ]

    @property
    def heights(self) -> list[int]:
        """The executed heights of the running replicas."""
        return [self.replicas[index].engine.state.height for index in sorted(self.replicas)]

    def find[E](self, index: int, kind: type[E]) -> list[E]:
        """Return all effects of one type that a replica has produced."""
        effects = (effect for step in self.steps if step.replica == index for effect in step.effects)
        return [effect for effect in effects if isinstance(effect, kind)]

    def _perform(self, index: int, event: events.Event | None, effects: tuple[out.Effect, ...]) -> None:
        self.steps.append(ReplicaStep(index, self.now_ms, event, effects))
        for effect in effects:
            if not self._survives(index):
                return
            self.disks[index].write(effect)
            match effect:
                case out.Send(peer, message):
                    self._carry(index, [peer], message)
                case out.Broadcast(message):
                    self._carry(index, self._list_others(index), message)
                case out.CheckItems(request, items):
                    results = check_items(items, self.genesis.item_rules, self.verifier)
                    self._post(index, 1, events.ItemsChecked(request, results))
                case out.LoadForPeer(peer, SyncRequest(from_height, count) as sync):
                    blocks = self.disks[index].load_blocks(from_height, count)
                    ends = {change.commitment.height: change for change in self.disks[index].epoch_changes}
                    change = ends.get(blocks[-1].header.height) if blocks else None
                    stored = StoredBlocks(blocks, None, epoch_change=change)
                    self._post(index, 1, events.LoadedForPeer(peer, sync, stored))
                case out.LoadForPeer(peer, GetEpochChanges(first) as query):
                    changes = tuple(self.disks[index].epoch_changes[first : first + MAX_EPOCH_CHANGES_PER_RESPONSE])
                    self._post(index, 1, events.LoadedForPeer(peer, query, EpochChanges(changes)))
                case out.LoadForPeer(peer, GetBatches(lane) as fetch):
                    found = Batches(lane, self.disks[index].find_batches(fetch))
                    self._post(index, 1, events.LoadedForPeer(peer, fetch, found))
                case out.Continue():
                    self._post(index, 0, events.Continued())
                case out.PublishExecutorVotes(votes):
                    for other in self._list_others(index):
                        self._post(other, HOP_MS, events.ExecutorVotesReceived(votes))
                case out.PublishItems(items):
                    for other in self._list_others(index):
                        self._post(other, HOP_MS, events.ItemsGossiped(items))
                case _:
                    pass

    def _list_others(self, index: int) -> list[int]:
        return [other for other in sorted(self.replicas) if other != index]

    def _survives(self, index: int) -> bool:
        """Count one effect against `effects_left`, and return whether the replica still runs to perform it."""
        left = self.effects_left.get(index)
        if left is None or index not in self.replicas:
            return index in self.replicas
        if left == 0:
            del self.effects_left[index]
            del self.replicas[index]
            return False
        self.effects_left[index] = left - 1
        return True

    def _carry(self, source: int, targets: Iterable[int], message: PeerMessage) -> None:
        for target in targets:
            is_open = target in self.replicas and frozenset((source, target)) not in self._broken
            if is_open and not self.is_dropped(source, target, message):
                self._post(target, HOP_MS, events.MessageReceived(source, message))

    def _post(self, index: int, delay_ms: int, event: events.Event) -> None:
        self._tickets += 1
        if index in self.replicas:
            queued = _QueuedEvent(self.now_ms + delay_ms, self._tickets, index, self.replicas[index], event)
            heapq.heappush(self._queue, queued)


def get_commitments(engines: Iterable[ExecutionEngine]) -> set[Digest]:
    """Return the distinct digests of the engines' latest commitments."""
    return {engine.state.commitment.digest for engine in engines}


def get_chains(cluster: ReplicaCluster) -> list[list[bytes]]:
    """Return the digests of the finalized blocks on each replica's disk."""
    return [[block.header.digest for block in cluster.disks[index].blocks] for index in sorted(cluster.disks)]


def assert_prefixes(cluster: ReplicaCluster) -> None:
    """Assert that every replica's chain is a prefix of the longest one (I5)."""
    longest = max(get_chains(cluster), key=len)
    assert all(chain == longest[: len(chain)] for chain in get_chains(cluster))


def assert_no_equivocation(cluster: ReplicaCluster) -> None:
    """Assert that no vote log has two digests for one slot, or both nullify and finalize for one view (I9)."""
    for disk in cluster.disks.values():
        signed: dict[tuple[RecordKind, tuple[int, int]], bytes] = {}
        for record in disk.votes:
            slot = (record.kind, (record.epoch, record.number))
            first_digest = signed.setdefault(slot, record.digest)
            assert first_digest == record.digest
        nullified = {number for kind, number in signed if kind is RecordKind.NULLIFY}
        assert not nullified & {number for kind, number in signed if kind is RecordKind.FINALIZE}


def is_executed(cluster: ReplicaCluster, *ids: bytes) -> bool:
    """Return whether every running validator has executed these bundles."""
    for replica in cluster.replicas.values():
        if any(replica.is_pending(item_id) for item_id in ids):
            return False
    for index in cluster.replicas:
        blocks = [effect.block for effect in cluster.find(index, out.StoreExecution)]
        executed = {result.item_id for block in blocks for result in block.results}
        if not executed.issuperset(ids):
            return False
    return True


def is_running_evm(replica: Replica) -> bool:
    """Return whether the replica is in the middle of a block with Ethereum transactions."""
    items = (item for batch in replica._epoch.pipeline._checked for _, item in batch)
    run = replica.engine._run
    return run is not None and run._unflushed_work > 0 and any(isinstance(item, EvmBundle) for item in items)
