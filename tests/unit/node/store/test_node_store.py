"""Tests of `NodeStore`'s write order, recovery and pruning."""

import errno
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from sequencer.node.store.disk import Disk, Durability
from sequencer.node.store.encoding import FrameKind, encode_frame
from sequencer.node.store.files import get_file_path
from sequencer.node.store.index import BlockIndex
from sequencer.node.store.node_store import NodeStore
from sequencer.node.store.vote_log import VoteLog
from sequencer.protocol.chain.evidence import Evidence, SignedDigest, find_equivocation
from sequencer.protocol.errors import InvariantViolation, LocalError, StoreError
from sequencer.protocol.host.effects import (
    PersistBatch,
    PersistBlock,
    PersistVote,
    StoreCommitmentCertificate,
    StoreEvidence,
    StoreExecution,
)
from sequencer.protocol.host.peer_messages import SyncRequest
from sequencer.protocol.host.recovery import RecordKind
from sequencer.protocol.items.outcome import ItemResult, Status
from sequencer.protocol.signing import SignatureKind
from tests.support.store import (
    ChainBuilder,
    corrupt_frame,
    make_batch,
    make_commitment_certificate,
    make_digest,
    make_executed,
    make_home,
    make_snapshot,
    make_vote,
    open_flaky_store,
    open_store,
)

VOTE = PersistVote(make_vote(RecordKind.NOTARIZE, 1))


def perform_chain(store: NodeStore, chain: ChainBuilder) -> None:
    """Write a vote, the block and its execution result for each block of the chain."""
    for block in chain.blocks:
        store.perform([PersistVote(make_vote(RecordKind.NOTARIZE, block.header.view))])
        store.perform([PersistBlock(block), StoreExecution(make_executed(block))])


def test_new_store_is_empty_and_allows_signing(tmp_path: Path) -> None:
    recovery = open_store(make_home(tmp_path)).load()
    assert (recovery.snapshot, tuple(recovery.blocks), recovery.votes, recovery.batches) == (None, (), (), ())
    assert recovery.observer_reason is None


def test_R1_restart_recovers_blocks_votes_batches_and_certificates(tmp_path: Path) -> None:
    home = make_home(tmp_path)
    chain = ChainBuilder()
    chain.grow(3)
    store = open_store(home)
    perform_chain(store, chain)
    unordered = make_batch(1, 1)
    late = [
        make_vote(RecordKind.NULLIFY, 7, 0),
        make_vote(RecordKind.OWN_BATCH, 2),
        make_vote(RecordKind.COMMITMENT, 3),
    ]
    store.perform([*map(PersistVote, late), PersistBatch(unordered)])
    store.perform([StoreCommitmentCertificate(make_commitment_certificate(2))])
    store.close()

    recovery = open_store(home).load()

    assert tuple(recovery.blocks) == tuple(chain.blocks)
    assert recovery.finalized_header == chain.header
    assert recovery.finalization == chain.blocks[-1].finalization
    assert recovery.votes == tuple(late)
    assert recovery.batches == (unordered,)
    assert recovery.commitment == make_commitment_certificate(2)


def test_O2_finalized_block_discards_a_conflicting_batch(tmp_path: Path) -> None:
    home = make_home(tmp_path)
    chain = ChainBuilder()
    store = open_store(home)
    store.perform([PersistBatch(make_batch(0, 1, text=b"fork"))])
    chain.grow()
    perform_chain(store, chain)
    assert store.load().batches == ()


