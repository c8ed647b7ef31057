"""Deferral, limits and failures of the group commit. `test_driver.py` covers the order of effects."""

import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, nullcontext
from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import pytest
import trio
from prometheus_client import CollectorRegistry

from sequencer.node.runtime import group_commit
from sequencer.node.runtime.effect_queue import MAX_DEFERRED_BYTES
from sequencer.node.runtime.group_commit import MAX_PENDING_BYTES, RECENT_WRITES, GroupCommit
from sequencer.node.store.interface import StoreEffect
from sequencer.protocol.errors import StoreError
from sequencer.protocol.host.effects import Effect, InstallSnapshot, PersistBatch, PersistClaims, StoreStateNodes
from tests.support.node_fakes import GatedStore, make_send
from tests.support.store import make_batch
from tests.support.waiting import wait_until

BATCHES = [PersistBatch(make_batch(lane, 1)) for lane in range(2)]


async def test_D2_small_batches_share_one_write_that_precedes_the_next_message(nursery: trio.Nursery) -> None:
    store = GatedStore()
    released = list[Effect]()
    commit = GroupCommit(store, released.append, CollectorRegistry(), nullcontext, has_thread=True)
    for batch in BATCHES:
        commit.submit([batch])
    assert commit._queue.empty()
    commit.submit([make_send(1)])
    assert released == []
    nursery.start_soon(commit.run)
    await wait_until(lambda: released == [*BATCHES, make_send(1)])
    assert store.groups == [BATCHES]


async def test_payload_backlog_blocks_until_it_is_written(nursery: trio.Nursery) -> None:
    store = GatedStore()
    commit = GroupCommit(store, lambda effect: None, CollectorRegistry(), nullcontext, has_thread=True)
    commit.submit([PersistBatch(replace(make_batch(0, 1), payload=bytes(MAX_PENDING_BYTES // 64)))] * 64)
    nursery.start_soon(commit.wait_for_capacity)
    await wait_until(lambda: commit.waits)
    nursery.start_soon(commit.run)
    await commit.wait_for_capacity()
    assert len(store.groups[0]) == 64


async def test_error_while_releasing_an_effect_is_raised_by_run() -> None:
    def fail(effect: Effect) -> None:
        raise KeyError

    commit = GroupCommit(GatedStore(), fail, CollectorRegistry(), nullcontext, has_thread=True)
    commit.submit([*BATCHES, make_send(1)])
    with pytest.raises(KeyError):
        await commit.run()


async def test_effects_that_become_due_together_are_coalesced(nursery: trio.Nursery) -> None:
    released: list[Effect] = []
    groups: list[list[Effect]] = []

    @contextmanager
    def coalesce() -> Iterator[None]:
        released.clear()
        yield
        groups.append(released.copy())

    commit = GroupCommit(GatedStore(), released.append, CollectorRegistry(), coalesce, has_thread=True)
    effects: list[Effect] = [make_send(1), make_send(2), BATCHES[0], make_send(3), make_send(4)]
    commit.submit(effects)
    nursery.start_soon(commit.run)
    await wait_until(lambda: len(groups) == 2)
    assert groups == [effects[:2], effects[2:]]


class TimedStore(GatedStore):
    """A store whose writes take `seconds` on a clock of its own."""

    def __init__(self) -> None:
        super().__init__()
        self.now = self.seconds = 0.0
        self.is_inline: list[bool] = []

    def perform(self, effects: Sequence[StoreEffect]) -> None:
        self.now += self.seconds
        self.is_inline.append(threading.current_thread() is threading.main_thread())
        super().perform(effects)


async def test_event_loop_writes_small_groups_only_while_the_disk_is_fast(
    nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch
) -> None:
    store = TimedStore()
    released = list[Effect]()
    monkeypatch.setattr(group_commit, "time", SimpleNamespace(perf_counter=lambda: store.now))
    commit = GroupCommit(store, released.append, CollectorRegistry(), nullcontext, has_thread=True)
    nursery.start_soon(commit.run)

    async def write(count: int, seconds: float, batch: PersistBatch = BATCHES[0]) -> list[bool]:
        store.seconds = seconds
        store.is_inline = []
        for _ in range(count):
            released.clear()
            commit.submit([batch, make_send(1)])
            await wait_until(lambda: released == [batch, make_send(1)])
        return store.is_inline

    large = PersistBatch(replace(make_batch(0, 1), payload=bytes(MAX_DEFERRED_BYTES + 1)))
    assert await write(RECENT_WRITES + 1, 0) == [False] * RECENT_WRITES + [True]
    assert await write(1, 0, large) == [False]
    assert await write(RECENT_WRITES + 1, 0.005) == [True] * RECENT_WRITES + [False]
    assert await write(2, 0) == [False, True]
    assert await write(2, 1) == [True, False]


async def test_D2_failed_write_on_the_event_loop_releases_nothing_and_is_raised_by_run(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def fail(effects: Sequence[StoreEffect]) -> None:
        raise StoreError("the disk is full")

    store = GatedStore()
    released = list[Effect]()
    monkeypatch.setattr(store, "perform", fail)
    commit = GroupCommit(store, released.append, CollectorRegistry(), nullcontext, has_thread=True)
    commit._recent_seconds.extend([0] * RECENT_WRITES)
    commit.submit([BATCHES[0], make_send(1)])
    commit.submit([make_send(2)])
    assert commit._queue.empty()
    with pytest.raises(StoreError):
        await commit.run()
    assert released == []


UNUSED: Any = None


@pytest.mark.parametrize(
    "effect", [InstallSnapshot(UNUSED, b""), PersistClaims(UNUSED, range(1)), StoreStateNodes(UNUSED, ())]
)
async def test_write_that_grows_with_the_state_never_blocks_the_event_loop(effect: StoreEffect) -> None:
    store = TimedStore()
    commit = GroupCommit(store, lambda _: None, CollectorRegistry(), nullcontext, has_thread=True)
    commit._recent_seconds.extend([0] * RECENT_WRITES)
    commit.submit([effect])
    assert store.is_inline == []
    assert commit._queue.get_nowait() == [effect]
