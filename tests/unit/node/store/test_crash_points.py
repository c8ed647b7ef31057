"""Tests that completed writes survive a process crash or power loss.

A workload that includes rotation, pruning and snapshots is run repeatedly and interrupted at a different disk operation
each time.
"""

import os
import shutil
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from itertools import count
from pathlib import Path
from typing import Any

import pytest

from sequencer.node.store.block_store import BlockStore
from sequencer.node.store.disk import AppendFile, Disk
from sequencer.node.store.files import FileWriter
from sequencer.node.store.index import BlockIndex
from sequencer.node.store.interface import StoreEffect
from sequencer.node.store.node_store import NodeStore, StoreOptions
from sequencer.node.store.vote_log import VIEW_KINDS
from sequencer.protocol.host.effects import (
    PersistBatch,
    PersistBlock,
    PersistEpoch,
    PersistEpochChange,
    PersistVote,
    SaveSnapshot,
    StoreCommitmentCertificate,
    StoreExecution,
)
from sequencer.protocol.host.recovery import RecordKind, RecoveredState, VoteRecord
from tests.support.store import (
    ChainBuilder,
    make_batch,
    make_commitment_certificate,
    make_epoch_change,
    make_executed,
    make_home,
    make_snapshot,
    make_vote,
)

HEIGHTS = 40
CRASH_STRIDE = 43
"""The number of steps between crash points, which gives about 20 crashes of each kind."""
OPTIONS: dict[str, Any] = {"retain_heights": 15, "retain_empty_heights": 0, "max_file_bytes": 2_000}


class Killed(BaseException):
    """Simulates the end of the process."""


class CrashInjector:
    """Counts steps before and after disk operations. At `crash_step`, it copies the home and raises `Killed`."""

    def __init__(self, home: Path, copy: Path, *, is_power_lost: bool) -> None:
        self.home = home
        self.copy = copy
        self.crash_step = 0
        self.steps = 0
        self._is_power_lost = is_power_lost
        self._synced: dict[Path, int] = {}

    def step(self) -> None:
        self.steps += 1
        if self.steps == self.crash_step:
            shutil.copytree(self.home, self.copy)
            if self._is_power_lost:
                self._lose_unsynced()
            raise Killed

    def on_synced(self, path: Path) -> None:
        self._synced[path] = path.stat().st_size

    def _lose_unsynced(self) -> None:
        for path in [*self.copy.rglob("*.seg"), *self.copy.rglob("*.log")]:
            os.truncate(path, self._synced.get(self.home / path.relative_to(self.copy), 0))
        for path in self.copy.glob("index.sqlite-*"):
            path.unlink()


