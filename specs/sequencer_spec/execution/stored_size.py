"""The stored sizes, which decide whether a snapshot has the entries of a state or only its root (A28e)."""

from sequencer_spec.execution.state import ChainState
from sequencer_spec.execution.vm import measure


def record_stored_sizes(state: ChainState) -> None:
    """Record the stored size of each embedded rollup, and then that of the system state (A28e)."""
    embedded = [rollup.id for rollup in state.amended_genesis.rollups if not rollup.executors]
    state.stored_sizes = {
        f"stored_bytes/{rollup}": measure(state.get_state(rollup, before=None)) for rollup in embedded
    }
    system = state.system_state
    system.pop("baseline", None)
    state.stored_sizes["stored_bytes/0"] = measure(system)
