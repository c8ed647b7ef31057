"""Which votes and certificates a replica verifies, requests and passes on (C1, C2, F1, F4, P3)."""

import pytest

from sequencer_spec import peer_messages as messages
from sequencer_spec.consensus.voting import FINALIZE, NOTARIZE, NULLIFY
from sequencer_spec.generators.consensus.scenario import FORGED_SIGNATURE, FORWARD_DELAY_MS, RETRY_MS, Scenario
from sequencer_spec.generators.samples import fill

pytestmark = pytest.mark.usefixtures("real_node")


def test_C2_certificate_that_is_already_held_is_not_verified():
    scenario = Scenario()
    scenario.nullify_views(1)
    scenario.certify(NULLIFY, 1, signers=[scenario.peer2], sender=scenario.peer2)
    scenario.expect_silence()


def test_C2_certificate_below_the_finalized_view_is_not_verified():
    scenario = Scenario()
    scenario.commit()
    scenario.commit()
    scenario.certify(NULLIFY, 1, signers=[scenario.peer2], sender=scenario.peer2)
    scenario.expect_silence()


def test_C1_forged_vote_is_not_verified_before_its_digest_has_a_quorum():
    scenario = Scenario()
    scenario.vote([scenario.peer2], NOTARIZE, scenario.make_block(view=1), signature=FORGED_SIGNATURE)
    scenario.expect_silence()


def test_C1_forged_repetition_does_not_replace_a_stored_vote():
    scenario = Scenario()
    block = scenario.make_block(view=1)
    scenario.vote([scenario.peer1], NOTARIZE, block)
    scenario.vote([scenario.peer1], NOTARIZE, block, signature=FORGED_SIGNATURE)
    scenario.vote([scenario.peer2, scenario.peer3], NOTARIZE, block)
    scenario.expect("finalize")


def test_C1_vote_after_the_certificate_is_neither_verified_nor_counted():
    scenario = Scenario()
    block = scenario.propose_block(view=1)
    scenario.vote([scenario.peer1, scenario.peer2], NOTARIZE, block)
    scenario.vote([scenario.peer3], NOTARIZE, block, signature=FORGED_SIGNATURE)
    scenario.expect_silence()


def test_C2_votes_below_the_finalized_view_form_no_certificate():
    scenario = Scenario()
    scenario.commit()
    scenario.commit()
    scenario.vote(scenario.others, NULLIFY, 1)
    scenario.expect_sent("kind", "finalization")


def test_C1_vote_for_view_0_has_no_effect():
    scenario = Scenario()
    scenario.vote([scenario.peer1], NOTARIZE, scenario.root)
    scenario.expect_silence()


def test_C1b_proposal_at_the_edge_of_the_view_window_is_stored():
    scenario = Scenario()
    parent = scenario.propose_block(view=15)
    scenario.propose_block(view=17, parent=parent)
    scenario.expect_silence()
    scenario.certify(FINALIZE, parent)
    scenario.nullify_views(16)
    scenario.expect("notarize")


def test_F5_hello_with_a_vote_or_certificate_of_another_epoch_bans_its_sender():
    scenario = Scenario()
    vote = scenario.make_vote(scenario.peer1, NOTARIZE, scenario.make_block(view=1), epoch=1)
    scenario.hello(scenario.peer1, votes=(vote,))
    scenario.expect(banned=[scenario.peer1])
    scenario.nullify_views(1)
    scenario.hello(scenario.peer2, certificates=(scenario.make_certificate(NULLIFY, 1, epoch=1),))
    scenario.expect(banned=[scenario.peer2])


def test_F5_hello_has_the_finalization_later_certificates_own_votes_and_tips():
    scenario = Scenario()
    scenario.commit()
    scenario.push_batch(scenario.peer3)
    scenario.notarize_block(view=2)
    scenario.vote([scenario.peer3], NULLIFY, 3)
    scenario.nullify_views(3)
    scenario.connect(scenario.peer2)
    scenario.expect("hello proposal")
    scenario.expect_sent("certificates", ["finalization 1", "notarization 2", "nullification 3"])
    scenario.expect_sent("votes", ["finalize 2", "notarize 2", "notarize 4", "nullify 3"])


