"""When a replica proposes, which tips it takes, and when it insists on an overdue lane (P2, P4, V8)."""

import pytest

from sequencer.ordering.consensus.leader import FULL_PACE_BATCHES
from sequencer_spec.consensus.voting import FINALIZE, NOTARIZE, NULLIFY
from sequencer_spec.generators.consensus.proposals import PACE_PER_BATCH_MS, PROPOSES
from sequencer_spec.generators.consensus.scenario import (
    CERTIFICATE_TIMEOUT_MS,
    DEFAULTS,
    IDLE_MS,
    VIEW_TIMEOUT_MS,
    Scenario,
)
from sequencer_spec.generators.consensus.votes import list_own_quorum, omit_twice
from tests.support.core.scenarios import expect_proposal

pytestmark = pytest.mark.usefixtures("real_node")


def test_P5_leader_does_not_propose_again_when_more_batches_arrive():
    scenario = Scenario(leads=1)
    scenario.push_batch(scenario.peer1)
    scenario.expect(PROPOSES)
    scenario.push_batch(scenario.peer2)
    scenario.expect_silence()
    scenario.expect_silence_for(1000)


def test_T3_own_proposal_starts_the_certificate_timeout():
    scenario = Scenario(leads=1)
    scenario.push_batch(scenario.peer1)
    scenario.expect_after(CERTIFICATE_TIMEOUT_MS, "nullify")


def test_P2_batch_behind_a_gap_is_not_proposed():
    scenario = Scenario(leads=2)
    lane = scenario.make_lane(scenario.peer1, length=3)
    scenario.push(lane[0], lane[2])
    scenario.announce(scenario.others, lane[2])
    scenario.nullify_views(1)
    expect_proposal(scenario, parent_view=0, tips=[lane[0]])


def test_P2_own_batch_needs_no_haves():
    scenario = Scenario()
    scenario.submit(0)
    scenario.nullify_views(1, 2, 3)
    expect_proposal(scenario, parent_view=0, tips=scenario.own_batches)


def test_L5_haves_that_arrive_before_their_batch_support_it():
    scenario = Scenario()
    scenario.nullify_views(1, 2, 3)
    batch = scenario.make_batch(scenario.peer1)
    scenario.announce([scenario.peer1, scenario.peer2], batch)
    scenario.push(batch)
    expect_proposal(scenario, parent_view=0, tips=[batch])


