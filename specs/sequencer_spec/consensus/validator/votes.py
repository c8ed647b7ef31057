"""When a validator votes to notarize or to nullify (V1-V11).

Start with `evaluate`, which applies the checks of a proposal in order. A check returns `VALID` if its own rule holds.
"""

import enum

from sequencer_spec.consensus import timeouts, voting
from sequencer_spec.consensus.headers import list_advances
from sequencer_spec.consensus.host import EPOCH
from sequencer_spec.consensus.validator.certificates import (
    cast_vote,
    is_in_window,
    on_certificate,
    share_disputed_proposal,
)
from sequencer_spec.consensus.validator.forwarding import request_certificates
from sequencer_spec.consensus.validator.state import ValidatorState
from sequencer_spec.consensus.validator.timers import compute_deadline
from sequencer_spec.consensus.voting import FINALIZE, NOTARIZE, NULLIFY, PROPOSAL
from sequencer_spec.encoding import require
from sequencer_spec.evidence import INVALID_OBJECT, InvalidProposal, SignedDigest
from sequencer_spec.hashing import ZERO_DIGEST
from sequencer_spec.peer_messages import ForwardedProposal
from sequencer_spec.types.block import FLAG_LAGGING, FLAG_RESERVED, BlockHeader, Proposal, compute_flags


class Validity(enum.Enum):
    """The result of evaluating a proposal (V10b)."""

    VALID = enum.auto()
    PENDING = enum.auto()
    INVALID = enum.auto()


def notarize(state: ValidatorState) -> None:
    """Vote to notarize the current view's proposal if it is valid, or to nullify if it never can be (V1, V10b)."""
    proposal = state.proposals.get(state.view.number)
    if proposal is None or not state.may_sign(NOTARIZE, state.view.number):
        return

    validity = evaluate(state, proposal.header)
    if validity is Validity.VALID:
        state.host.disk.headers[proposal.header.digest] = proposal.header
        cast_vote(state, NOTARIZE, state.view.number, proposal.header.digest)
    elif validity is Validity.INVALID and state.view.resend_ms is None:
        abandon_view(state)


def on_proposal(state: ValidatorState, peer: int, proposal: Proposal) -> None:
    """Check that a proposal comes from its leader, apply its certificates, and store it (V2, F2).

    A proposal outside the window of views is dropped (C1b). Otherwise a failed check raises `InvalidError`, which bans
    the peer.
    """
    header = proposal.header
    view = proposal.header.view
    state.peer_views[peer] = max(view, state.peer_views.get(peer, 0))
    if not is_in_window(state, peer, view):
        return

    require(peer == state.committee.get_leader(view), "only the leader proposes")
    verify_proposal(state, header, proposal.signature)
    state.last_active[peer] = state.views_entered

    for certificate in proposal.justification:
        on_certificate(state, certificate)
    if len(proposal.justification) >= state.parameters.max_justification_certificates:
        request_rest_of_justification(state, peer, header)
    store_proposal(state, proposal)


def verify_proposal(state: ValidatorState, header: BlockHeader, signature: bytes) -> None:
    """Raise `InvalidError` unless a proposal has one tip per validator and the signature of its leader (V2)."""
    require(len(header.cut) == state.committee.size, "a cut has one tip per validator")
    leader = state.committee.get_leader(header.view)
    is_signed = state.host.verify(
        signer=leader,
        kind=PROPOSAL,
        number=header.view,
        digest=header.digest,
        signature=signature,
    )
    require(is_signed, "the leader signs")


def request_rest_of_justification(state: ValidatorState, leader: int, header: BlockHeader) -> None:
    """Ask the leader for the certificates that are still missing after a truncated justification (P3)."""
    skipped = voting.list_skipped_views(header.view, header.parent_view)
    missing = [view for view in skipped if (NULLIFY, view) not in state.certificates]
    if (NOTARIZE, header.parent_view) not in state.certificates:
        missing.append(header.parent_view)

    unfinalized = [view for view in missing if state.finalized_view < view < header.view]
    if unfinalized:
        request_certificates(state, leader, low=min(unfinalized), high=header.view - 1)


def on_forwarded_proposal(state: ValidatorState, peer: int, forwarded: ForwardedProposal) -> None:
    """Treat a proposal forwarded across a missing link like one from its leader without a justification (F8c).

    It is ignored if this validator leads its view, or if that view is finalized or too far ahead. Otherwise a malformed
    or forged one raises `InvalidError`, which bans the forwarder.
    """
    header = forwarded.header
    leader = state.committee.get_leader(header.view)
    is_current = state.finalized_view < header.view <= state.view.number + voting.MAX_FUTURE_VIEWS
    if leader == state.host.index or not is_current:
        return

    verify_proposal(state, header, forwarded.signature)
    state.last_active[leader] = state.views_entered
    if leader not in state.lanes.receivers:
        state.forwarders.setdefault(header.view, []).append(peer)
    store_proposal(state, Proposal(header, (), forwarded.signature))