def test_C1b_certificates_are_requested_from_the_lowest_gap_once_per_retry_interval_and_connection():
    scenario = Scenario()
    scenario.commit()
    scenario.nullify_views(2, 4)
    # A vote causes a request if it is more than `MAX_FUTURE_VIEWS` above the current view, which is 5.
    scenario.vote([scenario.peer2], NULLIFY, 30)
    scenario.expect_sent("low", 3)
    scenario.wait(RETRY_MS - 1)
    scenario.vote([scenario.peer2], NULLIFY, 30)
    scenario.expect_silence()
    scenario.wait(1)
    scenario.vote([scenario.peer2], NULLIFY, 30)
    scenario.expect("get_certificates")
    scenario.connect_with_hello(scenario.peer2)
    scenario.vote([scenario.peer2], NULLIFY, 30)
    scenario.expect("get_certificates")


def test_P1_leader_requests_at_most_32_views():
    scenario = Scenario()
    scenario.nullify_views(39)
    # The leader of view 40 lacks the views 1 to 38, and requests the highest 32 of them.
    scenario.expect_sent("low", 7, 7, 7)


def test_P3_request_starts_at_a_parent_that_is_nullified_but_not_notarized():
    scenario = Scenario(max_justification_certificates=1)
    parent = scenario.make_block(view=2)
    scenario.propose(scenario.make_block(view=3, parent=parent), scenario.make_certificate(NULLIFY, 2))
    scenario.expect_sent("low", 2)


def test_P3_request_starts_at_the_lowest_skipped_view_that_the_voter_knows_nothing_of():
    scenario = Scenario(max_justification_certificates=1)
    scenario.commit()
    scenario.nullify_views(2, 3)
    scenario.propose(scenario.make_block(view=7), scenario.make_certificate(NULLIFY, 6))
    scenario.expect_sent("low", 4)
    scenario.nullify_views(4)
    scenario.propose(scenario.make_block(view=9), scenario.make_certificate(NULLIFY, 8))
    scenario.expect_sent("low", 5)


def test_F1_entry_certificate_is_not_sent_to_a_leader_that_has_proposed():
    scenario = Scenario()
    scenario.nullify_views(1)
    scenario.propose_block(view=2)
    scenario.expect_silence_for(FORWARD_DELAY_MS)


def test_F1_entry_certificate_is_not_sent_to_a_leader_that_has_voted_to_finalize():
    scenario = Scenario()
    block = scenario.make_block(view=1)
    scenario.certify(NOTARIZE, block)
    scenario.vote([scenario.peer2], FINALIZE, block)
    scenario.expect_silence_for(FORWARD_DELAY_MS)


def test_F1_entry_certificate_is_not_sent_to_a_leader_that_has_proposed_in_a_later_view():
    scenario = Scenario()
    scenario.nullify_views(1)
    scenario.propose_block(view=6)
    scenario.expect_silence_for(FORWARD_DELAY_MS)


def test_F1_entry_certificate_is_not_sent_to_a_leader_that_has_reconnected_since_its_proposal():
    scenario = Scenario()
    scenario.nullify_views(1)
    scenario.propose_block(view=2)
    scenario.connect_with_hello(scenario.peer2)
    scenario.expect_silence_for(FORWARD_DELAY_MS)


def test_F4_late_notarize_vote_gets_no_response():
    scenario = Scenario()
    scenario.nullify_views(1)
    scenario.vote([scenario.peer3], NOTARIZE, scenario.make_block(view=1))
    scenario.expect_silence()


def test_F4_stale_vote_for_a_view_without_a_certificate_gets_no_response():
    scenario = Scenario()
    scenario.nullify_views(4)
    scenario.vote([scenario.peer2], NULLIFY, 3)
    scenario.expect_silence()


def test_C2_header_of_a_notarized_block_is_fetched_so_that_its_finalization_delivers_it():
    scenario = Scenario()
    block = scenario.make_block(view=1)
    scenario.serve(scenario.others, block)
    scenario.certify(NOTARIZE, block)
    scenario.certify(FINALIZE, block)
    scenario.expect_count("delivered", 1)


def test_C4_empty_list_of_headers_and_request_for_an_unknown_header_have_no_effect():
    scenario = Scenario()
    scenario.respond_with_headers()
    scenario.expect_silence()
    scenario.receive(scenario.peer1, messages.GetBlockHeaders(digest=fill(1), count=2))
    scenario.expect_silence()
