"""A validator whose disk was restored from a backup stops signing instead of equivocating (D3)."""

import random
from copy import copy
from dataclasses import replace
from itertools import combinations

import pytest

from sequencer.ordering.consensus.rollback import ROLLBACK_REASON, RollbackDetector
from sequencer.protocol.chain.batch import Batch
from sequencer.protocol.chain.commitment import CommitmentVote
from sequencer.protocol.host import effects as out
from sequencer.protocol.host.events import MessageReceived, SnapshotInstalled, TimerFired
from sequencer.protocol.host.peer_messages import Hello
from sequencer.protocol.host.recovery import RecordKind, VoteRecord
from sequencer.testing.checker.vote_audit import SignedRecord, find_equivocations
from tests.support.core.committee import PARAMETERS, make_genesis
from tests.support.core.replicas import FakeDisk, ReplicaCluster, is_executed, make_bundle
from tests.unit.replica.sync.test_snapshot_installer import make_fetched

RESTORED = 3
OUTAGE_MS = 10_000


class CheckedCluster(ReplicaCluster):
    is_rollback_checked = True


def send(cluster: ReplicaCluster, sequence: int) -> None:
    bundle = make_bundle(cluster.genesis, sequence)
    cluster.submit(RESTORED, bundle)
    cluster.run(cluster.now_ms + 20_000, lambda: is_executed(cluster, bundle.id))
    assert is_executed(cluster, bundle.id)


def copy_disk(disk: FakeDisk) -> FakeDisk:
    return FakeDisk(**{name: copy(value) for name, value in vars(disk).items()})


def make_restored_cluster(batches: int, running_ms: int, offline_ms: int) -> ReplicaCluster:
    """Back a validator up, let it sign for `running_ms`, and restore it after `offline_ms`."""
    cluster = CheckedCluster()
    cluster.run(1_200)
    backup = copy_disk(cluster.disks[RESTORED])
    for sequence in range(batches):
        send(cluster, sequence)
    cluster.run(cluster.now_ms + running_ms)
    cluster.stop(RESTORED)
    cluster.run(cluster.now_ms + offline_ms)
    cluster.disks[RESTORED] = backup
    cluster.start(RESTORED, backup.recover())
    return cluster


@pytest.mark.parametrize(("batches", "running_ms", "offline_ms"), [(3, 0, 0), (1, 0, 5_000), (0, 3_000, 5_000)])
def test_D3_restored_validator_becomes_an_observer_and_forwards_transactions(
    batches: int, running_ms: int, offline_ms: int
) -> None:
    cluster = make_restored_cluster(batches, running_ms, offline_ms)
    early = make_bundle(cluster.genesis, 0, nonce_key=1)
    cluster.submit(RESTORED, early)  # No peer has been heard yet.
    send(cluster, batches)
    cluster.run(cluster.now_ms + 10_000)
    statistics = cluster.replicas[RESTORED].get_statistics()
    assert (statistics.role, statistics.observer_reason) == ("observer", ROLLBACK_REASON)
    assert is_executed(cluster, early.id)
    assert not any(replica.get_evidence() for replica in cluster.replicas.values())


def test_D3_restored_validator_stays_an_observer_after_catching_up_and_restarting() -> None:
    cluster = make_restored_cluster(1, 0, 0)
    cluster.run(cluster.now_ms + 5_000)
    signed = len(cluster.disks[RESTORED].votes)
    assert cluster.restart(RESTORED).observer_reason == ROLLBACK_REASON
    cluster.run(cluster.now_ms + 3_000)
    assert len(cluster.disks[RESTORED].votes) == signed


def test_D3_own_vote_in_a_certificate_stops_the_validator_before_it_signs() -> None:
    cluster = CheckedCluster(indices=(0, 1, RESTORED))  # Every certificate needs all three.
    cluster.run(5_000)
    cluster.stop(RESTORED)
    cluster.disks[RESTORED] = FakeDisk()
    replica = cluster.start(RESTORED)
    cluster.run(8_000)
    assert replica.observer_reason == ROLLBACK_REASON
    assert [record.kind.name for record in cluster.disks[RESTORED].votes] == ["ROLLBACK"]


def test_D3b_byzantine_peer_that_claims_newer_batches_stops_neither_votes_nor_the_lane() -> None:
    cluster = CheckedCluster()
    cluster.is_dropped = lambda source, target, message: source == 0 and isinstance(message, Hello)
    replica = cluster.restart(RESTORED)
    hello = next(sent.message for sent in cluster.find(0, out.Send) if isinstance(sent.message, Hello))
    cluster.handle(RESTORED, MessageReceived(0, replace(hello, have=replace(hello.have, delivered=(0, 0, 0, 9)))))
    send(cluster, 0)
    assert replica.get_statistics().role == "validator"
    assert replica.engine.state.header.cut[RESTORED].position == 1


