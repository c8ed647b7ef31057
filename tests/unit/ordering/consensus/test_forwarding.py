"""Forwarding and requesting certificates so that lagging validators can advance (F1-F6, P3)."""

from __future__ import annotations

import pytest

from sequencer.ordering.consensus.state import MAX_FUTURE_VIEWS
from sequencer.protocol.chain.vote import Certificate, Vote, VoteKind
from sequencer.protocol.host.effects import BanPeer
from sequencer.protocol.host.peer_messages import MAX_CERTIFICATES_PER_RESPONSE, GetCertificates
from tests.support.core.consensus import (
    CHAIN,
    FINALIZE,
    FIRST,
    NOTARIZE,
    NULLIFY,
    PARAMETERS,
    PROPOSAL_TIMEOUT_MS,
    RETRY_MS,
    ZERO,
    ConsensusHarness,
    at,
    certify,
    find_broadcast,
    find_non_leader,
    find_sent,
    leader_of,
    make_header,
    make_non_leader,
    propose,
    sign_vote,
)

SKIPPED_VIEWS = PARAMETERS.max_justification_certificates + 8
"""More skipped views than one justification can cover."""


def make_node_after(*views: int) -> ConsensusHarness:
    """Return a voter for view `SKIPPED_VIEWS + 1` that holds the nullifications of `views`."""
    node = ConsensusHarness(find_non_leader(1, SKIPPED_VIEWS + 1))
    for view in views:
        node.core.on_certificate(certify(NULLIFY, view), at(1))
    node.drain()
    return node


def test_P3_C2_voter_requests_the_rest_of_a_truncated_justification_and_then_votes() -> None:
    node = make_node_after(SKIPPED_VIEWS)
    header = make_header(SKIPPED_VIEWS + 1)
    justification = [
        certify(NULLIFY, view)
        for view in range(SKIPPED_VIEWS, SKIPPED_VIEWS - PARAMETERS.max_justification_certificates, -1)
    ]
    node.core.on_proposal(leader_of(SKIPPED_VIEWS + 1), propose(header, *justification), at(2))
    effects = node.drain()
    assert find_sent(effects, GetCertificates) == [(leader_of(SKIPPED_VIEWS + 1), GetCertificates(1, SKIPPED_VIEWS))]
    for view in range(1, SKIPPED_VIEWS - PARAMETERS.max_justification_certificates + 1):
        node.core.on_certificate(certify(NULLIFY, view), at(3))
    assert (NOTARIZE, SKIPPED_VIEWS + 1, header.digest) in node.drain_votes()


def test_P3_V3_voter_requests_the_nullification_of_a_skipped_view_that_it_saw_notarized() -> None:
    # As leader of some of these views, the node has already requested view 1 and hit its rate limit.
    node = make_node_after(*range(2, SKIPPED_VIEWS + 1))
    node.core.on_certificate(certify(NOTARIZE, 1, FIRST.digest), at(1))
    node.drain()
    header = make_header(SKIPPED_VIEWS + 1)
    justification = [
        certify(NULLIFY, view)
        for view in range(SKIPPED_VIEWS, SKIPPED_VIEWS - PARAMETERS.max_justification_certificates, -1)
    ]
    node.core.on_proposal(leader_of(SKIPPED_VIEWS + 1), propose(header, *justification), at(1 + RETRY_MS))
    assert find_sent(node.drain(), GetCertificates) == [
        (leader_of(SKIPPED_VIEWS + 1), GetCertificates(1, SKIPPED_VIEWS))
    ]
    node.core.on_certificate(certify(NULLIFY, 1), at(2 + RETRY_MS))
    assert (NOTARIZE, SKIPPED_VIEWS + 1, header.digest) in node.drain_votes()


def test_P3_certificate_response_is_ascending_capped_and_rate_limited() -> None:
    node = make_node_after(*range(1, 80))
    for now_ms in (10, 11, 10 + RETRY_MS):
        node.core.on_get_certificates(2, GetCertificates(3, 79), at(now_ms))
    views = [certificate.view for _, certificate in find_sent(node.drain(), Certificate)]
    assert views == 2 * list(range(3, 3 + MAX_CERTIFICATES_PER_RESPONSE))


def test_P3_response_to_a_peer_behind_finality_starts_with_the_finalization() -> None:
    node = make_node_after()
    node.core.on_proposal(leader_of(1), propose(FIRST), at(1))
    node.core.on_certificate(certify(FINALIZE, 1, FIRST.digest), at(2))
    node.core.on_certificate(certify(NULLIFY, 2), at(3))
    node.drain()
    node.core.on_get_certificates(3, GetCertificates(1, 2), at(4))
    assert [(c.kind, c.view) for _, c in find_sent(node.drain(), Certificate)] == [(FINALIZE, 1), (NULLIFY, 2)]


def test_C2_votes_beyond_the_view_window_trigger_one_request_per_retry_interval() -> None:
    node = make_node_after()
    far = 2 + MAX_FUTURE_VIEWS
    for now_ms in (1, 2, 1 + RETRY_MS):
        node.core.on_vote(2, sign_vote(2, NULLIFY, far), at(now_ms))
    requests = find_sent(node.drain(), GetCertificates)
    assert (requests, node.core.counters.votes_beyond_window) == ([(2, GetCertificates(1, far))] * 2, 3)
    assert node.core.get_bounds()["future_votes_per_signer"][0] == 0


