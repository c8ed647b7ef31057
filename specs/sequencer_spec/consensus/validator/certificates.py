"""How votes form certificates, and certificates advance the view (C1-C4).

A notarization causes a finalize vote (V12), which can complete a finalization, so votes are cast here too.
"""

from __future__ import annotations

from dataclasses import replace

from sequencer_spec.consensus import voting
from sequencer_spec.consensus.host import EPOCH
from sequencer_spec.consensus.validator.forwarding import request_certificates, respond_if_stale
from sequencer_spec.consensus.validator.rollback import detect_unlogged_block, detect_unlogged_vote
from sequencer_spec.consensus.validator.state import CurrentView, ValidatorState
from sequencer_spec.consensus.validator.timers import adapt_timeout, is_leader_inactive, shorten_timers
from sequencer_spec.consensus.voting import FINALIZE, NOTARIZE, NULLIFY, PROPOSAL
from sequencer_spec.encoding import require
from sequencer_spec.evidence import SignedDigest
from sequencer_spec.types.vote import Certificate, Vote, VoteKind

SUSPENSION_VIEWS_PER_VALIDATOR = 64
MAX_DIGESTS_PER_SIGNER = 2


def cast_vote(state: ValidatorState, kind: VoteKind, view: int, digest: bytes) -> None:
    """Persist, broadcast and count a vote, in that order (V10, V11, V12, F3, L4)."""
    is_resend = (kind, view) in state.signed
    if not is_resend:
        persist_certificates(state, view if kind == FINALIZE else view - 1)
    vote = Vote(kind, EPOCH, view, digest, state.host.sign(kind, view, digest), is_resend)
    state.host.send(None, replace(vote, entry_certificate=state.view.entry_certificate) if kind == NULLIFY else vote)
    if kind != FINALIZE:
        state.lanes.send_pending_have()
    count_vote(state, state.host.index, vote)


def persist_certificates(state: ValidatorState, last_view: int) -> None:
    """Write the certificates that a signature depends on ("Durability and restart")."""
    state.host.disk.certificates |= {(each.kind, each.view): each for each in state.list_certificates(0, last_view)}


def vote_to_finalize(state: ValidatorState, notarization: Certificate) -> None:
    """Vote to finalize a notarized block, unless its view may be skipped (V12)."""
    state.block_seen_ms.setdefault(notarization.view, state.host.now_ms)
    if state.may_sign(FINALIZE, notarization.view):
        cast_vote(state, FINALIZE, notarization.view, notarization.digest)


def on_vote(state: ValidatorState, peer: int, vote: Vote) -> None:
    """Count a vote as the sender's, and help the sender if it is stuck (G4, C1, F3, F4)."""
    require(vote.epoch == EPOCH, "a vote belongs to the current epoch")
    state.peer_views[peer] = max(vote.view + (vote.kind == FINALIZE), state.peer_views.get(peer, 0))
    if state.host.verify(peer, vote.kind, vote.view, vote.digest, vote.signature):
        state.last_active[peer] = state.views_entered
    if vote.entry_certificate is not None and vote.entry_certificate.view >= state.view.number:
        on_certificate(state, vote.entry_certificate)
    respond_if_stale(state, peer, vote)
    if is_in_window(state, peer, vote.view):
        inspect_vote(state, peer, vote)
        count_vote(state, peer, vote)
    elif vote.view == state.finalized_view:
        inspect_vote(state, peer, vote)


def inspect_vote(state: ValidatorState, signer: int, vote: Vote) -> None:
    """Compare a vote with its signer's other votes, and then with the proposal (X1-X4)."""
    signed = SignedDigest(vote.kind, EPOCH, signer, vote.view, vote.digest, vote.signature)
    if not state.detector.record(signed) and share_disputed_proposal(state, vote.kind, vote.view, vote.digest):
        state.detector.share(signed)


def share_disputed_proposal(state: ValidatorState, kind: VoteKind, view: int, digest: bytes) -> bool:
    """Share the signature of the view's proposal if a vote names another block, and return whether it does (X4)."""
    leader = state.committee.get_leader(view)
    return kind != NULLIFY and state.detector.share_if_disputed(PROPOSAL, leader, view, digest)


def is_in_window(state: ValidatorState, peer: int, view: int) -> bool:
    """Return whether messages of a view are stored. Request certificates from a peer that is further ahead (C1)."""
    if view > state.view.number + voting.MAX_FUTURE_VIEWS:
        request_certificates(state, peer, state.list_uncertified()[0], view)
        return False
    return view > state.finalized_view