def store_proposal(state: ValidatorState, proposal: Proposal) -> None:
    """Keep the first valid proposal of each view, and compare it with other proposals and votes (V2, X4)."""
    view = proposal.header.view
    leader = state.committee.get_leader(proposal.header.view)
    signed = SignedDigest(
        kind=PROPOSAL,
        epoch=EPOCH,
        signer=leader,
        number=view,
        digest=proposal.header.digest,
        signature=proposal.signature,
    )
    completes_evidence = state.detector.record(signed)
    if not completes_evidence:
        certified = [(held.kind, held.view, held.digest) for held in state.certificates.values()]
        for kind, voted_view, digest in (*state.votes, *certified):
            if kind == NOTARIZE and voted_view == view:
                share_disputed_proposal(state, kind, view, digest)

    if view not in state.proposals:
        state.proposals[view] = proposal
        state.proposal_ms[view] = state.host.now_ms
        state.block_seen_ms.setdefault(view, state.host.now_ms)
        state.headers[proposal.header.digest] = proposal.header


def is_justified(state: ValidatorState, header: BlockHeader) -> bool:
    """Return whether the validator holds the certificates of the parent and of every skipped view (V3)."""
    skipped = voting.list_skipped_views(header.view, header.parent_view)
    is_notarized = state.get_digest(header.parent_view) == header.parent_digest
    return is_notarized and all((NULLIFY, view) in state.certificates for view in skipped)


def check_parent(state: ValidatorState, header: BlockHeader) -> Validity:
    """Check that the parent is justified, and that its header is known (V3, V4).

    The block is invalid if its parent contradicts the finalized block or has no earlier view. It is pending while the
    justification or the header is missing.
    """
    if not state.finalized_view <= header.parent_view < header.view:
        return Validity.INVALID
    if header.parent_view == state.finalized_view and header.parent_digest != state.get_digest(state.finalized_view):
        return Validity.INVALID
    if not is_justified(state, header) or header.parent_digest not in state.headers:
        return Validity.PENDING
    return Validity.VALID


def check_cut(state: ValidatorState, header: BlockHeader, parent: BlockHeader) -> Validity:
    """Check that the height follows the parent's, and that the cut only advances, within the limit (V4, V5).

    An invalid cut is also published as evidence against the leader (X7).
    """
    if not voting.is_height_valid(header, parent):
        return Validity.INVALID

    if voting.list_invalid_lanes(header, parent, state.parameters.max_lane_advance):
        # Signing an invalid cut is an offence (X7).
        signature = state.proposals[header.view].signature
        evidence = InvalidProposal(
            rule=INVALID_OBJECT,
            kind=PROPOSAL,
            signer=state.view.leader,
            header=header,
            signature=signature,
            parent=parent,
        )
        state.detector.publish(evidence)
        return Validity.INVALID
    return Validity.VALID


def check_spam(state: ValidatorState, header: BlockHeader, parent: BlockHeader) -> Validity:
    """Check that no throttled lane advances by more than one batch, and wait for the spam window if needed (L9)."""
    advances = list_advances(header, parent)
    limits = state.get_lane_limits(parent)
    if limits is None:
        return Validity.PENDING if max(advances) > 1 else Validity.VALID

    if any(advance > limit for advance, limit in zip(advances, limits, strict=True)):
        return Validity.INVALID
    return Validity.VALID


def check_availability(state: ValidatorState, header: BlockHeader, parent: BlockHeader) -> Validity:
    """Check that the batches are available, and fetch those that are not (V6, L6)."""
    validity = Validity.VALID
    for lane, tip in enumerate(header.cut):
        parent_position = parent.cut[lane].position
        if state.lanes.is_available(lane, tip, parent_position):
            continue

        validity = Validity.PENDING
        if not state.detector.has_forked(lane):
            forwarders = state.forwarders.get(header.view, ())
            state.lanes.fetch(lane, tip, parent_position, sources=(*forwarders, lane, state.view.leader))
    return validity


def check_time(state: ValidatorState, header: BlockHeader, parent: BlockHeader) -> Validity:
    """Check that the timestamp is above the parent's, and wait while it is too far ahead (V7)."""
    if not voting.is_time_valid(header, parent):
        return Validity.INVALID
    delay_ms = voting.compute_vote_delay(header, parent, state.host.wall_ms, state.parameters.max_clock_drift_ms)
    return Validity.VALID if state.host.has_passed(state.host.now_ms + delay_ms) else Validity.PENDING


