"""No lane is left out for long, and nobody waits for a leader that is not there. # V8 T5"""

from __future__ import annotations

import pytest

from sequencer.consensus.inclusion import SUSPENSION_ROUNDS, InclusionRule
from sequencer.consensus.timeouts import ActivityTracker
from sequencer.types.primitives import SupportedPosition, Tip
from sequencer.types.vote import VoteKind
from tests.support.consensus import (
    COMMITTEE,
    FINALIZE,
    NOTARIZE,
    NULLIFY,
    PARAMETERS,
    ROOT,
    TIP,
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
"""The view in which what was supported when view 2 was entered must be included."""
EVERYBODY = frozenset(range(4))
T_BASE = PARAMETERS.view_timeout_base_ms


def make_voter(holders: frozenset[int] = EVERYBODY) -> ConsensusHarness:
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


def offer(node: ConsensusHarness, *tips: Tip, view: int = VIEW) -> list[tuple[VoteKind, int]]:
    """Let the leader of `view` propose these tips of the first lanes; return kinds and views of the votes."""
    cut = (*tips, *ROOT.cut[len(tips) :])
    node.core.on_proposal(leader_of(view), propose(make_header(view, node.core.head, cut=cut)), at(view))
    return [(kind, view) for kind, view, _ in node.drain_votes()]


def test_V8_proposal_that_leaves_out_a_long_supported_lane_gets_no_vote() -> None:
    """It stays pending, is counted once, and its view is given up at t_adv."""
    node = make_voter()
    assert offer(node) == []
    node.core.recheck(at(VIEW + 1))
    assert (node.drain_votes(), node.core.counters.proposals_omitting_lane) == ([], 1)
    node.core.on_timer(at(10_000))
    assert [(kind, view) for kind, view, _ in node.drain_votes()] == [(NULLIFY, VIEW)]


def test_V8_proposal_that_includes_the_lane_gets_a_vote() -> None:
    """The control."""
    assert offer(make_voter(), TIP) == [(NOTARIZE, VIEW)]


def test_V8_leader_that_does_not_hold_the_lane_is_not_asked_for_it() -> None:
    """It never told HAVE for the tip, so it may not know it."""
    assert offer(make_voter(EVERYBODY - {leader_of(VIEW)})) == [(NOTARIZE, VIEW)]


def test_V8_lane_that_forked_is_not_asked_for() -> None:
    """What is not supported any more is no reason to refuse."""
    node = make_voter()
    node.lanes.supported = {}
    assert offer(node) == [(NOTARIZE, VIEW)]


def test_V8_validator_that_would_propose_nothing_itself_asks_for_nothing() -> None:
    """Safe halt and delivery lag. # O1 E2"""
    node = make_voter()
    node.core.freeze_cut(is_halted=False, is_lagging=True)
    assert offer(node) == [(NOTARIZE, VIEW)]


def test_V8_is_not_applied_while_views_fail() -> None:
    """Two lies about HAVE must not stop the network."""
    node = ConsensusHarness(find_non_leader(VIEW))
    node.lanes.supported = {0: SupportedPosition(1, EVERYBODY)}
    for view in range(1, VIEW):
        node.core.on_certificate(certify(NULLIFY, view), at(view))
    node.drain()
    assert offer(node) == [(NOTARIZE, VIEW)]


def test_V8_validator_whose_demand_has_cost_a_view_makes_none_in_the_next() -> None:
    """Somebody may tell HAVE to it alone, again and again."""
    node = make_voter()
    assert offer(node) == []
    node.core.on_timer(at(10_000))
    node.core.on_certificate(certify(NULLIFY, VIEW), at(10_000))
    node.drain()
    assert offer(node, view=VIEW + 1) == [(NOTARIZE, VIEW + 1)]


def test_V8_validator_whose_demand_has_cost_a_view_rests_though_others_gave_it_up_first() -> None:
    """A liar can bring it into the view a little later than everybody else, again and again."""
    node = make_voter()
    assert offer(node) == []
    node.core.on_certificate(certify(NULLIFY, VIEW), at(VIEW + 1))
    node.drain()
    assert offer(node, view=VIEW + 1) == [(NOTARIZE, VIEW + 1)]


@pytest.mark.parametrize(("delay_ms", "votes"), [(T_BASE, []), (T_BASE + 1, [(NOTARIZE, VIEW + 1)])])
def test_V8_validator_whose_demand_has_held_a_view_up_rests(delay_ms: int, votes: list[tuple[VoteKind, int]]) -> None:
    """A liar may hold its own vote back until just before t_adv; a view that did not need this one's cost nothing."""
    node = make_voter()
    header = make_header(VIEW, node.core.head)
    assert offer(node) == []
    for kind in (NOTARIZE, FINALIZE):
        node.core.on_certificate(certify(kind, VIEW, header.digest), at(VIEW + delay_ms))
    node.drain()
    assert offer(node, view=VIEW + 1) == votes


@pytest.mark.parametrize(("rounds", "omitted"), [(SUSPENSION_ROUNDS - 1, None), (SUSPENSION_ROUNDS, 0)])
def test_V8_demand_is_made_again_after_a_rest(rounds: int, omitted: int | None) -> None:
    """A leader that censors for long pays again."""
    floor, seen = InclusionRule(4, COMMITTEE.size), {0: SupportedPosition(3, EVERYBODY)}
    floor.on_view_entered(1, seen)
    floor.suspend(9)
    assert floor.find_omitted_lane(9 + rounds * COMMITTEE.size, 2, ROOT.cut, ROOT.cut, seen) == omitted


@pytest.mark.parametrize(("view", "position", "omitted"), [(5, 0, 0), (4, 0, None), (5, 1, None)])
def test_V8_demand_waits_for_its_views_and_asks_for_one_batch(view: int, position: int, omitted: int | None) -> None:
    """Four views after it was seen, and no more than even a slow lane may advance. # L9"""
    floor = InclusionRule(4, COMMITTEE.size)
    seen = {0: SupportedPosition(3, EVERYBODY)}
    floor.on_view_entered(1, seen)
    cut = (Tip(position, bytes(32)), *ROOT.cut[1:])
    assert floor.find_omitted_lane(view, 2, cut, ROOT.cut, seen) == omitted


def hear(activity: ActivityTracker, *signers: int, views: int = COMMITTEE.size + 1) -> ActivityTracker:
    """Let so many views pass in which only `signers` are heard."""
    for _ in range(views):
        activity.on_view_entered()
        activity.record_verified(signers)
    return activity


def test_T5_leader_that_strong_power_outlived_is_silent() -> None:
    """After n views, not after fewer."""
    assert not hear(ActivityTracker(COMMITTEE, 0), 0, 1, 2, views=COMMITTEE.size).is_inactive(3, lambda vote: True)
    assert hear(ActivityTracker(COMMITTEE, 0), 0, 1, 2).is_inactive(3, lambda vote: True)


def test_T5_nobody_is_silent_to_a_validator_that_hears_too_few() -> None:
    """It may be the one that is cut off."""
    assert not hear(ActivityTracker(COMMITTEE, 0), 0, 1).is_inactive(3, lambda vote: True)


@pytest.mark.parametrize("is_genuine", [True, False])
def test_T5_late_vote_shows_that_its_signer_is_there_if_it_is_genuine(is_genuine: bool) -> None:
    """Votes that come after the certificate are verified only now. # C1"""
    activity = hear(ActivityTracker(COMMITTEE, 0), 0, 1, 2)
    activity.record_unverified(3, sign_vote(3, NOTARIZE, 4, ROOT.digest))
    assert activity.is_inactive(3, lambda vote: is_genuine) is not is_genuine


def test_T5_view_of_a_silent_leader_is_given_up_at_once() -> None:
    """Everybody else's votes made the views before; a proposal that comes anyway is not waited for."""
    node = ConsensusHarness(find_non_leader(6))
    silent = leader_of(6)
    others = [index for index in range(4) if index != silent]
    for view in range(1, 6):
        node.core.on_certificate(certify(NULLIFY, view, signers=others), at(5))
    node.drain()
    due_ms = node.core.get_timer()
    node.core.on_timer(at(5))
    assert (due_ms, [(kind, view) for kind, view, _ in node.drain_votes()]) == (5, [(NULLIFY, 6)])
    assert node.core.counters.leaders_skipped == 1


def test_T5_views_jumped_over_are_not_counted() -> None:
    """A validator that comes back by one certificate waits for every leader."""
    node = ConsensusHarness(find_non_leader(901))
    others = [index for index in range(4) if index != leader_of(901)]
    node.core.on_certificate(certify(NULLIFY, 900, signers=others), at(5))
    node.drain()
    node.core.on_timer(at(5))
    assert node.drain_votes() == []
