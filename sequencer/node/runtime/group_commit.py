"""Write the groups of an `EffectQueue` under trio, and release the effects that have waited for them (D2).

While the writer thread writes one group of effects, the driver keeps submitting new ones. These form the next group and
share its syncs. After a failed write, no effect is released. The transaction journals report their failures here too,
so the first failure anywhere ends all acknowledgements and stops the node.

The thread is fed through a queue, because `trio.to_thread.run_sync` takes several scheduler rounds per call, and each
round can contain bulk work. Even so, handing a group over and back takes longer than a sync on a fast disk. While the
disk is fast and the thread is idle, the event loop therefore writes small groups itself.
"""

import threading
import time
from collections import deque
from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager
from queue import SimpleQueue

import trio
from prometheus_client import CollectorRegistry, Histogram

from sequencer.node.limits import get_limit
from sequencer.node.runtime.effect_queue import MAX_DEFERRED_BYTES, EffectQueue
from sequencer.node.store.interface import Store, StoreEffect
from sequencer.protocol.errors import StoreError
from sequencer.protocol.host.effects import (
    Effect,
    InstallSnapshot,
    PersistClaims,
    StoreStateNodes,
)

MAX_PENDING_EFFECTS = 4_096
MAX_PENDING_BYTES = 64 << 20
"""The size of the queue, in effects or in bytes of batches and tree nodes, at which the driver pauses the replica."""
FAST_WRITE_SECONDS = 0.001
SLOW_WRITE_SECONDS = 0.05
RECENT_WRITES = 16
"""A disk is fast if one of this many latest writes was fast and none was slow. Others may have waited for a core."""
FAILURE_GRACE_SECONDS = 0.25
"""After a disk failure the node stays up this long, so that the clients that wait get an error response."""

DURATION_BUCKETS = (0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5)
"""Histogram buckets, in seconds, for work that delays a vote."""


