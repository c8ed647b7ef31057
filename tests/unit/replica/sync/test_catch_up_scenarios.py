"""When a whole replica requests blocks, shares and epoch changes, and from whom (R2, E6, H10)."""

from dataclasses import replace

import pytest

from sequencer.protocol.host.peer_messages import MAX_SYNC_BLOCKS
from sequencer.replica.sync import epoch_sync
from sequencer.replica.sync.block_sync import (
    MIN_BEHIND_HEIGHTS,
    MIN_BLOCKED_MS,
    MIN_REQUEST_INTERVAL_MS,
    RESPONSE_TIMEOUT_MS,
)
from sequencer_spec import peer_messages as messages
from sequencer_spec.generators.consensus.steps import make_first_hello
from sequencer_spec.generators.replication.catch_up import expect_served
from sequencer_spec.generators.replication.network import PEERS, Network
from sequencer_spec.generators.replication.scenario import (
    ALL,
    NO_OFFER,
    Scenario,
    start_follower,
    start_member,
    strip_batches,
    strip_finalizations,
)
from sequencer_spec.generators.samples import sign_digest
from sequencer_spec.peer_messages import Batches, DecryptionShares, EvidenceMessage, SyncRequest, SyncResponse
from sequencer_spec.replication.serving import MAX_EPOCH_CHANGES
from sequencer_spec.signatures import SignatureKind, encode_signers
from sequencer_spec.types.commitment import CommitmentCertificate
from sequencer_spec.types.committee import make_committee
from sequencer_spec.types.epoch_change import EpochChange

pytestmark = pytest.mark.usefixtures("real_node")


def make_next_change(network: Network, previous: EpochChange) -> EpochChange:
    """Return the end of the next epoch, which has one block and one validator, without executing that block."""
    parent = previous.commitment
    epoch = parent.epoch + 1
    next_committee = make_committee(network.genesis.hash, epoch + 1, previous.next_validators)
    closing = replace(
        parent,
        epoch=epoch,
        height=parent.height + 1,
        parent=parent.digest,
        time_ms=parent.time_ms + 1_000,
        validators_hash=parent.next_validators_hash,
        next_validators_hash=next_committee.digest,
    )
    signature = sign_digest(0, SignatureKind.COMMITMENT, closing.height, closing.digest, epoch, network.genesis)
    certificate = CommitmentCertificate(epoch, closing.height, closing.digest, encode_signers([0]), (signature,))
    return EpochChange(closing, certificate, previous.next_validators)


def test_R2_certificate_shows_how_far_its_signers_are_until_they_fail_to_serve_the_next_block():
    network = Network()
    blocks = network.grow(10)
    scenario = start_member(network, "sync_request")
    scenario.receive(1, network.certify_height(MIN_BEHIND_HEIGHTS))
    scenario.expect("sync_request 1 to 0")
    scenario.respond(0)
    scenario.expect("sync_request 1 to 1")
    scenario.step(disconnect=1)
    scenario.expect("sync_request 1 to 2")
    scenario.respond(2, blocks[1])
    scenario.expect_silence()


def test_R2_validator_skips_the_peers_that_are_not_connected_or_have_pruned_the_next_block():
    network = Network()
    network.grow(10)
    scenario = start_member(network, "sync_request")
    scenario.step(disconnect=0)
    scenario.receive(1, network.certify_height(MIN_BEHIND_HEIGHTS))
    scenario.expect("sync_request 1 to 1")
    scenario.respond(1, oldest=2)
    scenario.expect("sync_request 1 to 2")
    scenario.hello(1, finalized_height=MIN_BEHIND_HEIGHTS)
    scenario.wait(RESPONSE_TIMEOUT_MS)
    scenario.expect("sync_request 1 to 2")


def test_R2_validator_requests_a_block_at_once_if_many_wait_for_its_batch():
    network = Network()
    blocks = [network.extend(b"item"), *network.grow(7)]
    scenario = start_member(network, "sync_request")
    scenario.finalize(*strip_batches(blocks))
    scenario.expect("sync_request 1 to 0")
    scenario.respond(0)
    scenario.expect_after(MIN_BLOCKED_MS, "sync_request 1 to 1")


