"""The history of votes that operators see."""

from sequencer.ordering.consensus.vote_history import MAX_VIEWS, VoteHistory
from tests.support.core.consensus import FINALIZE, FIRST, NULLIFY, at, certify, leader_of, make_non_leader, sign_vote


def test_vote_after_the_quorum_is_listed_after_a_later_view_is_finalized() -> None:
    node = make_non_leader()
    *early, late = node.others
    node.core.on_certificate(certify(NULLIFY, 1, signers=sorted((*early, node.index))), at(1))
    node.core.on_certificate(certify(FINALIZE, 2, FIRST.digest), at(2))
    assert late not in node.core.history.get_view(1).voters[NULLIFY]
    node.core.on_vote(late, sign_vote(late, NULLIFY, 1), at(3))
    first = node.core.history.get_view(1)
    assert (first.view, first.voters, first.certified) == (1, {NULLIFY: {0, 1, 2, 3}}, {NULLIFY})


def test_votes_for_distant_views_do_not_evict_a_vote_without_a_quorum() -> None:
    node = make_non_leader()
    voter, flooder = (each for each in node.others if each != leader_of(1))  # The node would follow the leader (V11).
    node.core.on_vote(voter, sign_vote(voter, NULLIFY, 1), at(1))
    for view in range(2, 2 * MAX_VIEWS):
        node.core.on_vote(flooder, sign_vote(flooder, NULLIFY, view), at(1))
    (entry,) = node.core.history.list_views(node.core.view)
    assert (entry.view, entry.voters, entry.certified) == (1, {NULLIFY: {voter}}, set())


def test_only_the_highest_views_are_kept() -> None:
    history = VoteHistory()
    for view in (*range(1, 2 * MAX_VIEWS + 1), 3):
        history.add_votes(view, NULLIFY, (0,))
    assert [entry.view for entry in history.list_views(2 * MAX_VIEWS)] == [*range(MAX_VIEWS + 1, 2 * MAX_VIEWS + 1)]
