"""The history of the state on an archive node, and the retention of empty blocks on other nodes."""

import sqlite3
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from random import Random

import pytest

from sequencer.node.store import archive, index
from sequencer.node.store.archive import Archive
from sequencer.node.store.disk import Durability
from sequencer.node.store.node_store import NodeStore
from sequencer.protocol.errors import StoreError
from sequencer.protocol.host.effects import PersistBlock, StoreCommitmentCertificate, StoreExecution, StoreStates
from sequencer.protocol.host.executed_states import ExecutedStates
from sequencer.protocol.items.leaves import ExecutionEntry
from sequencer.protocol.items.outcome import ItemResult, Status
from sequencer.protocol.state.state_tree import StateTree
from tests.support.store import (
    ChainBuilder,
    corrupt_frame,
    get_executed_heights,
    make_commitment_certificate,
    make_digest,
    make_executed,
    make_home,
    make_snapshot,
    open_store,
)

KEYS = [f"kv/{number}" for number in range(300)]


def make_history(count: int) -> list[ExecutedStates]:
    """Return the states from height 0, in which one rollup grows and shrinks at random and lags at odd heights."""
    random = Random(1)
    state = StateTree()
    history = []
    first = make_executed(ChainBuilder().grow()[0]).commitment
    for height in range(count):
        values = (None, 2**64 - 1, height + 1, random.randbytes(5)) if height % 10 < 7 else (None,)
        state = state.update({key: random.choice(values) for key in random.sample(KEYS, random.choice((0, 3, 280)))})
        entry = ExecutionEntry(1, height - height % 2, state.root, bytes(32))
        history.append(ExecutedStates(replace(first, height=height), (entry,), {1: state}, {}))
    return history


HISTORY = make_history(40)


def write(home: Path, heights: range, *, is_flushed: bool = True) -> None:
    with closing(Archive(home, Durability.OS)) as opened:
        for height in heights:
            opened.add(HISTORY[height])
        if is_flushed:
            opened.flush()


def list_archived(opened: Archive) -> list[int]:
    """Return the archived heights, after checking the state at each."""
    states = {height: state for height in range(len(HISTORY) + 1) if (state := opened.get_state(1, height))}
    for height, state in states.items():
        expected = HISTORY[height].states[1]
        assert state.list_entries("kv/1") == tuple(sorted(e for e in expected.get_entries() if e[0].startswith("kv/1")))
        assert [state.get(key) for key in KEYS[::7]] == [expected.get(key) for key in KEYS[::7]]
        assert state.resolved_height == height - height % 2
    return list(states)


def test_replay_restores_the_heights_that_a_crash_has_lost(tmp_path: Path) -> None:
    write(tmp_path, range(15))
    write(tmp_path, range(10, 25), is_flushed=False)
    write(tmp_path, range(10, 40))
    with closing(Archive(tmp_path, Durability.OS)) as opened:
        assert (opened.heights, list_archived(opened)) == (range(40), list(range(40)))


def test_gap_starts_a_new_period_without_the_keys_that_were_deleted_in_it(tmp_path: Path) -> None:
    write(tmp_path, range(2, 6))
    write(tmp_path, range(19, 30))
    with closing(Archive(tmp_path, Durability.OS)) as opened:
        assert (opened.heights, list_archived(opened)) == (range(19, 30), [*range(2, 6), *range(19, 30)])


@pytest.mark.parametrize("limit", ["MAX_QUEUED_HEIGHTS", "MAX_QUEUED_BYTES"])
def test_full_backlog_is_written_and_queries_see_the_rest(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, limit: str
) -> None:
    monkeypatch.setattr(archive, limit, 6)
    with closing(Archive(tmp_path, Durability.OS)) as opened:
        for states in HISTORY:
            opened.add(states)
        assert opened.heights.stop > 30
        assert list_archived(opened) == list(range(40))


@pytest.mark.parametrize(
    "states",
    [
        replace(HISTORY[0], genesis_hash=make_digest(99)),
        replace(HISTORY[4], commitment=replace(HISTORY[4].commitment, block_digest=make_digest(99))),
    ],
)
def test_archive_of_other_blocks_is_refused(tmp_path: Path, states: ExecutedStates) -> None:
    write(tmp_path, range(5))
    with closing(Archive(tmp_path, Durability.OS)) as opened, pytest.raises(StoreError) as caught:
        opened.add(states)
    assert caught.value.check == "archive.mismatch"


def grow(
    store: NodeStore, chain: ChainBuilder, count: int, *, has_content: bool = False, min_retention_ms: int = 0
) -> None:
    """Store certified blocks with a snapshot after each, so that only the retention limits prevent pruning."""
    for block in chain.grow(count):
        height = block.header.height
        results = [ItemResult(0, make_digest(height)[::-1], Status.COMMIT, "", 0)] * has_content
        certificate = StoreCommitmentCertificate(make_commitment_certificate(height))
        store.perform([PersistBlock(block), StoreExecution(make_executed(block, *results)), certificate])
    for block in chain.blocks[-2:]:
        store.save_snapshot(make_snapshot(block))
    store.maintain(min_retention_ms)


