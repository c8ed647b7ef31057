"""Tests of power loss, using a model of which writes have reached the disk."""

import errno
import os
from collections import defaultdict
from pathlib import Path

import pytest

from sequencer.api import durable_files
from sequencer.node.store import disk
from sequencer.node.store.disk import Disk
from sequencer.node.store.interface import StoreEffect
from sequencer.node.store.node_store import NodeStore
from sequencer.protocol.errors import StoreError
from sequencer.protocol.host.effects import InstallSnapshot, PersistBatch, PersistVote
from sequencer.protocol.host.recovery import RecordKind
from tests.support.store import ChainBuilder, make_batch, make_commitment_certificate, make_home, make_vote
from tests.unit.node.store.test_snapshots import STATE, make_peer_manifest


class DiskModel:
    """Tracks the durable content of each file.

    As on Linux, data from a failed sync stays readable but is not durable.
    """

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.is_broken = False
        self._unsynced: dict[int, list[tuple[int, bytes]]] = defaultdict(list)
        self._durable: dict[int, bytearray] = defaultdict(bytearray)
        self._write_all = durable_files.write_all
        for module in (disk, durable_files):
            monkeypatch.setattr(module, "write_all", self.write)

    def write(self, descriptor: int, data: bytes) -> None:
        """Write the data and record it as unsynced."""
        self._write_all(descriptor, data)
        end = os.lseek(descriptor, 0, os.SEEK_CUR)
        self._unsynced[os.fstat(descriptor).st_ino].append((end - len(data), data))

    def sync(self, descriptor: int) -> None:
        """Make the unsynced writes durable, or discard them and fail if `is_broken` is set."""
        inode = os.fstat(descriptor).st_ino
        written = self._unsynced.pop(inode, [])
        if self.is_broken:
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        for offset, data in written:
            self._durable[inode][offset : offset + len(data)] = data

    def lose_power(self, home: Path) -> None:
        """Reset the logs and block files to their durable content."""
        for path in [*home.rglob("*.log"), *home.rglob("*.seg")]:
            path.write_bytes(self._durable[path.stat().st_ino])


def test_R2g_certificate_of_an_installed_snapshot_survives_power_loss(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    model = DiskModel(monkeypatch)
    home = make_home(tmp_path, Disk(sync_file=model.sync))
    chain = ChainBuilder()
    chain.grow(3)
    store = NodeStore(home, Disk(sync_file=model.sync))
    manifest = make_peer_manifest(chain.header, make_commitment_certificate(4))
    store.perform([InstallSnapshot(manifest, STATE)])
    store.close()
    model.lose_power(home)
    store = NodeStore(home, Disk(sync_file=model.sync))
    recovery = store.load()
    store.close()
    assert (recovery.snapshot_header, recovery.commitment) == (chain.header, make_commitment_certificate(4))


@pytest.mark.parametrize(
    "effect", [PersistVote(make_vote(RecordKind.NULLIFY, 1, 0)), PersistBatch(make_batch(1, 1))], ids=["vote", "batch"]
)
def test_D2_record_recovered_after_a_failed_sync_survives_power_loss(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, effect: StoreEffect
) -> None:
    """The restarted node reads the record from the page cache and may send messages that depend on it."""
    model = DiskModel(monkeypatch)

    def open_store() -> NodeStore:
        return NodeStore(home, Disk(sync_file=model.sync))

    home = make_home(tmp_path, Disk(sync_file=model.sync))
    store = open_store()
    model.is_broken = True
    with pytest.raises(StoreError) as caught:
        store.perform([effect])
    assert caught.value.check == "disk.sync"
    store.close()
    model.is_broken = False
    store = open_store()
    before = store.load()
    assert before.votes or before.batches
    store.close()
    model.lose_power(home)
    store = open_store()
    after = store.load()
    store.close()
    assert (after.votes, after.batches, after.observer_reason) == (before.votes, before.batches, None)
