"""Run real replicas in virtual time, as if each node had a core of its own.

Each event keeps its node busy for the CPU time that it really took, and a real geth answers after the CPU time that it
has used. The disk and the transport are a model, which takes its timers from the node's code. Keep `Node.serve` and
the outboxes in step with that code. Garbage collection, RPC and the limit on the bytes of gossip are left
out. All times are in seconds.

The simulator's nodes cannot serve here, because its runs must be reproducible, and so never depend on measured time.
"""

import gc
import heapq
import itertools
import statistics
import tempfile
import time
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

import structlog
import trio

from p2p.rate_limit import TokenBucket
from sequencer.node.extensions.execution_clients.block_store import RollupBlockStore
from sequencer.node.extensions.execution_clients.execution_client import ExecutionClient
from sequencer.node.extensions.execution_clients.geth.adapter import GethAdapter
from sequencer.node.extensions.execution_clients.geth.connection import Geth
from sequencer.node.extensions.execution_clients.geth.genesis import (
    compute_first_block_hash,
    get_block_gas_limit,
    make_geth_genesis,
)
from sequencer.node.extensions.execution_clients.geth.process import GethProcess
from sequencer.node.peers import follower_server, gossip
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.crypto.signatures import verify_ed25519
from sequencer.protocol.host import effects, events
from sequencer.protocol.host.execution_api import ExecutionCall, FetchBlocks
from sequencer.protocol.host.peer_messages import PeerMessage, SyncRequest, SyncResponse, encode_message
from sequencer.protocol.host.stored_data import StoreRequest, load_requested
from sequencer.protocol.items.attestation import ExecutorVote
from sequencer.protocol.items.item import check_items
from sequencer.protocol.primitives import Instant
from sequencer.replica.config import ReplicaConfig
from sequencer.replica.executors.verdict_lists import concerns_other_rollups
from sequencer.replica.replica import Replica
from sequencer.replica.sync.recent_chain import RecentChain
from sequencer.replica.sync.servers import make_response
from sequencer.testing.bench.network import VERIFICATIONS_PER_SAMPLE, measure_verify_us
from sequencer.testing.simulation.runtime.store import StoreHarness

SYNC_SECONDS = 0.001
"""The duration of a disk sync."""
SYNC_CPU_SECONDS = 0.000_3
MESSAGE_CPU_SECONDS = 0.000_15
GOSSIP_CPU_SECONDS = 0.000_7
LOAD_REPORT_SECONDS = 0.25
VERIFY_SAMPLES = 20
START_SECONDS = 1.0
"""Calls to geth take no time before this moment, so that its start is not measured."""
SERVED_WRITES = (
    effects.PersistBlock,
    effects.StoreExecution,
    effects.StoreCommitmentCertificate,
    effects.PersistEpochChange,
)
"""No node restarts, so a validator stores only what its peers can ask for."""
MAX_QUEUED_JOBS = 64
"""A node with a longer queue drops gossip, as a real one does when it cannot keep up."""


@dataclass(slots=True)
class Usage:
    """What a node has used since the measurement began."""

    cpu_seconds: float = 0
    """The measured CPU time, without the model's charges for the disk and the transport."""
    busy_seconds: float = 0
    """The same with those charges."""
    geth_seconds: float = 0


@dataclass(frozen=True, slots=True)
class Measurement:
    """What the nodes have used during a period."""

    usages: Sequence[Usage]
    """By the index of the node."""
    verify_us: float
    """V, the mean CPU time of one Ed25519 verification during the period, in microseconds."""


