"""A validator says why it has not voted, and what it awaits."""

from sequencer.protocol.primitives import Tip
from tests.support.core.consensus import (
    COMMITTEE,
    CONFLICTING,
    FIRST,
    NOTARIZE,
    NULLIFY,
    PROPOSAL_TIMEOUT_MS,
    ROOT,
    TIP,
    ConsensusHarness,
    at,
    certify,
    leader_of,
    make_header,
    make_non_leader,
    propose,
    sign_vote,
)


def name(*indices: int) -> str:
    return ", ".join(sorted(COMMITTEE.validators[index].name for index in indices))


def test_rejection_names_the_leader_the_lane_and_the_rule_after_the_view_has_ended() -> None:
    node = make_non_leader()
    header = make_header(1, cut=(*ROOT.cut[:3], Tip(10_000, TIP.digest)))
    node.core.on_proposal(leader_of(1), propose(header), at(1))
    node.core.on_certificate(certify(NULLIFY, 1), at(2))
    abstention = node.core.history.get_view(1).abstention
    assert abstention is not None
    assert abstention.is_objection
    assert f"proposal of {name(leader_of(1))}" in abstention.reason
    assert f"lane of {name(3)} (V5)" in abstention.reason


def test_missing_batches_are_an_objection_until_they_arrive() -> None:
    node = make_non_leader()
    node.lanes.has_batches = False
    node.core.on_proposal(leader_of(1), propose(make_header(1, cut=(*ROOT.cut[:3], TIP))), at(1))
    assert f"batches of {name(3)}" in node.core.describe_wait()
    node.lanes.has_batches = True
    node.core.recheck(at(2))
    assert node.core.history.get_view(1).abstention is None
    assert f"notarize votes from {name(*node.others)}" in node.core.describe_wait()


def test_validator_with_a_silent_leader_awaits_its_proposal_and_then_the_missing_nullify_votes() -> None:
    node = make_non_leader()
    assert f"proposal of {name(leader_of(1))}" in node.core.describe_wait()
    node.core.on_timer(at(PROPOSAL_TIMEOUT_MS))
    voter, *silent = node.others
    node.core.on_vote(voter, sign_vote(voter, NULLIFY, 1), at(PROPOSAL_TIMEOUT_MS))
    assert node.core.describe_wait().endswith(f"nullify votes from {name(*silent)}")
    abstention = node.core.history.get_view(1).abstention
    assert abstention is not None
    assert not abstention.is_objection


def test_vote_for_another_block_is_named_and_still_awaited() -> None:
    node = make_non_leader()
    node.core.on_proposal(leader_of(1), propose(FIRST), at(1))
    node.notarize_by(node.others[:1], CONFLICTING)
    assert f"from {name(*node.others)} (those of {name(node.others[0])} " in node.core.describe_wait()


def test_leader_without_a_parent_names_the_view_whose_certificate_it_lacks() -> None:
    node = ConsensusHarness(leader_of(3))
    node.core.on_certificate(certify(NULLIFY, 2), at(1))
    assert "certificate of view 1" in node.core.describe_wait()


def test_validator_whose_views_pass_without_finality_names_the_missing_finalize_votes() -> None:
    node = make_non_leader()
    for view in range(1, 5):
        node.core.on_certificate(certify(NOTARIZE, view, make_header(view).digest), at(view))
    assert f"finalize votes from {name(*node.others)} in view 3" in node.core.describe_wait()
