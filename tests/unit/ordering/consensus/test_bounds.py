"""Peers cannot make consensus use unbounded memory, bandwidth or CPU (C1, C2, F4, I11)."""

import itertools
from collections import Counter
from collections.abc import Callable
from itertools import pairwise
from typing import Any

import pytest

from sequencer.ordering.consensus.forwarding import MAX_TRACKED_RESPONSES, PeerTracker
from sequencer.ordering.consensus.header_fetcher import (
    ATTEMPTS_BEFORE_BACKOFF,
    MAX_BACKOFF_EXPONENT,
    MAX_HEADER_FETCHES,
    HeaderFetcher,
)
from sequencer.ordering.consensus.state import MAX_FUTURE_VIEWS, ConsensusState
from sequencer.ordering.consensus.view_record import MAX_DIGESTS_PER_SIGNER, ViewRecord
from sequencer.ordering.consensus.vote_signer import VoteSigner
from sequencer.protocol.chain.block import BlockHeader
from sequencer.protocol.chain.vote import Certificate, Vote
from sequencer.protocol.host.effects import Send
from sequencer.protocol.host.peer_messages import MAX_HELLO_CERTIFICATES, MAX_HELLO_VOTES, BlockHeaders, GetCertificates
from tests.support.core.committee import make_genesis, name_digest
from tests.support.core.consensus import (
    CONFLICTING,
    FINALIZE,
    FIRST,
    NOTARIZE,
    NULLIFY,
    ROOT,
    ConsensusHarness,
    at,
    certify,
    find_sent,
    leader_of,
    make_header,
    make_non_leader,
    propose,
    sign_vote,
)


def count_stored(record: ViewRecord) -> int:
    """Count the record's digests and votes, including digests with no votes left."""
    return len(record._votes) + sum(len(votes) for votes in record._votes.values())


def test_C1_only_two_digests_per_signer_are_stored() -> None:
    record = ViewRecord(1)
    for number in range(1_000):
        record.add_vote(
            3, Vote(NOTARIZE, 0, 1, name_digest(str(number)), bytes(64)), make_genesis().committee, is_verified=False
        )
    assert count_stored(record) == 2 * MAX_DIGESTS_PER_SIGNER


def test_C1_vote_flood_does_not_evict_other_signers_votes() -> None:
    node = make_non_leader()
    first, second, flooder = node.others
    for number in range(50):
        node.core.on_vote(flooder, sign_vote(flooder, NOTARIZE, 1, name_digest(str(number))), at(1))
    node.notarize_by((first, second), FIRST)
    node.core.on_proposal(leader_of(1), propose(FIRST), at(2))
    assert (FINALIZE, 1, FIRST.digest) in node.drain_votes()


@pytest.mark.parametrize("view", [MAX_FUTURE_VIEWS + 2, 2**40, 2**64 - 1])
def test_C1b_votes_beyond_the_view_window_are_not_stored(view: int) -> None:
    node = make_non_leader()
    for peer in node.others:
        node.core.on_vote(peer, sign_vote(peer, NULLIFY, view), at(1))
    sent = [type(e.message) for e in node.drain() if isinstance(e, Send)]
    assert (node.core.view, set(sent), node.core.get_hello_certificates()) == (1, {GetCertificates}, ())
    assert node.core.get_bounds()["view_records"][0] <= 1


def test_C1b_votes_at_the_edge_of_the_view_window_are_counted() -> None:
    node = make_non_leader()
    for peer in node.others:
        node.core.on_vote(peer, sign_vote(peer, NULLIFY, 1 + MAX_FUTURE_VIEWS), at(1))
    assert node.core.view == 2 + MAX_FUTURE_VIEWS


def test_C1b_C2_proposal_beyond_the_view_window_only_triggers_a_certificate_request() -> None:
    node = make_non_leader(1, MAX_FUTURE_VIEWS + 2)
    far = make_header(MAX_FUTURE_VIEWS + 2)
    node.core.on_proposal(leader_of(far.view), propose(far), at(1))
    assert [type(e.message) for e in node.drain() if isinstance(e, Send)] == [GetCertificates]
    assert node.core.get_bounds()["view_records"][0] <= 1


def test_F4_repeated_stale_votes_get_one_response_per_retry_interval() -> None:
    node = make_non_leader()
    node.core.on_certificate(certify(NULLIFY, 1), at(1))
    node.drain()
    peer = node.others[0]
    for number in range(100):
        node.core.on_vote(peer, sign_vote(peer, NULLIFY, 1, is_resend=True), at(2 + number))
    assert len(find_sent(node.drain(), Certificate)) == 1


