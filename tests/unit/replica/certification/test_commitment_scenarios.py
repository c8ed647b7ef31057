"""What a whole replica concludes from commitment votes, certificates and conflicting signatures (E2, X5, X6)."""

import pytest

from sequencer_spec.evidence import INVALID_OBJECT, InvalidBatch
from sequencer_spec.generators.replication.evidence import make_arbitrary_vote, receive_votes
from sequencer_spec.generators.replication.network import PEERS, Network
from sequencer_spec.generators.replication.scenario import WRONG_DIGEST, start_follower, start_member
from sequencer_spec.peer_messages import EvidenceMessage
from sequencer_spec.signatures import SignatureKind

pytestmark = pytest.mark.usefixtures("real_node")


def test_E2c_quorum_of_votes_for_another_result_raises_the_alarm_of_a_full_node():
    network = Network()
    block = network.extend(network.make_item())
    scenario = start_follower(network, observe="")
    scenario.respond(0, block)
    for peer in PEERS[:-1]:
        scenario.receive(peer, network.vote(peer, height=1, exec_root=WRONG_DIGEST))
    scenario.expect(alarm=None)
    scenario.receive(PEERS[-1], network.vote(PEERS[-1], height=1, exec_root=WRONG_DIGEST))
    scenario.expect(alarm=True)


def test_E6_full_node_adopts_a_commitment_certificate_that_follows_its_block():
    network = Network(epoch_ms=2_000)
    blocks = network.grow(2)
    scenario = start_follower(network, observe="")
    scenario.respond(0, *blocks)
    scenario.receive(0, network.certify_height(2))
    scenario.expect(epoch=1)


def test_E2c_epoch_change_with_another_commitment_raises_the_alarm_beside_a_matching_certificate():
    network = Network(epoch_ms=2_000)
    blocks = network.grow(2)
    scenario = start_member(network, last_epoch=0)
    scenario.receive_changes(0, network.end_epoch(0, exec_root=WRONG_DIGEST))
    scenario.receive(0, network.certify_height(2))
    scenario.finalize(*blocks)
    scenario.expect(alarm=True)


def test_E5_certificate_of_an_epoch_change_becomes_the_newest_one():
    network = Network(epoch_ms=2_000)
    blocks = network.grow(2)
    scenario = start_member(network, "commitment_vote commitment_certificate")
    scenario.finalize(*blocks)
    scenario.receive_changes(0, network.end_epoch(0))
    scenario.expect("commitment_certificate 2 to 0 1 2")


def test_E2_votes_on_certified_heights_leave_room_for_later_ones():
    network = Network()
    scenario = start_member(network)
    scenario.finalize(*network.grow(3))
    for height in (1, 2):
        scenario.receive(2, network.vote(signer=2, height=height), merge=True)
    scenario.receive(0, network.certify_height(2))
    scenario.receive(2, network.vote(signer=2, height=3), merge=True)
    # With height 3, these fill the signer's 64 places exactly, provided that heights 1 and 2 take none.
    for height in range(4, 67):
        scenario.receive(2, make_arbitrary_vote(network, signer=2, height=height, digest=WRONG_DIGEST), merge=True)
    receive_votes(scenario, height=3, signers=[0])
    scenario.step(connect=1, observe=["commitment_certificate"])
    scenario.expect("commitment_certificate 3 to 1")


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ("certificate", "false vote"),
        ("false vote", "certificate"),
        ("vote", "reported vote"),
        ("certificate", "reported vote"),
        ("batch", "reported batch"),
    ],
)
def test_X5_X6_conflicting_signatures_from_different_sources_give_evidence_once(first, second):
    network = Network()
    network.extend()
    false_vote = network.vote(signer=1, height=1, exec_root=WRONG_DIGEST)
    messages = {
        "certificate": network.certify_height(1),
        "vote": network.vote(signer=1, height=1),
        "false vote": false_vote,
        "reported vote": network.sign_digest(1, SignatureKind.COMMITMENT, number=1, digest=false_vote.digest),
        "batch": network.make_batch(network.genesis.header, [b"item"], lane=1),
        "reported batch": network.sign_digest(1, SignatureKind.BATCH_HEADER, number=1, digest=WRONG_DIGEST),
    }
    scenario = start_member(network, "evidence signed_digest")
    scenario.receive(1, messages[first])
    scenario.receive(1, messages[second])
    scenario.expect("evidence * to 0 1 2")
    scenario.receive(1, messages[second])
    scenario.expect_silence()


def test_evidence_of_a_later_epoch_counts_once_its_committee_is_known():
    network = Network(epoch_ms=1_000)
    network.grow(2)
    scenario = start_member(network, "evidence")
    message = EvidenceMessage(network.equivocate(signer=2, epoch=2))
    scenario.receive(0, message)
    scenario.expect_silence()
    scenario.receive_changes(0, network.end_epoch(0), network.end_epoch(1))
    scenario.receive(0, message)
    scenario.expect("evidence *")


def test_I11_only_one_invalid_batch_of_a_signer_is_stored():
    network = Network()
    scenario = start_member(network)
    for position in (1, 2):
        batch = network.make_batch(network.genesis.header, [b"item"], lane=1, position=position, payload_bytes=1)
        evidence = InvalidBatch(
            INVALID_OBJECT, SignatureKind.BATCH_HEADER, batch.header, batch.signature, batch.payload
        )
        scenario.receive(0, EvidenceMessage(evidence))
    scenario.expect(evidence=None)