class GroupCommit:
    """Writes store effects in groups, and calls `release` for every effect in submission order."""

    def __init__(
        self,
        store: Store,
        release: Callable[[Effect], None],
        registry: CollectorRegistry,
        coalesce: Callable[[], AbstractContextManager[None]],
        *,
        has_thread: bool,
    ) -> None:
        """Create the writer for a store.

        Effects that become due together are released within one `coalesce` context, so they share socket writes.
        Without `has_thread`, trio's worker threads write all groups, which virtual time needs.
        """
        self._has_thread = has_thread
        self.waits = 0
        """The number of times that a full queue paused the replica."""
        self._write_seconds = Histogram(
            "sequencer_store_write_seconds",
            "Time to write and sync one group of effects.",
            registry=registry,
            buckets=DURATION_BUCKETS,
        )
        self._store = store
        self._release = release
        self._coalesce = coalesce
        self._effects = EffectQueue()
        self._max_effects = get_limit("pending_effects", MAX_PENDING_EFFECTS)
        self._recent_seconds = deque([SLOW_WRITE_SECONDS] * RECENT_WRITES, RECENT_WRITES)
        self._queue: SimpleQueue[list[StoreEffect]] = SimpleQueue()
        self._writer_task = trio.lowlevel.ParkingLot()
        self._drained = trio.lowlevel.ParkingLot()
        self._stopped = trio.Event()
        self._failure: BaseException | None = None
        self._completed_writes = 0

    def submit(self, effects: Iterable[Effect]) -> None:
        """Queue effects. An effect with no write ahead of it is released immediately. `run` raises any failure."""
        if self._failure is None:
            self._release_all(self._effects.submit(effects))
            self._start_writes()

    def _start_writes(self, *, with_deferred: bool = False) -> None:
        is_idle = not self._effects.writes_in_progress
        if group := self._effects.take_group(with_deferred=with_deferred):
            if is_idle and self._may_write_inline(group):
                self._write_inline(group)
            else:
                self._queue.put(group)
                self._writer_task.unpark()

    def _may_write_inline(self, group: list[StoreEffect]) -> bool:
        if self._effects.payload_bytes > MAX_DEFERRED_BYTES or self._stopped.is_set() or not self._has_thread:
            return False
        if any(isinstance(effect, (InstallSnapshot, PersistClaims, StoreStateNodes)) for effect in group):
            return False  # Their duration depends on the size of the state.
        return min(self._recent_seconds) < FAST_WRITE_SECONDS and max(self._recent_seconds) < SLOW_WRITE_SECONDS

    def _write_inline(self, group: list[StoreEffect]) -> None:
        try:
            seconds = self._write(group)
        except Exception as error:  # noqa: BLE001  # `run` raises it, as it does for the thread.
            self.fail(error)
        else:
            self._on_written(len(group), seconds)

    def _write(self, group: list[StoreEffect]) -> float:
        """Write a group and return the seconds that this took."""
        started = time.perf_counter()
        self._store.perform(group)
        return time.perf_counter() - started

    async def wait_for_capacity(self) -> None:
        """Wait until the queued effects are below their limits. If they already are, no other task runs meanwhile."""
        while len(self._effects) >= self._max_effects or self._effects.payload_bytes >= MAX_PENDING_BYTES:
            self.waits += 1
            await self._drained.park()
        if self._failure is not None:
            await trio.sleep_forever()

    async def wait_until_written(self) -> None:
        """Wait until all writes submitted so far are complete, or raise `StoreError` if they never will be."""
        if self._failure is not None:
            self.check_running()
        self._start_writes(with_deferred=True)
        target = self._completed_writes + self._effects.writes_in_progress
        while self._completed_writes < target:
            self.check_running()
            await self._drained.park()

    def get_queue_sizes(self) -> dict[str, int]:
        """Return the counts that are zero while the node owes nothing, by name."""
        return self._effects.get_queue_sizes()

    def check_running(self) -> None:
        """Raise `StoreError` if a failure or a cancellation has ended the writes."""
        if self._stopped.is_set():
            raise StoreError("the node is stopping, and writes nothing more", check="store.stopped")

    async def wait_until_stopped(self) -> None:
        """Wait until a failure or a cancellation ends the writes."""
        await self._stopped.wait()

    async def run(self) -> None:
        """Write and release effects until cancelled. Raises `StoreError` if a write fails."""
        try:
            await (self._run_thread() if self._has_thread else self._run_worker_jobs())
        finally:
            self._stop()
        assert self._failure is not None
        if isinstance(self._failure, StoreError):
            with trio.CancelScope(shield=True):
                await trio.sleep(FAILURE_GRACE_SECONDS)
        raise self._failure

    async def _run_thread(self) -> None:
        token = trio.lowlevel.current_trio_token()
        thread = threading.Thread(target=self._write_groups, args=(token,), name="group-commit", daemon=True)
        thread.start()
        try:
            await self._stopped.wait()
        finally:
            self._stop()
            self._queue.put([])
            with trio.CancelScope(shield=True):  # The store must stay open until the last write has ended.
                await trio.to_thread.run_sync(thread.join)

    def _write_groups(self, token: trio.lowlevel.TrioToken) -> None:
        """Run the writer thread."""
        try:
            while True:
                group = self._take_groups()
                if self._stopped.is_set():
                    return
                token.run_sync_soon(self._on_written, len(group), self._write(group))
        except BaseException as error:  # noqa: BLE001  # `run` raises it.
            token.run_sync_soon(self.fail, error)

    async def _run_worker_jobs(self) -> None:
        while not self._stopped.is_set():
            if self._queue.empty():
                await self._writer_task.park()
                continue
            group = self._take_groups()
            try:
                self._on_written(len(group), await trio.to_thread.run_sync(self._write, group))
            except Exception as error:  # noqa: BLE001  # `run` raises it.
                self.fail(error)

    def _take_groups(self) -> list[StoreEffect]:
        """Return all queued groups as one, and block if there is none."""
        group = self._queue.get()
        while not self._queue.empty():
            group += self._queue.get()
        return group

    def _on_written(self, count: int, seconds: float) -> None:
        """Release the oldest `count` writes and all effects that waited only for them."""
        self._recent_seconds.append(seconds)
        try:
            if not self._stopped.is_set():
                self._completed_writes += count
                self._release_all(self._effects.complete(count))
        except Exception as error:  # noqa: BLE001  # Raising in this callback would crash trio itself.
            self.fail(error)
        self._write_seconds.observe(seconds)
        if self._drained:
            self._drained.unpark_all()

    def _release_all(self, effects: list[Effect]) -> None:
        if not effects:
            return
        with self._coalesce():
            for effect in effects:
                self._release(effect)

    def fail(self, error: BaseException) -> None:
        """Stop writing and releasing effects, and make `run` raise the first error that was reported."""
        self._failure = self._failure or error
        self._stop()

    def _stop(self) -> None:
        self._stopped.set()
        self._writer_task.unpark()
        self._drained.unpark_all()
