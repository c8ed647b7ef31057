"""Delay the replica's effects until the writes that precede them are complete (D2).

This ensures that a vote is on disk before it is sent. While a worker thread writes one group of effects, the driver
keeps submitting new ones. These form the next group and share its fsync. After a failed write, no effect is released.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

import trio
from prometheus_client import CollectorRegistry, Histogram

from sequencer.store.interface import Store, StoreEffect
from sequencer.types.effects import Effect

MAX_PENDING_EFFECTS = 4_096
"""The backlog at which the driver pauses the replica."""

DURATION_BUCKETS = (0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5)
"""Histogram buckets, in seconds, for work that delays a vote."""


class GroupCommit:
    """Writes store effects in groups, and calls `release` for every effect in submission order."""

    def __init__(self, store: Store, release: Callable[[Effect], None], registry: CollectorRegistry) -> None:
        self.waits = 0
        """The number of times that the backlog paused the replica."""
        self._write_seconds = Histogram(
            "sequencer_store_write_seconds",
            "Time to write and sync one group of effects.",
            registry=registry,
            buckets=DURATION_BUCKETS,
        )
        self._store = store
        self._release = release
        self._waiting: list[Effect] = []
        self._is_writing = False
        self._changed = trio.lowlevel.ParkingLot()
        self._drained = trio.lowlevel.ParkingLot()
        self.limiter = trio.CapacityLimiter(1)
        """Must be held by any thread that calls `Store.perform` or `Store.load`."""

    def submit(self, effects: Iterable[Effect]) -> None:
        """Queue effects. An effect with no write ahead of it is released immediately."""
        for effect in effects:
            if self._waiting or self._is_writing or isinstance(effect, StoreEffect):
                self._waiting.append(effect)
            else:
                self._release(effect)
        if self._waiting:
            self._changed.unpark()

    async def wait_for_capacity(self) -> None:
        """Wait until the backlog is below its limit. This is always a trio checkpoint."""
        await trio.lowlevel.checkpoint()
        while len(self._waiting) >= MAX_PENDING_EFFECTS:
            self.waits += 1
            await self._drained.park()

    async def run(self) -> None:
        """Write and release effects until cancelled. Raises `StoreError` if a write fails."""
        while True:
            while not self._waiting:
                await self._changed.park()
            group, self._waiting = self._waiting, []
            self._is_writing = True
            await self._write([effect for effect in group if isinstance(effect, StoreEffect)])
            for effect in group:
                self._release(effect)
            self._is_writing = False
            self._drained.unpark_all()

    async def _write(self, effects: list[StoreEffect]) -> None:
        if not effects:
            return
        with self._write_seconds.time():
            await trio.to_thread.run_sync(self._store.perform, effects, limiter=self.limiter)
