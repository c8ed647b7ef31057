"""What a node has spoken by survives the loss of power, also if an earlier sync of it had failed. # D1 D2 L4"""

from __future__ import annotations

import errno
import os
from collections import defaultdict
from pathlib import Path

import pytest

from sequencer.errors import StoreError
from sequencer.store import disk
from sequencer.store.disk import Disk
from sequencer.store.interface import StoreEffect
from sequencer.store.node_store import NodeStore
from sequencer.types.effects import InstallSnapshot, PersistBatch, PersistVote
from sequencer.types.recovery import RecordKind
from tests.support.store import ChainBuilder, make_batch, make_commitment_certificate, make_home, make_vote
from tests.unit.store.test_snapshots import STATE, make_foreign_claim


class Platter:
    """What the disk itself holds of each file, beside what the kernel shows: a failed sync drops what was written."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.is_broken = False
        self._written: dict[int, list[tuple[int, bytes]]] = defaultdict(list)
        self._durable: dict[int, bytearray] = defaultdict(bytearray)
        self._write_all = disk.write_all
        monkeypatch.setattr(disk, "write_all", self.write)

    def write(self, descriptor: int, data: bytes) -> None:
        """Remember what the next sync makes durable."""
        self._write_all(descriptor, data)
        end = os.lseek(descriptor, 0, os.SEEK_CUR)
        self._written[os.fstat(descriptor).st_ino].append((end - len(data), data))

    def sync(self, descriptor: int) -> None:
        """Take over what was written, or fail and forget that it was."""
        inode = os.fstat(descriptor).st_ino
        written = self._written.pop(inode, [])
        if self.is_broken:
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        for offset, data in written:
            self._durable[inode][offset : offset + len(data)] = data

    def lose_power(self, home: Path) -> None:
        """Leave of vote log and blocks only what was durable."""
        for path in [*home.rglob("*.log"), *home.rglob("*.seg")]:
            path.write_bytes(self._durable[path.stat().st_ino])


def test_R2_snapshot_from_peers_keeps_its_certificate_through_a_loss_of_power(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Without it the node could prove the snapshot to nobody."""
    platter = Platter(monkeypatch)
    monkeypatch.setattr("tests.support.store.Disk", lambda: Disk(sync_file=platter.sync))
    home, chain = make_home(tmp_path), ChainBuilder()
    chain.grow(3)
    store = NodeStore(home, Disk(sync_file=platter.sync))
    claim = make_foreign_claim(chain.header, make_commitment_certificate(4))
    store.perform([InstallSnapshot(claim, STATE)])
    store.close()
    platter.lose_power(home)
    store = NodeStore(home, Disk(sync_file=platter.sync))
    recovery = store.load()
    store.close()
    assert (recovery.snapshot_header, recovery.commitment) == (chain.header, make_commitment_certificate(4))


@pytest.mark.parametrize(
    "effect", [PersistVote(make_vote(RecordKind.NULLIFY, 1, 0)), PersistBatch(make_batch(1, 1))], ids=["vote", "batch"]
)
def test_D2_record_whose_sync_failed_is_durable_before_the_next_start_speaks_by_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, effect: StoreEffect
) -> None:
    """The kernel still shows it to the next process, which believes that it said so."""
    platter = Platter(monkeypatch)

    def open_store() -> NodeStore:
        return NodeStore(home, Disk(sync_file=platter.sync))

    monkeypatch.setattr("tests.support.store.Disk", lambda: Disk(sync_file=platter.sync))
    home = make_home(tmp_path)
    store = open_store()
    platter.is_broken = True
    with pytest.raises(StoreError, match="cannot sync"):
        store.perform([effect])
    store.close()
    platter.is_broken = False
    store = open_store()
    spoken = store.load()
    assert spoken.votes or spoken.batches
    store.close()
    platter.lose_power(home)
    store = open_store()
    after = store.load()
    store.close()
    assert (after.votes, after.batches, after.observer_reason) == (spoken.votes, spoken.batches, None)
