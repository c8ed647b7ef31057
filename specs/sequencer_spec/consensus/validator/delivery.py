"""How finalized blocks reach execution (O1-O3, E2)."""

from sequencer_spec.consensus.ordering import order_positions
from sequencer_spec.consensus.signed_heights import is_signed_height
from sequencer_spec.consensus.validator.state import ValidatorState
from sequencer_spec.consensus.voting import FINALIZE
from sequencer_spec.types.block import BlockHeader, FinalizedBlock


def deliver(state: ValidatorState) -> None:
    """Store and execute the finalized blocks in order, as far as their batches are held (O1, O2, O3)."""
    next_height = len(state.host.disk.blocks) + 1
    for header in state.chain[next_height:]:
        parent = state.chain[header.height - 1]
        held = [state.lanes.follow_parents(lane, tip, parent.cut[lane].position) for lane, tip in enumerate(header.cut)]
        incomplete_lanes = [lane for lane, batches in enumerate(held) if batches.missing is not None]
        if incomplete_lanes:
            fetch_block(state, header, incomplete_lanes)
            return

        positions = order_positions(state.committee.seed, header, parent)
        ordered = tuple(held[lane].by_position[position] for lane, position in positions)
        finalization = state.certificates.get((FINALIZE, header.view))
        block = FinalizedBlock(header, finalization, ordered)
        state.host.disk.blocks.append(block)
        execute(state, block)


def fetch_block(state: ValidatorState, header: BlockHeader, incomplete_lanes: list[int]) -> None:
    """Fetch the missing batches of the next block (L6). The package `replication` models block sync."""
    parent = state.chain[header.height - 1]
    signers = state.finalization.signers if state.finalization else ()

    for lane in incomplete_lanes:
        announcers = sorted(state.lanes.lanes[lane].final_holders)
        sources = (*announcers, *signers, *range(state.committee.size))
        state.lanes.fetch(
            index=lane,
            tip=header.cut[lane],
            above=parent.cut[lane].position,
            sources=sources,
            is_delivery=True,
        )


def execute(state: ValidatorState, block: FinalizedBlock) -> None:
    """Execute a delivered block, record its items for the spam window (L9), and sign its commitment if due (E2)."""
    header = block.header
    result = state.execute_block(block)
    parent = state.chain[header.height - 1]
    interval_ms = state.parameters.commitment_interval_ms
    state.executed_items[header.height] = result.items
    is_due = is_signed_height(header, parent, result.has_outcomes, interval_ms)
    state.certifier.on_executed(header.height, result.commitment_digest, is_due)