class ModelNetwork:
    """The virtual clock and the nodes."""

    def __init__(
        self,
        genesis: Genesis,
        delay: float,
        observe: Callable[[Node, effects.Effect], None],
        *,
        has_infinite_cpu: bool = False,
    ) -> None:
        """Create a network without nodes.

        `delay` is the one-way time between any two nodes. `observe` sees each effect as it is released. With
        `has_infinite_cpu`, replicas and geth take no time, so that the result does not depend on this machine.
        """
        self.cpu_factor = 0 if has_infinite_cpu else 1
        self.genesis = genesis
        self.delay = delay
        self.observe = observe
        self.now = 0.0
        self.nodes: list[Node] = []
        """The validators come first."""
        self.geth_calls: deque[tuple[Node, ExecutionCall]] = deque()
        self._actions: list[tuple[float, int, Callable[[], object]]] = []
        self._numbers = itertools.count()

    @property
    def validators(self) -> list[Node]:
        return self.nodes[: len(self.genesis.validators)]

    @property
    def instant(self) -> Instant:
        now_ms = int(1_000 * self.now)
        return Instant(now_ms, self.genesis.time_ms + now_ms)

    def add_node(self, config: ReplicaConfig) -> None:
        self.nodes.append(Node(self, len(self.nodes), config))

    def call_at(self, due: float, action: Callable[[], object]) -> None:
        heapq.heappush(self._actions, (max(due, self.now), next(self._numbers), action))

    def call_after(self, delay: float, action: Callable[[], object]) -> None:
        self.call_at(self.now + delay, action)

    def measure(self, start: float, end: float, is_done: Callable[[], bool]) -> Measurement:
        """Run the nodes, and return what they used from `start` to `end`. Call this once, outside `trio.run`.

        After `end`, the nodes keep running until `is_done` returns True.
        """
        gc.collect()
        gc.disable()  # A collection would charge one node for the garbage of all.
        try:
            with tempfile.TemporaryDirectory() as directory:
                return trio.run(self._measure, start, end, is_done, Path(directory))
        finally:
            gc.enable()

    async def _measure(self, start: float, end: float, is_done: Callable[[], bool], directory: Path) -> Measurement:
        # A shared machine's speed varies, so V is sampled throughout the run.
        verify_us: list[float] = []
        for sample in range(VERIFY_SAMPLES):
            due = start + (end - start) * sample / VERIFY_SAMPLES
            self.call_at(due, lambda: verify_us.append(measure_verify_us(VERIFICATIONS_PER_SAMPLE)))
        async with trio.open_nursery() as nursery:
            for node in self.nodes:
                await node.start(nursery, directory)
            await self._run_until(lambda: self.now >= start)
            for node in self.nodes:
                node.usage = Usage()
            await self._run_until(lambda: self.now >= end)
            usages = [replace(node.usage) for node in self.nodes]
            await self._run_until(is_done)
            nursery.cancel_scope.cancel()
        for node in self.nodes:
            node.close()
        return Measurement(usages, statistics.fmean(verify_us))

    async def _run_until(self, is_done: Callable[[], bool]) -> None:
        """Advance the clock until the condition holds."""
        while not is_done():
            self.now, _, action = heapq.heappop(self._actions)
            action()
            while self.geth_calls:
                node, call = self.geth_calls.popleft()
                await node.call_client(call)