def count_vote(state: ValidatorState, signer: int, vote: Vote) -> None:
    """Store a vote, and form a certificate if it completes a quorum (C1, F6)."""
    digests = sum(key[:2] == (vote.kind, vote.view) and signer in votes for key, votes in state.votes.items())
    if (vote.kind, vote.view) in state.certificates or digests == MAX_DIGESTS_PER_SIGNER:
        return
    votes = state.votes.setdefault((vote.kind, vote.view, vote.digest), {})
    votes.setdefault(signer, vote.signature)
    if quorum := state.host.collect_quorum(vote.kind, vote.view, vote.digest, votes):
        certificate = Certificate(vote.kind, EPOCH, vote.view, vote.digest, *quorum)
        if vote.kind == NULLIFY:
            state.host.send(None, certificate)
        apply_certificate(state, certificate)


def on_certificate(state: ValidatorState, certificate: Certificate) -> None:
    """Verify and apply a certificate, unless it is already held or obsolete (C2)."""
    require(certificate.epoch == EPOCH, "a certificate belongs to the current epoch")
    held = state.certificates.get((certificate.kind, certificate.view))
    if certificate.view >= state.finalized_view and (held is None or held.digest != certificate.digest):
        certificate.verify(state.host.genesis.hash, state.committee)
        apply_certificate(state, certificate)


def apply_certificate(state: ValidatorState, certificate: Certificate) -> None:
    """Act on a new valid certificate, or raise the alarm if it conflicts with a held one (C2)."""
    kind, view = certificate.kind, certificate.view
    for signer, signature in zip(certificate.signers, certificate.signatures, strict=True):
        state.detector.record(SignedDigest(kind, EPOCH, signer, view, certificate.digest, signature))
    share_disputed_proposal(state, kind, view, certificate.digest)
    if any(voting.is_conflicting(certificate, held) for held in state.certificates.values()):
        state.host.disk.has_alarm = True
        return
    state.certificates[kind, view] = certificate
    state.last_active |= dict.fromkeys(certificate.signers, state.views_entered)
    detect_unlogged_vote(state, certificate)
    if kind == NOTARIZE:
        vote_to_finalize(state, certificate)
    if kind == FINALIZE and view > state.finalized_view:
        finalize(state, view)
    if view >= state.view.number:
        suspend_inclusion_if_costly(state)
        enter_view(state, view + 1, certificate)


def enter_view(state: ValidatorState, number: int, entry_certificate: Certificate | None) -> None:
    """Enter a view, and start the timer for forwarding its entry certificate (C3, F1, V8)."""
    leader, timeout_ms = state.committee.get_leader(number), state.timeout.compute(number, state.finalized_view)
    state.view = CurrentView(number, leader, entry_certificate, state.host.now_ms, timeout_ms)
    if entry_certificate is not None and leader != state.host.index:
        state.view.forward_ms = state.host.now_ms + timeout_ms // 2
    state.supported_at_entry[number] = state.lanes.find_supported()
    state.views_entered += 1
    state.last_active[state.host.index] = state.views_entered
    state.view.is_leader_inactive = is_leader_inactive(state)


def suspend_inclusion_if_costly(state: ValidatorState) -> None:
    """On leaving a view in which a vote was withheld, suspend the rule if the view failed or was delayed (V8)."""
    view = state.view.number
    if state.view.has_withheld_vote:
        has_failed = (NOTARIZE, view) not in state.certificates and (FINALIZE, view) not in state.certificates
        if has_failed or state.host.now_ms > state.proposal_ms[view] + state.view.timeout_ms:
            state.inclusion_suspended_until = view + SUSPENSION_VIEWS_PER_VALIDATOR * state.committee.size


def finalize(state: ValidatorState, view: int) -> None:
    """Advance the finalized view (C4)."""
    adapt_timeout(state, view)
    state.finalized_view = view
    shorten_timers(state)


def extend_chain(state: ValidatorState) -> None:
    """Make the finalized block's ancestors final once their headers are known, up to the closing block (C4, E4)."""
    digest, new = state.get_digest(state.finalized_view), []
    while digest in state.headers and state.headers[digest].height > state.chain[-1].height:
        new.append(state.headers[digest])
        digest = state.headers[digest].parent_digest
    for header in reversed(new if digest == state.chain[-1].digest else []):
        if header.is_suffix:
            break
        detect_unlogged_block(state, header)
        state.chain.append(header)
        state.lanes.on_finalized(header.cut)


def stop_if_closed(state: ValidatorState) -> None:
    """Stop voting once the closing block is provably final, and broadcast the proof (E4)."""
    if state.is_voting and state.chain[-1].is_closing and state.finalized_view >= state.chain[-1].view:
        state.has_stopped = True
        state.host.send(None, state.finalization)
