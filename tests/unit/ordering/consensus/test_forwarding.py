"""Forwarding and requesting certificates so that lagging validators can advance (F1-F6, P3)."""

from sequencer.ordering.consensus.state import MAX_FUTURE_VIEWS
from sequencer.protocol.chain.vote import Certificate, Vote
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


def test_F3_nullify_vote_carries_an_entry_certificate_that_advances_the_receiver() -> None:
    sender = make_non_leader(1, 2, 3)
    receiver = make_non_leader(1, 2)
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


def test_G2_signing_bytes_of_a_vote_depend_on_the_network_id() -> None:
    assert sign_vote(0, NOTARIZE, 1, FIRST.digest).compute_signing_bytes(CHAIN) != sign_vote(
        0, NOTARIZE, 1, FIRST.digest
    ).compute_signing_bytes(ZERO)
