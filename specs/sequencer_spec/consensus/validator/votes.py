"""When a validator votes to notarize or to nullify (V1-V11).

A function that checks a proposal returns None if its rule holds.
"""

from __future__ import annotations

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
from sequencer_spec.evidence import InvalidProposal, SignedDigest
from sequencer_spec.hashing import ZERO_DIGEST
from sequencer_spec.peer_messages import ForwardedProposal
from sequencer_spec.types.block import FLAG_LAGGING, FLAG_RESERVED, BlockHeader, Proposal, compute_flags


class Validity(enum.Enum):
    """The result of evaluating a proposal (V10)."""

    VALID = enum.auto()
    PENDING = enum.auto()
    INVALID = enum.auto()


def notarize(state: ValidatorState) -> None:
    """Vote for the current view's proposal if it is valid, or give up the view if it never can be (V1, V10)."""
    proposal = state.proposals.get(state.view.number)
    if proposal is None or not state.may_sign(NOTARIZE, state.view.number):
        return
    validity = evaluate(state, proposal.header)
    if validity is Validity.VALID:
        for lane in sorted(state.view.late_lanes):
            state.lanes.on_late(lane)
        state.host.disk.headers[proposal.header.digest] = proposal.header
        cast_vote(state, NOTARIZE, state.view.number, proposal.header.digest)
    elif validity is Validity.INVALID and state.view.resend_ms is None:
        abandon_view(state)


def on_proposal(state: ValidatorState, peer: int, proposal: Proposal) -> None:
    """Apply a proposal's certificates, and store it if it is the first of its view (V2, F2, P3)."""
    header, view = proposal.header, proposal.header.view
    state.peer_views[peer] = max(view, state.peer_views.get(peer, 0))
    if not is_in_window(state, peer, view):
        return
    require(peer == state.committee.get_leader(view), "only the leader proposes")
    require(len(header.cut) == state.committee.size, "a cut has one tip per validator")
    require(state.host.verify(peer, PROPOSAL, view, header.digest, proposal.signature), "the leader signs")
    state.last_active[peer] = state.views_entered
    for certificate in proposal.justification:
        on_certificate(state, certificate)
    is_full = len(proposal.justification) >= state.parameters.max_justification_certificates
    needed = [(NULLIFY, each) for each in voting.list_skipped_views(view, header.parent_view)]
    missing = [key[1] for key in (*needed, (NOTARIZE, header.parent_view)) if key not in state.certificates]
    if is_full and (unfinalized := [each for each in missing if state.finalized_view < each < view]):
        request_certificates(state, peer, min(unfinalized), view - 1)
    store_proposal(state, proposal)


def on_forwarded_proposal(state: ValidatorState, peer: int, forwarded: ForwardedProposal) -> None:
    """Store a proposal that another peer than its leader has sent (F8)."""
    header = forwarded.header
    leader = state.committee.get_leader(header.view)
    is_current = state.finalized_view < header.view <= state.view.number + voting.MAX_FUTURE_VIEWS
    if leader == state.host.index or not is_current:
        return
    require(len(header.cut) == state.committee.size, "a cut has one tip per validator")
    require(state.host.verify(leader, PROPOSAL, header.view, header.digest, forwarded.signature), "the leader signs")
    state.last_active[leader] = state.views_entered
    if leader not in state.lanes.receivers:
        state.forwarders.setdefault(header.view, []).append(peer)
    store_proposal(state, Proposal(header, (), forwarded.signature))


def store_proposal(state: ValidatorState, proposal: Proposal) -> None:
    """Keep the first valid proposal of each view, and compare it with other proposals and votes (V2, X4)."""
    view, leader = proposal.header.view, state.committee.get_leader(proposal.header.view)
    if not state.detector.record(
        SignedDigest(PROPOSAL, EPOCH, leader, view, proposal.header.digest, proposal.signature)
    ):
        certified = [(each.kind, each.view, each.digest) for each in state.certificates.values()]
        for key in (*state.votes, *certified):
            if key[:2] == (NOTARIZE, view):
                share_disputed_proposal(state, *key)
    if view not in state.proposals:
        state.proposals[view], state.proposal_ms[view] = proposal, state.host.now_ms
        state.block_seen_ms.setdefault(view, state.host.now_ms)
        state.headers[proposal.header.digest] = proposal.header


def is_justified(state: ValidatorState, header: BlockHeader) -> bool:
    """Return whether the validator holds the certificates of the parent and of every skipped view (V3)."""
    skipped = voting.list_skipped_views(header.view, header.parent_view)
    is_notarized = state.get_digest(header.parent_view) == header.parent_digest
    return is_notarized and all((NULLIFY, view) in state.certificates for view in skipped)


def check_parent(state: ValidatorState, header: BlockHeader) -> Validity | None:
    """Check that the parent is justified, and that its header is known (V3, V4)."""
    if not state.finalized_view <= header.parent_view < header.view:
        return Validity.INVALID
    if header.parent_view == state.finalized_view and header.parent_digest != state.get_digest(state.finalized_view):
        return Validity.INVALID
    return None if is_justified(state, header) and header.parent_digest in state.headers else Validity.PENDING


