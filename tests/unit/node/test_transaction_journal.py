"""The durability of the transactions that a node has reported as held."""

from __future__ import annotations

from pathlib import Path
from unittest.mock import AsyncMock

import trio

from sequencer.node.runtime.transaction_journal import TransactionJournal
from sequencer.node.store.disk import Disk
from sequencer.node.store.encoding import scan_frames


async def test_O5_concurrent_transactions_share_a_sync_that_precedes_their_responses(tmp_path: Path) -> None:
    path = tmp_path / "journal"
    synced: set[bytes] = set()

    def sync_file(descriptor: int) -> None:
        synced.update(frame.body for frame in scan_frames(path.read_bytes()))

    disk = Disk(sync_file=sync_file)
    journal = TransactionJournal(path, disk, resubmit=AsyncMock(), list_waiting=list)

    async def submit(item: bytes) -> None:
        await journal.record([item])
        assert item in synced

    async with trio.open_nursery() as nursery:
        for number in range(50):
            nursery.start_soon(submit, bytes([number]))
    assert disk.sync_count <= 2
