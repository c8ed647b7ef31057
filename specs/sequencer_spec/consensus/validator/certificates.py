"""How votes form certificates, and certificates advance the view (C1-C4).

A notarization causes a finalize vote (V12), which can complete a finalization, so votes are cast here too.
"""

from dataclasses import replace

from sequencer_spec.consensus import voting
from sequencer_spec.consensus.host import EPOCH
from sequencer_spec.consensus.timeouts import count_recent_views
from sequencer_spec.consensus.validator.forwarding import request_certificates, respond_if_stale
from sequencer_spec.consensus.validator.rollback import detect_unlogged_block, detect_unlogged_vote
from sequencer_spec.consensus.validator.state import CurrentView, ValidatorState
from sequencer_spec.consensus.validator.timers import adapt_timeout, check_leader_activity, shorten_timers
from sequencer_spec.consensus.voting import FINALIZE, NOTARIZE, NULLIFY, PROPOSAL
from sequencer_spec.encoding import require
from sequencer_spec.evidence import SignedDigest
from sequencer_spec.types.vote import Certificate, Vote, VoteKind

SUSPENSION_VIEWS_PER_VALIDATOR = 64
MAX_DIGESTS_PER_SIGNER = 2


def cast_vote(state: ValidatorState, kind: VoteKind, view: int, digest: bytes) -> None:
    """Persist, broadcast and count a vote, in that order (V10, V11, V12, F3, L4b)."""
    is_resend = (kind, view) in state.signed
    if not is_resend:
        persist_certificates(state, last_view=view if kind == FINALIZE else view - 1)
    signature = state.host.sign(kind, view, digest)
    vote = Vote(kind=kind, epoch=EPOCH, view=view, digest=digest, signature=signature, is_resend=is_resend)

    if kind == NULLIFY:
        state.host.broadcast(replace(vote, entry_certificate=state.view.entry_certificate))
    else:
        state.host.broadcast(vote)

    if kind != FINALIZE:
        state.lanes.send_pending_have()
    count_vote(state, state.host.index, vote)


def persist_certificates(state: ValidatorState, last_view: int) -> None:
    """Write the unfinalized certificates up to `last_view` to disk before signing ("Durability and restart")."""
    for certificate in state.list_certificates(0, last_view):
        state.host.disk.certificates[certificate.kind, certificate.view] = certificate


def vote_to_finalize(state: ValidatorState, notarization: Certificate) -> None:
    """Vote to finalize a newly notarized block, unless the validator has left its view or may skip it (V12)."""
    state.block_seen_ms.setdefault(notarization.view, state.host.now_ms)
    if state.may_sign(FINALIZE, notarization.view):
        cast_vote(state, FINALIZE, notarization.view, notarization.digest)


def on_vote(state: ValidatorState, peer: int, vote: Vote) -> None:
    """Count a vote as the sender's, and help the sender if it is stuck (G4, C1, F3, F4).

    The vote also shows the sender's view and activity (F1, T5), and is searched for an equivocation (X1-X4).
    """
    require(vote.epoch == EPOCH, "a vote belongs to the current epoch")
    # A validator enters the next view as soon as it has voted to finalize (C3).
    peer_view = vote.view + 1 if vote.kind == FINALIZE else vote.view
    state.peer_views[peer] = max(peer_view, state.peer_views.get(peer, 0))
    if state.host.verify(signer=peer, kind=vote.kind, number=vote.view, digest=vote.digest, signature=vote.signature):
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
    """Look for an equivocation by comparing a vote with its signer's other votes and with the proposal (X1-X4).

    A vote that names another block than the proposal is shared with it, unless it completes evidence ("Sharing one
    half").
    """
    signed = SignedDigest(
        kind=vote.kind,
        epoch=EPOCH,
        signer=signer,
        number=vote.view,
        digest=vote.digest,
        signature=vote.signature,
    )
    completes_evidence = state.detector.record(signed)
    if completes_evidence:
        return

    is_disputed = share_disputed_proposal(state, vote.kind, vote.view, vote.digest)
    if is_disputed:
        state.detector.share(signed)


def share_disputed_proposal(state: ValidatorState, kind: VoteKind, view: int, digest: bytes) -> bool:
    """Share the signature of the view's proposal if a vote names another block, and return whether it does (X4)."""
    if kind == NULLIFY:
        return False
    leader = state.committee.get_leader(view)
    return state.detector.share_if_disputed(PROPOSAL, leader, view, digest)


def is_in_window(state: ValidatorState, peer: int, view: int) -> bool:
    """Return whether messages of a view are stored. Request certificates from a peer that is further ahead (C1b)."""
    if view > state.view.number + voting.MAX_FUTURE_VIEWS:
        request_certificates(state, peer, low=state.list_uncertified()[0], high=view)
        return False
    return view > state.finalized_view


