"""How a leader proposes (P1-P6)."""

from __future__ import annotations

from sequencer_spec.consensus import voting
from sequencer_spec.consensus.headers import list_advances
from sequencer_spec.consensus.host import EPOCH
from sequencer_spec.consensus.validator.certificates import persist_certificates
from sequencer_spec.consensus.validator.forwarding import request_certificates
from sequencer_spec.consensus.validator.state import ValidatorState
from sequencer_spec.consensus.validator.votes import abandon_view, store_proposal
from sequencer_spec.consensus.voting import NOTARIZE, NULLIFY, PROPOSAL
from sequencer_spec.hashing import ZERO_DIGEST
from sequencer_spec.types.block import BlockHeader, Cut, Proposal, compute_flags
from sequencer_spec.types.vote import Certificate


def propose(state: ValidatorState) -> None:
    """As the leader, propose once the time has come (P1-P6, E3, E4)."""
    view = state.view.number
    if state.view.leader != state.host.index or not state.may_sign(PROPOSAL, view):
        return
    parent_view, parent = choose_parent(state)
    if parent is None:
        wait_for_parent(state, parent_view)
        return
    is_suffix = parent.is_closing or parent.is_suffix
    cut = parent.cut if is_suffix else choose_cut(state, parent)
    if is_suffix or state.host.has_passed(compute_proposal_time(state, parent, cut)):
        time_ms = voting.compute_block_time(parent, state.host.wall_ms)
        flags = compute_flags(parent, time_ms, state.closing_time_ms)
        header = BlockHeader(EPOCH, view, parent.height + 1, parent.view, parent.digest, time_ms, flags, cut)
        send_proposal(state, header)


def choose_parent(state: ValidatorState) -> tuple[int | None, BlockHeader | None]:
    """Return the view of the block that the current view extends, and its header, as far as they are known (P1)."""
    view = voting.choose_parent_view(
        state.view.number,
        state.finalized_view,
        lambda each: (NOTARIZE, each) in state.certificates,
        lambda each: (NULLIFY, each) in state.certificates,
    )
    return view, None if view is None else state.headers.get(state.get_digest(view) or ZERO_DIGEST)


def choose_cut(state: ValidatorState, parent: BlockHeader) -> Cut:
    """Return the highest cut that the leader may propose now (P2, L9, O1, E2)."""
    if state.is_cut_frozen:
        return parent.cut
    is_stable = voting.is_stable(state.view.number, state.finalized_view)
    limits = (state.get_lane_limits(parent) if is_stable else None) or [1] * state.committee.size
    return tuple(state.lanes.choose_tip(lane, tip, limits[lane], is_stable) for lane, tip in enumerate(parent.cut))


def justify(state: ValidatorState, header: BlockHeader) -> tuple[Certificate, ...]:
    """Return the certificates of the parent and of the skipped views, as far as they fit a proposal (P3)."""
    is_final = header.parent_view == state.finalized_view
    anchor = state.finalization if is_final else state.certificates[NOTARIZE, header.parent_view]
    skipped = [state.certificates[NULLIFY, view] for view in voting.list_skipped_views(header.view, header.parent_view)]
    return tuple(([anchor, *skipped] if anchor else skipped)[: state.parameters.max_justification_certificates])


def compute_proposal_time(state: ValidatorState, parent: BlockHeader, cut: Cut) -> int:
    """Return when the leader proposes this cut (P4)."""
    times = [state.view.entered_ms + state.parameters.idle_ms] if cut == parent.cut else []
    genesis, grandparent = state.host.genesis, state.headers.get(parent.parent_digest)
    is_interactive = genesis.is_development
    if is_interactive and parent.height == 0:
        times.append(state.view.entered_ms)
    if cut != parent.cut:
        pace_ms = voting.compute_pace(parent, grandparent, state.parameters.pace_ms)
        has_one_batch = grandparent is not None and sum(list_advances(parent, grandparent)) == 1
        if is_interactive and has_one_batch and parent.view <= state.finalized_view:
            pace_ms = 0
        times.append(state.proposal_ms[parent.view] + pace_ms if parent.view in state.proposal_ms else 0)
    elif state.lanes.is_weakly_held_above(cut) and not state.certifier.is_halted:
        times.append(state.view.entered_ms + state.view.timeout_ms)
    return min(times)


def send_proposal(state: ValidatorState, header: BlockHeader) -> None:
    """Persist a proposal with its header and its certificates, and then broadcast it (P5)."""
    state.host.disk.headers[header.digest] = header
    persist_certificates(state, header.view - 1)
    proposal = Proposal(header, justify(state, header), state.host.sign(PROPOSAL, header.view, header.digest))
    state.host.send(None, proposal)
    store_proposal(state, proposal)


def wait_for_parent(state: ValidatorState, parent_view: int | None) -> None:
    """Request missing certificates, and give up the view if the parent stays unknown (P1, P6)."""
    gaps = state.list_uncertified()[:-1]
    for peer in range(state.committee.size):
        if parent_view is None and peer != state.host.index:
            request_certificates(state, peer, min(view for view in gaps if view > gaps[-1] - 32), gaps[-1])
    if state.host.has_passed(state.view.entered_ms + state.view.timeout_ms):
        abandon_view(state)
