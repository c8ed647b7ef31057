"""The durability of the transactions that a node has reported as held."""

import errno
import os
from contextlib import nullcontext
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest
import trio
from prometheus_client import CollectorRegistry

from sequencer.node.runtime.group_commit import GroupCommit
from sequencer.node.runtime.transaction_journal import TransactionJournal
from sequencer.node.store.disk import Disk
from sequencer.node.store.encoding import scan_frames
from sequencer.node.store.journal_file import encode_journal, read_journal
from sequencer.protocol.errors import StoreError
from tests.support.node_fakes import GatedStore
from tests.support.store import FlakySync


def open_journal(path: Path, disk: Disk, log: Mock | None = None) -> TransactionJournal:
    group_commit = GroupCommit(GatedStore(), lambda effect: None, CollectorRegistry(), nullcontext, has_thread=True)
    return TransactionJournal(path, disk, group_commit, resubmit=AsyncMock(), list_waiting=list, log=log or Mock())


async def test_O5_concurrent_transactions_share_a_sync_that_precedes_their_responses(tmp_path: Path) -> None:
    path = tmp_path / "journal"
    synced: set[bytes] = set()

    def sync_file(descriptor: int) -> None:
        synced.update(frame.body for frame in scan_frames(path.read_bytes()))

    disk = Disk(sync_file=sync_file)
    journal = open_journal(path, disk)

    async def submit(item: bytes) -> None:
        await journal.record([item])
        assert item in synced

    async with trio.open_nursery() as nursery:
        for number in range(50):
            nursery.start_soon(submit, bytes([number]))
    assert disk.sync_count <= 2


async def test_O5_failed_sync_fails_every_transaction_that_shares_it(tmp_path: Path) -> None:
    sync = FlakySync()
    journal = open_journal(tmp_path / "journal", Disk(sync_file=sync))
    sync.failure = errno.EIO

    async def submit(item: bytes) -> None:
        with pytest.raises(StoreError):
            await journal.record([item])

    async with trio.open_nursery() as nursery:
        for number in range(50):
            nursery.start_soon(submit, bytes([number]))
    assert sync.calls == 1


async def test_O5_unreadable_journal_prevents_the_start_and_is_kept(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / "journal"
    await open_journal(path, Disk()).record([b"held"])
    with monkeypatch.context() as patch:
        patch.setattr(Path, "read_bytes", Mock(side_effect=OSError(errno.EIO, os.strerror(errno.EIO))))
        with pytest.raises(StoreError, match="move this file away"):
            open_journal(path, Disk())
    assert [frame.body for frame in scan_frames(path.read_bytes())] == [b"held"]


async def test_O5_damage_in_any_byte_loses_only_its_record_and_is_logged_once(tmp_path: Path) -> None:
    path = tmp_path / "journal"
    transactions = [b"one", b"two", b"six"]
    intact = encode_journal(transactions)
    record_bytes = len(intact) // len(transactions)
    disk = Disk(sync_file=lambda descriptor: None)
    for offset in range(len(intact)):
        damaged = bytearray(intact)
        damaged[offset] ^= 1
        path.write_bytes(damaged)
        log = Mock()
        open_journal(path, disk, log)
        open_journal(path, disk, log)

        lost = transactions[offset // record_bytes]
        assert read_journal(path).transactions == [transaction for transaction in transactions if transaction != lost]
        (warning,) = log.warning.call_args_list
        assert warning.args == ("journal_damaged",)
        assert warning.kwargs["damaged_bytes"] == record_bytes


async def test_O5_steady_clients_keep_sharing_their_syncs(tmp_path: Path) -> None:
    disk = Disk(sync_file=lambda descriptor: None)
    journal = open_journal(tmp_path / "journal", disk)

    async def submit_repeatedly() -> None:
        for _ in range(10):
            await journal.record([b"held"])

    async with trio.open_nursery() as nursery:
        for _ in range(20):
            nursery.start_soon(submit_repeatedly)
    assert disk.sync_count <= 21
