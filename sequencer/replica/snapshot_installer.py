"""Check a fetched snapshot against the certified roots and hand it to the store; hold events back meanwhile. # R2

Promises: nothing of a snapshot is kept before the whole of it hashes to the certified commitment; between its
hand-over and the store's answer the replica changes nothing, so what it then stands on is exactly what
is durable. At most 1,024 messages wait, and the HELLO of each connection; further ones are dropped and counted.
"""

from __future__ import annotations

from collections import deque

from sequencer.errors import StoreError
from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.execution.engine.snapshot_verification import verify_snapshot
from sequencer.sync.state_sync import FetchedSnapshot
from sequencer.types.effects import InstallSnapshot
from sequencer.types.events import (
    Event,
    ExecutorVotesReceived,
    ItemsGossiped,
    MessageReceived,
    PeerDisconnected,
    TimerFired,
)
from sequencer.types.genesis import Genesis
from sequencer.types.peer_messages import Hello
from sequencer.types.primitives import ValidatorIndex

MAX_DEFERRED_MESSAGES = 1_024
"""Messages from outside that wait while a snapshot is being made durable."""


class SnapshotInstaller:
    """One snapshot between its last chunk and the store's word that it is durable."""

    def __init__(self) -> None:
        self.engine: ExecutionEngine | None = None
        """The state that was checked; None while none is being made durable."""
        self.events_dropped = 0
        """For the statistics."""
        self.deferred_messages = 0
        """Messages and gossip from outside among the events that wait."""
        self._greeted: set[ValidatorIndex] = set()
        """Peers whose HELLO waits; it comes once per connection, and without it they are pushed nothing."""
        self._waiting: deque[Event] = deque()

    @property
    def is_running(self) -> bool:
        """Tell whether events must wait."""
        return self.engine is not None

    def begin(self, fetched: FetchedSnapshot, genesis: Genesis) -> InstallSnapshot:
        """Check the whole snapshot; raises `StoreError` saying what is wrong with it."""
        verify_snapshot(fetched.data, fetched.manifest.commitment)
        executor = ExecutionEngine.restore(genesis, fetched.data, fetched.manifest.header)
        if executor.take_snapshot() != fetched.data:  # else who offers the right bytes would be called a liar
            raise StoreError(
                f"snapshot of height {fetched.manifest.height}: the right state in other than the one form"
            )
        self.engine = executor
        return InstallSnapshot(fetched.manifest, fetched.data)

    def defer(self, event: Event) -> None:
        """Let an event wait. Answers to own requests and the coming, greeting and going of peers always find room."""
        if isinstance(event, TimerFired):
            return
        if isinstance(event, PeerDisconnected):
            self._greeted.discard(event.peer)
        if isinstance(event, MessageReceived) and isinstance(event.message, Hello) and event.peer not in self._greeted:
            self._greeted.add(event.peer)
        elif isinstance(event, MessageReceived | ItemsGossiped | ExecutorVotesReceived):
            if self.deferred_messages >= MAX_DEFERRED_MESSAGES:
                self.events_dropped += 1
                return
            self.deferred_messages += 1
        self._waiting.append(event)

    def end(self) -> tuple[ExecutionEngine | None, tuple[Event, ...]]:
        """Return the checked state and the events that waited, in order, once."""
        executor, self.engine = self.engine, None
        waiting, self.deferred_messages = tuple(self._waiting), 0
        self._waiting.clear()
        self._greeted.clear()
        return executor, waiting