def test_L8_lane_that_delayed_the_own_vote_gets_no_optimistic_tip():
    scenario = Scenario(leads=2)
    batch = scenario.make_batch(scenario.peer2)
    scenario.propose_block(view=1, tips=[batch])
    scenario.wait(VIEW_TIMEOUT_MS // 2)
    scenario.push(batch)
    scenario.nullify_views(1)
    scenario.expect_after(IDLE_MS, PROPOSES)
    expect_proposal(scenario, parent_view=0, tips=[])


def test_L8_late_lane_gets_optimistic_tips_again_after_its_penalty():
    scenario = Scenario()
    scenario.announce([scenario.peer2, scenario.peer3], late=[scenario.peer1])
    scenario.commit_without_proposals(count=64)
    # The blocks skip every fourth view, which the validator leads. They end in view 85, and its next turn is view 88.
    scenario.nullify_views(86, 87)
    batch = scenario.push_batch(scenario.peer1)
    expect_proposal(scenario, parent_view=85, tips=[batch])


def test_O1b_leader_whose_delivery_lags_by_exactly_the_limit_proposes_batches():
    scenario = Scenario(leads=2, max_delivery_lag=1)
    scenario.commit(scenario.make_batch(scenario.peer1))
    scenario.push_batch(scenario.peer2)
    scenario.wait(IDLE_MS - 1)
    scenario.expect(PROPOSES)


def test_P4_batch_is_proposed_at_once_after_an_empty_parent():
    scenario = Scenario(leads=2)
    scenario.commit()
    scenario.push_batch(scenario.peer1)
    scenario.expect(PROPOSES)


@pytest.mark.parametrize("advance", [1, 2, FULL_PACE_BATCHES + 1])
def test_P4_pace_grows_with_the_batches_of_the_parent_up_to_a_limit(advance):
    scenario = Scenario(leads=2)
    lane = scenario.push_lane(scenario.peer1, length=advance + 1)
    scenario.wait(20)
    block = scenario.propose_block(view=1, tips=[lane[-2]])
    scenario.wait(10)
    scenario.certify(NOTARIZE, block)
    scenario.expect_after(min(advance * PACE_PER_BATCH_MS, DEFAULTS.pace_ms) - 10, PROPOSES)
    expect_proposal(scenario, parent_view=1, tips=[lane[-1]])


def test_P4_interactive_network_ends_the_pace_when_a_lone_batch_is_final():
    scenario = Scenario(leads=2, is_development=True)
    lane = scenario.push_lane(scenario.peer1, length=2)
    block = scenario.notarize_block(view=1, tips=[lane[0]])
    scenario.wait(10)
    scenario.certify(FINALIZE, block)
    scenario.expect(PROPOSES)
    expect_proposal(scenario, parent_view=1, tips=[lane[1]])


def test_P4_interactive_network_keeps_the_pace_after_two_final_batches():
    scenario = Scenario(leads=2, is_development=True)
    lane = scenario.push_lane(scenario.peer1, length=3)
    scenario.commit(lane[1])
    scenario.expect_after(2 * PACE_PER_BATCH_MS, PROPOSES)


def test_P4_short_idle_interval_does_not_shorten_the_pace():
    scenario = Scenario(leads=2, idle_ms=20)
    lane = scenario.push_lane(scenario.peer1, length=2)
    scenario.commit(lane[0])
    scenario.expect_after(PACE_PER_BATCH_MS, PROPOSES)


def test_P4_interactive_leader_proposes_a_batch_at_once_after_a_restart():
    scenario = Scenario(leads=4, is_development=True)
    scenario.commit_signed_height()
    scenario.restart()
    scenario.nullify_views(2, 3)  # It may not propose in these (D3c).
    scenario.push_batch(scenario.peer1)
    scenario.expect(PROPOSES)


def test_V8_overdue_lane_may_be_omitted_four_views_above_the_finalized_one():
    scenario = Scenario(inclusion_views=1)
    omit_twice(scenario)
    scenario.nullify_views(3, 4, 5)
    scenario.propose_block(view=6)
    scenario.expect("notarize")


def test_V8b_withheld_vote_in_a_view_that_fails_suspends_the_rule():
    scenario = Scenario(inclusion_views=1)
    omit_twice(scenario)
    scenario.propose_block(view=3)
    scenario.expect_silence()
    scenario.nullify_views(3, 4)
    scenario.propose_block(view=5)
    scenario.expect("notarize")


@pytest.mark.parametrize(("delay_ms", "vote"), [(VIEW_TIMEOUT_MS, ""), (VIEW_TIMEOUT_MS + 1, "notarize")])
def test_V8b_withheld_vote_suspends_the_rule_only_if_its_view_lasts_beyond_a_timeout(delay_ms, vote):
    scenario = Scenario(inclusion_views=1)
    omit_twice(scenario)
    block = scenario.propose_block(view=3)
    scenario.wait(delay_ms)
    scenario.certify(FINALIZE, block)
    scenario.nullify_views(4)
    scenario.propose_block(view=5, parent=block)
    scenario.expect(vote)


def test_V8_lane_is_no_longer_overdue_once_a_supporting_have_is_forgotten():
    scenario = Scenario(inclusion_views=1)
    lane = scenario.make_lane(scenario.peer1, length=5)
    scenario.push(*lane[:2])
    scenario.announce([scenario.peer2, scenario.peer3], lane[1])
    scenario.commit()
    parent = scenario.notarize_block(view=2, tips=[lane[0]])
    scenario.propose_block(view=3, parent=parent)
    scenario.expect_silence()
    for batch in (lane[0], lane[2], lane[3]):
        scenario.announce([scenario.peer2], batch)
    scenario.expect_silence()
    scenario.announce([scenario.peer2], lane[4])
    scenario.expect("notarize")


def test_D1b_observer_follows_no_nullify_vote_and_creates_no_batch_also_after_a_restart():
    scenario = Scenario(observe="consensus lanes")
    scenario.commit_signed_height()
    scenario.certify(NULLIFY, 2, signers=list_own_quorum(scenario))
    scenario.vote([scenario.peer3], NULLIFY, 3)
    scenario.expect_silence()
    scenario.submit(0)
    scenario.expect(stored=None)
    scenario.commit_signed_height()
    scenario.restart()
    scenario.submit(1)
    scenario.expect(observer=True, stored=None)
    batch = scenario.push_batch(scenario.peer1)
    scenario.commit_without_proposals(batch)
    scenario.expect_count("delivered", 1)
    scenario.commit_without_proposals(scenario.make_batch(scenario.me))
    scenario.expect("get_batches", observer=True)


def test_D3_finalization_of_two_own_proposals_does_not_end_signing():
    scenario = Scenario(leads=1)
    scenario.wait(500)
    scenario.certify(NOTARIZE, scenario.own_block)
    scenario.nullify_views(2, 3, 4)
    scenario.wait(500)
    scenario.certify(FINALIZE, scenario.own_block)
    scenario.expect(observer=None)
    scenario.expect_count("delivered", 2)
