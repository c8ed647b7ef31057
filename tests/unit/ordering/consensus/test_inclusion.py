"""Voters withhold votes from leaders that censor a lane (V8), and skip inactive leaders (T5)."""

from dataclasses import replace

import pytest

from sequencer.ordering.consensus.inclusion import SUSPENSION_ROUNDS, InclusionRule
from sequencer.ordering.consensus.timeouts import MIN_RECENT_VIEWS, ActivityTracker
from sequencer.protocol.chain.vote import VoteKind
from sequencer.protocol.committee import Committee
from sequencer.protocol.primitives import SupportedPosition, Tip
from tests.support.core.consensus import (
    COMMITTEE,
    FINALIZE,
    NOTARIZE,
    NULLIFY,
    PARAMETERS,
    ROOT,
    ConsensusHarness,
    at,
    certify,
    find_non_leader,
    leader_of,
    make_header,
    propose,
    sign_vote,
)

VIEW = PARAMETERS.inclusion_views + 2
"""The view in which a tip that has been supported since view 2 becomes overdue."""
ALL_VALIDATORS = frozenset(range(4))


def make_voter(holders: frozenset[int] = ALL_VALIDATORS) -> ConsensusHarness:
    """Return a validator in view `VIEW` that has seen lane 0 supported since view 2, and only empty blocks."""
    node = ConsensusHarness(find_non_leader(VIEW, VIEW + 1))
    node.lanes.supported = {0: SupportedPosition(1, holders)}
    parent = ROOT
    for view in range(1, VIEW):
        header = make_header(view, parent)
        node.core.on_certificate(certify(NOTARIZE, view, header.digest), at(view))
        node.core.on_certificate(certify(FINALIZE, view, header.digest), at(view))
        node.core.add_headers((header,), at(view))
        parent = header
    node.drain()
    return node


def propose_tips(node: ConsensusHarness, *tips: Tip, view: int = VIEW) -> list[tuple[VoteKind, int]]:
    """Propose `tips` for the first lanes and return the (kind, view) of the node's votes."""
    cut = (*tips, *ROOT.cut[len(tips) :])
    node.core.on_proposal(leader_of(view), propose(make_header(view, node.core.head, cut=cut)), at(view))
    return [(kind, view) for kind, view, _ in node.drain_votes()]


def test_V8_proposal_that_omits_an_overdue_lane_stays_pending_until_the_timeout() -> None:
    node = make_voter()
    assert propose_tips(node) == []
    node.core.recheck(at(VIEW + 1))
    assert (node.drain_votes(), node.core.counters.proposals_omitting_lane) == ([], 1)
    node.core.on_timer(at(10_000))
    assert [(kind, view) for kind, view, _ in node.drain_votes()] == [(NULLIFY, VIEW)]


def test_V8_leader_may_omit_a_lane_that_is_no_longer_supported() -> None:
    node = make_voter()
    node.lanes.supported = {}
    assert propose_tips(node) == [(NOTARIZE, VIEW)]


def test_V8_O1b_E2d_voter_with_a_frozen_cut_does_not_apply_the_rule() -> None:
    node = make_voter()
    node.core.freeze_cut(is_halted=False, is_lagging=True)
    assert propose_tips(node) == [(NOTARIZE, VIEW)]


def test_V8b_rule_is_suspended_even_if_peers_nullify_the_view_first() -> None:
    """A Byzantine peer can make this validator enter every view last, so that it never times out itself."""
    node = make_voter()
    assert propose_tips(node) == []
    node.core.on_certificate(certify(NULLIFY, VIEW), at(VIEW + 1))
    node.drain()
    assert propose_tips(node, view=VIEW + 1) == [(NOTARIZE, VIEW + 1)]


@pytest.mark.parametrize(("rounds", "omitted"), [(SUSPENSION_ROUNDS - 1, None), (SUSPENSION_ROUNDS, 0)])
def test_V8b_rule_applies_again_when_the_suspension_ends(rounds: int, omitted: int | None) -> None:
    rule = InclusionRule(4, COMMITTEE.size)
    supported = {0: SupportedPosition(3, ALL_VALIDATORS)}
    rule.on_view_entered(1, supported)
    rule.suspend(9)
    assert rule.find_omitted_lane(9 + rounds * COMMITTEE.size, 2, ROOT.cut, ROOT.cut, supported) == omitted