def test_I5_block_is_not_stored_if_the_votes_in_its_group_fail_to_sync(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The block's finalization may depend on the lost vote, which no peer has received."""
    home = make_home(tmp_path)
    chain = ChainBuilder()
    (block,) = chain.grow(is_finalized=False)
    store = open_store(home)

    def fail(_: VoteLog) -> None:
        raise StoreError("power loss", check="injected")

    vote = PersistVote(make_vote(RecordKind.FINALIZE, block.header.view))
    with monkeypatch.context() as patch:
        patch.setattr(VoteLog, "sync", fail)
        with pytest.raises(StoreError) as caught:
            store.perform([PersistBlock(block), vote])
        assert caught.value.check == "injected"
    store.close()
    assert tuple(open_store(home).load().blocks) == ()


def test_locked_home_cannot_be_opened_until_it_is_closed(tmp_path: Path) -> None:
    home = make_home(tmp_path)
    store = open_store(home)
    with pytest.raises(LocalError) as caught:
        open_store(home)
    assert caught.value.check == "home.locked"
    store.close()
    open_store(home).close()


@pytest.mark.parametrize("name", ["blocks", "snapshots"])
def test_failed_opening_releases_the_home(tmp_path: Path, name: str) -> None:
    home = make_home(tmp_path)
    (home / name).touch()
    with pytest.raises(StoreError):
        open_store(home)
    (home / name).unlink()
    open_store(home).close()


def test_D1_deleted_vote_log_makes_the_validator_an_observer(tmp_path: Path) -> None:
    home = make_home(tmp_path)
    chain = ChainBuilder()
    chain.grow(2)
    store = open_store(home)
    perform_chain(store, chain)
    store.close()
    (home / "votes" / "00000001.log").unlink()

    store = open_store(home)
    recovery = store.load()

    assert recovery.observer_reason is not None
    assert "missing" in recovery.observer_reason
    assert len(tuple(recovery.blocks)) == 2
    with pytest.raises(InvariantViolation) as caught:
        store.perform([VOTE])
    assert caught.value.check == "vote_log.missing"


def test_D1_vote_log_from_a_backup_makes_the_validator_an_observer(tmp_path: Path) -> None:
    home = make_home(tmp_path)
    chain = ChainBuilder()
    chain.grow(3)
    old = (home / "votes" / "00000001.log").read_bytes()
    store = open_store(home)
    perform_chain(store, chain)
    store.close()
    (home / "votes" / "00000001.log").write_bytes(old)

    assert "older" in (open_store(home).load().observer_reason or "")


def test_full_node_needs_no_vote_log(tmp_path: Path) -> None:
    store = NodeStore(tmp_path, Disk(), is_validator=False)
    assert store.load().observer_reason is None


@pytest.mark.parametrize("failure", [errno.EIO, errno.ENOSPC])
def test_D2_failed_sync_rejects_all_later_writes(tmp_path: Path, failure: int) -> None:
    store, sync = open_flaky_store(make_home(tmp_path))
    sync.failure = failure
    with pytest.raises(StoreError) as caught:
        store.perform([VOTE])
    assert caught.value.check == "disk.sync"
    sync.failure = None
    with pytest.raises(StoreError) as caught:
        store.perform([PersistVote(make_vote(RecordKind.NOTARIZE, 2))])
    assert caught.value.check == "store.stopped"


def test_group_of_writes_syncs_each_file_once(tmp_path: Path) -> None:
    chain = ChainBuilder()
    chain.grow(4)
    store, sync = open_flaky_store(make_home(tmp_path))
    votes = [PersistVote(make_vote(RecordKind.NOTARIZE, view)) for view in range(1, 50)]

    store.perform([*votes, *map(PersistBlock, chain.blocks)])

    assert sync.calls == 2


def test_execution_results_and_certificates_are_not_synced(tmp_path: Path) -> None:
    chain = ChainBuilder()
    chain.grow()
    store, sync = open_flaky_store(make_home(tmp_path))
    store.perform(
        [StoreExecution(make_executed(chain.blocks[0])), StoreCommitmentCertificate(make_commitment_certificate(1))]
    )
    assert sync.calls == 0
    assert store.reader.get_executed(1) is not None


def test_D2_os_durability_never_syncs(tmp_path: Path) -> None:
    home = make_home(tmp_path)
    chain = ChainBuilder()
    chain.grow(2)
    store = NodeStore(home, Disk(Durability.OS))
    perform_chain(store, chain)
    assert store.get_statistics().sync_count == 0
    store.close()
    assert len(tuple(open_store(home).load().blocks)) == 2


def test_only_blocks_above_the_snapshot_are_replayed(tmp_path: Path) -> None:
    home = make_home(tmp_path)
    chain = ChainBuilder()
    chain.grow(5)
    store = open_store(home)
    perform_chain(store, chain)
    store.save_snapshot(make_snapshot(chain.blocks[2], b"state"))
    store.close()

    recovery = open_store(home).load()

    assert (recovery.snapshot, recovery.snapshot_header) == (b"state", chain.blocks[2].header)
    assert [block.header.height for block in recovery.blocks] == [4, 5]


def test_corrupt_snapshot_falls_back_to_the_older_one(tmp_path: Path) -> None:
    home = make_home(tmp_path)
    chain = ChainBuilder()
    chain.grow(4)
    store = open_store(home)
    perform_chain(store, chain)
    for index in (0, 1, 2):
        store.save_snapshot(make_snapshot(chain.blocks[index], b"state%d" % index))
    store.close()
    newest = sorted((home / "snapshots").iterdir())[-1]
    newest.write_bytes(newest.read_bytes()[:-1] + b"X")

    store = open_store(home)
    recovery = store.load()

    assert recovery.snapshot == b"state1"
    assert [block.header.height for block in recovery.blocks] == [3, 4]
    assert store.get_statistics().counters == {"snapshots_corrupt": 1}
    assert len(list((home / "snapshots").iterdir())) == 2


def test_deleted_index_is_rebuilt_from_the_files(tmp_path: Path) -> None:
    home = make_home(tmp_path)
    chain = ChainBuilder()
    chain.grow(3)
    result = ItemResult(0, make_digest(77), Status.COMMIT, "", 5)
    store = open_store(home)
    perform_chain(store, chain)
    store.perform([StoreExecution(make_executed(chain.blocks[1], result)), PersistBatch(make_batch(1, 1))])
    store.close()
    for path in home.glob("index.sqlite*"):
        path.unlink()

    store = open_store(home)
    recovery = store.load()

    assert tuple(recovery.blocks) == tuple(chain.blocks)
    assert recovery.batches == (make_batch(1, 1),)
    assert store.reader.get_transaction(make_digest(77)) == (2, result, 2)


@pytest.mark.parametrize("intact_bytes", [0, 3 * 4_096], ids=["everywhere", "after three pages"])
def test_corrupt_index_is_rebuilt_from_the_files(tmp_path: Path, intact_bytes: int) -> None:
    """SQLite opens a file whose first pages are intact, so only an integrity check detects the second case."""
    home = make_home(tmp_path)
    chain = ChainBuilder()
    chain.grow(2)
    store = open_store(home)
    perform_chain(store, chain)
    store.close()
    index = home / "index.sqlite"
    index.write_bytes(index.read_bytes()[:intact_bytes] + b"no database at all" * 2_000)

    store = open_store(home)

    assert len(tuple(store.load().blocks)) == 2
    assert store.get_statistics().counters == {"index_unreadable": 1}


def test_torn_file_retains_earlier_blocks_and_accepts_new_ones(tmp_path: Path) -> None:
    home = make_home(tmp_path)
    chain = ChainBuilder()
    chain.grow(3)
    store = open_store(home)
    perform_chain(store, chain)
    store.close()
    path = get_file_path(home / "blocks", 1)
    executed_bytes = len(path.read_bytes()) // 3 // 3
    path.write_bytes(path.read_bytes()[: -executed_bytes * 2])

    store = open_store(home)
    height = len(tuple(store.load().blocks))
    assert height < 3
    store.perform([PersistBlock(block) for block in chain.blocks[height:]])
    store.close()

    assert tuple(open_store(home).load().blocks) == tuple(chain.blocks)


def make_corrupt_home(directory: Path, count: int, height: int) -> tuple[Path, ChainBuilder]:
    """Return a home with `count` blocks, of which the one at `height` is corrupt."""
    home = make_home(directory)
    chain = ChainBuilder()
    chain.grow(count)
    store = open_store(home)
    perform_chain(store, chain)
    store.close()
    corrupt_frame(home, "blocks", height)
    return home, chain


def test_replay_stops_before_a_corrupt_block(tmp_path: Path) -> None:
    home, _ = make_corrupt_home(tmp_path, 4, 3)

    assert [block.header.height for block in open_store(home).load().blocks] == [1, 2]


def test_L1_batches_above_a_corrupt_block_are_recovered(tmp_path: Path) -> None:
    """A validator that has lost its own batches cannot extend its lane."""
    home, chain = make_corrupt_home(tmp_path, 3, 2)

    recovery = open_store(home).load()

    assert tuple(recovery.blocks) == (chain.blocks[0],)
    assert recovery.batches == (*chain.blocks[1].batches, *chain.blocks[2].batches)


def test_recovered_blocks_are_read_lazily(tmp_path: Path) -> None:
    home = make_home(tmp_path)
    chain = ChainBuilder()
    chain.grow(2)
    store = open_store(home)
    perform_chain(store, chain)
    blocks = iter(store.load().blocks)
    assert next(blocks).header.height == 1
    store.close()
    with pytest.raises((StoreError, ValueError)):
        next(blocks)


def test_pruning_deletes_old_files_but_retains_unordered_batches(tmp_path: Path) -> None:
    home = make_home(tmp_path)
    chain = ChainBuilder()
    store = open_store(home, retain_heights=40, max_file_bytes=20_000)
    unordered = make_batch(1, 1)
    store.perform([PersistBatch(unordered)])
    for _ in range(200):
        block = chain.grow(payload=b"x" * 500)[0]
        store.perform([PersistBlock(block), StoreExecution(make_executed(block))])
        if block.header.height % 50 == 0:
            store.save_snapshot(make_snapshot(block))
            store.perform([StoreCommitmentCertificate(make_commitment_certificate(block.header.height))])
        store.maintain()
    assert store.reader.get_executed(100) is None
    assert store.reader.get_block(100) is None
    store.close()
    for path in home.glob("index.sqlite*"):
        path.unlink()

    store = open_store(home, retain_heights=40, max_file_bytes=20_000)

    assert store.load().batches == (unordered,)
    assert not get_file_path(home / "blocks", 1).exists()
    assert len(list((home / "blocks").iterdir())) <= 10
    assert store.reader.get_block_heights()[1] == 200


def test_index_that_references_a_deleted_file_is_rebuilt(tmp_path: Path) -> None:
    home = make_home(tmp_path)
    chain = ChainBuilder()
    store = open_store(home, max_file_bytes=2_000)
    chain.grow(20)
    perform_chain(store, chain)
    store.save_snapshot(make_snapshot(chain.blocks[9], b"state"))
    store.close()
    get_file_path(home / "blocks", 1).unlink()

    store = open_store(home)

    assert store.get_statistics().counters == {"index_unpruned": 1}
    assert [block.header.height for block in store.load().blocks] == list(range(11, 21))


def test_file_orphaned_by_a_crash_is_deleted_at_startup(tmp_path: Path) -> None:
    home = make_home(tmp_path)
    chain = ChainBuilder()
    store = open_store(home, max_file_bytes=2_000)
    chain.grow(20)
    perform_chain(store, chain)
    store.close()
    with closing(BlockIndex(home / "index.sqlite")) as index:
        index.delete_file(1)

    store = open_store(home, max_file_bytes=2_000)

    assert not get_file_path(home / "blocks", 1).exists()
    assert store.get_statistics().counters == {"files_orphaned": 1}


def test_storing_a_block_again_repairs_its_corrupt_batch(tmp_path: Path) -> None:
    home = make_home(tmp_path)
    chain = ChainBuilder()
    chain.grow(3, payload=b"fragile")
    store = open_store(home)
    perform_chain(store, chain)
    store.close()
    path = get_file_path(home / "blocks", 1)
    data = bytearray(path.read_bytes())
    data[data.index(chain.blocks[1].batches[0].payload)] ^= 1
    path.write_bytes(data)
    store = open_store(home)
    assert tuple(store.load().blocks) == (chain.blocks[0],)

    store.perform([PersistBlock(block) for block in chain.blocks[1:]])

    store.close()
    store = open_store(home)
    assert tuple(store.load().blocks) == tuple(chain.blocks)


def test_pruning_without_a_snapshot_deletes_results_but_retains_blocks(tmp_path: Path) -> None:
    home = make_home(tmp_path)
    chain = ChainBuilder()
    chain.grow(100)
    store = open_store(home, retain_heights=10)
    perform_chain(store, chain)
    store.maintain()
    assert store.reader.get_executed(50) is None
    store.close()
    assert len(tuple(open_store(home).load().blocks)) == 100


def test_R2_loaded_blocks_come_with_the_newest_certificate_in_their_range(tmp_path: Path) -> None:
    home = make_home(tmp_path)
    chain = ChainBuilder()
    chain.grow(5)
    store = open_store(home)
    perform_chain(store, chain)
    store.perform([StoreCommitmentCertificate(make_commitment_certificate(height)) for height in (2, 4)])

    loaded = store.load_blocks(SyncRequest(2, 2))

    assert ([block.header.height for block in loaded.blocks]) == ([2, 3])
    assert loaded.commitment == make_commitment_certificate(2)


def make_evidence(view: int) -> Evidence:
    """Return well-formed evidence with dummy signatures."""
    digests = (make_digest(1), make_digest(2))
    one, other = (SignedDigest(SignatureKind.NOTARIZE, 0, 1, view, digest, bytes(64)) for digest in digests)
    found = find_equivocation(one, other)
    assert found is not None
    return found


def test_evidence_survives_restarts_in_write_order(tmp_path: Path) -> None:
    home = make_home(tmp_path)
    for view in (5, 3):
        store = open_store(home)
        store.load()
        store.perform([StoreEvidence(make_evidence(view))])
        store.close()
    assert open_store(home).load().evidence == (make_evidence(5), make_evidence(3))


@pytest.mark.parametrize("lost", [1, 30, 200])
def test_torn_evidence_log_is_truncated_and_accepts_new_evidence(tmp_path: Path, lost: int) -> None:
    home = make_home(tmp_path)
    store = open_store(home)
    store.perform([StoreEvidence(make_evidence(1)), StoreEvidence(make_evidence(2))])
    store.close()
    path = home / "evidence.log"
    path.write_bytes(path.read_bytes()[:-lost])
    store = open_store(home)
    assert store.load().evidence == (make_evidence(1),)
    assert store.get_statistics().counters["evidence_truncated"] == 1
    store.perform([StoreEvidence(make_evidence(3))])
    store.close()
    assert open_store(home).load().evidence == (make_evidence(1), make_evidence(3))


@pytest.mark.parametrize("texts", [(b"a", b"b"), (b"b", b"a")])
def test_L4d_conflicting_batches_are_recovered_in_write_order(tmp_path: Path, texts: tuple[bytes, ...]) -> None:
    home = make_home(tmp_path)
    batches = tuple(make_batch(1, 1, text=text) for text in texts)
    store = open_store(home)
    store.perform([PersistBatch(batch) for batch in batches])
    store.close()
    assert open_store(home).load().batches == batches


@pytest.mark.parametrize("has_vote", [False, True])
def test_batch_that_fails_to_sync_is_not_indexed_and_its_vote_is_not_written(tmp_path: Path, has_vote: bool) -> None:
    home = make_home(tmp_path)
    store, sync = open_flaky_store(home)
    vote_log = {path: path.read_bytes() for path in (home / "votes").iterdir()}
    sync.failure = errno.EIO
    with closing(store):
        with pytest.raises(StoreError):
            store.perform([*[VOTE] * has_vote, PersistBatch(make_batch(1, 1))])
        with store._blocks.lock_index() as index:
            assert index._db.execute("SELECT count(*) FROM batches").fetchone() == (0,)
        assert {path: path.read_bytes() for path in vote_log} == vote_log


@pytest.mark.parametrize("fault", ["version", "length"])
def test_index_of_another_version_or_beyond_the_files_is_rebuilt(tmp_path: Path, fault: str) -> None:
    home = make_home(tmp_path)
    chain = ChainBuilder()
    with closing(open_store(home)) as store:
        store.perform([PersistBlock(chain.grow()[0])])
    file = get_file_path(home / "blocks", 1)
    first_block = file.read_bytes()
    with closing(open_store(home)) as store:
        store.perform([PersistBlock(chain.grow()[0])])
    if fault == "version":
        with closing(sqlite3.connect(home / "index.sqlite")) as database:
            database.execute("PRAGMA user_version = 1")
    else:
        file.write_bytes(first_block)
    with closing(open_store(home)) as store:
        assert any(name.startswith("index_") for name in store.get_statistics().counters)
        assert store.reader.get_block_heights() == (1, 2 if fault == "version" else 1)


@pytest.mark.parametrize("is_last_block_lost", [False, True])
def test_R1_padding_left_by_a_crash_is_not_corruption_and_hides_no_lost_block(
    tmp_path: Path, is_last_block_lost: bool
) -> None:
    home = make_home(tmp_path)
    chain = ChainBuilder()
    file = home / "blocks" / "00000001.seg"
    with closing(NodeStore(home, Disk())) as store:
        store.perform([VOTE, PersistBlock(chain.grow()[0])])
        first = file.read_bytes()
        store.perform([PersistBlock(chain.grow()[0])])
        crashed = {path: path.read_bytes() for path in (file, *(home / "votes").iterdir())}
    assert all(len(data) > path.stat().st_size for path, data in crashed.items())
    for path, data in (crashed | ({file: first} if is_last_block_lost else {})).items():
        path.write_bytes(data)

    with closing(NodeStore(home, Disk())) as store:
        recovered = store.load()
        assert list(recovered.blocks) == chain.blocks[: 2 - is_last_block_lost]
        assert recovered.observer_reason is None
        assert store.get_statistics().counters == ({"index_ahead": 1} if is_last_block_lost else {})
        store.perform([PersistBlock(chain.blocks[1])] * is_last_block_lost + [PersistBlock(chain.grow()[0])])
    (home / "index.sqlite").unlink()
    with closing(NodeStore(home, Disk())) as store:
        assert list(store.load().blocks) == chain.blocks


def test_R1_last_frame_that_ends_with_many_zeros_is_not_taken_for_padding(tmp_path: Path) -> None:
    """A lane's owner can choose a batch whose checksum is zero."""
    home = make_home(tmp_path)
    frame = encode_frame(FrameKind.EVIDENCE, bytes.fromhex("15aa2c16") + bytes(8))
    assert frame.endswith(bytes(12))
    with closing(NodeStore(home, Disk())) as store:
        store.perform([PersistBatch(make_batch(1, 1))])
    file = get_file_path(home / "blocks", 1)
    frames = file.read_bytes() + frame
    file.write_bytes(frames + bytes(1_000))
    for _ in range(2):
        NodeStore(home, Disk()).close()
        assert file.read_bytes() == frames
