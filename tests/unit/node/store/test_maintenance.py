"""Tests of deferred indexing and of retention by size."""

import shutil
import sqlite3
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pytest

from sequencer.node.store import block_store, transaction_index
from sequencer.node.store.node_store import NodeStore
from sequencer.protocol.errors import StoreError
from sequencer.protocol.host.effects import (
    PersistBatch,
    PersistBlock,
    PersistVote,
    StoreCommitmentCertificate,
    StoreExecution,
)
from sequencer.protocol.host.recovery import RecordKind
from sequencer.protocol.items.outcome import ItemResult, Status
from tests.support.store import (
    ChainBuilder,
    make_batch,
    make_commitment_certificate,
    make_executed,
    make_home,
    make_snapshot,
    make_vote,
    open_store,
)


def make_result(number: int, status: Status = Status.COMMIT, index: int = 0) -> ItemResult:
    return ItemResult(index, number.to_bytes(32, "little"), status, "", 1)


def add_block(store: NodeStore, chain: ChainBuilder, *results: ItemResult, payload: bytes = b"item") -> None:
    (block,) = chain.grow(payload=payload)
    store.perform([PersistBatch(block.batches[0]), PersistVote(make_vote(RecordKind.NOTARIZE, block.header.view))])
    store.perform([PersistBlock(block), StoreExecution(make_executed(block, *results))])


def add_certified_snapshot(store: NodeStore, chain: ChainBuilder) -> None:
    store.perform([StoreCommitmentCertificate(make_commitment_certificate(chain.header.height))])
    store.save_snapshot(make_snapshot(chain.blocks[-1]))


def count_rows(store: NodeStore, table: str) -> int:
    with closing(sqlite3.connect(store.home / "index.sqlite")) as index:
        return int(index.execute(f"SELECT COUNT(*) FROM {table}").fetchone()[0])


def test_writes_complete_while_the_index_is_locked_and_reads_then_see_them(tmp_path: Path) -> None:
    store = open_store(make_home(tmp_path))
    result = make_result(1)
    with ThreadPoolExecutor() as pool, store._blocks.lock_index():
        pool.submit(add_block, store, ChainBuilder(), result).result(60)
    assert count_rows(store, "blocks") == 0
    assert store.reader.get_transaction(result.item_id) == (1, result, 1)


def test_R1_crash_before_indexing_loses_no_transaction(tmp_path: Path) -> None:
    store = open_store(make_home(tmp_path), max_file_bytes=2_000)
    chain = ChainBuilder()
    for height in range(1, 9):
        add_block(store, chain, make_result(height))
        if height == 2:
            store.maintain()
    assert count_rows(store, "transactions") == 2
    restarted = open_store(shutil.copytree(store.home, tmp_path / "crashed"))
    assert list(restarted.load().blocks) == chain.blocks
    assert all(restarted.reader.get_transaction(make_result(height).item_id) for height in range(1, 9))


@pytest.mark.parametrize("limit", ["MAX_QUEUED_FRAMES", "MAX_QUEUED_BYTES"])
def test_writer_indexes_a_full_backlog(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, limit: str) -> None:
    monkeypatch.setattr(block_store, limit, 2)
    store = open_store(make_home(tmp_path))
    add_block(store, ChainBuilder())
    assert count_rows(store, "blocks") == 1


def test_lookup_spans_runs_and_pruning_deletes_old_runs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(transaction_index, "RUN_ROWS", 2)
    store = open_store(make_home(tmp_path), retain_heights=1)
    chain = ChainBuilder()
    for number, status in enumerate((Status.INADMISSIBLE, Status.ABORT, Status.INADMISSIBLE), 1):
        add_block(store, chain, make_result(0, status), make_result(number, index=1))
    assert store.reader.get_transaction(bytes(32)) == (2, make_result(0, Status.ABORT), 2)
    store._blocks.update_index()
    assert count_rows(store, "runs") == 3
    store.maintain()
    assert (count_rows(store, "runs"), count_rows(store, "transactions")) == (1, 2)


