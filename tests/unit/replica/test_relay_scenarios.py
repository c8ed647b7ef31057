"""Which verdicts and inbox ranges a whole replica holds, and relays when it leads (A14h, A14k, B4)."""

from dataclasses import replace

import pytest

from sequencer.replica.extensions.inbox_relay import MAX_RANGES
from sequencer_spec.encoding import encode
from sequencer_spec.ethereum import EvmTerms
from sequencer_spec.executors.early import compute_early_verdict
from sequencer_spec.generators.case import to_hex
from sequencer_spec.generators.execution.scenario import DIFFER, put
from sequencer_spec.generators.inbox import checkpoint
from sequencer_spec.generators.replication.network import ME, Network
from sequencer_spec.generators.replication.relays import InboxScenario, make_roots, order_bundle
from sequencer_spec.generators.replication.rollups import OTHER, OWN, STEP_MS, RollupScenario
from sequencer_spec.generators.replication.scenario import WRONG_DIGEST, start_member
from sequencer_spec.generators.samples import make_transaction, sign_as_sender
from sequencer_spec.hashing import ZERO_DIGEST
from sequencer_spec.peer_messages import EvidenceMessage
from sequencer_spec.types.attestation import BundleVerdict, HeartbeatAttestation, Verdict, VerdictList, combine_votes
from sequencer_spec.types.inbox import RangeVote, extend_hash
from sequencer_spec.types.item import EvmBundle

pytestmark = pytest.mark.usefixtures("real_node")


def order_two_bundles(scenario: RollupScenario, *, is_second_final: bool = False) -> list[BundleVerdict]:
    """Deliver a block, and return the verdicts on two bundles of one group. The first verdict is not final."""
    scenario.add_bundle(put(OWN, "kv/a"))
    first = scenario.add_bundle(put(OWN, "kv/a"))
    second = scenario.add_bundle(put(OWN, "kv/b" if is_second_final else "kv/a"))
    scenario.deliver_block()
    return [scenario.predict(first), scenario.predict(second)]


def test_A14h_certificate_has_the_missing_verdicts_that_different_lists_have_in_common():
    scenario = RollupScenario("lane")
    first, second = order_two_bundles(scenario)
    outdated_list = scenario.make_list(first, replace(second, assumption=WRONG_DIGEST))
    (outdated_vote,) = scenario.sign(outdated_list, seats=[1])
    revised_vote, other_vote = scenario.sign(scenario.make_list(first, second), seats=[1, 2])
    first_certificate = combine_votes([outdated_vote, other_vote])
    second_certificate = combine_votes([revised_vote, other_vote]).select([second.bundle_id])
    scenario.gossip(outdated_vote, other_vote)
    scenario.expect_relayed([first_certificate.item_bytes])
    scenario.deliver_block(first_certificate.item_bytes)
    scenario.gossip(revised_vote)
    scenario.expect_relayed([second_certificate.item_bytes])


@pytest.mark.parametrize("is_second_final", [False, True])
def test_A14h_of_two_verdicts_with_different_signers_the_final_or_else_the_earlier_one_is_taken(is_second_final):
    scenario = RollupScenario("lane")
    first, second = order_two_bundles(scenario, is_second_final=is_second_final)
    (vote_on_first,) = scenario.sign(first, seats=[0])
    (vote_on_both,) = scenario.sign(scenario.make_list(first, second), seats=[1])
    (vote_on_second,) = scenario.sign(second, seats=[2])
    scenario.gossip(vote_on_first, vote_on_both, vote_on_second)
    taken = [vote_on_both, vote_on_second] if is_second_final else [vote_on_first, vote_on_both]
    scenario.expect_relayed([combine_votes(taken).item_bytes])


@pytest.mark.parametrize(("changed_rollup", "is_voided"), [(OWN, True), (OTHER, False)])
def test_A52_new_key_voids_the_votes_of_only_its_rollup(changed_rollup, is_voided):
    scenario = RollupScenario("lane", epoch_ms=3_000, has_seat_accounts=True)
    yes = order_bundle(scenario)
    no = replace(yes, verdict=Verdict.NO, reason=DIFFER)
    scenario.set_key(changed_rollup, "new key")
    scenario.deliver_block()
    scenario.gossip(*scenario.sign(no, seats=[1]), yes)
    scenario.deliver_blocks(2)
    scenario.expect_relayed([] if is_voided else [scenario.certify(yes)])
    scenario.gossip(*scenario.sign(yes, seats=[0, 1]))
    scenario.expect_relayed([])
    scenario.gossip(yes)
    scenario.expect_relayed([scenario.certify(yes)] if is_voided else [])


