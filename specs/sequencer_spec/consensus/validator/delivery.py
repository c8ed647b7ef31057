"""How finalized blocks reach execution (O1-O3, E2)."""

from __future__ import annotations

from sequencer_spec.consensus.ordering import order_positions
from sequencer_spec.consensus.signed_heights import is_signed_height
from sequencer_spec.consensus.validator.state import ValidatorState
from sequencer_spec.consensus.voting import FINALIZE
from sequencer_spec.peer_messages import SyncRequest
from sequencer_spec.types.block import FinalizedBlock, Tip

BACKLOG_BLOCKS, BACKLOG_DELAY_MS = 8, 250
SYNC_DELAY_MS = 1_000


def deliver(state: ValidatorState) -> None:
    """Store and execute the finalized blocks in order, as far as their batches are held (O1, O2, O3)."""
    for header in state.chain[len(state.host.disk.blocks) + 1 :]:
        parent = state.chain[header.height - 1]
        ranges = [(lane, tip, parent.cut[lane].position) for lane, tip in enumerate(header.cut)]
        if missing := [batches for batches in ranges if not state.lanes.holds(*batches)]:
            fetch_block(state, header.height, missing)
            return
        held = [state.lanes.follow_parents(*batches)[0] for batches in ranges]
        ordered = (held[lane][position] for lane, position in order_positions(state.committee.seed, header, parent))
        block = FinalizedBlock(header, state.certificates.get((FINALIZE, header.view)), tuple(ordered))
        state.host.disk.blocks.append(block)
        execute(state, block)


def fetch_block(state: ValidatorState, height: int, missing: list[tuple[int, Tip, int]]) -> None:
    """Fetch the missing batches of the next block, and also request the whole block if that takes long (L6, R2)."""
    signers = state.finalization.signers if state.finalization else ()
    delay_ms = BACKLOG_DELAY_MS if len(state.chain) - height > BACKLOG_BLOCKS else 0
    for lane, tip, above in missing:
        sources = (*sorted(state.lanes.lanes[lane].final_holders), *signers, *range(state.committee.size))
        state.lanes.fetch(lane, tip, above, sources, delay_ms, is_delivery=True)
    if state.host.has_passed(state.blocked_ms.setdefault(height, state.host.now_ms) + SYNC_DELAY_MS):
        state.host.send(None, SyncRequest(height, 32))  # The package `replication` models the peer and the retries.


def execute(state: ValidatorState, block: FinalizedBlock) -> None:
    """Execute a block, and record what L9 and E2 need to know about the result."""
    header, result = block.header, state.execute_block(block)
    parent, interval_ms = state.chain[header.height - 1], state.parameters.commitment_interval_ms
    state.executed_items[header.height] = result.items
    is_due = is_signed_height(header, parent, result.has_outcomes, interval_ms)
    state.certifier.on_executed(header.height, result.commitment_digest, is_due)
