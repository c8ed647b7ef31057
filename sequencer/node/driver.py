"""Drive one replica: hand it events one by one, perform its effects in order.

Promises (the duties of a replica's caller): `handle` is called from one task only; what follows
a Persist leaves only once that is durable; every request is answered by an event; a timer is
never early. A turn handles at most 64 events or 10 ms, then other tasks run.

Run work in a thread that nobody waits for once it is cancelled: only for work without effects.

Queue the events that wait for the replica, in the order of their arrival.

Promises: what comes from outside waits at the door while 256 events are queued, so its
source slows down and nothing is lost; answers to the replica's own requests always
enter, for it bounds them by asking.

Read the clocks of this machine; the core knows no other time than what is read here.
"""

from __future__ import annotations

import time
from collections import Counter, deque
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Protocol, TypeAlias, TypeVar

import trio

from sequencer.crypto.signatures import Verifier
from sequencer.node.group_commit import GroupCommit
from sequencer.store.interface import Store
from sequencer.types.attestation import ExecutorVote
from sequencer.types.commitment import Commitment
from sequencer.types.effects import (
    BanPeer,
    Broadcast,
    CheckItems,
    Continue,
    Effect,
    InstallSnapshot,
    LoadBatches,
    LoadBlocks,
    LoadSnapshot,
    LoadSnapshotChunk,
    PublishExecutorVotes,
    PublishItems,
    RaiseAlarm,
    RespondToSubmission,
    SaveSnapshot,
    Send,
    StoreCommitmentCertificate,
    StoreEvidence,
    StoreExecution,
    SubmissionResult,
)
from sequencer.types.events import (
    Continued,
    Event,
    ItemsChecked,
    ItemsSubmitted,
    SnapshotInstalled,
    TimerFired,
)
from sequencer.types.evidence import Evidence
from sequencer.types.executed import ExecutedBlock
from sequencer.types.genesis import ItemRules
from sequencer.types.item import CheckedItem, check_items
from sequencer.types.peer_messages import PeerMessage
from sequencer.types.primitives import Instant, ValidatorIndex

_ROUNDING_SECONDS = 0.000_5
"""A timer is waited for this much longer, so that the rounded clock has reached it."""


class Clock(Protocol):
    """Gives the time of an event."""

    def get_now(self) -> Instant: ...


