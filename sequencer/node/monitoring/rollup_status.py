"""Describe how far each rollup has got, for `seq_status` and the metrics."""

from sequencer.api.results.status import PinStatus, RollupStatus
from sequencer.execution.engine.executed_state import ExecutedState
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.primitives import Height
from sequencer.protocol.secured_rollups.records import read_final_height


def describe_rollups(amended_genesis: Genesis, state: ExecutedState, stored_height: Height) -> tuple[RollupStatus, ...]:
    """Return the status of every rollup. Resolved heights are capped at the height that is on disk."""
    return tuple(
        RollupStatus(
            name=rollup.name,
            kind=rollup.kind,
            is_executed=rollup.id in state.latest.local_rollups,
            resolved_height=(
                min(stored_height, state.latest.get_resolved_height(rollup.id))
                if rollup.id in state.latest.local_rollups
                else None
            ),
            certified_resolved_height=(
                state.latest.get_committed_entry(rollup.id).resolved_height if rollup.is_external else None
            ),
            is_suspended=state.system.is_suspended(rollup.id),
            is_frozen=state.is_frozen(rollup.id),
            evm_chain_id=rollup.chain_id or None,
            pin=PinStatus(*amended_genesis.pins[rollup.id].identity) if rollup.id in amended_genesis.pins else None,
            security=rollup.security,
            final_height=(
                min(stored_height, read_final_height(state.system.get, rollup.id, state.height))
                if rollup.is_secured
                else None
            ),
        )
        for rollup in amended_genesis.rollups
    )
