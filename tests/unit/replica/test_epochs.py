"""Replicas end epochs, change their committee and lose no accepted transaction (E3-E6)."""

from collections.abc import Sequence
from dataclasses import replace

import pytest

from sequencer.execution.committees import record_epoch_end
from sequencer.execution.engine import epoch_end
from sequencer.protocol.chain.block import BlockHeader, Proposal
from sequencer.protocol.chain.l1 import L1Config, L1Vote
from sequencer.protocol.chain.vote import Vote, VoteKind
from sequencer.protocol.committee import Validator
from sequencer.protocol.ethereum.transaction import get_address
from sequencer.protocol.host import effects as out
from sequencer.protocol.host import events
from sequencer.protocol.host.peer_messages import Hello, PeerMessage
from sequencer.protocol.light.follower import CommitteeFollower
from sequencer.protocol.private_keys import PrivateKeys
from sequencer.protocol.state.journal import Journal
from tests.support.core.committee import PARAMETERS, VERIFY, SigningCommittee, make_genesis, make_signer
from tests.support.core.replicas import (
    ReplicaCluster,
    assert_no_equivocation,
    assert_prefixes,
    is_executed,
    make_bundle,
)

EPOCH_MS = 1_000
GENESIS = make_genesis(parameters=replace(PARAMETERS, epoch_ms=EPOCH_MS))


def run_to_epoch(cluster: ReplicaCluster, epoch: int) -> None:
    def is_reached() -> bool:
        return all(replica.committee.epoch >= epoch for replica in cluster.replicas.values())

    cluster.run(cluster.now_ms + 60_000, is_reached)
    assert is_reached()
    assert not [each for index in cluster.disks for each in cluster.find(index, out.BanPeer)]
    assert_prefixes(cluster)


@pytest.fixture
def rotating_committee(monkeypatch: pytest.MonkeyPatch) -> None:
    """Replace one validator per epoch, so that validators 4 to 7 serve from epoch 5 on."""

    def record(system: Journal, closing: BlockHeader, _elected: Sequence[Validator]) -> None:
        first = min(closing.epoch + 1, 4)
        members = [Validator(f"v{each}", make_signer(each).public_key, 1, each) for each in range(first, first + 4)]
        record_epoch_end(system, closing, members)

    monkeypatch.setattr(epoch_end, "record_epoch_end", record)


def test_E5_heights_continue_and_a_light_client_follows_the_stored_proofs() -> None:
    cluster = ReplicaCluster(GENESIS)
    run_to_epoch(cluster, 3)
    disk = cluster.disks[0]
    assert [block.header.height for block in disk.blocks] == list(range(1, len(disk.blocks) + 1))
    follower = CommitteeFollower(GENESIS, VERIFY)
    for change in disk.epoch_changes:
        follower.apply(change)
    assert follower.committee == cluster.replicas[0].committee


def test_E4_closing_block_becomes_final_through_a_descendant_that_is_not_executed() -> None:
    cluster = ReplicaCluster(GENESIS)

    def is_closing_finalize(_source: int, _target: int, message: PeerMessage) -> bool:
        headers = (header for disk in cluster.disks.values() for header in disk.headers)
        is_finalize = isinstance(message, Vote) and message.kind is VoteKind.FINALIZE
        return is_finalize and any(
            each.is_closing and each.digest == getattr(message, "digest", b"") for each in headers
        )

    cluster.is_dropped = is_closing_finalize
    cluster.stop(3)
    run_to_epoch(cluster, 2)
    closing = [block for block in cluster.disks[0].blocks if block.header.is_closing]
    assert [block.finalization for block in closing] == [None, None]
    assert not any(block.header.is_suffix for block in cluster.disks[0].blocks)
    cluster.start(3, cluster.disks[3].recover())  # It can verify those blocks only with the proofs (E6c).
    run_to_epoch(cluster, 3)


@pytest.mark.usefixtures("rotating_committee")
def test_E5_all_validators_are_replaced_under_load_and_no_transaction_is_lost() -> None:
    cluster = ReplicaCluster(GENESIS, range(8))
    ids = []
    for sequence in range(140):
        for payer in range(4):
            bundle = make_bundle(GENESIS, sequence, payer)
            cluster.submit(payer, bundle, request=sequence + 1)
            ids.append(bundle.id)
        cluster.run(cluster.now_ms + 43)
    run_to_epoch(cluster, 6)
    cluster.run(
        cluster.now_ms + 20_000,
        lambda: all(
            each.engine.admission.get_sequence(bundle.bundle.payer, 0) == 140 for each in cluster.replicas.values()
        ),
    )
    cluster.run(cluster.now_ms + 500)
    assert is_executed(cluster, *ids)
    assert [cluster.replicas[each].membership.index for each in range(8)] == [None] * 4 + [0, 1, 2, 3]
    for index in range(4):
        cluster.stop(index)
    cluster.start(8)
    run_to_epoch(cluster, cluster.replicas[4].committee.epoch + 2)


