"""How a validator notices that its vote log is incomplete, and becomes an observer (D3)."""

from __future__ import annotations

from sequencer_spec.consensus.validator.state import ValidatorState
from sequencer_spec.types.block import BlockHeader
from sequencer_spec.types.vote import Certificate


def detect_unlogged_vote(state: ValidatorState, certificate: Certificate) -> None:
    """Stop signing if a certificate of an unfinalized view has a vote of this validator that its log lacks."""
    if certificate.view > state.finalized_view and state.host.index in certificate.signers:
        state.host.disk.is_observer |= state.signed.get((certificate.kind, certificate.view)) != certificate.digest


def detect_unlogged_block(state: ValidatorState, header: BlockHeader) -> None:
    """Stop signing if a finalized block is a proposal, or includes a batch, that this validator has forgotten."""
    index, get_leader = state.host.index, state.committee.get_leader
    has_proposed = any(view <= header.view and get_leader(view) == index for view in state.proposals)
    is_unlogged = get_leader(header.view) == index and header.view > state.highest_stored_view and not has_proposed
    state.host.disk.is_observer |= is_unlogged or header.cut[index].position > state.lanes.signed_position
