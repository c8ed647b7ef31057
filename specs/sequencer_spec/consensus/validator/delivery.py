"""How finalized blocks reach execution (O1-O3, E2)."""

from sequencer_spec.consensus.ordering import order_positions
from sequencer_spec.consensus.signed_heights import is_signed_height
from sequencer_spec.consensus.validator.state import ValidatorState
from sequencer_spec.consensus.voting import FINALIZE
from sequencer_spec.peer_messages import SyncRequest
from sequencer_spec.types.block import BlockHeader, FinalizedBlock

UNDELIVERED_BLOCKS = 8
UNDELIVERED_DELAY_MS = 250
OLD_BLOCK_MS = 1_000
SYNC_DELAY_MS = 1_000
SYNC_REQUEST_BLOCKS = 32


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
    """Fetch the missing batches of the next block, and also request the whole block if that takes long (L6, R2)."""
    parent = state.chain[header.height - 1]
    signers = state.finalization.signers if state.finalization else ()
    waiting_blocks = len(state.chain) - header.height
    delay_ms = UNDELIVERED_DELAY_MS if waiting_blocks > UNDELIVERED_BLOCKS else 0

    for lane in incomplete_lanes:
        announcers = sorted(state.lanes.lanes[lane].final_holders)
        sources = (*announcers, *signers, *range(state.committee.size))
        state.lanes.fetch(
            index=lane,
            tip=header.cut[lane],
            above=parent.cut[lane].position,
            sources=sources,
            delay_ms=delay_ms,
            is_delivery=True,
            is_old=state.host.wall_ms - header.time_ms > OLD_BLOCK_MS,
        )

    blocked_since_ms = state.blocked_ms.setdefault(header.height, state.host.now_ms)
    if state.host.has_passed(blocked_since_ms + SYNC_DELAY_MS):
        # The package `replication` models the choice of the peer and the retries.
        state.host.broadcast(SyncRequest(header.height, SYNC_REQUEST_BLOCKS))


def execute(state: ValidatorState, block: FinalizedBlock) -> None:
    """Execute a delivered block, record its items for the spam window (L9), and sign its commitment if due (E2)."""
    header = block.header
    result = state.execute_block(block)
    parent = state.chain[header.height - 1]
    interval_ms = state.parameters.commitment_interval_ms
    state.executed_items[header.height] = result.items
    is_due = is_signed_height(header, parent, result.has_outcomes, interval_ms)
    state.certifier.on_executed(header.height, result.commitment_digest, is_due)