def test_F4_stale_votes_for_many_finalized_views_get_one_response() -> None:
    node = make_non_leader()
    node.core.on_certificate(certify(FINALIZE, 200, FIRST.digest), at(1))
    node.drain()
    peer = node.others[0]
    for view in range(1, 100):
        node.core.on_vote(peer, sign_vote(peer, NULLIFY, view, is_resend=True), at(2))
    assert len(find_sent(node.drain(), Certificate)) == 1


def test_F4_stale_votes_for_unknown_views_create_no_records() -> None:
    node = make_non_leader()
    node.core.on_certificate(certify(NULLIFY, 500), at(1))
    peer = node.others[0]
    before = len(node.core._state.records)
    for view in range(1, 400):
        node.core._respond_to_stale_vote(peer, view, at(2))
    assert len(node.core._state.records) == before


def test_F4_full_response_limiter_evicts_its_oldest_entry() -> None:
    peers = PeerTracker()
    for view in range(MAX_TRACKED_RESPONSES + 1):
        peers.allow_response(1, view, 0, 1_000)
    assert (peers.allow_response(1, 0, 1, 1_000), peers.allow_response(1, 500, 1, 1_000)) == (True, False)


def test_C4_finalization_prunes_older_view_records() -> None:
    node = make_non_leader()
    parent = ROOT
    for view in range(1, 200):
        header = make_header(view, parent)
        node.core.on_proposal(leader_of(view), propose(header), at(view))
        node.core.on_certificate(certify(NOTARIZE, view, header.digest), at(view))
        node.core.on_certificate(certify(FINALIZE, view, header.digest), at(view))
        parent = header
    assert (node.core.head.height, len(node.core._state.records) < 5) == (199, True)


def test_C4_full_header_fetcher_evicts_its_oldest_fetch() -> None:
    fetcher = HeaderFetcher(250)
    for number in range(MAX_HEADER_FETCHES + 3):
        fetcher.request(name_digest(str(number)), (1, 2), 0)
    assert (len(fetcher.poll(0)), fetcher.is_requested(name_digest("0"))) == (2 * MAX_HEADER_FETCHES, False)


def test_C4_new_preferred_header_source_gets_one_immediate_request() -> None:
    fetcher = HeaderFetcher(250)
    fetcher.request(name_digest("kept"), range(90), 0)
    assert {send.peer for send in fetcher.poll(0)} == {0, 1}
    for now_ms in (10, 20):
        fetcher.request(name_digest("kept"), (95, 1), now_ms)
        assert (95 in {send.peer for send in fetcher.poll(now_ms)}) is (now_ms == 10)


def test_C4_finalization_cancels_the_header_fetch_for_an_abandoned_block() -> None:
    node = make_non_leader(1, 2, 3)
    node.core.on_certificate(certify(NOTARIZE, 1, name_digest("lost")), at(1))
    node.core.on_certificate(certify(NULLIFY, 1), at(1))
    header = make_header(2)
    node.core.on_proposal(leader_of(2), propose(header, certify(NULLIFY, 1)), at(2))
    node.core.on_certificate(certify(NOTARIZE, 2, header.digest), at(3))
    node.core.on_certificate(certify(FINALIZE, 2, header.digest), at(3))
    node.drain()
    node.core.recheck(at(60_000))
    assert node.drain() == []


@pytest.mark.parametrize("headers", [(), (CONFLICTING,), (FIRST, CONFLICTING)])
def test_C4_unrequested_headers_are_ignored(headers: tuple[BlockHeader, ...]) -> None:
    node = make_non_leader()
    node.core.on_block_headers(BlockHeaders(headers), at(1))
    assert node.core._state.tree.get(CONFLICTING.digest) is None


def test_I11_flood_of_future_votes_stops_at_the_bound_and_is_counted() -> None:
    node = make_non_leader(1)
    for view in range(2, 40):
        for number in range(3):
            for kind in (NOTARIZE, FINALIZE):
                node.core.on_vote(3, sign_vote(3, kind, view, name_digest(str(number))), at(1))
        node.core.on_vote(3, sign_vote(3, NULLIFY, view), at(1))
    seen, bound = node.core.get_bounds()["future_votes_per_signer"]
    assert (seen, bound) == (bound, MAX_FUTURE_VIEWS * 5)
    assert (node.core.counters.votes_redundant, node.core.counters.votes_beyond_window) == (
        MAX_FUTURE_VIEWS * 2,
        22 * 7,
    )