@pytest.mark.parametrize("is_key_replaced", [False, True])
def test_A52_verified_early_list_counts_in_the_next_epoch_unless_a_key_is_replaced(is_key_replaced):
    scenario = RollupScenario("lane", epoch_ms=3_000, has_seat_accounts=True)
    if is_key_replaced:
        scenario.set_key(OWN, "new key")
    scenario.deliver_block()
    signed = scenario.make_bundle(put(OWN), nonce_key=1)
    scenario.step(submit=[to_hex(signed.item_bytes)], wait=STEP_MS)
    verdict = compute_early_verdict(scenario.state, signed.bundle, OWN)
    early = VerdictList(OWN, height=0, group=0, revision=0, verdicts=(verdict,))
    old_vote, other_vote = scenario.sign(early, seats=[0, 1])
    scenario.gossip(old_vote)
    scenario.expect_relayed([])  # The leader needs the list, and so verifies it.
    scenario.deliver_blocks(2)
    scenario.gossip(other_vote)
    scenario.expect_relayed([] if is_key_replaced else [combine_votes([old_vote, other_vote]).item_bytes])


def test_A14h_validator_adds_the_certificates_of_new_bundles_after_a_snapshot():
    scenario = RollupScenario("lane")
    skipped_yes = order_bundle(scenario)
    scenario.gossip(skipped_yes)
    scenario.extend(skipped_yes)
    scenario.install_snapshot()
    scenario.expect(height=2)
    yes = order_bundle(scenario)
    scenario.gossip(yes)
    scenario.expect_relayed([scenario.certify(yes)])


def test_A14h_votes_that_have_long_been_of_no_use_do_not_hinder_later_ones():
    other = RollupScenario("lane")
    foreign_list = other.make_list(order_bundle(other))
    scenario = RollupScenario("lane", epoch_ms=35_000, has_seat_accounts=True)
    scenario.set_key(OWN, "new key")
    (lone_vote,) = scenario.sign(make_roots(height=1), seats=[1])
    scenario.gossip(foreign_list, lone_vote, HeartbeatAttestation(OTHER, height=1))
    scenario.deliver_at_once(35)
    scenario.set_key(OTHER, "another key")
    scenario.deliver_at_once(35)
    yes = order_bundle(scenario)
    scenario.gossip(yes)
    scenario.expect_relayed([scenario.certify(yes)])


def test_B4_item_joins_the_unexecuted_ranges_up_to_the_last_one_with_a_quorum():
    scenario = InboxScenario()
    scenario.read_l1(scenario.entries[:4], start=3)
    scenario.read_l1(scenario.entries[:4])
    scenario.receive_range_votes(end=3, peers=[0])
    scenario.expect_relayed([])
    scenario.receive_range_votes(end=3, peers=[1])
    item = scenario.make_range(start=1, end=3)
    scenario.expect_relayed([item])
    scenario.receive_range_votes(end=4, peers=[0, 1])
    scenario.expect_relayed([])
    scenario.deliver_block(item)
    scenario.expect_relayed([scenario.make_range(start=3, end=4)])


def test_B4_only_the_votes_on_ranges_that_a_snapshot_lacks_are_repeated():
    scenario = InboxScenario()
    scenario.read_l1(scenario.entries[:3])
    scenario.extend(scenario.make_range(start=1, end=2))
    scenario.install_snapshot()
    scenario.step(connect=2, observe=["range_vote"])
    scenario.expect("range_vote 0 3 * to 2")


@pytest.mark.parametrize(("ranges", "voters"), [(MAX_RANGES - 1, [0, 1]), (MAX_RANGES, [0])])
def test_B4_ethereum_transaction_does_not_wait_for_fewer_ranges_or_for_ranges_without_a_quorum(ranges, voters):
    payment = encode((EvmBundle.KIND, EvmTerms(), [sign_as_sender(make_transaction()).raw]))
    scenario = InboxScenario(has_evm=True)
    scenario.read_l1(scenario.entries[: 1 + ranges])  # The first entry is executed.
    scenario.receive_range_votes(end=2, peers=voters)
    scenario.step(submit=[to_hex(payment)], wait=500)
    scenario.expect_lane([payment])


@pytest.mark.parametrize(("vote_count", "banned"), [(MAX_RANGES, [0]), (MAX_RANGES + 1, None)])
def test_B4b_validator_holds_only_so_many_ranges_and_only_the_highest_votes_of_a_peer(vote_count, banned):
    entries = [checkpoint(epoch, height=1) for epoch in range(MAX_RANGES + 1)]
    forged = RangeVote(epoch=0, end_index=1, inbox_hash=extend_hash(ZERO_DIGEST, entries[:1]), signature=bytes(64))
    scenario = start_member(Network(has_l1=True), "range_vote")
    for end_index in range(1, vote_count + 1):
        scenario.receive(0, replace(forged, end_index=end_index))
    scenario.read_l1(entries)
    # The forgery is noticed only if its vote is still held.
    scenario.expect(*["range_vote 0 *"] * MAX_RANGES, banned=banned)


def test_K3_leader_does_not_accuse_itself():
    scenario = RollupScenario("lane", has_stake_accounts=True)
    scenario.receive(0, EvidenceMessage(scenario.network.equivocate(ME)), wait=STEP_MS)
    scenario.deliver_block()
    scenario.expect_relayed([])