class SystemClock:
    """Trio's monotonic clock, so that tests may use a simulated one, and the system's wall clock."""

    def get_now(self) -> Instant:
        """Return what the clocks show."""
        return Instant(int(trio.current_time() * 1000), time.time_ns() // 1_000_000)


def compute_deadline(mono_ms: int) -> float:
    """Return the time of trio's clock at which a timer has come."""
    return mono_ms / 1000 + _ROUNDING_SECONDS


MAX_INBOX_EVENTS = 256
"""Queued events at which sources outside must wait; the network's own bounded queues stand behind."""


class Inbox:
    """Many tasks put, one takes."""

    def __init__(self) -> None:
        self.waits = 0
        """How often a source had to wait for room."""
        self._events: deque[Event] = deque()
        self._consumer = trio.lowlevel.ParkingLot()
        self._producers = trio.lowlevel.ParkingLot()

    def __len__(self) -> int:
        return len(self._events)

    def put_nowait(self, event: Event) -> None:
        """Queue the answer to one of the replica's own requests."""
        self._events.append(event)
        self._consumer.unpark()

    async def put(self, event: Event) -> None:
        """Queue an event from outside, when there is room."""
        while len(self._events) >= MAX_INBOX_EVENTS:
            self.waits += 1
            await self._producers.park()
        self.put_nowait(event)

    def pop(self) -> Event | None:
        """Return the oldest event, or None if there is none."""
        if not self._events:
            return None
        event = self._events.popleft()
        if len(self._events) < MAX_INBOX_EVENTS:
            self._producers.unpark()
        return event

    async def wait(self, deadline: float) -> None:
        """Return when an event is queued or trio's clock shows `deadline`; one task only."""
        with trio.move_on_at(deadline):
            while not self._events:
                await self._consumer.park()


_T = TypeVar("_T")


async def run_abandonable(work: Callable[[], _T], limiter: trio.CapacityLimiter | None = None) -> _T:
    """Return what `work` returns; when cancelled, return at once and forget it."""
    return await trio.to_thread.run_sync(work, abandon_on_cancel=True, limiter=limiter)  # type: ignore[call-arg]  # the stubs that libp2p brings are older than trio


MAX_TURN_EVENTS = 64
"""Events of one turn."""
MAX_TURN_MS = 10
"""A turn takes no further event after this long."""
CHECK_CHUNK_ITEMS = 256
"""Items whose signatures one call of a worker thread checks: about 15 ms."""
CHECK_THREADS = 2
"""Worker threads that check signatures."""
LOAD_THREADS = 1
"""Worker threads that read blocks for peers."""
MAX_PENDING_SUBMISSIONS = 512
"""Submissions of clients that may wait for their answer."""

LoadEffect: TypeAlias = LoadBlocks | LoadBatches | LoadSnapshot | LoadSnapshotChunk
"""What is read beside the loop, for peers."""


class Core(Protocol):
    """What the driver needs of a replica."""

    def start(self, now: Instant) -> tuple[Effect, ...]: ...

    def handle(self, event: Event, now: Instant) -> tuple[Effect, ...]: ...

    def get_timer(self) -> int | None: ...


class EffectSink(Protocol):
    """Where effects go that leave the node or are told to people; none of the calls blocks."""

    def send(self, peer: ValidatorIndex, message: PeerMessage) -> None: ...

    def broadcast(self, message: PeerMessage) -> None: ...

    def ban(self, peer: ValidatorIndex, reason: str) -> None: ...

    def publish(self, items: Sequence[bytes]) -> None: ...

    def publish_votes(self, votes: Sequence[ExecutorVote]) -> None: ...

    def on_executed(self, block: ExecutedBlock) -> None: ...

    def on_certified(self, height: int) -> None: ...

    def on_evidence(self, evidence: Evidence) -> None: ...

    def on_installed(self, commitment: Commitment) -> None: ...

    def on_alarm(self, reason: str) -> None: ...


class TooManyRequests(Exception):
    """More submissions wait than the node answers at once."""


class Driver:
    """Owns the replica while it runs."""

    def __init__(
        self, core: Core, store: Store, outside: EffectSink, clock: Clock, rules: ItemRules, verifier: Verifier
    ) -> None:
        self.inbox = Inbox()
        """Where the network's events enter."""
        self.group_commit = GroupCommit(store, self._release)
        self.counters: Counter[str] = Counter()
        self._core = core
        self._store = store
        self._sink = outside
        self._clock = clock
        self._rules = rules
        self._verifier = verifier
        self._pending: dict[int, trio.Event] = {}
        self._submissions: dict[int, tuple[SubmissionResult, ...]] = {}
        self._last_request = 0
        self._check_limiter = trio.CapacityLimiter(CHECK_THREADS)
        self._load_limiter = trio.CapacityLimiter(LOAD_THREADS)
        self._snapshot_limiter = trio.CapacityLimiter(1)
        self._nursery: trio.Nursery | None = None

    async def run(self) -> None:
        """Run until cancelled; raises `StoreError` or `InvariantViolation` when the node must stop."""
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            nursery.start_soon(self.group_commit.run)
            nursery.start_soon(self._drive)

    async def _drive(self) -> None:
        self._dispatch(self._core.start(self._clock.get_now()))
        while True:
            await self.inbox.wait(self._get_deadline())
            self._run_turn()
            await self.group_commit.wait_for_capacity()

    def _get_deadline(self) -> float:
        timer = self._core.get_timer()
        return float("inf") if timer is None else compute_deadline(timer)

    def _run_turn(self) -> None:
        """Handle what waits, within the bounds of a turn, then fire the timer if its time has come.

        In this order, for a busy node must not give a leader up whose proposal it has and has not looked at.
        """
        started = now = self._clock.get_now()
        effects: list[Effect] = []
        for _ in range(MAX_TURN_EVENTS):
            event = self.inbox.pop()
            if event is None:
                break
            effects.extend(self._core.handle(event, now))
            now = self._clock.get_now()
            if now.mono_ms - started.mono_ms >= MAX_TURN_MS:
                break
        timer = self._core.get_timer()
        if timer is not None and timer <= now.mono_ms:
            effects.extend(self._core.handle(TimerFired(), now))
        self.counters["turns"] += 1
        self._dispatch(effects)

    def _dispatch(self, effects: Sequence[Effect]) -> None:
        """Start at once what stays inside the node; the rest waits for the store where it must."""
        outgoing = []
        for effect in effects:
            match effect:
                case Continue():
                    self.inbox.put_nowait(Continued())
                case CheckItems(request, items):
                    self._start(self._check, request, items)
                case _:
                    outgoing.append(effect)
        self.group_commit.submit(outgoing)

    def _release(self, effect: Effect) -> None:
        """Perform an effect whose predecessors are durable."""
        match effect:
            case Send(peer, message):
                self._sink.send(peer, message)
            case Broadcast(message):
                self._sink.broadcast(message)
            case PublishItems(items):
                self._sink.publish(items)
            case PublishExecutorVotes(votes):
                self._sink.publish_votes(votes)
            case RespondToSubmission(request, submissions):
                self._respond(request, submissions)
            case LoadBlocks() | LoadBatches() | LoadSnapshot() | LoadSnapshotChunk():
                self._start(self._load, effect)
            case InstallSnapshot(claim):
                self._sink.on_installed(claim.commitment)
                self._start(self._recover)
            case SaveSnapshot():
                self._start(self._save, effect)
            case StoreExecution(block):
                self._sink.on_executed(block)
            case StoreCommitmentCertificate(certificate):
                self._sink.on_certified(certificate.height)
            case StoreEvidence(evidence):
                self._sink.on_evidence(evidence)
            case BanPeer(peer, reason):
                self._sink.ban(peer, reason)
            case RaiseAlarm(reason):
                self._sink.on_alarm(reason)

    def _start(self, work: Callable[..., Awaitable[None]], *arguments: object) -> None:
        assert self._nursery is not None
        self._nursery.start_soon(work, *arguments)

    async def _check(self, request: int, items: tuple[bytes, ...]) -> None:
        """Check signatures in worker threads, chunk by chunk."""
        results: list[CheckedItem] = []
        for start in range(0, len(items), CHECK_CHUNK_ITEMS):
            work = partial(check_items, items[start : start + CHECK_CHUNK_ITEMS], self._rules, self._verifier)
            results.extend(await run_abandonable(work, self._check_limiter))
        self.inbox.put_nowait(ItemsChecked(request, tuple(results)))

    async def _load(self, effect: LoadEffect) -> None:
        work = partial(self._read, effect)
        self.inbox.put_nowait(await trio.to_thread.run_sync(work, limiter=self._load_limiter))

    def _read(self, effect: LoadEffect) -> Event:
        match effect:
            case LoadBlocks(request, from_height, count):
                return self._store.load_blocks(request, from_height, count)
            case LoadBatches():
                return self._store.load_batches(effect)
            case LoadSnapshot():
                return self._store.load_snapshot(effect)
            case LoadSnapshotChunk():
                return self._store.load_snapshot_chunk(effect)

    async def _recover(self) -> None:
        """Read back what the store holds, now that a snapshot from peers is in it. # R2"""
        recovery = await trio.to_thread.run_sync(self._store.load, limiter=self.group_commit.limiter)
        self.inbox.put_nowait(SnapshotInstalled(recovery))

    async def _save(self, effect: SaveSnapshot) -> None:
        # Not in the store's thread: a large snapshot must not delay a vote.
        await trio.to_thread.run_sync(self._store.save_snapshot, effect, limiter=self._snapshot_limiter)

    async def submit(self, items: Sequence[bytes]) -> tuple[SubmissionResult, ...]:
        """Hand in a client's items; returns one submission per item. Raises `TooManyRequests`."""
        if len(self._pending) >= MAX_PENDING_SUBMISSIONS:
            self.counters["submissions_rejected"] += 1
            raise TooManyRequests
        self._last_request += 1
        request, done = self._last_request, trio.Event()
        self._pending[request] = done
        try:
            await self.inbox.put(ItemsSubmitted(request, tuple(items)))
            await done.wait()
            return self._submissions[request]
        finally:
            del self._pending[request]
            self._submissions.pop(request, None)

    def _respond(self, request: int, submissions: tuple[SubmissionResult, ...]) -> None:
        if request not in self._pending:
            self.counters["answers_unwanted"] += 1  # the client went away
            return
        self._submissions[request] = submissions
        self._pending[request].set()
