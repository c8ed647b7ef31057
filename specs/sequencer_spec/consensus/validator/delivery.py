"""How finalized blocks reach execution (O1-O3, E2)."""

from __future__ import annotations

from sequencer_spec.consensus.ordering import order_positions
from sequencer_spec.consensus.signed_heights import is_signed_height
from sequencer_spec.consensus.validator.state import ValidatorState
from sequencer_spec.consensus.voting import FINALIZE
from sequencer_spec.types.block import FinalizedBlock


def deliver(state: ValidatorState) -> None:
    """Store and execute the finalized blocks in order, as far as their batches are held (O1, O2, O3)."""
    for header in state.chain[len(state.host.disk.blocks) + 1 :]:
        parent = state.chain[header.height - 1]
        ranges = [(tip, before.position) for tip, before in zip(header.cut, parent.cut, strict=True)]
        missing = [lane for lane, batches in enumerate(ranges) if not state.lanes.holds(*batches)]
        for lane in missing:
            state.lanes.fetch(lane, *ranges[lane])
        if missing:
            return
        held = [state.lanes.follow_parents(*batches)[0] for batches in ranges]
        ordered = (held[lane][position] for lane, position in order_positions(state.committee.seed, header, parent))
        block = FinalizedBlock(header, state.certificates.get((FINALIZE, header.view)), tuple(ordered))
        state.host.disk.blocks.append(block)
        execute(state, block)


def execute(state: ValidatorState, block: FinalizedBlock) -> None:
    """Execute a block, and record what L9 and E2 need to know about the result."""
    header, result = block.header, state.execute_block(block)
    parent, interval_ms = state.chain[header.height - 1], state.parameters.commitment_interval_ms
    state.executed_items[header.height] = result.items
    is_due = is_signed_height(header, parent, result.has_outcomes, interval_ms)
    state.certifier.on_executed(header.height, result.commitment_digest, is_due)