def test_D3b_restored_validator_signs_nothing_new_while_it_hears_no_quorum() -> None:
    cluster = make_restored_cluster(0, 3_000, 0)
    cluster.stop(RESTORED)
    logged = list(cluster.disks[RESTORED].votes)
    cluster.is_dropped = lambda source, target, message: target == RESTORED
    cluster.start(RESTORED, cluster.disks[RESTORED].recover())
    cluster.run(cluster.now_ms + 10_000)  # Its old view times out, although the key has voted to finalize that view.
    assert cluster.disks[RESTORED].votes == logged


@pytest.mark.parametrize("is_halted", [False, True], ids=["running", "halted"])
@pytest.mark.parametrize("seed", [0, 1, *(pytest.param(seed, marks=pytest.mark.release) for seed in range(2, 20))])
def test_D3b_recent_backup_whose_links_connect_late_signs_no_conflict(seed: int, is_halted: bool) -> None:
    draws = random.Random(seed)
    cluster = CheckedCluster()
    cluster.run(draws.randrange(600, 2_700))
    backup = copy_disk(cluster.disks[RESTORED])
    if is_halted:
        cluster.stop(2)
    if draws.random() < 0.5:
        cluster.submit(draws.choice([0, RESTORED]), make_bundle(cluster.genesis, 0))
    cluster.run(cluster.now_ms + draws.randrange(3_000))
    original = cluster.stop(RESTORED)

    cluster.disks[RESTORED] = backup
    cluster.start(RESTORED, backup.recover())
    cluster.disconnect(*[(RESTORED, peer) for peer in cluster.replicas if peer != RESTORED])
    cluster.submit(RESTORED, make_bundle(cluster.genesis, 0, nonce_key=1))
    cluster.run(cluster.now_ms + 2_000)
    cluster.heal()
    cluster.run(cluster.now_ms + 2_500)

    records = [*original.votes, *backup.votes]
    signed = [SignedRecord("restored", record.kind, record.number, record.digest) for record in records]
    assert find_equivocations(signed) == []
    assert not any(replica.get_evidence() for replica in cluster.replicas.values())


def has_signed(disk, kind, view):
    return any((record.kind, record.number) == (kind, view) for record in disk.votes)


@pytest.mark.parametrize("leader", [RESTORED, 0], ids=["second proposal", "finalize after nullify"])
def test_D3c_validator_that_is_restored_while_the_chain_is_halted_signs_no_conflict(leader):
    cluster = CheckedCluster()
    view = next(view for view in range(5, 20) if cluster.genesis.committee.get_leader(view) == leader)
    cluster.run(20_000, lambda: has_signed(cluster.disks[RESTORED], RecordKind.FINALIZE, view - 1))
    cluster.run(cluster.now_ms + 100)
    backup = copy_disk(cluster.disks[RESTORED])
    disks = {1: cluster.stop(1), 2: cluster.stop(2), RESTORED: backup}
    cluster.run(cluster.now_ms + 5_000)
    original = cluster.stop(RESTORED)
    assert has_signed(original, RecordKind.NULLIFY, view)

    for index, disk in disks.items():
        cluster.disks[index] = disk
        cluster.start(index, disk.recover())
    cluster.run(cluster.now_ms + 20_000, lambda: cluster.replicas[0].engine.state.header.view > view + 2)

    assert cluster.replicas[0].engine.state.header.view > view + 2
    records = [*original.votes, *backup.votes]
    signed = [SignedRecord("restored", record.kind, record.number, record.digest) for record in records]
    assert find_equivocations(signed) == []
    assert not any(replica.get_evidence() for replica in cluster.replicas.values())


def test_D3c_validator_that_starts_at_the_end_of_an_epoch_withholds_its_first_finalize_votes_of_the_next():
    cluster = CheckedCluster(make_genesis(parameters=replace(PARAMETERS, epoch_ms=3_000)))
    cluster.is_dropped = lambda source, target, message: isinstance(message, CommitmentVote)
    cluster.run(6_000)  # The closing block is final, but nobody can certify its commitment.
    cluster.restart(RESTORED)
    cluster.run(cluster.now_ms + 100)
    cluster.is_dropped = lambda source, target, message: False
    cluster.disconnect(*combinations(range(4), 2))  # A new connection repeats the votes.
    cluster.heal()
    cluster.run(30_000, lambda: cluster.replicas[RESTORED].committee.epoch == 3)

    kinds = {(record.epoch, record.kind) for record in list_view_records(cluster) if record.number <= 2}
    assert {(1, RecordKind.NOTARIZE), (2, RecordKind.FINALIZE)} <= kinds
    assert kinds.isdisjoint({(1, RecordKind.PROPOSAL), (1, RecordKind.FINALIZE)})