def test_R2b_headers_without_batches_are_final_and_are_requested_again():
    network = Network()
    blocks = [network.extend(b"item"), *network.grow(7)]
    scenario = start_follower(network)
    scenario.respond(0, *strip_batches(blocks[:2]))
    scenario.expect_after(MIN_BLOCKED_MS, "sync_request 1 to 0 1")
    scenario.respond(0)
    scenario.expect_after(MIN_BLOCKED_MS // 4, "sync_request 1 to 1")
    scenario.receive(0, Batches(lane=0, batches=blocks[0].batches))
    scenario.expect(height=2)


def test_R2_validator_requests_a_final_block_whose_header_it_lacks():
    network = Network(epoch_ms=1_000)
    closing = network.extend()
    scenario = start_member(network, "sync_request")
    scenario.receive(1, closing.finalization)
    scenario.expect_after(MIN_BLOCKED_MS, "sync_request 1 to 0")
    scenario.respond(0, closing)
    scenario.expect(height=1)


def test_E6_validator_follows_its_peers_only_while_its_epoch_has_ended():
    network = Network(epoch_ms=2_000)
    first, closing, _ = network.grow(3)
    scenario = start_member(network, "sync_request")
    scenario.receive_changes(0, network.end_epoch(0))
    scenario.expect("sync_request 1 to 0")
    scenario.respond(0, first, closing)
    scenario.wait(3_000)
    scenario.expect(epoch=1)


def test_E6_certificate_or_late_block_of_the_next_epoch_bans_nobody():
    network = Network(epoch_ms=2_000)
    first, closing, following = network.grow(3)
    scenario = start_follower(network)
    scenario.respond(0, first, commitment=network.certify_height(3))
    scenario.wait(RESPONSE_TIMEOUT_MS + 50)
    scenario.respond(1, closing)
    scenario.respond(0, following)
    scenario.expect(height=2)
    scenario.wait(100)
    scenario.expect_silence()


def test_E6c_invalid_proof_of_the_closing_block_bans_its_sender_although_the_epochs_end_is_known():
    network = Network(epoch_ms=2_000)
    first, closing, _ = network.grow(3)
    scenario = start_follower(network)
    scenario.receive_changes(1, network.end_epoch(0))
    scenario.respond(0, *strip_finalizations([first, closing]), epoch_change=network.end_epoch(0, signers=(0, 1)))
    scenario.expect(banned=[0], height=0)
    scenario.wait(MIN_REQUEST_INTERVAL_MS)
    scenario.respond(1, first, replace(closing, finalization=first.finalization), epoch_change=network.end_epoch(0))
    scenario.expect(banned=[1])


def test_E6b_end_of_an_epoch_is_requested_only_from_connected_peers():
    network = Network(epoch_ms=1_000)
    closing = network.extend()
    scenario = start_member(network, "get_epoch_changes")
    scenario.step(disconnect=0)
    scenario.finalize(closing)
    scenario.expect("get_epoch_changes 0 to 1")


def test_E6b_requests_outlast_an_outdated_response_a_partial_one_and_an_older_offer():
    network = Network(epoch_ms=1_000)
    network.grow(3)
    scenario = start_member(network, "get_epoch_changes")
    scenario.hello(1, newest_epoch=1)
    scenario.hello(1, newest_epoch=2)
    scenario.receive_changes(1, wait=epoch_sync.RESPONSE_TIMEOUT_MS)
    scenario.expect("get_epoch_changes 0 to 1")
    scenario.receive_changes(1, network.end_epoch(0), wait=epoch_sync.RESPONSE_TIMEOUT_MS)
    scenario.expect("get_epoch_changes 1 to 1")
    offer = messages.SnapshotOffer(oldest=1, newest=1, manifest=network.make_manifest(b"x", height=1))
    scenario.receive(1, offer, wait=epoch_sync.RESPONSE_TIMEOUT_MS)
    scenario.expect("get_epoch_changes 1 to 1")


@pytest.mark.release
def test_E6b_node_leaves_an_epoch_that_ended_long_before_the_newest_that_it_knows():
    network = Network(size=1, epoch_ms=1_000)
    blocks = network.grow(2)
    changes = [network.end_epoch(0), network.end_epoch(1)]
    for _ in range(512):
        changes.append(make_next_change(network, changes[-1]))
    scenario = Scenario(network)
    scenario.receive(0, NO_OFFER)
    scenario.receive_changes(0, changes[0])
    scenario.receive(0, EvidenceMessage(network.equivocate(signer=0, epoch=1)))
    for first in range(1, len(changes), MAX_EPOCH_CHANGES):
        scenario.receive_changes(0, *changes[first : first + MAX_EPOCH_CHANGES])
    scenario.respond(0, blocks[0])
    scenario.wait(MIN_REQUEST_INTERVAL_MS)
    scenario.receive(0, SyncResponse((blocks[1],), commitment=None, oldest=1, newest=2), wait=500, merge=True)
    scenario.receive_changes(0, changes[1], if_requested=1)
    scenario.expect(epoch=2)


def test_E6_fetch_of_an_ended_epochs_batch_outlasts_the_loss_of_all_peers():
    network = Network(epoch_ms=1_000)
    first = network.extend()
    second = network.extend(b"item")
    scenario = start_member(network)
    scenario.receive_changes(0, network.end_epoch(0), network.end_epoch(1))
    scenario.finalize(first)
    scenario.finalize(*strip_batches([second]))
    for peer in PEERS:
        scenario.step(disconnect=peer)
    scenario.wait(3_000)
    scenario.step(connect=0, merge=True)
    scenario.receive(0, Batches(lane=0, batches=second.batches))
    scenario.expect(height=2)


def test_E13b_after_the_trusting_period_a_new_validator_syncs_only_until_it_knows_of_a_later_epoch():
    network = Network(epoch_ms=2_000, unbonding_ms=3_000, has_open_staking=True)
    network.grow(2)
    # Epoch 0 ends at 2,000 ms, and is trusted for two thirds of the unbonding period after that.
    scenario = start_member(network, "sync_request", start_ms=4_000)
    scenario.hello(0, finalized_height=MIN_BEHIND_HEIGHTS)
    scenario.expect("sync_request 1 to 0")
    scenario.receive_changes(0, network.end_epoch(0))
    scenario.wait(3_000)
    scenario.expect_silence()


def test_E13b_node_with_blocks_resumes_after_the_trusting_period_unless_as_many_epochs_have_passed():
    network = Network(epoch_ms=2_000, unbonding_ms=3_000, has_open_staking=True)
    blocks = network.grow(4)
    scenario = start_follower(network)
    scenario.respond(0, blocks[0])
    scenario.receive_changes(0, network.end_epoch(0))
    for peer in ALL:
        scenario.step(disconnect=peer)
    scenario.wait(7_000)
    scenario.step(connect=1)
    scenario.expect("sync_request 2 to 1", height=1)
    scenario.receive_changes(1, network.end_epoch(1))
    scenario.step(disconnect=1)
    scenario.wait(5_000)
    scenario.step(connect=2)
    scenario.expect_silence()


def test_H10_shares_are_requested_from_a_peer_that_is_behind_or_has_pruned_if_no_other_is_left():
    network = Network(has_encryption=True)
    scenario = start_member(network, "sync_request", offline=[1, 2])
    scenario.finalize(network.extend_encrypted())
    scenario.step(disconnect=0)
    scenario.wait(MIN_BLOCKED_MS)
    scenario.step(connect=1)
    scenario.receive(1, make_first_hello(network.genesis), wait=MIN_BLOCKED_MS // 4)
    scenario.expect("sync_request 1 to 1")
    scenario.step(connect=0)
    scenario.step(connect=2)
    scenario.respond(1, oldest=2)
    scenario.receive(PEERS, NO_OFFER, wait=MIN_BLOCKED_MS // 4)
    scenario.expect("sync_request 1 to 1")


def test_H10_full_node_turns_to_state_sync_if_a_closing_block_that_lacks_shares_is_pruned():
    network = Network(epoch_ms=2_000, has_encryption=True)
    first = network.extend_encrypted()
    closing = network.extend_encrypted()
    first_with_shares = replace(first, shares=tuple(network.shares[1]))
    scenario = start_follower(network, "get_snapshot")
    scenario.respond(0, first_with_shares, closing)
    scenario.wait(1_000)
    scenario.respond(1, oldest=3)
    scenario.wait(MIN_BLOCKED_MS // 4)
    scenario.respond(2, oldest=3)
    scenario.expect("get_snapshot *")


def test_H7_after_invalid_shares_a_peers_others_count_only_for_later_blocks():
    network = Network(epoch_ms=2_000, has_encryption=True)
    first = network.extend_encrypted()
    closing = network.extend_encrypted()
    scenario = start_member(network)
    scenario.finalize(first, closing)
    scenario.receive(1, DecryptionShares(epoch=0, height=1, shares=b"x"))
    scenario.expect(banned=[1])
    scenario.step(connect=1)
    scenario.receive_shares(height=1, peers=[0, 1])
    scenario.receive_shares(height=2, peers=[0, 1])
    scenario.expect(height=0)
    scenario.receive_shares(height=1, peers=[2])
    scenario.expect(height=2)


def test_H7_block_whose_shares_have_arrived_is_executed_as_soon_as_its_batch_does():
    network = Network(epoch_ms=2_000, has_encryption=True)
    first = network.extend_encrypted()
    scenario = start_member(network)
    scenario.receive_shares(height=1, peers=[0, 1])
    scenario.finalize(*strip_batches([first]))
    scenario.receive(0, Batches(lane=0, batches=first.batches))
    scenario.expect(height=1)


def test_H10_block_that_lacks_shares_is_served_only_to_a_peer_that_requests_it():
    network = Network(has_encryption=True)
    scenario = start_member(network, "sync_response details")
    scenario.finalize(network.extend_encrypted())
    scenario.receive_shares(height=1, peers=[0, 1])
    scenario.finalize(network.extend_encrypted())
    expect_served(
        scenario, SyncRequest(from_height=1, count=MAX_SYNC_BLOCKS), heights=[1], with_shares=[1], batch_count=1
    )
    expect_served(scenario, SyncRequest(from_height=2, count=1), heights=[2])
    expect_served(scenario, SyncRequest(from_height=2, count=0), heights=[])
    expect_served(scenario, SyncRequest(from_height=3, count=1), heights=[])
    expect_served(scenario, SyncRequest(from_height=0, count=1), heights=[])
