"""What cannot be read is lost, noticed, and taken in again. # L4 D1"""

from __future__ import annotations

import errno
import os
import sqlite3
import sys
from contextlib import closing
from pathlib import Path

import pytest

from sequencer.errors import StoreError
from sequencer.store.node_store import NodeStore
from sequencer.store.segments import get_segment_path
from sequencer.types.effects import (
    LoadSnapshot,
    LoadSnapshotChunk,
    PersistBatch,
    PersistBlock,
    PersistVote,
    StoreCommitmentCertificate,
    StoreExecution,
)
from sequencer.types.recovery import RecordKind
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


def grow_with_snapshots(store: NodeStore, chain: ChainBuilder, count: int) -> None:
    """Add executed blocks, with snapshots of the second and the fourth."""
    for block in chain.grow(count):
        store.perform([PersistBlock(block), StoreExecution(make_executed(block))])
        if block.header.height in (2, 4):
            store.save_snapshot(make_snapshot(block))


def test_damaged_batch_that_no_block_holds_is_taken_in_again(tmp_path: Path) -> None:
    """Else HAVE and votes would speak of what is not there, and the block that takes it would be lost. # L4"""
    home, batch = make_home(tmp_path), make_batch(1, 1, text=b"fragile")
    store = open_store(home)
    store.perform([PersistBatch(batch)])
    store.close()
    path = get_segment_path(home / "blocks", 1)
    data = bytearray(path.read_bytes())
    data[data.index(b"fragile")] ^= 1
    path.write_bytes(data)
    store = open_store(home)
    assert store.load().batches == ()
    store.perform([PersistBatch(batch)])
    assert store.reader.get_batch(batch.digest) == batch