def count_vote(state: ValidatorState, signer: int, vote: Vote) -> None:
    """Store a vote unverified, and form a certificate if it completes a quorum (C1, F6).

    The new certificate is applied at once, and a nullification is also broadcast.
    """
    if (vote.kind, vote.view) in state.certificates:
        return
    if count_stored_digests(state, signer, vote) == MAX_DIGESTS_PER_SIGNER:
        return

    votes = state.votes.setdefault((vote.kind, vote.view, vote.digest), {})
    votes.setdefault(signer, vote.signature)
    quorum = state.host.collect_quorum(vote.kind, vote.view, vote.digest, votes)
    if quorum is None:
        return

    certificate = Certificate(
        kind=vote.kind,
        epoch=EPOCH,
        view=vote.view,
        digest=vote.digest,
        signer_bitmap=quorum.signer_bitmap,
        signatures=quorum.signatures,
    )
    if vote.kind == NULLIFY:
        state.host.broadcast(certificate)
    apply_certificate(state, certificate)


def count_stored_digests(state: ValidatorState, signer: int, vote: Vote) -> int:
    """Return for how many digests the validator stores a signer's votes of this vote's kind and view (C1)."""
    count = 0
    for (kind, view, _), votes in state.votes.items():
        if kind == vote.kind and view == vote.view and signer in votes:
            count += 1
    return count


def on_certificate(state: ValidatorState, certificate: Certificate) -> None:
    """Verify and apply a received certificate, unless it is already held or below the finalized view (C2).

    An invalid certificate raises `InvalidError`, which bans its sender.
    """
    require(certificate.epoch == EPOCH, "a certificate belongs to the current epoch")
    held = state.certificates.get((certificate.kind, certificate.view))
    if certificate.view >= state.finalized_view and (held is None or held.digest != certificate.digest):
        certificate.verify(state.host.genesis.hash, state.committee)
        apply_certificate(state, certificate)


def apply_certificate(state: ValidatorState, certificate: Certificate) -> None:
    """Act on a new valid certificate, or raise the alarm if it conflicts with a held one (C2b).

    A notarization can cause a finalize vote (V12), and a finalization advances the finalized view (C4). Any certificate
    of the current view or a later one moves the validator past that view (C3).
    """
    kind = certificate.kind
    view = certificate.view
    for signer, signature in zip(certificate.signers, certificate.signatures, strict=True):
        signed = SignedDigest(
            kind=kind,
            epoch=EPOCH,
            signer=signer,
            number=view,
            digest=certificate.digest,
            signature=signature,
        )
        state.detector.record(signed)
    share_disputed_proposal(state, kind, view, certificate.digest)

    if any(voting.is_conflicting(certificate, held) for held in state.certificates.values()):
        state.host.disk.has_alarm = True
        return

    state.certificates[kind, view] = certificate
    for signer in certificate.signers:
        state.last_active[signer] = state.views_entered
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
    leader = state.committee.get_leader(number)
    timeout_ms = state.timeout.compute(number, state.finalized_view)
    state.view = CurrentView(
        number=number,
        leader=leader,
        entry_certificate=entry_certificate,
        entered_ms=state.host.now_ms,
        timeout_ms=timeout_ms,
    )
    if entry_certificate is not None and leader != state.host.index:
        state.view.forward_ms = state.host.now_ms + timeout_ms // 2

    state.supported_at_entry[number] = state.lanes.find_supported()
    state.entry_times_ms.append(state.host.now_ms)
    recent_views = count_recent_views(state.entry_times_ms, state.parameters.view_timeout_base_ms)
    state.first_recent_view = state.views_entered - recent_views
    state.last_active[state.host.index] = state.views_entered
    check_leader_activity(state)


def suspend_inclusion_if_costly(state: ValidatorState) -> None:
    """Suspend the check for censorship on leaving a view that failed or was delayed after a withheld vote (V8b)."""
    if not state.view.has_withheld_vote:
        return

    view = state.view.number
    has_failed = (NOTARIZE, view) not in state.certificates and (FINALIZE, view) not in state.certificates
    was_delayed = state.host.now_ms > state.proposal_ms[view] + state.view.timeout_ms
    if has_failed or was_delayed:
        state.inclusion_suspended_until = view + SUSPENSION_VIEWS_PER_VALIDATOR * state.committee.size


def finalize(state: ValidatorState, view: int) -> None:
    """Advance the finalized view to that of a new finalization (C4), and adjust the timeouts (T1, T6)."""
    adapt_timeout(state, view)
    state.finalized_view = view
    shorten_timers(state)


def extend_chain(state: ValidatorState) -> None:
    """Make the finalized block's ancestors final once their headers are known, up to the closing block (C4, E4)."""
    digest = state.get_digest(state.finalized_view)
    newly_final = []
    while digest in state.headers and state.headers[digest].height > state.chain[-1].height:
        newly_final.append(state.headers[digest])
        digest = state.headers[digest].parent_digest

    if digest != state.chain[-1].digest:
        return

    for header in reversed(newly_final):
        if header.is_suffix:
            break
        detect_unlogged_block(state, header)
        state.chain.append(header)
        state.lanes.on_finalized(header.cut)


def stop_if_closed(state: ValidatorState) -> None:
    """Stop voting once the closing block is provably final, and broadcast the proof (E4b)."""
    if state.is_voting and state.chain[-1].is_closing and state.finalized_view >= state.chain[-1].view:
        state.has_stopped = True
        state.host.broadcast(state.finalization)