def test_I11_flood_of_future_proposals_stores_one_per_view() -> None:
    node = make_non_leader(1)
    flooder = leader_of(5)
    views = [view for view in range(2, 60) if leader_of(view) == flooder]
    for view in views:
        for step in (1, 2):
            node.core.on_proposal(flooder, propose(make_header(view, time_ms=ROOT.time_ms + step)), at(1))
    seen, bound = node.core.get_bounds()["future_proposals_per_leader"]
    inside = sum(view <= 1 + MAX_FUTURE_VIEWS for view in views)
    assert (seen, bound) == (inside, inside)
    assert node.core.counters.proposals_redundant == inside
    assert node.core.counters.proposals_beyond_window == 2 * (len(views) - inside)


def test_I14_retries_for_an_unavailable_header_back_off_to_a_cap() -> None:
    fetcher = HeaderFetcher(250)
    fetcher.request(name_digest("gone"), (1, 2, 3), 0)
    times = []
    for now_ms in range(0, 30_000, 50):
        if fetcher.poll(now_ms):
            times.append(now_ms)
    gaps = [later - sooner for sooner, later in pairwise(times)]
    assert gaps[: ATTEMPTS_BEFORE_BACKOFF - 1] == [250] * (ATTEMPTS_BEFORE_BACKOFF - 1)
    assert set(gaps[ATTEMPTS_BEFORE_BACKOFF + MAX_BACKOFF_EXPONENT :]) == {250 << MAX_BACKOFF_EXPONENT}


HOURS = itertools.count(3_600_000, 3_600_000)
"""Times far enough apart that no rate limit applies."""


def make_stalled_node(views: int) -> ConsensusHarness:
    """Return a validator with `views` notarized views and no finalized one."""
    node = ConsensusHarness(0)
    parent = ROOT
    for view in range(1, views + 1):
        parent = make_header(view, parent)
        node.core.add_headers((parent,), at(1))
        node.core.on_certificate(certify(NOTARIZE, view, parent.digest), at(1))
    node.drain()
    return node


def test_F5_hello_without_a_finalization_has_room_for_one_more_notarization() -> None:
    assert len(make_stalled_node(2 * MAX_HELLO_CERTIFICATES).core.get_hello_certificates()) == MAX_HELLO_CERTIFICATES


def build_hello(node: ConsensusHarness) -> None:
    node.core.get_hello_votes()
    node.core.get_hello_certificates()


def receive_future_vote(node: ConsensusHarness) -> None:
    node.core.on_vote(1, sign_vote(1, NOTARIZE, 1_000, name_digest("far")), at(next(HOURS)))


def serve_certificates(node: ConsensusHarness) -> None:
    node.core.on_get_certificates(3, GetCertificates(1, 2**60), at(next(HOURS)))


def notarize_next(node: ConsensusHarness) -> None:
    node.core.on_certificate(certify(NOTARIZE, node.core.view, name_digest("next")), at(2))


@pytest.mark.parametrize("act", [build_hello, receive_future_vote, notarize_next, serve_certificates])
def test_I11_F5_R1_event_cost_does_not_grow_with_the_number_of_unfinalized_views(
    monkeypatch: pytest.MonkeyPatch, act: Callable[[ConsensusHarness], object]
) -> None:
    """Count signatures and view lookups on the second call, once caches are warm."""
    calls: Counter[str] = Counter()

    def count(owner: type, name: str) -> None:
        inner = getattr(owner, name)

        def counted(*arguments: Any, **others: Any) -> Any:
            calls[name] += 1
            return inner(*arguments, **others)

        monkeypatch.setattr(owner, name, counted)

    nodes = [make_stalled_node(MAX_HELLO_VOTES), make_stalled_node(8 * MAX_HELLO_VOTES)]
    for owner, name in ((VoteSigner, "_sign"), (ViewRecord, "get_certificate"), (ConsensusState, "_is_certified")):
        count(owner, name)
    costs = []
    for node in nodes:
        act(node)
        calls.clear()
        act(node)
        costs.append(dict(calls))
    assert costs[0] == costs[1]


def test_R2c_request_for_headers_is_not_repeated_while_bytes_arrive_up_to_a_limit() -> None:
    fetcher = HeaderFetcher(retry_ms=500)
    fetcher.request(bytes(32), sources=range(30), now_ms=0)
    attempts_ms = []
    for now_ms in range(0, 5_000, 250):
        fetcher.on_bytes(0, 64 << 10, now_ms)
        if fetcher.poll(now_ms):
            attempts_ms.append(now_ms)
    assert attempts_ms == [0, 4_000, 4_500]