def test_sector_that_does_not_read_is_damage_like_any_other(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The node starts below it, and fetches the rest from peers; it could else never start again."""
    home, chain = make_home(tmp_path), ChainBuilder()
    store = open_store(home)
    store.perform([PersistBlock(block) for block in chain.grow(5)])
    place = store.reader._query("SELECT segment, offset, length FROM blocks WHERE height = ?", 4)[0]
    store.close()
    read = os.pread

    def fail(descriptor: int, length: int, offset: int) -> bytes:
        if (offset, length) == place[1:]:
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        return read(descriptor, length, offset)

    monkeypatch.setattr(os, "pread", fail)
    assert [block.header.height for block in open_store(home).load().blocks] == [1, 2, 3]


def test_outdated_vote_log_stays_one_however_often_the_node_starts(tmp_path: Path) -> None:
    """D1: a log that grew with each start would seem to be new in the end, and the validator contradict itself."""
    home = make_home(tmp_path)
    store = open_store(home)
    store.perform([PersistVote(make_vote(RecordKind.NOTARIZE, 5))])
    log = home / "votes" / "00000001.log"
    old = log.read_bytes()
    store.perform([PersistVote(make_vote(RecordKind.NOTARIZE, 6))])
    store.perform([PersistBlock(ChainBuilder().grow(1, is_finalized=False)[0])])
    store.close()
    log.write_bytes(old)
    for _ in range(12):
        store = open_store(home)
        assert store.load().observer_reason is not None
        store.close()


def test_snapshot_with_a_sector_that_does_not_read_is_passed_over(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """At the start and for peers: whoever asks for it would else stop the node."""
    store, chain = open_store(make_home(tmp_path)), ChainBuilder()
    grow_with_snapshots(store, chain, 4)
    store.perform([StoreCommitmentCertificate(make_commitment_certificate(4))])
    read = Path.read_bytes

    def fail(path: Path) -> bytes:
        if path.name == "000000000004.snapshot":
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        return read(path)

    monkeypatch.setattr(Path, "read_bytes", fail)
    recovery, claim = store.load(), store.load_snapshot(LoadSnapshot(1, 0)).manifest
    assert (recovery.snapshot_header, claim and claim.header) == (chain.blocks[1].header,) * 2


@pytest.mark.skipif(sys.platform != "linux", reason="needs /proc/self/mem, a file that fails with EIO")
def test_snapshot_whose_first_sector_does_not_read_keeps_no_node_from_starting(tmp_path: Path) -> None:
    """Neither at the start nor when a peer asks for a piece of it."""
    home, chain = make_home(tmp_path), ChainBuilder()
    store = open_store(home)
    grow_with_snapshots(store, chain, 4)
    store.perform([StoreCommitmentCertificate(make_commitment_certificate(4))])
    path = next(tmp_path.rglob("000000000004.snapshot"))
    path.unlink()
    path.symlink_to("/proc/self/mem")  # its first page is mapped nowhere: the kernel answers with EIO
    assert store.load_snapshot_chunk(LoadSnapshotChunk(1, 4, 0)).data == b""
    store.close()
    assert open_store(home).load().snapshot_header == chain.blocks[1].header


def damage(home: Path, table: str, height: int) -> None:
    """Turn a bit of the frame of a height."""
    with closing(sqlite3.connect(home / "index.sqlite")) as index:
        segment, offset = index.execute(f"SELECT segment, offset FROM {table} WHERE height = ?", (height,)).fetchone()
    path = get_segment_path(home / "blocks", segment)
    data = bytearray(path.read_bytes())
    data[offset + 20] ^= 1
    path.write_bytes(data)


def fail_to_open(monkeypatch: pytest.MonkeyPatch, code: int) -> None:
    """Let sqlite open nothing, once, with this error."""
    connect = sqlite3.connect

    def fail(*_: object, **__: object) -> None:
        monkeypatch.setattr(sqlite3, "connect", connect)
        error = sqlite3.OperationalError("database or disk is full")
        error.sqlite_errorcode = code
        raise error

    monkeypatch.setattr(sqlite3, "connect", fail)


@pytest.mark.parametrize("code", [sqlite3.SQLITE_FULL, sqlite3.SQLITE_CANTOPEN, sqlite3.SQLITE_IOERR_SHMSIZE])
def test_index_stays_if_the_disk_has_no_room_to_open_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, code: int
) -> None:
    """Nothing is wrong with it: the node starts again when there is room."""
    home = make_home(tmp_path)
    open_store(home).close()

    before = (home / "index.sqlite").read_bytes()
    fail_to_open(monkeypatch, code)
    with pytest.raises(StoreError, match="full"):
        open_store(home)
    assert (home / "index.sqlite").read_bytes() == before


@pytest.mark.parametrize("code", [sqlite3.SQLITE_IOERR_READ, 8458, sqlite3.SQLITE_NOTADB])
def test_index_that_does_not_read_is_made_anew(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, code: int) -> None:
    """All of it stands in the segments."""
    home = make_home(tmp_path)
    open_store(home).close()
    fail_to_open(monkeypatch, code)
    assert open_store(home).get_statistics().counters == {"index_unreadable": 1}


def test_damaged_block_under_the_newest_snapshot_takes_no_history_with_it(tmp_path: Path) -> None:
    """The snapshot is the node's own, for the block was stored; only peers' ones replace what is below."""
    home, chain = make_home(tmp_path), ChainBuilder()
    store = open_store(home)
    grow_with_snapshots(store, chain, 6)
    store.close()
    damage(home, "blocks", 4)
    store = open_store(home)
    assert [block.header.height for block in store.load().blocks] == [5, 6]
    assert (store.reader.get_block_heights(), store.reader.get_executed_heights()) == ((1, 6), (1, 6))


def test_damaged_commitment_certificate_is_replaced(tmp_path: Path) -> None:
    """Peers send it again; without it no snapshot that it covers could be offered."""
    home, certificate = make_home(tmp_path), make_commitment_certificate(3)
    store = open_store(home)
    store.perform([StoreCommitmentCertificate(certificate)])
    store.close()
    damage(home, "certificates", 3)
    store = open_store(home)
    assert store.reader.get_newest_certificate(9) is None
    store.perform([StoreCommitmentCertificate(certificate)])
    assert store.reader.get_newest_certificate(9) == certificate


def test_evidence_that_does_not_read_keeps_no_node_from_starting(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Peers hold the same."""
    home = make_home(tmp_path)
    open_store(home).close()
    read = Path.read_bytes

    def fail(path: Path) -> bytes:
        if path.name == "evidence.log":
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        return read(path)

    monkeypatch.setattr(Path, "read_bytes", fail)
    assert open_store(home).load().evidence == ()


def test_sector_of_the_blocks_that_does_not_read_keeps_no_node_from_starting(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Not even when the index must be made anew: what stands before it counts."""
    home, chain = make_home(tmp_path), ChainBuilder()
    store = open_store(home)
    for block in chain.grow(6):
        store.perform([PersistBatch(make_batch(3, block.header.height, text=b"x" * 5_000)), PersistBlock(block)])
    place = store.reader._query("SELECT offset FROM blocks WHERE height = ?", 4)[0][0] // 4_096 * 4_096
    store.close()
    (home / "index.sqlite").unlink()
    read = os.pread

    def fail(descriptor: int, length: int, offset: int) -> bytes:
        if place <= offset < place + 4_096:
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        return read(descriptor, min(length, place - offset) if offset < place else length, offset)

    monkeypatch.setattr(os, "pread", fail)
    assert [block.header.height for block in open_store(home).load().blocks][:2] == [1, 2]