def test_snapshot_is_saved_only_after_the_states_below_it(tmp_path: Path) -> None:
    with closing(open_store(make_home(tmp_path), is_archive=True)) as store:
        blocks = ChainBuilder().grow(3)
        store.perform([*map(PersistBlock, blocks), *map(StoreStates, HISTORY[:4])])
        store.save_snapshot(make_snapshot(blocks[-1]))
    with closing(open_store(store.home, is_archive=True)) as store:
        assert store.archive is not None
        assert (store.archive.heights, store.load().snapshot_header) == (range(4), blocks[-1].header)


@pytest.mark.parametrize("is_complete", [True, False])
def test_new_archive_replays_from_the_genesis_only_if_the_node_has_every_block(
    tmp_path: Path, is_complete: bool
) -> None:
    with closing(open_store(make_home(tmp_path))) as store:
        grow(store, ChainBuilder(), 6)
    if not is_complete:
        corrupt_frame(store.home, "blocks", 2)
    with closing(open_store(store.home, is_archive=True)) as store:
        recovery = store.load()
        assert (recovery.snapshot is None, len(list(recovery.blocks))) == (is_complete, 6 * is_complete)
        assert store.reader.get_block_heights() == (1, 6)


def test_L7_archive_prunes_nothing(tmp_path: Path) -> None:
    with closing(open_store(make_home(tmp_path), is_archive=True, retain_heights=1, retain_bytes=8_000)) as store:
        grow(store, ChainBuilder(), 80, has_content=True)
        assert store.reader.get_block_heights() == get_executed_heights(store.reader) == (1, 80)


def test_L7_empty_blocks_have_a_limit_of_their_own(tmp_path: Path) -> None:
    with closing(open_store(make_home(tmp_path), retain_heights=3, retain_empty_heights=200)) as store:
        chain = ChainBuilder()
        grow(store, chain, 5, has_content=True)
        grow(store, chain, 150)
        assert (store.reader.get_block_heights(), store.get_statistics().block_files) == ((3, 155), 4)
        assert [store.reader.get_transaction(make_digest(height)[::-1]) is not None for height in (2, 3)] == [
            False,
            True,
        ]
        grow(store, chain, 150)
        assert store.reader.get_block_heights() == (103, 305)
        grow(store, chain, 3, has_content=True)
        assert store.reader.get_block_heights() == (306, 308)


def test_L7_blocks_beyond_the_count_are_pruned_only_once_they_are_old(tmp_path: Path) -> None:
    with closing(open_store(make_home(tmp_path), retain_heights=5, retain_seconds=60)) as store:
        grow(store, chain := ChainBuilder(), 30)
        assert store.reader.get_block_heights()[0] == 1
        chain.header = replace(chain.header, time_ms=chain.header.time_ms + 60_000)
        grow(store, chain, 5)
        assert store.reader.get_block_heights()[0] > 25


def test_W13_blocks_that_watchers_need_outlast_a_shorter_retention(tmp_path: Path) -> None:
    with closing(open_store(make_home(tmp_path), retain_heights=5)) as store:
        grow(store, ChainBuilder(), 30, min_retention_ms=60_000)
        assert store.reader.get_block_heights()[0] == 1
        store.maintain()
        assert store.reader.get_block_heights()[0] > 20


def test_L7_long_history_is_pruned_in_steps(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(index, "MAX_PRUNED_HEIGHTS", 10)
    with closing(open_store(make_home(tmp_path), retain_heights=5)) as store:
        grow(store, ChainBuilder(), 30)
        oldest = []
        for _ in range(3):
            oldest.append(store.reader.get_block_heights()[0])
            store.maintain()
        assert oldest == [11, 21, 26]


def test_large_index_that_was_altered_stops_the_node_after_its_start_and_is_then_rebuilt(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with closing(open_store(make_home(tmp_path))) as store:
        grow(store, ChainBuilder(), 5)
    with closing(sqlite3.connect(store.home / "index.sqlite")) as db, db:
        db.execute("DELETE FROM executed WHERE height = 2")
    monkeypatch.setattr(index, "MAX_STARTUP_CHECK_BYTES", 0)

    def run_until_stopped() -> None:
        with closing(open_store(store.home)) as damaged:
            assert damaged._blocks._check is not None
            damaged._blocks._check._thread.join()
            damaged.maintain()

    with pytest.raises(index.CorruptIndexError):
        run_until_stopped()
    with closing(open_store(store.home)) as repaired:
        assert repaired.reader.get_executed(2) is not None
        assert repaired.get_statistics().counters == {"index_altered": 1}


def test_states_of_a_closing_block_are_written_without_a_snapshot(tmp_path: Path) -> None:
    commitment = replace(HISTORY[1].commitment, claims_root=bytes([1]) * 32)
    closed = ExecutedStates(commitment, HISTORY[1].entries, HISTORY[1].states, {})
    with closing(open_store(make_home(tmp_path), is_archive=True)) as store:
        store.perform([StoreStates(HISTORY[0]), StoreStates(closed)])
    with closing(Archive(store.home, Durability.OS)) as opened:
        assert opened.heights == range(2)