def test_D3_backup_of_an_earlier_epoch_signs_nothing_that_its_key_has_signed() -> None:
    cluster = CheckedCluster(make_genesis(parameters=replace(PARAMETERS, epoch_ms=5_000)))
    backup = FakeDisk()
    cluster.run(12_500)
    signed = {(record.epoch, record.number) for record in list_view_records(cluster)}
    cluster.stop(RESTORED)
    cluster.run(cluster.now_ms + 1_500)
    cluster.steps.clear()
    cluster.disks[RESTORED] = backup
    cluster.is_dropped = lambda source, target, message: target == RESTORED
    cluster.start(RESTORED, backup.recover())
    cluster.run(cluster.now_ms + 3_000)
    cluster.is_dropped = lambda source, target, message: False
    cluster.restart(RESTORED)
    cluster.run(cluster.now_ms + 3_000)
    assert cluster.replicas[RESTORED].committee.epoch >= 3
    assert signed.isdisjoint((record.epoch, record.number) for record in list_view_records(cluster))


def list_view_records(cluster: ReplicaCluster) -> list[VoteRecord]:
    kinds = (RecordKind.PROPOSAL, RecordKind.NOTARIZE, RecordKind.NULLIFY, RecordKind.FINALIZE)
    return [effect.record for effect in cluster.find(RESTORED, out.PersistVote) if effect.record.kind in kinds]


@pytest.mark.parametrize("returning", [(0, 1, 2), (0, 1, 2, 3)])
@pytest.mark.parametrize("gap_ms", [0, OUTAGE_MS])
def test_D3b_quorum_resumes_after_an_outage_of_all_validators(returning: tuple[int, ...], gap_ms: int) -> None:
    cluster = CheckedCluster(make_genesis(parameters=replace(PARAMETERS, epoch_ms=5_000)))
    cluster.run(1_200)
    disks = [cluster.stop(index) for index in range(4)]
    for index in returning:
        cluster.run(cluster.now_ms + gap_ms)
        cluster.start(index, disks[index].recover())
    cluster.run(cluster.now_ms + 60_000, lambda: all(each.committee.epoch >= 2 for each in cluster.replicas.values()))
    assert {(each.committee.epoch >= 2, each.observer_reason) for each in cluster.replicas.values()} == {(True, None)}


def sync_state_after_outage(cluster: ReplicaCluster, disk: FakeDisk) -> None:
    """Restart the validator from `disk`, and install a peer's snapshot after the HELLOs of all peers have arrived."""
    cluster.stop(RESTORED)
    cluster.run(cluster.now_ms + OUTAGE_MS)
    cluster.disks[RESTORED] = disk
    cluster.is_dropped = lambda source, target, message: target == RESTORED and not isinstance(message, Hello)
    replica = cluster.start(RESTORED, disk.recover())
    cluster.run(cluster.now_ms + 100)
    cluster.is_dropped = lambda source, target, message: False

    fetched = make_fetched(cluster.replicas[0].engine)
    replica._services.state_sync.output.fetched.append(fetched)
    cluster.handle(RESTORED, TimerFired())
    recovery = disk.recover(
        snapshot=fetched.data,
        snapshot_header=fetched.manifest.header,
        blocks=(),
        finalized_header=fetched.manifest.header,
        finalization=None,
        commitment=fetched.manifest.chain.certificate,
    )
    cluster.handle(RESTORED, SnapshotInstalled(recovery))


def lose_blocks(disk: FakeDisk) -> FakeDisk:
    """Return a disk with the same vote log but no blocks or batches."""
    return replace(disk, blocks=[], batches={}, commitment=None)


def test_D3b_validator_that_has_lost_its_blocks_votes_and_extends_its_lane_after_state_sync() -> None:
    cluster = CheckedCluster()
    send(cluster, 0)
    sync_state_after_outage(cluster, lose_blocks(cluster.disks[RESTORED]))
    cluster.stop(0)  # Every certificate now needs the returning validator.
    send(cluster, 1)
    assert cluster.replicas[RESTORED].engine.state.header.cut[RESTORED].position == 2


def test_R1_validator_that_has_lost_its_blocks_votes_and_extends_its_lane_after_block_sync() -> None:
    cluster = CheckedCluster(indices=(0, 1, RESTORED))  # Every certificate needs all three.
    send(cluster, 0)
    for sequence in (1, 2):
        cluster.disks[RESTORED] = lose_blocks(cluster.disks[RESTORED])
        replica = cluster.restart(RESTORED)
        cluster.run(cluster.now_ms + 5_000)
        send(cluster, sequence)
        assert replica.engine.state.header.cut[RESTORED].position == sequence + 1


