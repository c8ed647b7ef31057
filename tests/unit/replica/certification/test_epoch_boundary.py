"""Replicas that reach the end of an epoch at different times, or with different knowledge of it (E5, E6, D3)."""

from dataclasses import replace

import pytest

from sequencer.execution.engine.capture import take_snapshot
from sequencer.ordering.consensus.rollback import ROLLBACK_REASON
from sequencer.protocol.chain.commitment import CertifiedChain, CommitmentCertificate, CommitmentVote
from sequencer.protocol.chain.l1 import L1Config, L1Vote
from sequencer.protocol.chain.snapshot import SnapshotManifest, compute_chunk_digests
from sequencer.protocol.ethereum.transaction import get_address
from sequencer.protocol.host import effects as out
from sequencer.protocol.host import events
from sequencer.protocol.host.peer_messages import EpochChanges, GetSnapshot, Hello
from sequencer.protocol.host.recovery import EMPTY_RECOVERY
from sequencer.protocol.light import follower
from sequencer.protocol.primitives import Instant
from sequencer.protocol.private_keys import PrivateKeys
from sequencer.protocol.signing import SignatureKind
from sequencer.replica.replica import Replica
from sequencer.replica.snapshot_installer import restore_fetched
from sequencer.replica.sync import servers
from sequencer.replica.sync.state_sync import FetchedSnapshot
from tests.support.core.committee import INVALID_SIGNATURE, SigningCommittee, make_signer, name_digest
from tests.support.core.replicas import ReplicaCluster, is_executed, make_bundle
from tests.unit.replica.test_epochs import EPOCH_MS, GENESIS, rotating_committee, run_to_epoch

__all__ = ["rotating_committee"]


def list_sent(cluster: ReplicaCluster, index: int) -> list[object]:
    effects = (effect for step in cluster.steps if step.replica == index for effect in step.effects)
    return [effect.message for effect in effects if isinstance(effect, out.Send | out.Broadcast)]


def make_l1_cluster(size: int) -> ReplicaCluster:
    """Start the first `size` of four validators in a network with an L1."""
    keys = [bytes([index + 1]) * 32 for index in range(4)]
    members = (replace(each, l1_address=get_address(key)) for each, key in zip(GENESIS.validators, keys, strict=True))
    cluster = ReplicaCluster(replace(GENESIS, validators=tuple(members), l1=L1Config(1, bytes(20))), ())
    for index in range(size):
        cluster.start(index, keys=(PrivateKeys(make_signer(index), keys[index]),))
    return cluster


def test_E5e_validator_that_missed_the_commitment_votes_gets_the_certificate_and_signs_for_the_l1() -> None:
    """A validator drops the votes for heights far above its own, and here the others need its L1 signature."""
    cluster = make_l1_cluster(3)
    cluster.is_dropped = lambda _, target, message: target == 2 and isinstance(message, CommitmentVote)
    run_to_epoch(cluster, 1)


def test_E5e_no_l1_vote_is_sent_without_a_certificate_for_the_closing_commitment() -> None:
    cluster = make_l1_cluster(4)
    cluster.is_dropped = lambda _source, _target, message: isinstance(message, CommitmentVote)
    cluster.run(2 * EPOCH_MS)
    assert cluster.replicas[0].engine.state.header.is_closing
    assert not any(isinstance(message, L1Vote) for message in list_sent(cluster, 0))


def test_E5b_block_and_proof_are_persisted_before_the_new_log_and_its_first_record() -> None:
    cluster = ReplicaCluster(GENESIS)
    run_to_epoch(cluster, 2)
    order: list[type] = []
    for effect in (effect for step in cluster.steps if step.replica == 0 for effect in step.effects):
        match effect:
            case out.PersistBlock(block) if block.header.is_closing:
                order.append(out.PersistBlock)
            case out.PersistEpochChange() | out.PersistEpoch():
                order.append(type(effect))
            case out.PersistVote(record) if record.epoch == 1:
                order.append(out.PersistVote)
    assert order[:4] == [out.PersistBlock, out.PersistEpochChange, out.PersistEpoch, out.PersistVote]


def test_E5b_certified_result_that_differs_from_the_own_raises_the_alarm_instead_of_ending_the_epoch() -> None:
    cluster = ReplicaCluster(GENESIS)
    cluster.is_dropped = lambda _, target, message: target == 3 and isinstance(message, CommitmentVote | EpochChanges)
    cluster.run(
        2 * EPOCH_MS, lambda: cluster.replicas[3].engine.state.header.is_closing and bool(cluster.disks[0].epoch)
    )
    change = cluster.disks[0].epoch_changes[0]
    commitment = replace(change.commitment, exec_root=name_digest("other"))
    certificate = SigningCommittee(GENESIS).commitment_certificate(commitment.height, commitment.digest)
    forged = replace(change, commitment=commitment, certificate=certificate)
    cluster.handle(3, events.MessageReceived(0, EpochChanges((forged,))))
    assert cluster.replicas[3].get_alarm() is not None
    assert cluster.replicas[3].committee.epoch == 0


