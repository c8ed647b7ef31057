"""The store keeps the data of different epochs apart (E5)."""

from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from sequencer.node.store.disk import Disk
from sequencer.node.store.node_store import NodeStore, StoreOptions
from sequencer.protocol.chain.block import FinalizedBlock
from sequencer.protocol.errors import InvariantViolation
from sequencer.protocol.host.effects import (
    PersistBatch,
    PersistBlock,
    PersistEpoch,
    PersistEpochChange,
    PersistVote,
    StoreCommitmentCertificate,
    StoreExecution,
)
from sequencer.protocol.host.peer_messages import GetEpochChanges, GetSnapshot, SyncRequest
from sequencer.protocol.host.recovery import RecordKind, VoteRecord
from tests.support.store import (
    ChainBuilder,
    make_batch,
    make_commitment_certificate,
    make_digest,
    make_epoch_change,
    make_executed,
    make_home,
    make_snapshot,
    make_vote,
    open_store,
)


def make_chain(first: int = 5, second: int = 2, *, is_finalized: bool = True) -> list[FinalizedBlock]:
    """Return the blocks of two epochs."""
    chain = ChainBuilder()
    chain.grow(first - 1, is_finalized=is_finalized)
    chain.grow(is_finalized=is_finalized, is_closing=True)
    chain.grow(second)
    return chain.blocks


def test_E5_new_log_keeps_only_rollbacks_and_rejects_records_of_other_epochs(tmp_path: Path) -> None:
    home = make_home(tmp_path)
    rollback = make_vote(RecordKind.ROLLBACK, 0)
    old = make_vote(RecordKind.NOTARIZE, 1)
    new = VoteRecord(RecordKind.NOTARIZE, 1, 1, make_digest(2))
    with closing(open_store(home)) as store:
        store.perform([PersistVote(old), PersistVote(rollback), PersistEpoch(1), PersistVote(new)])
        store.perform([PersistEpoch(1), PersistEpoch(0)])
    with closing(open_store(home)) as store:
        assert (store.load().votes, store.load().vote_log_epoch) == ((rollback, new), 1)
        with pytest.raises(InvariantViolation) as raised:
            store.perform([PersistVote(old)])
    assert raised.value.check == "vote_log.epoch"


def test_E5_finalization_of_a_higher_view_in_an_earlier_epoch_hides_nothing(tmp_path: Path) -> None:
    blocks = make_chain()
    vote = VoteRecord(RecordKind.NOTARIZE, 1, 3, make_digest(1))
    with closing(open_store(make_home(tmp_path))) as store:
        store.perform([*map(PersistBlock, blocks[:5]), PersistEpoch(1), PersistVote(vote)])
        assert (store.load().finalized_header, store.load().votes) == (blocks[4].header, (vote,))
        store.perform([PersistBlock(blocks[5])])
        assert (store.load().finalized_header, store.load().votes) == (blocks[5].header, (vote,))


def test_E5_unordered_batch_outlives_its_epoch_until_retention_prunes_it(tmp_path: Path) -> None:
    home = make_home(tmp_path)
    blocks = make_chain(second=60)
    batch = make_batch(0, 6)
    with closing(open_store(home, retain_heights=20, max_file_bytes=1_000)) as store:
        store.perform([PersistBatch(batch), *map(PersistBlock, blocks[:20])])
        assert store.load().batches == (batch,)  # The new epoch's lane has passed its position.
        store.perform([*map(PersistBlock, blocks[20:]), StoreCommitmentCertificate(make_commitment_certificate(65, 1))])
        for block in blocks[-2:]:
            store.save_snapshot(make_snapshot(block))
        store.maintain()
        assert store.load().batches == ()


def test_E5d_unordered_batch_survives_a_snapshot_from_a_later_epoch(tmp_path: Path) -> None:
    batch = make_batch(0, 1)
    block = make_chain()[-1]
    with closing(open_store(make_home(tmp_path))) as store:
        store.perform([PersistBatch(batch), PersistBatch(block.batches[0])])
        store.save_snapshot(make_snapshot(block))
        assert (store.load().batches, store.load().finalized_header) == ((batch,), block.header)


@pytest.mark.parametrize(("count", "full_blocks"), [(32, 5), (2, 2)])
def test_E6c_loaded_blocks_end_at_the_closing_block_with_its_proof(
    tmp_path: Path, count: int, full_blocks: int
) -> None:
    blocks = make_chain(is_finalized=False)
    change = make_epoch_change(blocks[4])
    with closing(open_store(make_home(tmp_path))) as store:
        store.perform([*map(PersistBlock, blocks), PersistEpochChange(change)])
        loaded = store.load_blocks(SyncRequest(1, count))
        assert store.load_blocks(SyncRequest(6, count)).epoch_change is None
    assert ([each.header for each in loaded.blocks], loaded.epoch_change) == ([b.header for b in blocks[:5]], change)
    assert sum(bool(each.batches) for each in loaded.blocks) == full_blocks


def test_E5_certificate_of_the_next_epoch_covers_no_earlier_block_or_snapshot(tmp_path: Path) -> None:
    blocks = make_chain()
    change = make_epoch_change(blocks[4])
    with closing(open_store(make_home(tmp_path))) as store:
        store.perform([*map(PersistBlock, blocks), *(StoreExecution(make_executed(block)) for block in blocks)])
        store.perform([StoreCommitmentCertificate(make_commitment_certificate(7, 1))])
        store.save_snapshot(make_snapshot(blocks[2]))
        assert store.reader.get_certificate_covering(3) is None
        assert store.load_snapshot(GetSnapshot(0)).manifest is None
        store.perform([PersistEpochChange(change)])
        manifest = store.load_snapshot(GetSnapshot(0)).manifest
    assert manifest is not None
    assert manifest.chain.certificate == change.certificate


def test_E5_corrupt_proof_is_counted_and_not_served(tmp_path: Path) -> None:
    home = make_home(tmp_path)
    first = make_epoch_change(make_chain()[4])
    changes = tuple(replace(first, commitment=replace(first.commitment, epoch=epoch)) for epoch in range(3))
    with closing(open_store(home)) as store:
        store.perform(list(map(PersistEpochChange, changes)))
        assert store.load_epoch_changes(GetEpochChanges(1)).changes == changes[1:]
    path = home / "epochs" / "000000000001.proof"
    path.write_bytes(path.read_bytes()[:-1])
    with closing(open_store(home)) as store:
        assert store.load().epoch_changes == changes[::2]
        assert store.load_epoch_changes(GetEpochChanges(0)).changes == changes[:1]
        assert "epoch_changes_corrupt" in store.get_statistics().counters


def test_D1_log_refuses_another_validator_after_a_rotation_and_in_a_later_epoch(tmp_path: Path) -> None:
    home = make_home(tmp_path)
    options = StoreOptions(max_vote_log_records=1)
    vote = PersistVote(make_vote(RecordKind.NOTARIZE, 9))
    steps: list[list[PersistVote | PersistBlock | PersistEpoch]] = [
        [],
        [vote, PersistBlock(make_chain()[0])],
        [PersistEpoch(1)],
    ]
    for file_number, effects in enumerate(steps, start=1):
        with closing(NodeStore(home, Disk(), owner=make_digest(1), options=options)) as store:
            assert store.load().observer_reason is None
            store.perform(effects)
        assert [int(path.stem) for path in home.glob("votes/*.log")] == [file_number]
        with closing(NodeStore(home, Disk(), owner=make_digest(2))) as store:
            loaded = store.load()
        assert loaded.observer_reason is not None
        assert loaded.votes == ()