def sign_batch_that_no_peer_receives(cluster: ReplicaCluster) -> Batch:
    cluster.run(200)
    cluster.is_dropped = lambda source, target, message: source == RESTORED
    cluster.submit(RESTORED, make_bundle(cluster.genesis, 0, nonce_key=1))
    cluster.run(1_000, lambda: bool(cluster.disks[RESTORED].batches))
    cluster.is_dropped = lambda source, target, message: False
    (batch,) = cluster.disks[RESTORED].batches.values()
    return batch


def test_R1_validator_whose_lost_batch_no_peer_has_votes_and_forwards_transactions_until_the_next_epoch() -> None:
    genesis = make_genesis(parameters=replace(PARAMETERS, epoch_ms=15_000))
    cluster = CheckedCluster(genesis, indices=(0, 1, RESTORED))  # Every certificate needs all three.
    sign_batch_that_no_peer_receives(cluster)
    cluster.disks[RESTORED].batches.clear()
    replica = cluster.restart(RESTORED)
    assert replica.lost_batches == [1]
    send(cluster, 0)
    positions = [record.number for record in cluster.disks[RESTORED].votes if record.kind is RecordKind.OWN_BATCH]
    assert (replica.committee.epoch, positions) == (0, [1])

    cluster.run(30_000, lambda: replica.engine.state.header.epoch == 1)
    send(cluster, 1)
    assert replica.engine.state.header.cut[RESTORED].position == 1


def test_D3_batch_whose_record_a_crash_has_lost_is_no_rollback_even_if_the_lane_is_disabled() -> None:
    cluster = CheckedCluster()
    sign_batch_that_no_peer_receives(cluster)
    disk = cluster.stop(RESTORED)
    disk.votes = [record for record in disk.votes if record.kind is not RecordKind.OWN_BATCH]
    replica = cluster.start(RESTORED, disk.recover(), is_lane_enabled=False)
    cluster.run(20_000, lambda: replica.engine.state.header.cut[RESTORED].position == 1)
    assert replica.engine.state.header.cut[RESTORED].position == 1
    assert cluster.restart(RESTORED).observer_reason is None


def test_L1b_restart_does_not_log_a_stored_batch_that_conflicts_with_the_log() -> None:
    twin = CheckedCluster()
    send(twin, 0)
    cluster = CheckedCluster()
    logged = sign_batch_that_no_peer_receives(cluster)
    cluster.restart(RESTORED, batches=(*twin.disks[RESTORED].batches.values(), logged))
    digests = {record.digest for record in cluster.disks[RESTORED].votes if record.kind is RecordKind.OWN_BATCH}
    assert digests == {logged.digest}


@pytest.mark.parametrize("has_blocks", [True, False])
def test_D3_backup_signs_nothing_after_a_snapshot_with_a_batch_that_its_log_lacks(has_blocks: bool) -> None:
    cluster = CheckedCluster()
    send(cluster, 0)
    backup = copy_disk(cluster.disks[RESTORED])
    send(cluster, 1)
    sync_state_after_outage(cluster, backup if has_blocks else lose_blocks(backup))
    assert cluster.replicas[RESTORED].observer_reason == ROLLBACK_REASON
    cluster.steps.clear()
    cluster.run(cluster.now_ms + 3_000)
    assert list_view_records(cluster) == []


def test_D3b_peers_cannot_confirm_a_lane_that_a_snapshot_has_moved_beyond_the_log() -> None:
    cluster = CheckedCluster()
    send(cluster, 0)
    detector = RollbackDetector(cluster.genesis.committee, RESTORED, logged_view=0)
    detector.check_finalized(cluster.replicas[0].engine.state.header, lane_top=0)
    for peer in (0, 1, 2):
        detector.on_position(peer, position=1, lane_top=1)
    assert not detector.is_lane_confirmed


@pytest.mark.parametrize(("is_log_old", "reason"), [(False, None), (True, ROLLBACK_REASON)], ids=["complete", "old"])
def test_D3_validator_that_has_lost_its_blocks_signs_in_the_next_epoch_only_with_a_complete_log(
    is_log_old: bool, reason: str | None
) -> None:
    cluster = CheckedCluster(make_genesis(parameters=replace(PARAMETERS, epoch_ms=5_000)))
    send(cluster, 0)
    backup = copy_disk(cluster.disks[RESTORED])
    send(cluster, 1)
    cluster.disks[RESTORED] = lose_blocks(backup if is_log_old else cluster.disks[RESTORED])
    replica = cluster.restart(RESTORED)
    cluster.run(20_000, lambda: replica.committee.epoch == 1)
    assert (replica.committee.epoch, replica.observer_reason) == (1, reason)
    assert cluster.restart(RESTORED).observer_reason == reason