def test_E6b_invalid_epoch_change_bans_its_sender_after_the_valid_ones_are_stored() -> None:
    ahead = ReplicaCluster(GENESIS)
    late = ReplicaCluster(GENESIS, (3,))
    run_to_epoch(ahead, 2)
    first, second = ahead.disks[0].epoch_changes
    forged = replace(second, certificate=replace(second.certificate, signatures=(INVALID_SIGNATURE,) * 3))
    late.handle(3, events.MessageReceived(0, EpochChanges((first, forged))))
    assert [ban.peer for ban in late.find(3, out.BanPeer)] == [0]
    assert (late.disks[3].epoch_changes, late.replicas[3].committee.epoch) == ([first], 0)


def test_E6b_change_that_has_left_the_memory_is_verified_again(monkeypatch: pytest.MonkeyPatch) -> None:
    ahead = ReplicaCluster(GENESIS)
    late = ReplicaCluster(GENESIS, (3,))
    run_to_epoch(ahead, 2)
    first, second = ahead.disks[0].epoch_changes
    forged = replace(first, certificate=replace(first.certificate, signatures=(INVALID_SIGNATURE,) * 3))
    monkeypatch.setattr(follower, "MAX_RECENT_EPOCHS", 1)
    replica = Replica(late.replicas[3].config, replace(EMPTY_RECOVERY, epoch_changes=(first, second)))
    now = Instant(0, GENESIS.time_ms)
    replica.start(now)
    assert replica.follower.get_change(0) is None
    for change, banned in ((forged, [0]), (first, [])):
        effects = replica.handle(events.MessageReceived(0, EpochChanges((change,))), now)
        assert [each.peer for each in effects if isinstance(each, out.BanPeer)] == banned


def test_E6_peer_is_greeted_on_entering_an_epoch_and_once_more_when_it_arrives() -> None:
    cluster = ReplicaCluster(GENESIS)
    cluster.is_dropped = lambda source, _, message: source == 3 and isinstance(message, Hello) and message.epoch == 1

    def count_greetings() -> int:
        sends = (each for each in cluster.find(0, out.Send) if each.peer == 3)
        return sum(isinstance(each.message, Hello) and each.message.epoch == 1 for each in sends)

    run_to_epoch(cluster, 1)
    assert count_greetings() == 1
    hello = next(each for each in list_sent(cluster, 3) if isinstance(each, Hello) and each.epoch == 1)
    for message in (hello, hello, replace(hello, epoch=0), hello):
        cluster.handle(0, events.MessageReceived(3, message))
    assert count_greetings() == 2


def test_R2e_validator_does_not_start_state_sync_because_its_epoch_ends() -> None:
    cluster = ReplicaCluster(GENESIS)
    run_to_epoch(cluster, 1)
    assert not any(isinstance(message, GetSnapshot) for message in list_sent(cluster, 0))


@pytest.mark.usefixtures("rotating_committee")
def test_E6_batches_of_a_committee_that_has_left_are_fetched_from_other_peers(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = ReplicaCluster(GENESIS, range(8))
    bundle = make_bundle(GENESIS, 0)
    cluster.submit(0, bundle)
    run_to_epoch(cluster, 5)
    for index in range(4):
        cluster.stop(index)
    monkeypatch.setattr(servers, "MAX_SYNC_BLOCKS", 0)  # Every response omits the batches, as for a large block.
    cluster.start(8)
    run_to_epoch(cluster, 5)
    assert is_executed(cluster, bundle.id)


@pytest.mark.parametrize(("lane", "reason"), [(3, ROLLBACK_REASON), (0, None)], ids=["own lane", "other lane"])
@pytest.mark.parametrize("vote_log_epoch", [0, 1])
def test_D3_snapshot_of_a_later_epoch_with_an_unlogged_batch_ends_signing(
    lane: int, reason: str | None, vote_log_epoch: int
) -> None:
    ahead = ReplicaCluster(GENESIS)
    late = ReplicaCluster(GENESIS, ())
    run_to_epoch(ahead, 1)
    engine = ahead.replicas[0].engine
    committee = ahead.replicas[0].committee
    ahead.submit(lane, bundle := make_bundle(GENESIS, 0))
    # A block that validator 3 proposed would also prove the rollback.
    ahead.run(
        2 * EPOCH_MS, lambda: is_executed(ahead, bundle.id) and committee.get_leader(engine.state.header.view) != 3
    )
    assert (engine.state.header.epoch, engine.state.header.cut[lane].position > 0) == (1, True)
    data = take_snapshot(engine.state)
    subject = (engine.state.height, engine.state.commitment.digest)
    signatures = tuple(SigningCommittee(GENESIS).sign(i, SignatureKind.COMMITMENT, *subject, 1) for i in range(3))
    certificate = CommitmentCertificate(1, *subject, b"\x07", signatures)
    chain = CertifiedChain((engine.state.commitment,), certificate)
    manifest = SnapshotManifest(engine.state.header, len(data), compute_chunk_digests(data), chain)

    replica = late.start(3, is_rollback_checked=True)
    late.handle(3, events.MessageReceived(0, EpochChanges(tuple(ahead.disks[0].epoch_changes))))
    replica._services.installer.begin(restore_fetched(FetchedSnapshot(manifest, data, (0,)), GENESIS), manifest, data)
    recovery = replace(
        EMPTY_RECOVERY,
        snapshot=data,
        snapshot_header=engine.state.header,
        commitment=certificate,
        vote_log_epoch=vote_log_epoch,
    )
    late.handle(3, events.SnapshotInstalled(recovery))
    assert (replica.committee.epoch, replica.observer_reason) == (1, reason)