def test_R1_admitted_items_are_reported_only_for_the_executed_block(tmp_path: Path) -> None:
    store = open_store(make_home(tmp_path))
    chain = ChainBuilder()
    add_block(store, chain, make_result(1, Status.INADMISSIBLE), make_result(2, index=1))
    get_admitted_items = store.load().get_admitted_items
    assert get_admitted_items(chain.header) == {1}
    assert not get_admitted_items(replace(chain.header, view=99))
    assert not get_admitted_items(chain.grow()[0].header)


def test_L7_files_stay_within_retain_bytes_and_hold_each_payload_once(tmp_path: Path) -> None:
    store = open_store(make_home(tmp_path), retain_bytes=400_000)
    chain = ChainBuilder()
    for height in range(1, 61):
        add_block(store, chain, payload=b"x" * 20_000)
        if height % 4 == 0:
            add_certified_snapshot(store, chain)
        store.maintain()
    data = b"".join(path.read_bytes().rstrip(b"\0") for path in (store.home / "blocks").iterdir())
    oldest, _ = store.reader.get_block_heights()
    assert 300_000 < len(data) <= 400_000
    assert list(store.reader.iterate_blocks(oldest, 61)) == chain.blocks[oldest - 1 :]
    assert all(data.count(block.batches[0].payload) == 1 for block in chain.blocks[oldest - 1 :])


def test_L7_concurrent_pruning_loses_no_recent_block_or_unordered_batch(tmp_path: Path) -> None:
    store = open_store(make_home(tmp_path), retain_bytes=16_000)
    chain = ChainBuilder()
    store.perform([PersistBatch(make_batch(1, 1))])
    done = threading.Event()

    def maintain() -> None:
        while not done.wait(0.001):
            store.maintain()
        store.maintain()

    with ThreadPoolExecutor() as pool:
        maintenance = pool.submit(maintain)
        try:
            for height in range(1, 103):
                add_block(store, chain)
                assert store.reader.get_block(height) == chain.blocks[-1]
                if height % 4 == 0:
                    add_certified_snapshot(store, chain)
        finally:
            done.set()
        maintenance.result()
    assert store.reader.get_block(50) is None
    store.close()
    recovery = open_store(store.home).load()
    assert (list(recovery.blocks), recovery.batches) == (chain.blocks[100:], (make_batch(1, 1),))


def test_unordered_batches_are_not_copied_repeatedly_while_the_chain_is_stalled(tmp_path: Path) -> None:
    store = open_store(make_home(tmp_path), retain_heights=1, max_file_bytes=1_000)
    chain = ChainBuilder()
    for _ in range(4):
        add_block(store, chain)
        add_certified_snapshot(store, chain)
    for position in range(100, 104):
        store.perform([PersistBatch(make_batch(0, position, text=bytes(2_000)))])
    store.maintain()
    syncs = store.get_statistics().sync_count
    store.maintain()
    assert (store.get_statistics().sync_count, len(store.reader.get_unordered_batches())) == (syncs, 4)
    store.close()


def test_queries_see_new_blocks_without_writing_the_index(tmp_path: Path) -> None:
    chain = ChainBuilder()
    with closing(open_store(make_home(tmp_path))) as store:
        log = store.home / "index.sqlite-wal"
        before = log.stat().st_size
        for height in range(1, 21):
            add_block(store, chain)
            assert store.reader.get_block(height) == chain.blocks[-1]
        assert log.stat().st_size == before
        store.maintain()
        assert count_rows(store, "blocks") == 20


def test_uncommitted_rows_are_indexed_again_after_a_failed_transaction(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    chain = ChainBuilder()
    with closing(open_store(make_home(tmp_path))) as store:
        add_block(store, chain)
        assert store.reader.get_block_heights() == (1, 1)
        add_block(store, chain)
        with monkeypatch.context() as patch:
            patch.setattr(transaction_index, "put_transactions", Mock(side_effect=sqlite3.OperationalError))
            with pytest.raises(StoreError):
                store.reader.get_block_heights()
        store.maintain()
        assert count_rows(store, "blocks") == 2
