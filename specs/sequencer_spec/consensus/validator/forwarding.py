"""How certificates and headers reach the validators that lack them (F1, F4, F5, P3)."""

from sequencer_spec import peer_messages as messages
from sequencer_spec.consensus import voting
from sequencer_spec.consensus.host import EPOCH
from sequencer_spec.consensus.validator.state import ValidatorState
from sequencer_spec.consensus.validator.timers import try_reserve_message
from sequencer_spec.consensus.voting import NOTARIZE, NULLIFY
from sequencer_spec.hashing import ZERO_DIGEST
from sequencer_spec.types.block import BlockHeader
from sequencer_spec.types.vote import Certificate, Vote

MAX_LISTED = 64
"""The limit on the certificates or votes in a HELLO, and on the certificates in a response."""


def forward_entry_certificate(state: ValidatorState) -> None:
    """Forward the entry certificate to the leader when due, unless the leader is known to be in the view (F1)."""
    view = state.view
    if view.forward_ms is not None and state.host.has_passed(view.forward_ms):
        view.forward_ms = None
        if state.peer_views.get(view.leader, 0) < view.number and view.number not in state.proposals:
            state.host.send(view.leader, view.entry_certificate)


def respond_if_stale(state: ValidatorState, peer: int, vote: Vote) -> None:
    """Respond to a stale vote with the certificate that ends its view (F4)."""
    if not voting.is_stale(vote.kind, vote.view, vote.is_resend, state.view.number):
        return

    if vote.view <= state.finalized_view:
        response = state.finalization
    else:
        response = state.certificates.get((NOTARIZE, vote.view)) or state.certificates.get((NULLIFY, vote.view))

    if response is not None and try_reserve_message(state, peer, response.view):
        state.host.send(peer, response)


def list_hello_certificates(state: ValidatorState) -> tuple[Certificate, ...]:
    """Return the certificates of a HELLO: the newest finalization and the newest certificates above it (F5)."""
    max_unfinalized = MAX_LISTED - 1
    newest = state.list_certificates(0, state.view.number)[-max_unfinalized:]
    if state.finalization is None:
        return tuple(newest)
    return (state.finalization, *newest)


def on_disconnected(state: ValidatorState, peer: int) -> None:
    """Stop pushing batches to a disconnected peer (L2b), and forget its link report (F8)."""
    state.lanes.on_disconnected(peer)
    state.link_reports.pop(peer, None)


def on_connected(state: ValidatorState, peer: int) -> None:
    """Forget the previous connection to a peer, and send it a HELLO and what else it may have missed (F5, E2e)."""
    state.peer_views.pop(peer, None)
    state.last_sent_ms.pop(peer, None)
    on_disconnected(state, peer)

    hello = messages.Hello(
        genesis_hash=state.host.genesis.hash,
        epoch=EPOCH,
        view=state.view.number,
        finalized_height=state.chain[-1].height,
        finalized_view=state.finalized_view,
        finalized_digest=state.get_digest(state.finalized_view) or ZERO_DIGEST,
        certificates=list_hello_certificates(state),
        votes=tuple(state.list_logged_votes()[-MAX_LISTED:]),
        have=state.lanes.make_have(),
    )
    state.host.send(peer, hello)

    if state.view.leader == state.host.index and state.view.number in state.proposals:
        state.host.send(peer, state.proposals[state.view.number])
    if state.host.disk.commitment_certificate is not None:
        state.host.send(peer, state.host.disk.commitment_certificate)


def request_certificates(state: ValidatorState, peer: int, low: int, high: int) -> None:
    """Send GetCertificates, at most once per peer and retry interval (P1, P3, C1b)."""
    if try_reserve_message(state, peer, "request"):
        state.host.send(peer, messages.GetCertificates(low, high))


def on_get_certificates(state: ValidatorState, peer: int, request: messages.GetCertificates) -> None:
    """Answer GetCertificates with the newest finalization and the requested certificates above it (P3)."""
    if not try_reserve_message(state, peer, "response"):
        return

    if state.finalization is not None and state.finalized_view >= request.low:
        state.host.send(peer, state.finalization)
    requested = state.list_certificates(request.low, min(request.high, state.view.number))
    for certificate in requested[:MAX_LISTED]:
        state.host.send(peer, certificate)


def list_missing_headers(state: ValidatorState) -> set[bytes]:
    """Return the digests of the headers to fetch: those of notarized blocks and of the finalized chain (C2, C4)."""
    digest = state.get_digest(state.finalized_view) or ZERO_DIGEST
    while digest in state.headers and state.headers[digest].height > state.chain[-1].height:
        digest = state.headers[digest].parent_digest

    certificates = state.list_certificates(0, state.view.number)
    notarized = [certificate.digest for certificate in certificates if certificate.kind == NOTARIZE]
    return {digest, *notarized} - state.headers.keys()


def on_get_headers(state: ValidatorState, peer: int, request: messages.GetBlockHeaders) -> None:
    """Answer a peer that fetches a missing header with that header and its ancestors, as far as held (C4, E4b)."""
    digest = request.digest
    headers: list[BlockHeader] = []
    while digest in state.headers and len(headers) < request.count:
        headers.append(state.headers[digest])
        digest = headers[-1].parent_digest
    if headers:
        state.host.send(peer, messages.BlockHeaders(tuple(headers)))
