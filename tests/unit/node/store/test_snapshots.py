"""Tests of serving snapshots to peers, installing snapshots from peers, and pruning."""

import errno
import io
import os
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from sequencer.node.store import snapshots
from sequencer.node.store.disk import Disk
from sequencer.node.store.node_store import NodeStore
from sequencer.protocol.chain.block import BlockHeader
from sequencer.protocol.chain.commitment import CertifiedChain, CommitmentCertificate
from sequencer.protocol.chain.snapshot import (
    SNAPSHOT_CHUNK_BYTES,
    SnapshotManifest,
    compute_chunk_digest,
    compute_chunk_digests,
    split_snapshot,
)
from sequencer.protocol.codec import encode
from sequencer.protocol.errors import StoreError
from sequencer.protocol.host.effects import (
    InstallSnapshot,
    PersistBatch,
    PersistBlock,
    PersistVote,
    StoreCommitmentCertificate,
    StoreExecution,
)
from sequencer.protocol.host.peer_messages import GetSnapshot, GetSnapshotChunk, SyncRequest
from sequencer.protocol.host.recovery import RecordKind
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

STATE = bytes(range(256)) * 2_500
"""Three chunks, the last one shorter."""


def add_blocks(store: NodeStore, chain: ChainBuilder, count: int) -> None:
    """Store `count` new blocks and their execution results."""
    for block in chain.grow(count):
        store.perform([PersistBlock(block), StoreExecution(make_executed(block))])


def certify(store: NodeStore, height: int) -> None:
    store.perform([StoreCommitmentCertificate(make_commitment_certificate(height))])


def load_manifest(store: NodeStore, above: int = 0) -> SnapshotManifest | None:
    return store.load_snapshot(GetSnapshot(above)).manifest


def load_chunk(store: NodeStore, height: int, index: int) -> bytes:
    return store.load_snapshot_chunk(GetSnapshotChunk(height, index)).data


def make_served_store(tmp_path: Path) -> tuple[NodeStore, ChainBuilder]:
    """Return a store of seven blocks with the snapshot of the fourth, certified by the sixth."""
    store = open_store(make_home(tmp_path))
    chain = ChainBuilder()
    add_blocks(store, chain, 7)
    store.save_snapshot(make_snapshot(chain.blocks[3], STATE))
    certify(store, 6)
    return store, chain


# Serving


def test_R2h_manifest_links_the_snapshot_to_the_next_certificate(tmp_path: Path) -> None:
    store, chain = make_served_store(tmp_path)
    manifest = load_manifest(store)
    assert manifest is not None
    assert (manifest.header, manifest.size, manifest.chunks) == (
        chain.blocks[3].header,
        len(STATE),
        compute_chunk_digests(STATE),
    )
    assert [commitment.height for commitment in manifest.chain.commitments] == [4, 5, 6]
    assert manifest.chain.certificate == make_commitment_certificate(6)
    loaded = store.load_snapshot(GetSnapshot(0))
    assert (loaded.oldest, loaded.newest) == (1, 7)


@pytest.mark.parametrize("above", [4, 5, 100])
def test_R2h_snapshot_at_or_below_the_requested_height_is_not_offered(tmp_path: Path, above: int) -> None:
    store, _ = make_served_store(tmp_path)
    assert load_manifest(store, above) is None


def test_R2h_newest_certified_snapshot_is_offered(tmp_path: Path) -> None:
    store, chain = make_served_store(tmp_path)
    add_blocks(store, chain, 3)
    store.save_snapshot(make_snapshot(chain.blocks[8], STATE[:100]))
    manifest = load_manifest(store)
    assert manifest is not None and manifest.height == 4  # noqa: PT018
    certify(store, 9)
    manifest = load_manifest(store)
    assert manifest is not None and manifest.height == 9  # noqa: PT018


@pytest.mark.parametrize("size", [100, *range(SNAPSHOT_CHUNK_BYTES - 8, SNAPSHOT_CHUNK_BYTES - 4)])
def test_R2h_executor_serves_its_snapshot_without_the_state_of_its_rollup(tmp_path: Path, size: int) -> None:
    store, chain = make_served_store(tmp_path)
    store.save_snapshot(make_snapshot(chain.blocks[4], encode((bytes(size), (STATE,)))))
    canonical = encode((bytes(size), ()))
    manifest = load_manifest(store)
    assert manifest is not None
    assert (manifest.size, manifest.chunks) == (len(canonical), compute_chunk_digests(canonical))
    assert b"".join(load_chunk(store, 5, index) for index in range(4)) == canonical


def test_R2h_snapshot_is_served_after_a_restart(tmp_path: Path) -> None:
    store, _ = make_served_store(tmp_path)
    before = load_manifest(store)
    store.close()
    store = open_store(store.home)
    assert load_manifest(store) == before
    assert b"".join(load_chunk(store, 4, index) for index in range(3)) == STATE