def check_cut(state: ValidatorState, header: BlockHeader, parent: BlockHeader) -> Validity | None:
    """Check the height, and that every lane advances within its limit (V4, V5, L9)."""
    if not voting.is_height_valid(header, parent):
        return Validity.INVALID
    if voting.list_invalid_lanes(header, parent, state.parameters.max_lane_advance):
        signature = state.proposals[header.view].signature
        state.detector.publish(InvalidProposal(7, PROPOSAL, state.view.leader, header, signature, parent))  # X7
        return Validity.INVALID
    advances, limits = list_advances(header, parent), state.get_lane_limits(parent)
    if limits is None:
        return Validity.PENDING if max(advances) > 1 else None
    return Validity.INVALID if any(advance > limit for advance, limit in zip(advances, limits, strict=True)) else None


def check_availability(state: ValidatorState, header: BlockHeader, parent: BlockHeader) -> Validity | None:
    """Check that the batches are available. Fetch those that are not, and note the late lanes (V6, L6, L8)."""
    ranges = [(lane, tip, parent.cut[lane].position) for lane, tip in enumerate(header.cut)]
    missing = [each for each in ranges if not state.lanes.is_available(*each)]
    for lane, tip, above in missing:
        if not state.detector.has_forked(lane):
            state.lanes.fetch(lane, tip, above, (*state.forwarders.get(header.view, ()), lane, state.view.leader))
        if state.view.missing_since_ms is None:
            state.view.missing_since_ms = state.host.now_ms
        if state.host.has_passed(state.view.missing_since_ms + state.parameters.view_timeout_base_ms // 2):
            state.view.late_lanes |= {lane}
    return Validity.PENDING if missing else None


def check_time(state: ValidatorState, header: BlockHeader, parent: BlockHeader) -> Validity | None:
    """Check that the timestamp is above the parent's, and wait while it is too far ahead (V7)."""
    if not voting.is_time_valid(header, parent):
        return Validity.INVALID
    delay_ms = voting.compute_vote_delay(header, parent, state.host.wall_ms, state.parameters.max_clock_drift_ms)
    return None if state.host.has_passed(state.host.now_ms + delay_ms) else Validity.PENDING


def check_inclusion(state: ValidatorState, header: BlockHeader, parent: BlockHeader) -> Validity | None:
    """Withhold the vote while the block censors a lane (V8)."""
    if not omits_overdue_lane(state, header, parent):
        return None
    state.view.has_withheld_vote = True
    return Validity.PENDING


def omits_overdue_lane(state: ValidatorState, header: BlockHeader, parent: BlockHeader) -> bool:
    """Return whether the rule applies, and the block omits a lane that its leader must include (V8)."""
    old_views = [view for view in state.supported_at_entry if view <= header.view - state.parameters.inclusion_views]
    if (
        not old_views
        or state.parameters.inclusion_views == 0
        or not voting.is_stable(header.view, state.finalized_view)
        or state.is_cut_frozen
        or header.is_suffix
        or state.view.leader == state.host.index
        or header.view < state.inclusion_suspended_until
    ):
        return False
    supported = state.lanes.find_supported()
    return any(
        state.view.leader in holders
        and lane in supported
        and header.cut[lane].position == parent.cut[lane].position < min(position, supported[lane][0])
        for lane, (position, holders) in state.supported_at_entry[max(old_views)].items()
    )


def check_flags(state: ValidatorState, header: BlockHeader, parent: BlockHeader) -> Validity | None:
    """Check the closing and suffix flags, and that a suffix block keeps the cut (E3, E4)."""
    if header.flags & ~FLAG_LAGGING != compute_flags(parent, header.time_ms, state.closing_time_ms):
        return Validity.INVALID
    return Validity.INVALID if header.is_suffix and header.cut != parent.cut else None


def evaluate(state: ValidatorState, header: BlockHeader) -> Validity:
    """Apply the rules in the order of V10, starting with V9. The first one that does not hold decides."""
    if header.flags & FLAG_RESERVED:
        return Validity.INVALID
    if validity := check_parent(state, header):
        return validity
    for check in (check_flags, check_cut, check_time, check_availability, check_inclusion):
        if validity := check(state, header, state.headers[header.parent_digest]):
            return validity
    return Validity.VALID


def nullify(state: ValidatorState) -> None:
    """Give up the view when it times out or its leader has, and repeat the vote afterwards (V11, T4)."""
    due_ms = state.view.resend_ms
    if due_ms is None:
        due_ms = state.host.now_ms if has_leader_given_up(state) else compute_deadline(state)
    if state.is_voting and state.host.has_passed(due_ms):
        abandon_view(state)


def has_leader_given_up(state: ValidatorState) -> bool:
    """Return whether the leader has voted to nullify its view. Ban it if that vote is invalid (V11)."""
    view = state.view
    votes = state.votes.get((NULLIFY, view.number, ZERO_DIGEST), {})
    if view.leader in votes and not state.host.verify(
        view.leader, NULLIFY, view.number, ZERO_DIGEST, votes[view.leader]
    ):
        del votes[view.leader]
        state.host.ban(view.leader)
    return view.leader in votes


def abandon_view(state: ValidatorState) -> None:
    """Vote to nullify the current view, or resend the logged vote that forbids this (V11, T4)."""
    view = state.view.number
    state.view.resend_ms = state.host.now_ms + timeouts.RETRY_TIMEOUTS * state.view.timeout_ms
    state.host.has_passed(state.view.resend_ms)
    kind = FINALIZE if (FINALIZE, view) in state.signed else NULLIFY
    cast_vote(state, kind, view, state.signed.get((kind, view), ZERO_DIGEST))
