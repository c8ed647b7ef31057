"""How certificates and headers reach the validators that lack them (F1, F4, F5, P3)."""

from __future__ import annotations

from sequencer_spec import peer_messages as messages
from sequencer_spec.consensus import voting
from sequencer_spec.consensus.host import EPOCH
from sequencer_spec.consensus.validator.state import ValidatorState
from sequencer_spec.consensus.validator.timers import is_within_rate
from sequencer_spec.consensus.voting import NOTARIZE, NULLIFY
from sequencer_spec.hashing import ZERO_DIGEST
from sequencer_spec.types.block import BlockHeader
from sequencer_spec.types.vote import Certificate, Vote

MAX_LISTED = 64
"""The limit on the certificates or votes in a HELLO, and on the certificates in a response."""


def forward_entry_certificate(state: ValidatorState) -> None:
    """Send the leader the certificate that opened the view, unless it is known to be there (F1)."""
    view = state.view
    if view.forward_ms is not None and state.host.has_passed(view.forward_ms):
        view.forward_ms = None
        if state.peer_views.get(view.leader, 0) < view.number and view.number not in state.proposals:
            state.host.send(view.leader, view.entry_certificate)


def respond_if_stale(state: ValidatorState, peer: int, vote: Vote) -> None:
    """Send the certificate that ends the view of a stale vote (F4)."""
    if voting.is_stale(vote.kind, vote.view, vote.is_resend, state.view.number):
        held = state.certificates.get((NOTARIZE, vote.view)) or state.certificates.get((NULLIFY, vote.view))
        response = state.finalization if vote.view <= state.finalized_view else held
        if response is not None and is_within_rate(state, peer, response.view):
            state.host.send(peer, response)


def list_hello_certificates(state: ValidatorState) -> tuple[Certificate, ...]:
    """Return the newest finalization and the newest certificates above it (F5)."""
    newest = state.list_certificates(0, state.view.number)[1 - MAX_LISTED :]
    return (state.finalization, *newest) if state.finalization else tuple(newest)


def on_disconnected(state: ValidatorState, peer: int) -> None:
    """Stop pushing and forwarding to a peer (L2b, F8)."""
    state.lanes.on_disconnected(peer)
    state.link_reports.pop(peer, None)


def on_connected(state: ValidatorState, peer: int) -> None:
    """Forget the previous connection to a peer, and send what it may have missed (F5, E2)."""
    state.peer_views.pop(peer, None)
    state.last_sent_ms = {key: sent_ms for key, sent_ms in state.last_sent_ms.items() if key[0] != peer}
    on_disconnected(state, peer)
    hello = messages.Hello(
        state.host.genesis.hash,
        EPOCH,
        state.view.number,
        state.chain[-1].height,
        state.finalized_view,
        state.get_digest(state.finalized_view) or ZERO_DIGEST,
        list_hello_certificates(state),
        tuple(state.list_logged_votes()[-MAX_LISTED:]),
        state.lanes.make_have(),
    )
    state.host.send(peer, hello)
    if state.view.leader == state.host.index and state.view.number in state.proposals:
        state.host.send(peer, state.proposals[state.view.number])
    if state.host.disk.commitment_certificate is not None:
        state.host.send(peer, state.host.disk.commitment_certificate)


def request_certificates(state: ValidatorState, peer: int, low: int, high: int) -> None:
    """Send GetCertificates, at most once per peer and retry interval (P1, P3, C1)."""
    if is_within_rate(state, peer, "request"):
        state.host.send(peer, messages.GetCertificates(low, high))


def on_get_certificates(state: ValidatorState, peer: int, request: messages.GetCertificates) -> None:
    """Send the newest finalization and the requested certificates above it (P3)."""
    if is_within_rate(state, peer, "response"):
        if state.finalization is not None and state.finalized_view >= request.low:
            state.host.send(peer, state.finalization)
        for certificate in state.list_certificates(request.low, min(request.high, state.view.number))[:MAX_LISTED]:
            state.host.send(peer, certificate)


def list_missing_headers(state: ValidatorState) -> set[bytes]:
    """Return the digests that the validator is fetching: those of notarized blocks and of a final one (C2, C4)."""
    digest = state.get_digest(state.finalized_view) or ZERO_DIGEST
    while digest in state.headers and state.headers[digest].height > state.chain[-1].height:
        digest = state.headers[digest].parent_digest
    notarized = (each.digest for each in state.list_certificates(0, state.view.number) if each.kind == NOTARIZE)
    return {digest, *notarized} - state.headers.keys()


def on_get_headers(state: ValidatorState, peer: int, request: messages.GetBlockHeaders) -> None:
    """Send a header and its ancestors, as far as the validator holds them (C4, E4)."""
    digest, headers = request.digest, list[BlockHeader]()
    while digest in state.headers and len(headers) < request.count:
        headers.append(state.headers[digest])
        digest = headers[-1].parent_digest
    if headers:
        state.host.send(peer, messages.BlockHeaders(tuple(headers)))