def test_F1_entry_certificate_goes_to_a_silent_leader_after_half_a_timeout() -> None:
    node = make_non_leader()
    node.core.on_certificate(certify(NOTARIZE, 1, FIRST.digest), at(1))
    node.drain()
    node.core.on_timer(at(1 + PARAMETERS.view_timeout_base_ms // 2))
    assert [(peer, sent.kind) for peer, sent in find_sent(node.drain(), Certificate)] == [(leader_of(2), NOTARIZE)]


def test_F2_certificates_in_a_proposal_advance_the_view() -> None:
    node = make_non_leader()
    node.core.on_proposal(leader_of(2), propose(make_header(2), certify(NULLIFY, 1)), at(1))
    assert node.core.view == 2
    assert node.drain_votes() == [(NOTARIZE, 2, make_header(2).digest)]


def test_F3_nullify_vote_carries_an_entry_certificate_that_advances_the_receiver() -> None:
    sender, receiver = make_non_leader(1, 2, 3), make_non_leader(1, 2)
    sender.core.on_certificate(certify(NULLIFY, 1), at(0))
    sender.drain()
    sender.core.on_timer(at(PROPOSAL_TIMEOUT_MS))
    (vote,) = find_broadcast(sender.drain(), Vote)
    assert vote.entry_certificate == certify(NULLIFY, 1)
    receiver.core.on_vote(
        (receiver.index + 1) % 4,
        sign_vote((receiver.index + 1) % 4, NULLIFY, 2, entry_certificate=vote.entry_certificate),
        at(1),
    )
    assert receiver.core.view == 2


@pytest.mark.parametrize(
    ("kind", "is_resend", "expects_response"),
    [(NULLIFY, False, True), (NOTARIZE, True, True), (NOTARIZE, False, False)],
)
def test_F4_stale_vote_gets_a_certificate_only_if_it_is_a_nullify_or_a_resend(
    kind: VoteKind, is_resend: bool, expects_response: bool
) -> None:
    node = make_non_leader()
    peer = node.others[0]
    node.core.on_certificate(certify(NOTARIZE, 1, FIRST.digest), at(1))
    node.drain()
    vote = sign_vote(peer, kind, 1, ZERO if kind is NULLIFY else FIRST.digest, is_resend=is_resend)
    node.core.on_vote(peer, vote, at(2))
    responses = find_sent(node.drain(), Certificate)
    assert [(to, sent.kind, sent.view) for to, sent in responses] == ([(peer, NOTARIZE, 1)] if expects_response else [])


def test_F4_stale_vote_gets_another_response_after_the_retry_interval() -> None:
    node = make_non_leader()
    peer = node.others[0]
    node.core.on_certificate(certify(NULLIFY, 1), at(1))
    vote = sign_vote(peer, NULLIFY, 1)
    responses = []
    for ms in (2, 3, 2 + RETRY_MS):
        node.drain()
        node.core.on_vote(peer, vote, at(ms))
        responses.append(len(find_sent(node.drain(), Certificate)))
    assert responses == [1, 0, 1]


def test_F5_hello_contains_logged_votes_and_held_certificates() -> None:
    node = make_non_leader()
    node.core.on_proposal(leader_of(1), propose(FIRST), at(1))
    node.core.on_certificate(certify(NOTARIZE, 1, FIRST.digest), at(2))
    assert [(vote.kind, vote.view) for vote in node.core.get_hello_votes()] == [(NOTARIZE, 1), (FINALIZE, 1)]
    assert node.core.get_hello_certificates() == (certify(NOTARIZE, 1, FIRST.digest),)


def test_F6_assembled_nullification_is_broadcast_but_a_notarization_is_not() -> None:
    node = make_non_leader()
    for peer in node.others:
        node.core.on_vote(peer, sign_vote(peer, NULLIFY, 1), at(1))
    assert [(sent.kind, sent.view) for sent in find_broadcast(node.drain(), Certificate)] == [(NULLIFY, 1)]
    node.notarize_by(node.others, make_header(2), ms=2)
    assert find_broadcast(node.drain(), Certificate) == []


def test_G4_relayed_vote_is_not_counted_and_bans_the_relayer() -> None:
    node = make_non_leader()
    first, second, third = node.others
    node.notarize_by((first, second), FIRST)
    node.core.on_vote(third, sign_vote(first, NOTARIZE, 1, FIRST.digest), at(1))
    assert [e.peer for e in node.drain() if isinstance(e, BanPeer)] == [third]
    assert node.core.view == 1


def test_G2_signing_bytes_of_a_vote_depend_on_the_chain_id() -> None:
    assert sign_vote(0, NOTARIZE, 1, FIRST.digest).compute_signing_bytes(CHAIN) != sign_vote(
        0, NOTARIZE, 1, FIRST.digest
    ).compute_signing_bytes(ZERO)
