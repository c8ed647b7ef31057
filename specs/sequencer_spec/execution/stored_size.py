"""The stored sizes, which decide whether a snapshot has the entries of a state or only its root (A28)."""

from __future__ import annotations

from sequencer_spec.execution.state import ChainState
from sequencer_spec.execution.vm import measure


def record_stored_sizes(state: ChainState) -> None:
    """Measure each embedded rollup, and then the system state."""
    embedded = [rollup.id for rollup in state.genesis.rollups if not rollup.executors]
    state.stored_sizes = {f"stored_bytes/{rollup}": measure(state.get_state(rollup, None)) for rollup in embedded}
    system = state.system_state
    system.pop("baseline", None)
    state.stored_sizes["stored_bytes/0"] = measure(system)
