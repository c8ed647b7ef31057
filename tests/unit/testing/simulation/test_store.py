"""The simulated disk keeps what was synced, and the checkers' record agrees with what the node's store recovers."""

import os
import random
from contextlib import closing
from functools import partial
from pathlib import Path

import pytest

from sequencer.node.store.block_store import INDEX_FILE
from sequencer.node.store.disk import AppendFile
from sequencer.node.store.interface import StoreEffect
from sequencer.protocol.chain.block import FinalizedBlock
from sequencer.protocol.chain.commitment import CommitmentCertificate
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.errors import StoreError
from sequencer.protocol.host.effects import (
    PersistBatch,
    PersistBlock,
    PersistEpoch,
    PersistVote,
    StoreCommitmentCertificate,
)
from sequencer.protocol.host.recovery import RecordKind, VoteRecord
from sequencer.protocol.primitives import Tip
from sequencer.testing.simulation.runtime.crash_points import Survival
from sequencer.testing.simulation.runtime.scratch import PREFIX, remove_abandoned, remove_new_directories
from sequencer.testing.simulation.runtime.store import StoreHarness
from tests.support.core import checkers
from tests.support.core.checkers import CheckerHarness
from tests.support.store import make_batch


@pytest.fixture
def genesis() -> Genesis:
    return CheckerHarness().genesis


def make_vote(view: int, epoch: int = 0) -> PersistVote:
    return PersistVote(VoteRecord(RecordKind.NOTARIZE, epoch, view, bytes([view]) * 32))


def start_store(genesis: Genesis, *views: int) -> StoreHarness:
    """Return a running store that has synced a vote in each view separately."""
    store = StoreHarness(genesis)
    store.start()
    for view in views:
        store.opened.perform([make_vote(view)])
    store.update_durable()
    return store


@pytest.mark.parametrize(
    ("survival", "expected"), [(Survival.NOTHING, {1}), (Survival.PREFIX, {1, 2, 3}), (Survival.TORN, {1, 2, 3})]
)
def test_D1_crash_loses_only_a_suffix_of_the_unsynced_votes(
    genesis: Genesis, survival: Survival, expected: set[int]
) -> None:
    counts = set()
    for seed in range(20):
        store = start_store(genesis, 1)
        store.crash(random.Random(seed), survival, [partial(store.opened.perform, [make_vote(2), make_vote(3)])])
        recovered = store.start()
        assert recovered.observer_reason is None
        assert [vote.number for vote in recovered.votes] == [1, 2, 3][: len(recovered.votes)]
        assert store.durable.votes == set(recovered.votes)
        counts.add(len(recovered.votes))
    assert counts == expected


def test_I5_E5b_batches_votes_blocks_and_the_next_epoch_become_durable_in_this_order(genesis: Genesis) -> None:
    block = FinalizedBlock(CheckerHarness().make_child(genesis.header, 1), None, ())
    batch = make_batch(0, 1)
    group: list[StoreEffect] = [
        PersistBlock(block),
        make_vote(1),
        PersistBatch(batch),
        PersistEpoch(1),
        make_vote(1, 1),
    ]
    store = start_store(genesis)
    store.opened.perform(group)
    synced = [[*write.votes, *write.records] for write in store.take_durable_writes()]
    assert synced == [[batch], [make_vote(1).record], [block], [PersistEpoch(1)], [make_vote(1, 1).record]]


def test_power_loss_undoes_changes_to_a_directory_that_was_not_synced(genesis: Genesis) -> None:
    store = start_store(genesis)
    root = store.disk.root
    with closing(AppendFile(root / "old", store.disk)) as file:
        file.write(b"synced")
        file.sync()
    store.disk.rename(root / "old", root / "new")
    store.crash(random.Random(0), Survival.NOTHING)
    assert (root / "old").read_bytes() == b"synced"
    assert not (root / "new").exists()


def test_D1_vote_log_corruption_is_detected_unless_it_is_in_the_last_write(genesis: Genesis) -> None:
    outcomes = set()
    for seed in range(20):
        store = start_store(genesis, 1, 2)
        store.close()
        assert store.corrupt_vote_log(random.Random(seed))
        assert store.has_lost_votes is (store.start().observer_reason is None)
        outcomes.add(store.has_lost_votes)
    assert outcomes == {True, False}