@pytest.mark.parametrize(("view", "position", "omitted"), [(5, 0, 0), (4, 0, None), (5, 1, None)])
def test_V8_L9_lane_is_overdue_after_inclusion_views_and_one_batch_suffices(
    view: int, position: int, omitted: int | None
) -> None:
    rule = InclusionRule(4, COMMITTEE.size)
    supported = {0: SupportedPosition(3, ALL_VALIDATORS)}
    rule.on_view_entered(1, supported)
    cut = (Tip(position, bytes(32)), *ROOT.cut[1:])
    assert rule.find_omitted_lane(view, 2, cut, ROOT.cut, supported) == omitted


def make_tracker(committee: Committee = COMMITTEE) -> ActivityTracker:
    return ActivityTracker(committee=committee, parameters=PARAMETERS, own_index=0, find_forwarders=lambda leader: ())


def run_views(activity: ActivityTracker, *signers: int, views: int = MIN_RECENT_VIEWS + 1) -> ActivityTracker:
    """Advance by `views` views of one second in which only `signers` are active."""
    for view in range(views):
        activity.on_view_entered(now_ms=1_000 * view)
        activity.record_verified(signers)
    return activity


def test_T5_leader_is_inactive_after_four_silent_views_and_not_before() -> None:
    assert not run_views(make_tracker(), 0, 1, 2, views=MIN_RECENT_VIEWS).should_skip(3, lambda *_: True)
    assert run_views(make_tracker(), 0, 1, 2).should_skip(3, lambda *_: True)


def test_T5_no_leader_is_inactive_without_an_active_quorum() -> None:
    assert not run_views(make_tracker(), 0, 1).should_skip(3, lambda *_: True)


@pytest.mark.parametrize("is_genuine", [True, False])
def test_T5_C1_late_vote_counts_as_activity_only_if_its_signature_is_valid(is_genuine: bool) -> None:
    activity = run_views(make_tracker(), 0, 1, 2)
    activity.record_unverified(3, sign_vote(3, NOTARIZE, 4, ROOT.digest))
    assert activity.should_skip(3, lambda *_: is_genuine) is not is_genuine


def test_T5_next_epoch_skips_a_silent_member_at_its_new_index_but_no_late_voter_or_newcomer() -> None:
    previous = run_views(make_tracker(), 0, 1)
    previous.record_unverified(2, sign_vote(2, NOTARIZE, 4, ROOT.digest))
    own, leaving, late, silent = COMMITTEE.validators
    newcomer = replace(leaving, public_key=bytes(32))
    activity = make_tracker(Committee(1, (own, silent, newcomer, late), COMMITTEE.seed))
    activity.continue_from(previous, lambda *_: True)
    activity.on_view_entered(now_ms=10_000)
    assert [leader for leader in range(4) if activity.should_skip(leader, lambda *_: True)] == [1]


def test_T5_view_of_an_inactive_leader_is_nullified_immediately() -> None:
    node = ConsensusHarness(find_non_leader(6))
    silent = leader_of(6)
    others = [index for index in range(4) if index != silent]
    for view in range(1, 6):
        node.core.on_certificate(certify(NULLIFY, view, signers=others), at(200 * view))
    node.drain()
    due_ms = node.core.get_timer()
    node.core.on_timer(at(1_000))
    assert (due_ms, [(kind, view) for kind, view, _ in node.drain_votes()]) == (1_000, [(NULLIFY, 6)])
    assert node.core.counters.leaders_skipped == 1


def test_T5_skipped_views_do_not_count_towards_inactivity() -> None:
    node = ConsensusHarness(find_non_leader(901))
    others = [index for index in range(4) if index != leader_of(901)]
    node.core.on_certificate(certify(NULLIFY, 900, signers=others), at(1_000))
    node.drain()
    node.core.on_timer(at(1_000))
    assert node.drain_votes() == []
