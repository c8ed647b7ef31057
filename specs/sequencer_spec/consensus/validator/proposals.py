"""How a leader proposes (P1-P6)."""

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

MAX_REQUESTED_VIEWS = 32
"""A leader that cannot justify a parent requests the certificates of at most this many views (P1)."""


def propose(state: ValidatorState) -> None:
    """Build and send a block if the validator leads the view and the time to propose has come (P1-P6, E3, E4)."""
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
        header = BlockHeader(
            epoch=EPOCH,
            view=view,
            height=parent.height + 1,
            parent_view=parent.view,
            parent_digest=parent.digest,
            time_ms=time_ms,
            flags=flags,
            cut=cut,
        )
        send_proposal(state, header)


def choose_parent(state: ValidatorState) -> tuple[int | None, BlockHeader | None]:
    """Return the view of the block that the current view extends, and its header, as far as they are known (P1)."""
    parent_view = voting.choose_parent_view(
        state.view.number,
        state.finalized_view,
        is_notarized=lambda view: (NOTARIZE, view) in state.certificates,
        is_nullified=lambda view: (NULLIFY, view) in state.certificates,
    )
    if parent_view is None:
        return None, None

    parent_digest = state.get_digest(parent_view) or ZERO_DIGEST
    return parent_view, state.headers.get(parent_digest)


def choose_cut(state: ValidatorState, parent: BlockHeader) -> Cut:
    """Return the highest cut that the leader may propose now (P2, L9, O1b, E2d)."""
    if state.is_cut_frozen:
        return parent.cut
    is_stable = voting.is_stable(state.view.number, state.finalized_view)
    limits = state.get_lane_limits(parent)
    if limits is None:  # Advancing by one batch is valid whatever the spam window holds.
        limits = [1] * state.committee.size
    return tuple(state.lanes.choose_tip(lane, tip, limits[lane], is_stable) for lane, tip in enumerate(parent.cut))


def justify(state: ValidatorState, header: BlockHeader) -> tuple[Certificate, ...]:
    """Return a proposal's justification: the certificates of its parent and of the views that it skips (P3)."""
    justification = []
    if header.parent_view != state.finalized_view:
        justification.append(state.certificates[NOTARIZE, header.parent_view])
    elif state.finalization is not None:
        justification.append(state.finalization)

    for view in voting.list_skipped_views(header.view, header.parent_view):
        justification.append(state.certificates[NULLIFY, view])
    return tuple(justification[: state.parameters.max_justification_certificates])


def compute_proposal_time(state: ValidatorState, parent: BlockHeader, cut: Cut) -> int:
    """Return the time on the monotonic clock at which the leader proposes this cut (P4)."""
    times_ms = []
    if cut != parent.cut:
        times_ms.append(compute_pace_end(state, parent))
    else:
        times_ms.append(state.view.entered_ms + state.parameters.idle_ms)
        if state.lanes.is_weakly_held_above(cut) and not state.certifier.is_halted:
            times_ms.append(state.view.entered_ms + state.view.timeout_ms)

    is_interactive = state.host.genesis.is_development
    if is_interactive and parent.height == 0:
        times_ms.append(state.view.entered_ms)
    return min(times_ms)


def compute_pace_end(state: ValidatorState, parent: BlockHeader) -> int:
    """Return when the pace has passed since the leader received the parent, or 0 if it has not received it (P4b)."""
    received_ms = state.proposal_ms.get(parent.view)
    if received_ms is None:
        return 0

    grandparent = state.headers.get(parent.parent_digest)
    is_interactive = state.host.genesis.is_development
    has_one_batch = grandparent is not None and sum(list_advances(parent, grandparent)) == 1
    if is_interactive and has_one_batch and parent.view <= state.finalized_view:
        return received_ms
    return received_ms + voting.compute_pace(parent, grandparent, state.parameters.pace_ms)


def send_proposal(state: ValidatorState, header: BlockHeader) -> None:
    """Persist a proposal with its header and its certificates, and then broadcast it (P5)."""
    state.host.disk.headers[header.digest] = header
    persist_certificates(state, header.view - 1)
    signature = state.host.sign(PROPOSAL, header.view, header.digest)

    proposal = Proposal(header, justify(state, header), signature)
    state.host.broadcast(proposal)
    store_proposal(state, proposal)


def wait_for_parent(state: ValidatorState, parent_view: int | None) -> None:
    """Request the certificates that a leader lacks, and nullify its view if the parent stays unknown (P1, P6)."""
    if parent_view is None:
        uncertified = [view for view in state.list_uncertified() if view < state.view.number]
        high = max(uncertified)
        low = min(view for view in uncertified if view > high - MAX_REQUESTED_VIEWS)
        for peer in range(state.committee.size):
            if peer != state.host.index:
                request_certificates(state, peer, low, high)

    if state.host.has_passed(state.view.entered_ms + state.view.timeout_ms):
        abandon_view(state)
