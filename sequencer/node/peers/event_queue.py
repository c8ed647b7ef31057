"""The queue of events that wait for the replica. The network and the RPC server fill it, and the driver drains it.

Consensus messages overtake batches, which overtake new transactions. Events of one priority keep their order. The
replica handles an event without a pause, so a large request or gossip message is queued as several events.

For example, a client's transactions, a peer's batch and a vote arrive in this order. The replica normally gets the vote
first, then the batch, and then the transactions. While several priorities are waiting, every eighth event is simply the
oldest one, so that none of them starves.
"""

import enum
from collections import deque
from collections.abc import Sequence
from dataclasses import replace
from itertools import count
from typing import NamedTuple

import trio

from sequencer.node.limits import get_limit
from sequencer.protocol.host.events import (
    Event,
    ExecutorVotesReceived,
    ItemsGossiped,
    ItemsSubmitted,
    PeerConnected,
    PeerDisconnected,
    count_queued_bytes,
    estimate_bulk_bytes,
)

MAX_QUEUED_EVENTS = 256
"""The number of events of one priority at which their producers must wait."""
MAX_QUEUED_EVENT_BYTES = 16 << 20
"""The total size of the events of one priority at which their producers must wait."""
OLDEST_FIRST_INTERVAL = 8
"""One in this many events is taken in arrival order, so that a flood of votes cannot starve the other events."""
MAX_ENTRIES_PER_EVENT = 100
"""The replica takes about 10 ms to admit this many transactions or executor votes."""


class _Priority(enum.IntEnum):
    CONTROL = 0
    DATA = 1
    ADMISSION = 2


class _Queued(NamedTuple):
    arrival: int
    size: int
    event: Event


def _classify(event: Event) -> tuple[_Priority, int]:
    """Return an event's priority and its size in bytes."""
    size = count_queued_bytes(event)
    if isinstance(event, ItemsSubmitted | ItemsGossiped):
        return _Priority.ADMISSION, size
    if estimate_bulk_bytes(event):
        return _Priority.DATA, size
    return _Priority.CONTROL, size


def _get_entries_per_event() -> int:
    return get_limit("entries_per_event", MAX_ENTRIES_PER_EVENT)


def divide_entries[T](entries: Sequence[T]) -> list[tuple[T, ...]]:
    """Divide transactions or votes into consecutive parts, each of which is small enough for one event."""
    size = _get_entries_per_event()
    return [tuple(entries[start : start + size]) for start in range(0, len(entries), size)]


def _divide_gossip(event: Event) -> Sequence[Event]:
    """Return the parts of a large gossip message, or else the event itself."""
    match event:
        case ItemsGossiped(items, checked) if len(items) > _get_entries_per_event():
            return [
                ItemsGossiped(part, {item: checked[item] for item in part if item in checked})
                for part in divide_entries(items)
            ]
        case ExecutorVotesReceived(votes) if len(votes) > _get_entries_per_event():
            return [replace(event, votes=part) for part in divide_entries(votes)]
        case _:
            return (event,)


class EventQueue:
    """A priority queue with many producers and one consumer."""

    def __init__(self) -> None:
        self.waits = 0
        """The number of times that a producer waited for capacity."""
        self._max_events = get_limit("queued_events", MAX_QUEUED_EVENTS)
        self._queues: list[deque[_Queued]] = [deque() for _ in _Priority]
        self._bytes = [0 for _ in _Priority]
        self._arrivals = count()
        self._pops = count(1)
        self._consumer = trio.lowlevel.ParkingLot()
        self._producers = trio.lowlevel.ParkingLot()

    def get_queue_sizes(self) -> dict[str, int]:
        """Return the counts that are zero while the node owes nothing, by name."""
        needless_waits = len(self._producers) if self.has_capacity(is_bulk=True) else 0
        return {"events": len(self), "event_bytes": sum(map(abs, self._bytes)), "event_waiter_miscount": needless_waits}

    def __len__(self) -> int:
        return sum(map(len, self._queues))

    def has_capacity(self, *, is_bulk: bool) -> bool:
        """Return whether the network may deliver another message.

        Too many queued consensus messages pause all streams, and too many batches pause only the bulk streams. Queued
        transactions pause no stream.
        """
        if self._is_full(_Priority.CONTROL):
            return False
        return not (is_bulk and self._is_full(_Priority.DATA))

    def _is_full(self, priority: _Priority) -> bool:
        return len(self._queues[priority]) >= self._max_events or self._bytes[priority] >= MAX_QUEUED_EVENT_BYTES

    def put_nowait(self, event: Event) -> None:
        """Queue an event even if the queue is full, except that excess gossip is dropped."""
        if isinstance(event, ItemsGossiped) and self._is_full(_Priority.ADMISSION):
            return
        for part in _divide_gossip(event):
            priority, size = _classify(part)
            self._queues[priority].append(_Queued(next(self._arrivals), size, part))
            self._bytes[priority] += size
        self._consumer.unpark()

    async def wait_for_capacity(self, *, is_bulk: bool) -> None:
        while not self.has_capacity(is_bulk=is_bulk):
            self.waits += 1
            await self._producers.park()

    def pop(self) -> Event | None:
        """Remove and return the next event, or return None if there is none."""
        waiting = [priority for priority, queue in enumerate(self._queues) if queue]
        if not waiting:
            return None
        chosen = waiting[0]
        # A connection event overtakes nothing, or old messages would seem to belong to the next connection.
        is_barrier = isinstance(self._queues[chosen][0].event, (PeerConnected, PeerDisconnected))
        if len(waiting) > 1 and (is_barrier or next(self._pops) % OLDEST_FIRST_INTERVAL == 0):
            chosen = min(waiting, key=lambda priority: self._queues[priority][0].arrival)
        was_full = self._is_full(_Priority(chosen))
        _, size, event = self._queues[chosen].popleft()
        self._bytes[chosen] -= size
        if was_full:
            self._producers.unpark_all()
        return event

    def wake(self) -> None:
        """End the consumer's current `wait`, because it has other work."""
        self._consumer.unpark()

    async def wait(self) -> None:
        """Wait until an event is queued or `wake` is called."""
        if not any(self._queues):
            await self._consumer.park()