def test_R2_chunks_match_the_manifest_and_missing_chunks_are_empty(tmp_path: Path) -> None:
    store, _ = make_served_store(tmp_path)
    manifest = load_manifest(store)
    assert manifest is not None
    chunks = [load_chunk(store, 4, index) for index in range(3)]
    assert chunks == list(split_snapshot(STATE))
    assert tuple(map(compute_chunk_digest, chunks)) == manifest.chunks
    assert (load_chunk(store, 4, 3), load_chunk(store, 5, 0)) == (b"", b"")


def test_R2_manifest_reflects_a_corrupt_byte_on_disk(tmp_path: Path) -> None:
    store, _ = make_served_store(tmp_path)
    manifest = load_manifest(store)
    (path,) = (store.home / "snapshots").iterdir()
    data = bytearray(path.read_bytes())
    data[len(data) - len(STATE) + SNAPSHOT_CHUNK_BYTES + 5] ^= 1
    path.write_bytes(data)

    altered = load_manifest(store)

    assert manifest is not None
    assert altered is not None
    differing = [index for index in range(3) if manifest.chunks[index] != altered.chunks[index]]
    assert differing == [1]
    assert compute_chunk_digest(load_chunk(store, 4, 1)) == altered.chunks[1]


@pytest.mark.parametrize(
    "read",
    [load_manifest, lambda store: load_chunk(store, 4, 0), lambda store: store.load_blocks(SyncRequest(1, 1))],
    ids=["manifest", "chunk", "blocks"],
)
def test_failure_to_open_a_file_raises_store_error(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, read: Callable[[NodeStore], object]
) -> None:
    store, _ = make_served_store(tmp_path)

    def fail(*_: object, **__: object) -> None:
        raise OSError(errno.EIO, "Input/output error")

    monkeypatch.setattr(io, "open", fail)
    monkeypatch.setattr(os, "open", fail)
    with pytest.raises(StoreError, match=os.strerror(errno.EIO)):
        read(store)


# Installing


def make_peer_manifest(header: BlockHeader, certificate: CommitmentCertificate) -> SnapshotManifest:
    commitment = make_executed(ChainBuilder(header).grow()[0]).commitment
    commitments = (replace(commitment, height=header.height),)
    return SnapshotManifest(header, len(STATE), compute_chunk_digests(STATE), CertifiedChain(commitments, certificate))


def make_synced_store(tmp_path: Path) -> tuple[NodeStore, ChainBuilder]:
    """Return a store of two blocks, votes and batches on which a snapshot of height 30 was installed."""
    store = open_store(make_home(tmp_path))
    chain = ChainBuilder()
    add_blocks(store, chain, 2)
    store.perform([PersistBatch(make_batch(0, 20)), PersistBatch(make_batch(1, 5))])
    store.perform([PersistVote(make_vote(kind, number)) for kind, number in VOTES])
    chain.grow(28)
    store.perform([InstallSnapshot(make_peer_manifest(chain.header, make_commitment_certificate(31)), STATE)])
    return store, chain


VOTES = [(RecordKind.NULLIFY, 58), (RecordKind.NULLIFY, 62), (RecordKind.OWN_BATCH, 5), (RecordKind.COMMITMENT, 2)]
"""The snapshot's block has view 60, so only the first vote is obsolete."""


@pytest.mark.parametrize("is_restarted", [False, True], ids=["running", "restarted"])
def test_R2g_recovery_starts_from_an_installed_snapshot_and_retains_later_votes(
    tmp_path: Path, is_restarted: bool
) -> None:
    store, chain = make_synced_store(tmp_path)
    if is_restarted:
        store.close()
        store = open_store(store.home)

    recovery = store.load()

    assert (recovery.snapshot, recovery.snapshot_header) == (STATE, chain.header)
    assert (recovery.finalized_header, recovery.finalization) == (chain.header, None)
    assert recovery.commitment == make_commitment_certificate(31)
    assert tuple(recovery.blocks) == ()
    assert {(r.kind, r.number) for r in recovery.votes} == set(VOTES[1:])
    assert recovery.batches == (make_batch(1, 5),)
    assert recovery.observer_reason is None


def test_R2g_blocks_above_an_installed_snapshot_are_recovered(tmp_path: Path) -> None:
    store, chain = make_synced_store(tmp_path)
    store.load()
    add_blocks(store, chain, 2)
    store.close()
    store = open_store(store.home)
    assert [block.header.height for block in store.load().blocks] == [31, 32]
    loaded = store.load_blocks(SyncRequest(1, 32))
    assert (loaded.blocks, loaded.oldest, loaded.newest) == ((), 31, 32)


def test_R2_installed_snapshot_is_served_once_execution_reaches_its_certificate(tmp_path: Path) -> None:
    store, chain = make_synced_store(tmp_path)
    store.load()
    assert load_manifest(store) is None
    add_blocks(store, chain, 1)
    manifest = load_manifest(store)
    assert manifest is not None
    assert ([c.height for c in manifest.chain.commitments], load_chunk(store, 30, 2)) == (
        [30, 31],
        split_snapshot(STATE)[2],
    )


