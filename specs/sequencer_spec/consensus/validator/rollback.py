"""How a validator notices that its vote log is incomplete, and becomes an observer (D3)."""

from sequencer_spec.consensus.validator.state import ValidatorState
from sequencer_spec.types.block import BlockHeader
from sequencer_spec.types.vote import Certificate


def detect_unlogged_vote(state: ValidatorState, certificate: Certificate) -> None:
    """Stop signing if a certificate of an unfinalized view has a vote of this validator that its log lacks (D3)."""
    if certificate.view <= state.finalized_view or state.host.index not in certificate.signers:
        return

    logged_digest = state.signed.get((certificate.kind, certificate.view))
    if logged_digest != certificate.digest:
        state.host.disk.is_observer = True


def detect_unlogged_block(state: ValidatorState, header: BlockHeader) -> None:
    """Stop signing if a finalized block is a proposal, or includes a batch, that this validator has forgotten (D3)."""
    index = state.host.index
    is_leader = state.committee.get_leader(header.view) == index
    has_proposed = any(view <= header.view and state.committee.get_leader(view) == index for view in state.proposals)

    is_unlogged_proposal = is_leader and header.view > state.highest_stored_view and not has_proposed
    has_unlogged_batch = header.cut[index].position > state.lanes.signed_position
    if is_unlogged_proposal or has_unlogged_batch:
        state.host.disk.is_observer = True