def check_inclusion(state: ValidatorState, header: BlockHeader, parent: BlockHeader) -> Validity:
    """Withhold the notarize vote from a block that censors a lane by not advancing it when it is overdue (V8)."""
    if is_exempt_from_inclusion(state, header):
        return Validity.VALID

    for lane in list_overdue_lanes(state, header.view, parent):
        if header.cut[lane].position == parent.cut[lane].position:
            state.view.has_withheld_vote = True
            return Validity.PENDING
    return Validity.VALID


def is_exempt_from_inclusion(state: ValidatorState, header: BlockHeader) -> bool:
    """Return whether one of the cases holds in which a block is not checked for censorship (V8)."""
    return (
        state.parameters.inclusion_views == 0
        or not voting.is_stable(header.view, state.finalized_view)
        or state.is_cut_frozen
        or state.view.leader == state.host.index
        or header.is_suffix
        or header.view < state.inclusion_suspended_until
    )


def list_overdue_lanes(state: ValidatorState, view: int, parent: BlockHeader) -> list[int]:
    """Return the lanes with a tip that the leader announced and a quorum has supported for `inclusion_views` (V8)."""
    old_views = [entered for entered in state.supported_at_entry if entered <= view - state.parameters.inclusion_views]
    if not old_views:
        return []

    supported_now = state.lanes.find_supported()
    overdue = []
    for lane, old_tip in state.supported_at_entry[max(old_views)].items():
        parent_position = parent.cut[lane].position
        was_supported = old_tip.position > parent_position and state.view.leader in old_tip.holders
        is_still_supported = lane in supported_now and supported_now[lane].position > parent_position
        if was_supported and is_still_supported:
            overdue.append(lane)
    return overdue


def check_flags(state: ValidatorState, header: BlockHeader, parent: BlockHeader) -> Validity:
    """Check the closing and suffix flags, and that a suffix block keeps the cut (E3, E4)."""
    epoch_flags = header.flags & ~FLAG_LAGGING  # The leader is free to set the lagging flag (V9).
    if epoch_flags != compute_flags(parent, header.time_ms, state.closing_time_ms):
        return Validity.INVALID
    if header.is_suffix and header.cut != parent.cut:
        return Validity.INVALID
    return Validity.VALID


def evaluate(state: ValidatorState, header: BlockHeader) -> Validity:
    """Decide whether a proposal is valid, pending or invalid. The first rule that does not hold decides (V10b)."""
    if header.flags & FLAG_RESERVED:  # This flag belongs to later protocol versions (V9).
        return Validity.INVALID

    validity = check_parent(state, header)
    if validity is not Validity.VALID:
        return validity

    parent = state.headers[header.parent_digest]
    for check in (check_flags, check_cut, check_spam, check_time, check_availability, check_inclusion):
        validity = check(state, header, parent)
        if validity is not Validity.VALID:
            return validity
    return Validity.VALID


def nullify(state: ValidatorState) -> None:
    """Vote to nullify the view when it times out or its leader has done so, and resend the vote later (V11, T4)."""
    if state.view.resend_ms is not None:
        due_ms = state.view.resend_ms
    elif has_leader_given_up(state):
        due_ms = state.host.now_ms
    else:
        due_ms = compute_deadline(state)

    if state.is_voting and state.host.has_passed(due_ms):
        abandon_view(state)


def has_leader_given_up(state: ValidatorState) -> bool:
    """Return whether the leader has voted to nullify its view. Ban it if that vote is invalid (V11)."""
    view = state.view
    votes = state.votes.get((NULLIFY, view.number, ZERO_DIGEST), {})
    if view.leader not in votes:
        return False

    is_valid = state.host.verify(
        signer=view.leader,
        kind=NULLIFY,
        number=view.number,
        digest=ZERO_DIGEST,
        signature=votes[view.leader],
    )
    if not is_valid:
        del votes[view.leader]
        state.host.ban(view.leader)
    return is_valid


def abandon_view(state: ValidatorState) -> None:
    """Vote to nullify the current view, or resend the logged vote that forbids this (V11, T4)."""
    view = state.view.number
    state.view.resend_ms = state.host.now_ms + timeouts.RETRY_TIMEOUTS * state.view.timeout_ms
    state.host.wake_at(state.view.resend_ms)

    kind = FINALIZE if (FINALIZE, view) in state.signed else NULLIFY
    digest = state.signed.get((kind, view), ZERO_DIGEST)
    if (kind, view) in state.signed or state.may_sign(kind, view):
        cast_vote(state, kind, view, digest)
