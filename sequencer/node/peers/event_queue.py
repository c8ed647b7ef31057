"""The queue of events that wait for the replica. The network and the RPC server fill it, and the driver drains it.

Consensus messages overtake batches, which overtake new transactions. Events of one priority keep their order.
"""

from __future__ import annotations

import enum
from collections import deque
from itertools import count
from typing import NamedTuple

import trio

from sequencer.protocol.host.events import (
    Event,
    ItemsGossiped,
    ItemsSubmitted,
    PeerConnected,
    PeerDisconnected,
    estimate_bulk_bytes,
)

MAX_QUEUED_EVENTS = 256
"""The number of events of one priority at which their producers must wait."""
MAX_QUEUED_EVENT_BYTES = 16 << 20
"""The same for the size of their payloads."""
OLDEST_FIRST_INTERVAL = 8
"""One in this many events is taken in arrival order, so that a flood of votes cannot starve the other events."""


class _Priority(enum.IntEnum):
    CONTROL = 0
    DATA = 1
    ADMISSION = 2


class _Queued(NamedTuple):
    arrival: int
    size: int
    event: Event


def _classify(event: Event) -> tuple[_Priority, int]:
    """Return an event's priority and an upper bound on its bulk payload in bytes."""
    size = estimate_bulk_bytes(event)
    if isinstance(event, ItemsSubmitted | ItemsGossiped):
        return _Priority.ADMISSION, size
    return _Priority.DATA if size else _Priority.CONTROL, size


class EventQueue:
    """A priority queue with many producers and one consumer."""

    def __init__(self) -> None:
        self.waits = 0
        """The number of times that a producer waited for capacity."""
        self._queues: list[deque[_Queued]] = [deque() for _ in _Priority]
        self._bytes = [0 for _ in _Priority]
        self._arrivals = count()
        self._pops = count(1)
        self._consumer = trio.lowlevel.ParkingLot()
        self._producers = trio.lowlevel.ParkingLot()

    def __len__(self) -> int:
        return sum(map(len, self._queues))

    def has_capacity(self, *, is_bulk: bool) -> bool:
        """Return whether the network may deliver a message. Batches pause only bulk streams, and transactions none."""
        return not (self._is_full(_Priority.CONTROL) or (is_bulk and self._is_full(_Priority.DATA)))

    def _is_full(self, priority: _Priority) -> bool:
        return len(self._queues[priority]) >= MAX_QUEUED_EVENTS or self._bytes[priority] >= MAX_QUEUED_EVENT_BYTES

    def put_nowait(self, event: Event) -> None:
        """Queue an event even if the queue is full, except that excess gossip is dropped."""
        priority, size = _classify(event)
        if isinstance(event, ItemsGossiped) and self._is_full(priority):
            return
        self._queues[priority].append(_Queued(next(self._arrivals), size, event))
        self._bytes[priority] += size
        self._consumer.unpark()

    async def wait_for_capacity(self, *, is_bulk: bool) -> None:
        while not self.has_capacity(is_bulk=is_bulk):
            self.waits += 1
            await self._producers.park()

    def pop(self) -> Event | None:
        """Return the next event, or None if there is none."""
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
