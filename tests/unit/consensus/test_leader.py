"""A leader among scripted peers: when it proposes, on what, and what it writes down first. # P1-P5"""

from __future__ import annotations

from dataclasses import replace

import pytest

from sequencer.errors import PeerError
from sequencer.types.block import Proposal
from sequencer.types.recovery import RecordKind, VoteRecord
from tests.support.consensus import (
    FIRST,
    NOTARIZE,
    NULLIFY,
    PARAMETERS,
    ROOT,
    TIP,
    ZERO,
    ConsensusHarness,
    at,
    certify,
    find_broadcast,
    find_logged,
    leader_of,
    make_header,
    propose,
)


def test_P4_leader_with_data_proposes_once_the_pace_allows() -> None:
    """Not sooner after its parent, and not later."""
    node = ConsensusHarness(leader_of(1))
    node.lanes.proposable_cut = (TIP, *ROOT.cut[1:])
    node.core.recheck(at(PARAMETERS.pace_ms - 1))
    assert find_broadcast(node.drain(), Proposal) == []
    node.core.recheck(at(PARAMETERS.pace_ms))
    (proposal,) = find_broadcast(node.drain(), Proposal)
    assert proposal.header.cut[0] == TIP


def test_P4_leader_without_data_proposes_an_empty_block_after_the_idle_time() -> None:
    """Not before."""
    node = ConsensusHarness(leader_of(1))
    node.core.on_timer(at(PARAMETERS.idle_ms - 1))
    assert find_broadcast(node.drain(), Proposal) == []
    node.core.on_timer(at(PARAMETERS.idle_ms))
    (proposal,) = find_broadcast(node.drain(), Proposal)
    assert proposal.header.cut == ROOT.cut


def test_F2_leader_proposes_at_once_though_a_wrong_certificate_followed_the_one_that_made_it_lead() -> None:
    """Each certificate of a proposal counts as if sent by itself; the wrong one is its sender's error."""
    node = ConsensusHarness(leader_of(2))
    node.lanes.proposable_cut = (TIP, *ROOT.cut[1:])
    half_true = propose(make_header(4), certify(NULLIFY, 1), replace(certify(NULLIFY, 2), view=3))
    with pytest.raises(PeerError):
        node.core.on_proposal(leader_of(4), half_true, at(PARAMETERS.pace_ms))
    assert [proposal.header.view for proposal in find_broadcast(node.drain(), Proposal)] == [2]


def test_P5_proposal_is_logged_before_it_is_sent() -> None:
    """A crash between the two leaves a record without a message, never the reverse."""
    node = ConsensusHarness(leader_of(1))
    node.core.on_timer(at(PARAMETERS.idle_ms))
    effects = node.drain()
    assert find_logged(effects[:1]) == [(RecordKind.PROPOSAL, 1)]
    assert find_broadcast(effects[:2], Proposal) != []


@pytest.mark.parametrize("kind", [RecordKind.PROPOSAL, RecordKind.NULLIFY])
def test_P1_leader_that_spoke_before_a_crash_does_not_propose_again(kind: RecordKind) -> None:
    """One proposal per view, and none after giving it up, across restarts. # P1 X4"""
    node = ConsensusHarness(leader_of(1), [VoteRecord(kind, 0, 1, ZERO)])
    node.core.on_timer(at(PARAMETERS.idle_ms))
    assert find_broadcast(node.drain(), Proposal) == []


def test_P1_P3_leader_builds_on_the_highest_notarized_view_and_justifies_it() -> None:
    """N(1) and Z(2) carry a proposal of view 3 on the block of view 1."""
    node = ConsensusHarness(leader_of(3))
    node.core.on_proposal(leader_of(1), propose(FIRST), at(1))
    node.core.on_certificate(certify(NOTARIZE, 1, FIRST.digest), at(2))
    node.core.on_certificate(certify(NULLIFY, 2), at(3))
    node.core.on_timer(at(3 + PARAMETERS.idle_ms))
    (proposal,) = find_broadcast(node.drain(), Proposal)
    assert (proposal.header.parent_view, proposal.header.parent_digest) == (1, FIRST.digest)
    assert [(held.kind, held.view) for held in proposal.justification] == [(NOTARIZE, 1), (NULLIFY, 2)]


def test_O1_leader_with_a_frozen_cut_proposes_no_data() -> None:
    """Safe halt and delivery lag: blocks go on, empty. # O1 E2"""
    node = ConsensusHarness(leader_of(1))
    node.core.freeze_cut(is_halted=True, is_lagging=False)
    node.lanes.proposable_cut = (TIP, *ROOT.cut[1:])
    node.core.on_timer(at(PARAMETERS.idle_ms))
    (proposal,) = find_broadcast(node.drain(), Proposal)
    assert proposal.header.cut == ROOT.cut


def test_E2_cut_that_is_frozen_or_free_again_is_news() -> None:
    """Then the replica tests again what waits: a certificate may lift the halt and move nothing else."""
    node = ConsensusHarness(leader_of(1))
    steps = ((False, False), (True, False), (True, False), (True, True), (False, True), (False, False))
    changes = [node.core.freeze_cut(*reasons) for reasons in steps]
    assert changes == [False, True, False, False, True, True]


@pytest.mark.parametrize(
    ("is_halted", "due_ms"), [(False, PARAMETERS.view_timeout_base_ms), (True, PARAMETERS.idle_ms)]
)
def test_P4_leader_whose_delivery_lags_proposes_before_the_others_give_it_up(is_halted: bool, due_ms: int) -> None:
    """They see work and wait 3 T for it; in a safe halt nobody does."""
    node = ConsensusHarness(leader_of(1))
    node.lanes.has_weakly_held = True
    node.core.freeze_cut(is_halted, is_lagging=True)
    node.core.recheck(at(due_ms - 1))
    assert find_broadcast(node.drain(), Proposal) == []
    node.core.recheck(at(due_ms))
    assert len(find_broadcast(node.drain(), Proposal)) == 1


@pytest.mark.parametrize(("view", "is_stable"), [(3, True), (4, False)])
def test_P2_leader_is_careful_while_views_fail(view: int, is_stable: bool) -> None:
    """Up to three views above the finalized one it may propose what is not supported."""
    node = ConsensusHarness(leader_of(view))
    for failed in range(1, view):
        node.core.on_certificate(certify(NULLIFY, failed), at(1))
    node.core.recheck(at(2))
    assert node.lanes.cut_requests[-1][1] is is_stable


def test_P4_leader_that_cannot_lead_to_what_others_hold_proposes_in_time_for_them() -> None:
    """They give it up 3 T after they saw work; it proposes what it has after T."""
    node = ConsensusHarness(leader_of(1))
    node.lanes.has_weakly_held = True
    node.core.recheck(at(1))
    node.core.on_timer(at(PARAMETERS.view_timeout_base_ms - 1))
    assert find_broadcast(node.drain(), Proposal) == []
    node.core.on_timer(at(PARAMETERS.view_timeout_base_ms))
    (proposal,) = find_broadcast(node.drain(), Proposal)
    assert proposal.header.cut == ROOT.cut


def test_L9_leader_leads_no_lane_far_while_views_fail() -> None:
    """What advances by one batch is votable for everybody."""
    node = ConsensusHarness(leader_of(5))
    for failed in range(1, 5):
        node.core.on_certificate(certify(NULLIFY, failed), at(1))
    node.core.recheck(at(2))
    assert node.lanes.cut_requests[-1] == ((1, 1, 1, 1), False)