def test_lost_fsync_drops_only_the_last_sync(genesis: Genesis) -> None:
    store = start_store(genesis, 1, 2)
    store.close()
    assert store.lose_last_sync() == 1
    assert set(store.start().votes) == store.durable.votes == {make_vote(1).record}


def test_bit_rot_makes_a_record_unreadable(genesis: Genesis) -> None:
    store = start_store(genesis)
    store.opened.perform([PersistBatch(make_batch(0, 1))])
    assert store.corrupt_record(random.Random(0))
    assert store.start().batches == ()
    assert not store.durable.batches


def test_D2_batch_that_is_synced_after_a_torn_write_survives_a_rebuild_of_the_index(genesis: Genesis) -> None:
    certificates = [CommitmentCertificate(0, height, bytes(32), b"\1", (b"s" * 64,)) for height in range(1, 40)]
    for seed in range(5):
        store = start_store(genesis)
        store.opened.perform([StoreCommitmentCertificate(certificate) for certificate in certificates])
        store.opened.maintain()  # The index now covers frames that are not synced.
        store.crash(random.Random(seed), Survival.TORN)
        store.start()
        store.opened.perform([PersistBatch(make_batch(0, 1))])
        store.close()
        store.disk.delete(f"{INDEX_FILE}*")
        assert store.start().batches == (make_batch(0, 1),)


@pytest.mark.parametrize("has_block", [False, True], ids=["batch", "block"])
def test_checkers_learn_of_records_that_the_store_recovers_behind_a_torn_write(has_block: bool) -> None:
    certificates = [CommitmentCertificate(0, height, bytes(32), b"\1", (b"s" * 64,)) for height in range(1, 12)]
    late_recoveries = 0
    for seed in range(10):
        harness = CheckerHarness()
        node = harness.nodes[0]
        store = node.store
        batch = checkers.make_batch(0, 1)
        header = harness.make_child(harness.genesis.header, 1, {0: Tip(1, batch.digest)})
        write = PersistBlock(FinalizedBlock(header, None, (batch,))) if has_block else PersistBatch(batch)
        store.start()
        store.opened.perform([StoreCommitmentCertificate(certificate) for certificate in certificates])
        store.opened.maintain()  # The index now covers frames that are not synced, so it can bridge a hole in them.
        store.crash(random.Random(seed), Survival.TORN, [partial(store.opened.perform, [write])])
        store.update_durable()
        if store.durable.batches:
            continue  # No hole precedes the batch.
        node.boot()
        has_recovered = store.opened.reader.get_batch(batch.digest) is not None
        assert (batch.digest in harness.history.batches) == has_recovered
        recovered_block = store.opened.reader.get_block(1)
        assert harness.history.log.get(1) == store.durable.blocks.get(1) == recovered_block
        late_recoveries += recovered_block is not None if has_block else has_recovered
    assert late_recoveries > 0


def test_D2_vote_survives_a_power_loss_after_the_process_died_while_it_replaced_the_log(genesis: Genesis) -> None:
    store = start_store(genesis)
    store.disk.should_fail = iter((False, True)).__next__  # The new file is synced, but its name is not.
    with pytest.raises(StoreError):
        store.opened.perform([PersistEpoch(1)])
    store.disk.should_fail = None
    store.disk.has_failed = False
    assert store.start().vote_log_epoch == 1
    store.opened.perform([make_vote(1, epoch=1)])
    store.crash(random.Random(0), Survival.NOTHING)
    assert store.start().votes == (make_vote(1, epoch=1).record,)


def test_disk_leaves_no_file_or_descriptor_behind(genesis: Genesis) -> None:
    before = set(os.listdir("/dev/fd"))
    with remove_new_directories():
        store = start_store(genesis, 1)
    unreferenced = start_store(genesis, 1).disk.root
    assert not store.disk.root.exists()
    assert not unreferenced.exists()
    assert len(os.listdir("/dev/fd")) <= len(before)


def test_only_the_directory_of_a_dead_process_counts_as_abandoned(genesis: Genesis, tmp_path: Path) -> None:
    store = start_store(genesis)
    abandoned = tmp_path / f"{PREFIX}dead"
    abandoned.mkdir()
    for path in (abandoned, store.disk.root):
        os.utime(path, (0, 0))
        remove_abandoned(path.parent)
    assert store.disk.root.exists()
    assert not abandoned.exists()