def test_R2_crash_during_snapshot_installation_preserves_the_old_state(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    store = open_store(make_home(tmp_path))
    chain = ChainBuilder()
    add_blocks(store, chain, 2)
    blocks = tuple(chain.blocks)
    chain.grow(28)

    class Killed(BaseException):
        pass

    def crash(disk: Disk, path: Path, *parts: bytes) -> None:
        path.with_name(path.name + ".tmp").write_bytes(b"".join(parts)[:-1])
        raise Killed

    with monkeypatch.context() as patch:
        patch.setattr(Disk, "replace", crash)
        with pytest.raises(Killed):
            store.perform([InstallSnapshot(make_peer_manifest(chain.header, make_commitment_certificate(31)), STATE)])
    store.close()

    recovery = open_store(store.home).load()

    assert recovery.snapshot is None
    assert tuple(recovery.blocks) == blocks


# Pruning


def grow_pruned(store: NodeStore, *, is_certified: bool) -> None:
    """Store 400 blocks with a snapshot every 20 heights."""
    chain = ChainBuilder()
    for _ in range(20):
        add_blocks(store, chain, 20)
        store.save_snapshot(make_snapshot(chain.blocks[-1]))
        if is_certified:
            certify(store, chain.header.height)
        store.maintain()


def test_L7_blocks_and_files_below_a_certified_snapshot_are_pruned(tmp_path: Path) -> None:
    store = open_store(make_home(tmp_path), retain_heights=40)
    grow_pruned(store, is_certified=True)
    oldest, newest = store.reader.get_block_heights()
    assert newest == 400
    assert 300 < oldest <= 361
    assert 1 < len(list((store.home / "blocks").iterdir())) <= 5
    assert store.load_blocks(SyncRequest(1, 32)).blocks == ()
    manifest = load_manifest(store)
    assert manifest is not None
    assert store.reader.get_block(manifest.height + 1) is not None or manifest.height == 400


def test_L7_blocks_are_not_pruned_without_a_certified_snapshot(tmp_path: Path) -> None:
    store = open_store(make_home(tmp_path), retain_heights=40)
    grow_pruned(store, is_certified=False)
    assert store.reader.get_block_heights() == (1, 400)


def test_L7_certified_snapshot_is_retained_while_newer_ones_are_uncertified(tmp_path: Path) -> None:
    store, chain = make_served_store(tmp_path)
    for _ in range(3):
        add_blocks(store, chain, 4)
        store.save_snapshot(make_snapshot(chain.blocks[-1]))
    names = sorted(int(path.stem) for path in (store.home / "snapshots").iterdir())
    assert names == [4, 15, 19]
    assert load_chunk(store, 4, 0) == STATE[:SNAPSHOT_CHUNK_BYTES]


def test_R2h_snapshot_is_retained_while_a_peer_downloads_it(tmp_path: Path) -> None:
    store, chain = make_served_store(tmp_path)

    def grow() -> None:
        add_blocks(store, chain, 4)
        certify(store, chain.header.height)
        store.save_snapshot(make_snapshot(chain.blocks[-1]))

    for number in range(6):
        assert load_chunk(store, 4, number % 3) != b""
        grow()
    grow()
    assert load_chunk(store, 4, 0) == b""


def test_R2_snapshot_too_large_for_a_manifest_is_loaded_but_not_offered(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(snapshots, "MAX_SNAPSHOT_CHUNKS", 2)
    store, chain = make_served_store(tmp_path)
    assert load_manifest(store) is None
    store.close()
    store = open_store(store.home)
    assert store.load().snapshot_header == chain.blocks[3].header


def test_L7_newest_block_with_a_finalization_is_not_pruned(tmp_path: Path) -> None:
    """A leader needs a finalization certificate to propose after a restart."""
    store = open_store(make_home(tmp_path), retain_heights=40)
    chain = ChainBuilder()
    add_blocks(store, chain, 20)
    proven = chain.header
    for _ in range(20):
        for block in chain.grow(20, is_finalized=False):
            store.perform([PersistBlock(block), StoreExecution(make_executed(block))])
        store.save_snapshot(make_snapshot(chain.blocks[-1]))
        certify(store, chain.header.height)
    store.maintain()
    assert 1 < store.reader.get_block_heights()[0] <= proven.height
    store.close()
    recovery = open_store(store.home, retain_heights=40).load()
    assert recovery.finalized_header == proven
    assert recovery.finalization is not None


def test_L7_blocks_and_results_above_the_snapshots_outlast_the_retention_limit(tmp_path: Path) -> None:
    store = open_store(make_home(tmp_path), retain_heights=10)
    chain = ChainBuilder()
    for _ in range(2):
        add_blocks(store, chain, 100)
        store.save_snapshot(make_snapshot(chain.blocks[-1]))
        certify(store, chain.header.height)
    add_blocks(store, chain, 100)
    store.maintain()
    assert 1 < store.reader.get_block_heights()[0] <= 101
    assert all(store.reader.get_block(height) for height in range(101, 301))
    assert all(store.reader.get_executed(height) for height in range(201, 301))
    store.close()
    assert open_store(store.home).load().commitment == make_commitment_certificate(200)
