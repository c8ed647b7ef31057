"""Altered index rows, and altered records whose checksums are valid."""

import sqlite3
from collections.abc import Callable
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from sequencer.execution.engine.commitments import matches_commitment
from sequencer.node.store.disk import Disk
from sequencer.node.store.index import CorruptIndexError
from sequencer.node.store.node_store import NodeStore
from sequencer.protocol.host.effects import PersistBlock, StoreCommitmentCertificate, StoreExecution
from sequencer.protocol.items.outcome import ItemResult, Status
from sequencer.protocol.results.executed import ExecutedBlock
from tests.support.core.execution import EngineHarness
from tests.support.core.proof_files import LEG
from tests.support.store import (
    ChainBuilder,
    make_commitment_certificate,
    make_digest,
    make_executed,
    make_home,
    open_store,
)

RESULT = ItemResult(0, make_digest(42), Status.COMMIT, "", 7)


def fill_store(home: Path) -> NodeStore:
    store = open_store(home, max_file_bytes=100)
    for block in ChainBuilder().grow(2):
        certificate = StoreCommitmentCertificate(make_commitment_certificate(block.header.height))
        store.perform([PersistBlock(block), StoreExecution(make_executed(block, RESULT)), certificate])
    store.maintain()
    return store


def alter(home: Path, statement: str) -> None:
    with closing(sqlite3.connect(home / "index.sqlite")) as db, db:
        db.execute(statement)


@pytest.mark.parametrize(
    "statement",
    [
        "UPDATE transactions SET stage = 0 WHERE height = 1",
        "UPDATE executed SET file = 3 - file",
        "UPDATE blocks SET offset = 'text'",
        "UPDATE meta SET first = 99",
        "INSERT INTO certificates VALUES (9, 1, 0, 9)",
        "DROP TABLE runs",
        *(f"DELETE FROM {table}" for table in ("transactions", "files", "batches", "checksum")),
    ],
)
def test_altered_index_is_reported_and_rebuilt_once(tmp_path: Path, statement: str) -> None:
    home = make_home(tmp_path)
    fill_store(home).close()
    alter(home, statement)
    for counters in ({"index_altered": 1}, {}):
        with closing(open_store(home)) as store:
            assert store.get_statistics().counters == counters
            assert store.reader.get_transaction(RESULT.item_id) == (2, RESULT, 2)
            assert list(store.load().blocks) == ChainBuilder().grow(2)


def test_index_altered_while_open_yields_no_wrong_record_and_stops_maintenance(tmp_path: Path) -> None:
    home = make_home(tmp_path)
    with closing(fill_store(home)) as store:
        for table in ("blocks", "executed", "certificates"):
            alter(home, f"UPDATE {table} SET height = 5 WHERE height = 1")
        assert (store.reader.get_block(5), store.reader.get_executed(5), store.reader.get_certificate(5)) == (None,) * 3
        assert store.get_statistics().counters == {"records_invalid": 3}
        with pytest.raises(CorruptIndexError):
            store.maintain()


def test_block_with_an_altered_item_is_neither_served_nor_replayed(tmp_path: Path) -> None:
    (block,) = ChainBuilder().grow()
    forged = replace(block.batches[0], payload=block.batches[0].payload.replace(b"item", b"fake"))
    with closing(open_store(make_home(tmp_path))) as store:
        store.perform([PersistBlock(replace(block, batches=(forged,)))])
        assert (store.reader.get_block(1), list(store.load().blocks)) == (None, [])


@pytest.mark.parametrize(
    "forge",
    [
        lambda block: replace(block, results=(replace(block.results[0], status=Status.ABORT),)),
        lambda block: replace(block, results=(replace(block.results[0], fee=7),)),
        lambda block: replace(block, results=(replace(block.results[0], index=7),)),
        lambda block: replace(block, outcomes=(replace(block.outcomes[0], status=Status.ABORT),)),
        lambda block: replace(block, decisions=(replace(block.decisions[0], ordered_height=9),)),
        lambda block: replace(block, namespaces=block.namespaces[:1]),
        lambda block: replace(block, exec_entries=()),
    ],
)
def test_result_that_contradicts_its_commitment_is_withheld(
    tmp_path: Path, forge: Callable[[ExecutedBlock], ExecutedBlock]
) -> None:
    chain = EngineHarness()
    block = chain.execute(bundle := chain.make_bundle(LEG))
    with closing(NodeStore(make_home(tmp_path), Disk(), is_consistent=matches_commitment)) as store:
        store.perform([StoreExecution(block)])
        assert store.reader.get_executed(1) == block
        store.perform([StoreExecution(forge(block))])
        assert (store.reader.get_executed(1), store.reader.get_transaction(bundle.id)) == (None, None)