@pytest.fixture(params=[False, True], ids=["process", "power"])
def injector(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> CrashInjector:
    injector = CrashInjector(make_home(tmp_path), tmp_path / "copy", is_power_lost=request.param)

    def instrument(owner: type, name: str, after: Callable[..., None] = lambda *arguments: None) -> None:
        original = getattr(owner, name)

        def perform(self: Any, *arguments: Any, **options: Any) -> Any:
            injector.step()
            result = original(self, *arguments, **options)
            after(self, *arguments)
            injector.step()
            return result

        monkeypatch.setattr(owner, name, perform)

    instrument(AppendFile, "write")
    instrument(AppendFile, "sync", lambda file: injector.on_synced(file.path))
    instrument(Disk, "replace", lambda disk, path, *parts: injector.on_synced(path))
    instrument(BlockIndex, "set_indexed_end")
    instrument(FileWriter, "remove")
    instrument(BlockStore, "prune")
    # The injector models durability, so real syncs would only slow the test down.
    monkeypatch.setattr(os, "fsync", lambda descriptor: None)
    return injector


def make_workload(chain: ChainBuilder) -> Iterator[list[StoreEffect] | SaveSnapshot]:
    """Yield groups of writes like those of a running validator."""
    for block in chain.blocks:
        header = block.header
        yield [PersistVote(make_vote(RecordKind.NOTARIZE, header.view, header.height), header)]
        if header.height % 6 == 0:
            batch = make_batch(1, header.height)
            yield [
                PersistBatch(batch),
                PersistVote(VoteRecord(RecordKind.OWN_BATCH, 0, header.height, batch.digest)),
            ]
        yield [PersistBlock(block), StoreExecution(make_executed(block))]
        yield [PersistVote(make_vote(RecordKind.NULLIFY, header.view + 1, 0))]
        if header.height % 8 == 0:
            yield make_snapshot(block, bytes(200))
            yield [StoreCommitmentCertificate(make_commitment_certificate(header.height))]


def open_store_unsynced(home: Path) -> NodeStore:
    disk = Disk(sync_file=lambda descriptor: None)
    return NodeStore(home, disk, options=StoreOptions(**OPTIONS, max_vote_log_records=12))


def perform_until_killed(injector: CrashInjector, chain: ChainBuilder) -> tuple[list[StoreEffect | SaveSnapshot], bool]:
    """Run the workload, and return the completed effects and whether it crashed."""
    performed: list[StoreEffect | SaveSnapshot] = []
    try:
        store = open_store_unsynced(injector.home)
        store.load()
        for number, group in enumerate(make_workload(chain)):
            if number % 5 == 0:
                store.maintain()
            if isinstance(group, SaveSnapshot):
                store.save_snapshot(group)
                performed.append(group)
            else:
                store.perform(group)
                performed.extend(group)
        store.close()
    except Killed:
        return performed, True
    return performed, False


def find_lost(
    performed: Sequence[StoreEffect | SaveSnapshot], recovery: RecoveredState
) -> list[StoreEffect | SaveSnapshot]:
    """Return the completed effects that are neither recovered nor obsolete."""
    base = 0 if recovery.snapshot_header is None else recovery.snapshot_header.height
    blocks = {base + offset: block for offset, block in enumerate(recovery.blocks, 1)}
    view = 0 if recovery.finalization is None else recovery.finalization.view

    def is_recovered(effect: StoreEffect | SaveSnapshot) -> bool:
        match effect:
            case PersistVote(record):
                return record in recovery.votes or (record.kind in VIEW_KINDS and record.number <= view)
            case PersistBatch(batch):
                return batch in recovery.batches
            case PersistBlock(block):
                return block.header.height <= base or blocks.get(block.header.height) == block
            case SaveSnapshot(header):
                return header.height <= base
            case _:
                return True

    return [effect for effect in performed if not is_recovered(effect)]


def test_D1_R1_crash_loses_no_completed_write_and_leaves_the_vote_log_usable(injector: CrashInjector) -> None:
    chain = ChainBuilder()
    chain.grow(HEIGHTS)
    crashes = 0
    is_killed = True
    while is_killed:
        shutil.rmtree(injector.home)
        make_home(injector.home.parent)
        injector.steps = 0
        injector.crash_step = 1 + crashes * CRASH_STRIDE
        performed, is_killed = perform_until_killed(injector, chain)
        injector.crash_step = 0
        if not is_killed:
            break
        crashes += 1
        store = open_store_unsynced(injector.copy)
        recovery = store.load()
        assert recovery.observer_reason is None
        assert find_lost(performed, recovery) == [], f"killed at step {injector.steps}"
        store.close()
        shutil.rmtree(injector.copy)
    assert crashes > 15


def test_checker_detects_lost_votes_and_blocks() -> None:
    chain = ChainBuilder()
    chain.grow(1)
    performed = [effect for group in make_workload(chain) if not isinstance(group, SaveSnapshot) for effect in group]
    empty = RecoveredState(
        snapshot=None,
        snapshot_header=None,
        blocks=(),
        finalization=None,
        finalized_header=None,
        votes=(),
        batches=(),
        commitment=None,
        observer_reason=None,
        headers=(),
        certificates=(),
    )
    assert [type(effect) for effect in find_lost(performed, empty)] == [PersistVote, PersistBlock, PersistVote]


def test_E5_crash_at_any_step_of_an_epoch_change_leaves_either_the_old_votes_or_the_proof(
    injector: CrashInjector,
) -> None:
    (block,) = ChainBuilder().grow(is_closing=True)
    change = make_epoch_change(block)
    unordered = make_batch(1, 1)
    old = make_vote(RecordKind.COMMITMENT, 1)
    new = VoteRecord(RecordKind.NOTARIZE, 1, 1, bytes(32))
    group: list[StoreEffect] = [PersistBlock(block), PersistEpochChange(change), PersistEpoch(1), PersistVote(new)]
    seen: set[tuple[VoteRecord, ...]] = set()
    for delay in count(1):
        shutil.rmtree(injector.home)
        with closing(open_store_unsynced(make_home(injector.home.parent))) as store:
            store.perform([PersistBatch(unordered), PersistVote(old)])
            injector.crash_step = injector.steps + delay
            with pytest.raises(Killed):
                store.perform(group)
            injector.crash_step = 0
        with closing(open_store_unsynced(injector.copy)) as store:
            recovery = store.load()
            assert (recovery.observer_reason, recovery.batches) == (None, (unordered,))
            if recovery.vote_log_epoch == 1:
                assert (list(recovery.blocks), recovery.epoch_changes) == ([block], (change,))
            else:
                assert recovery.votes == (old,)
        seen.add(recovery.votes)
        shutil.rmtree(injector.copy)
        if recovery.votes == (new,):
            break
    assert seen == {(old,), (), (new,)}
