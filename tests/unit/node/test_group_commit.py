"""Deferral, limits and failures of the group commit. `test_driver.py` covers the order of effects."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from dataclasses import replace

import pytest
import trio
from prometheus_client import CollectorRegistry

from sequencer.node.runtime.group_commit import MAX_PENDING_BYTES, GroupCommit
from sequencer.protocol.host.effects import Effect, PersistBatch
from tests.support.node_fakes import GatedStore, make_send
from tests.support.store import make_batch
from tests.support.waiting import wait_until

BATCHES = [PersistBatch(make_batch(lane, 1)) for lane in range(2)]


async def test_D2_small_batches_share_one_write_that_precedes_the_next_message(nursery: trio.Nursery) -> None:
    store, released = GatedStore(), list[Effect]()
    commit = GroupCommit(store, released.append, CollectorRegistry(), nullcontext)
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
    commit = GroupCommit(store, lambda effect: None, CollectorRegistry(), nullcontext)
    commit.submit([PersistBatch(replace(make_batch(0, 1), payload=bytes(MAX_PENDING_BYTES // 64)))] * 64)
    nursery.start_soon(commit.wait_for_capacity)
    await wait_until(lambda: commit.waits)
    nursery.start_soon(commit.run)
    await commit.wait_for_capacity()
    assert len(store.groups[0]) == 64


async def test_error_while_releasing_an_effect_is_raised_by_run() -> None:
    def fail(effect: Effect) -> None:
        raise KeyError

    commit = GroupCommit(GatedStore(), fail, CollectorRegistry(), nullcontext)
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

    commit = GroupCommit(GatedStore(), released.append, CollectorRegistry(), coalesce)
    effects: list[Effect] = [make_send(1), make_send(2), BATCHES[0], make_send(3), make_send(4)]
    commit.submit(effects)
    nursery.start_soon(commit.run)
    await wait_until(lambda: len(groups) == 2)
    assert groups == [effects[:2], effects[2:]]