class Node:
    """One replica on one core."""

    def __init__(self, network: ModelNetwork, index: int, config: ReplicaConfig) -> None:
        self.index = index
        self.replica = Replica(config)
        self.usage = Usage()
        self.is_validator = config.rollup_node is None
        self.unpaid_seconds = 0.0
        """The model's charges for sending and syncing, which lengthen the next job."""
        self._network = network
        self._store = StoreHarness(network.genesis)
        self._vote_outbox = _make_vote_outbox(network, self)
        self._item_outbox = _make_item_outbox(network, self)
        self._jobs: deque[tuple[events.Event | effects.CheckItems, float]] = deque()
        self._is_busy = False
        self._timer_ms: int | None = None
        self._synced_at = 0.0
        self._recent_chain = RecentChain()
        self._bandwidth = TokenBucket(follower_server.RESPONSE_BYTES_PER_SECOND, follower_server.RESPONSE_BURST_BYTES)
        self._recent_busy_seconds = 0.0
        self._waiting_followers: dict[Node, StoreRequest] = {}

    async def start(self, nursery: trio.Nursery, directory: Path) -> None:
        """Start the replica and, if it needs one, a geth that stores its data under `directory`."""
        self._store.start()
        if self.replica.session is not None:
            await self._start_geth(nursery, directory / str(self.index))
        self._finish_job(self.replica.start(self._network.instant))
        self._report_load()
        for peer in self._network.validators:
            if peer is not self:
                self.post(events.PeerConnected(peer.index))

    def close(self) -> None:
        self._store.close()

    async def _start_geth(self, nursery: trio.Nursery, directory: Path) -> None:
        assert self.replica.config.rollup_node is not None
        rollup = self._network.genesis.get_rollup(self.replica.config.rollup_node.rollup)
        geth_genesis = make_geth_genesis(self._network.genesis, rollup)
        geth = Geth(get_block_gas_limit(rollup))
        first_hash = compute_first_block_hash(geth_genesis)
        process = GethProcess(nursery, directory, geth_genesis, geth, is_archive=False)
        await process.start()
        log = structlog.wrap_logger(structlog.ReturnLogger())
        rules = self._network.genesis.item_rules
        adapter = GethAdapter(geth=geth, rollup=rollup, first_hash=first_hash, get_rules=lambda: rules, process=process)
        self._client = ExecutionClient(adapter, RollupBlockStore(directory.with_suffix(".db"), first_hash), {}, log)
        pid = int((directory / "pid").read_text())
        self._geth_clock = ~pid << 3 | 2  # This is what clock_getcpuclockid returns on Linux.

    async def call_client(self, call: ExecutionCall) -> None:
        """Make a real call, and deliver its result after the CPU time that geth has used."""
        if isinstance(call, FetchBlocks):
            raise RuntimeError("a geth has fallen behind, and the model has no downloads; lower the rate")
        own_start = time.thread_time()
        geth_start = time.clock_gettime(self._geth_clock)
        result = await self._client.perform(call)
        own_seconds = time.thread_time() - own_start
        geth_seconds = time.clock_gettime(self._geth_clock) - geth_start
        assert result is not None
        response = events.ExecutionClientResponded(call, result)
        if self._network.now <= START_SECONDS:
            self.post(response)
            return
        self.usage.cpu_seconds += own_seconds
        self.usage.geth_seconds += geth_seconds
        factor = self._network.cpu_factor
        self._network.call_after(factor * geth_seconds, partial(self.post, response, factor * own_seconds))

    def post(self, event: events.Event, charge: float = 0.0) -> None:
        """Queue an event, whose handling takes `charge` seconds more than the replica needs."""
        self._jobs.append((event, charge))
        if not self._is_busy:
            self._start_job()

    def receive_gossip(self, event: events.Event) -> None:
        if len(self._jobs) < MAX_QUEUED_JOBS:
            self.post(event, GOSSIP_CPU_SECONDS)

    def _start_job(self) -> None:
        self._is_busy = bool(self._jobs)
        if not self._jobs:
            return
        job, charge = self._jobs.popleft()
        start = time.thread_time()
        if isinstance(job, effects.CheckItems):
            rules = self.replica.engine.state.amended_genesis.item_rules
            job = events.ItemsChecked(job.request, check_items(job.items, rules, verify_ed25519))
        produced = self.replica.handle(job, self._network.instant)
        cpu_seconds = time.thread_time() - start
        duration = self._network.cpu_factor * cpu_seconds + charge + self.unpaid_seconds
        self.unpaid_seconds = 0.0
        self.usage.cpu_seconds += cpu_seconds
        self.usage.busy_seconds += duration
        self._recent_busy_seconds += duration
        self._network.call_after(duration, partial(self._finish_job, produced))

    def _finish_job(self, produced: Iterable[effects.Effect]) -> None:
        has_synced = False
        for effect in produced:
            if isinstance(effect, effects.Continue):
                self._jobs.append((events.Continued(), 0))
            elif isinstance(effect, effects.CheckItems):
                self._jobs.append((effect, 0))
            else:
                if type(effect).__name__.startswith("Persist") and not has_synced:
                    has_synced = True
                    self._synced_at = self._network.now + SYNC_SECONDS
                    self.unpaid_seconds += SYNC_CPU_SECONDS
                self._network.call_at(self._synced_at, partial(self._release, effect))
        timer_ms = self.replica.get_timer()
        if timer_ms is not None and (self._timer_ms is None or timer_ms < self._timer_ms):
            self._timer_ms = timer_ms
            self._network.call_at((timer_ms + 0.5) / 1_000, partial(self._fire_timer, timer_ms))
        self._start_job()

    def _fire_timer(self, timer_ms: int) -> None:
        if timer_ms == self._timer_ms:
            self._timer_ms = None
            self.post(events.TimerFired())

    def _report_load(self) -> None:
        percent = min(100, round(100 * self._recent_busy_seconds / LOAD_REPORT_SECONDS))
        self._recent_busy_seconds = 0.0
        self.post(events.LoadMeasured(percent))
        self._network.call_after(LOAD_REPORT_SECONDS, self._report_load)

    def _send(self, peer: Node, message: PeerMessage) -> None:
        network = self._network
        self.unpaid_seconds += MESSAGE_CPU_SECONDS
        if self.is_validator:
            received = events.MessageReceived(self.index, message)
            network.call_after(network.delay, partial(peer.post, received, MESSAGE_CPU_SECONDS))
        elif isinstance(message, StoreRequest):
            network.call_after(network.delay, partial(peer.serve, self, message))

    def serve(self, follower: Node, request: StoreRequest) -> None:
        """Model `FollowerServer`, which holds a request until it has a new block. Only busy executors send one."""
        recent = self._recent_chain.load(request) if isinstance(request, SyncRequest) else None
        response = make_response(recent or load_requested(self._store.opened, request))
        if isinstance(response, SyncResponse) and not response.blocks:
            self._waiting_followers[follower] = request
            return
        now = self._network.now
        self._network.call_after(self._bandwidth.get_delay(now), partial(self._send, follower, response))
        least = follower_server.MIN_MEMORY_RESPONSE_COST_BYTES if recent else follower_server.MIN_RESPONSE_COST_BYTES
        self._bandwidth.charge(max(len(encode_message(response)), least), now)

    def _release(self, effect: effects.Effect) -> None:
        network = self._network
        network.observe(self, effect)
        if self.is_validator and isinstance(effect, SERVED_WRITES):
            self._store.opened.perform([effect])
        match effect:
            case effects.Send(peer, message):
                self._send(network.validators[peer], message)
            case effects.Broadcast(message):
                for validator in network.validators:
                    if validator is not self:
                        self._send(validator, message)
            case effects.PersistBlock(block):
                self._recent_chain.on_persisted(block)
            case effects.StoreCommitmentCertificate(certificate):
                self._recent_chain.certificate = certificate
            case effects.StoreExecution(executed):
                self._recent_chain.on_executed(executed)
                for follower in list(self._waiting_followers):
                    self.serve(follower, self._waiting_followers.pop(follower))
            case effects.LoadForPeer(peer, request):
                self.post(events.LoadedForPeer(peer, request, load_requested(self._store.opened, request)))
            case effects.PublishExecutorVotes(votes):
                self._vote_outbox.publish(votes)
            case effects.PublishItems(items) if not self.is_validator:
                self._item_outbox.publish(items)
            case effects.CallExecutionClient(call):
                network.geth_calls.append((self, call))
            case effects.BanPeer() | effects.RaiseAlarm():
                raise RuntimeError(f"node {self.index} reports {effect}")
            case _:
                pass