@pytest.mark.parametrize("effect_count", range(0, 90, 3))
def test_E5_crash_of_all_validators_during_the_switch_loses_no_batch_and_causes_no_equivocation(
    effect_count: int,
) -> None:
    cluster = ReplicaCluster(GENESIS)
    cluster.run(5_000, lambda: any(header.is_closing for disk in cluster.disks.values() for header in disk.headers))
    bundles = [make_bundle(GENESIS, 0, payer) for payer in range(4)]
    for index, bundle in enumerate(bundles):
        cluster.submit(index, bundle)
    cluster.run(cluster.now_ms + 100, lambda: all(disk.batches for disk in cluster.disks.values()))
    assert all(disk.batches for disk in cluster.disks.values())
    cluster.effects_left = {index: effect_count + index for index in range(4)}
    cluster.run(cluster.now_ms + 300)
    recoveries = [cluster.stop(index).recover() for index in range(4)]
    for index, recovery in enumerate(recoveries):
        cluster.start(index, recovery)
    run_to_epoch(cluster, 3)
    assert is_executed(cluster, *(bundle.id for bundle in bundles))
    assert_no_equivocation(cluster)


def test_E6c_validator_that_lost_its_blocks_signs_nothing_in_past_epochs() -> None:
    cluster = ReplicaCluster(GENESIS)
    run_to_epoch(cluster, 3)
    disk = cluster.stop(3)
    disk.blocks = []
    disk.epoch_changes = []
    disk.commitment = None
    cluster.steps.clear()
    cluster.start(3, disk.recover())
    run_to_epoch(cluster, 5)
    assert {effect.record.epoch for effect in cluster.find(3, out.PersistVote)} >= {4}
    assert min(effect.record.epoch for effect in cluster.find(3, out.PersistVote)) >= 3


def test_E6_vote_of_another_epoch_is_dropped_without_a_ban() -> None:
    cluster = ReplicaCluster(GENESIS)
    run_to_epoch(cluster, 1)
    vote = SigningCommittee(GENESIS).vote(1, VoteKind.NULLIFY, 1)
    assert cluster.handle(0, events.MessageReceived(1, vote)) == ()


@pytest.mark.parametrize("signing", [2, 3])
def test_B1_epoch_ends_only_with_a_quorum_of_l1_signatures(signing: int) -> None:
    keys = [bytes([index + 1]) * 32 for index in range(4)]
    validators = [
        replace(each, l1_address=get_address(key)) for each, key in zip(GENESIS.validators, keys, strict=True)
    ]
    cluster = ReplicaCluster(replace(GENESIS, validators=tuple(validators), l1=L1Config(1, bytes(20))), ())
    cluster.is_dropped = lambda source, _, message: isinstance(message, L1Vote) and source >= signing
    for index in range(4):
        cluster.start(index, keys=(PrivateKeys(make_signer(index), keys[index] if index < signing else None),))
    cluster.run(3 * EPOCH_MS)
    assert [bool(disk.epoch_changes) for disk in cluster.disks.values()] == [signing == 3] * 4


def test_D1_proposal_that_a_late_peers_hello_enables_is_logged_before_it_is_repeated_to_that_peer() -> None:
    cluster = ReplicaCluster(GENESIS)
    leader = cluster.replicas[0].engine.state.committees.get_committee(1).get_leader(1)
    late = (leader + 1) % 4
    cluster.is_dropped = lambda source, _, message: source == late and isinstance(message, Hello) and message.epoch == 1
    run_to_epoch(cluster, 1)
    cluster.run(cluster.now_ms + 20)
    hello = [each.message for each in cluster.find(late, out.Send) if isinstance(each.message, Hello)][-1]
    vote = Vote(VoteKind.NULLIFY, 1, 1, bytes(32), bytes(64))  # Any vote makes consensus act on the passed time.
    cluster.now_ms += PARAMETERS.idle_ms
    effects = cluster.handle(leader, events.MessageReceived(late, replace(hello, votes=(vote,))))
    kinds = [type(each.message) if isinstance(each, out.Send) else type(each) for each in effects]
    assert kinds.index(out.PersistVote) < kinds.index(Hello) < kinds.index(Proposal)