class Outbox[EntryT]:
    """Models how an executor collects what it publishes on one gossip topic, and sends it in paced batches."""

    def __init__(
        self, network: ModelNetwork, interval_seconds: float, send: Callable[[tuple[EntryT, ...]], None]
    ) -> None:
        self._network = network
        self._interval_seconds = interval_seconds
        self._send = send
        self._entries: list[EntryT] = []
        self._pace = TokenBucket(1, gossip.BURST_SECONDS)

    def publish(self, entries: Sequence[EntryT]) -> None:
        if not self._entries:
            self._network.call_after(self._pace.get_delay(self._network.now), self._flush)
        self._entries += entries

    def _flush(self) -> None:
        batch = tuple(self._entries)
        self._entries = []
        self._pace.charge(self._interval_seconds, self._network.now)
        self._send(batch)


def _make_vote_outbox(network: ModelNetwork, sender: Node) -> Outbox[ExecutorVote]:
    """Return the outbox for an executor's votes. Other executors hear them through a validator."""

    def send(votes: tuple[ExecutorVote, ...]) -> None:
        event = events.ExecutorVotesReceived(votes)
        sender.unpaid_seconds += GOSSIP_CPU_SECONDS
        is_for_executors = any(concerns_other_rollups(vote.attestation) for vote in votes)
        for node in network.nodes if is_for_executors else network.validators:
            if node is not sender:
                delay = network.delay if node.is_validator else 2 * network.delay + GOSSIP_CPU_SECONDS
                network.call_after(delay, partial(node.receive_gossip, event))

    return Outbox(network, gossip.INTERVAL_SECONDS["verdicts"], send)


def _make_item_outbox(network: ModelNetwork, sender: Node) -> Outbox[bytes]:
    """Return the outbox for the transactions of an executor's clients, which go to the validators."""

    def send(items: tuple[bytes, ...]) -> None:
        event = events.ItemsGossiped(items)
        sender.unpaid_seconds += GOSSIP_CPU_SECONDS
        for validator in network.validators:
            network.call_after(network.delay, partial(validator.receive_gossip, event))

    return Outbox(network, gossip.INTERVAL_SECONDS["items"], send)
