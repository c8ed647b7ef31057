"""Capture the executed state for snapshots and archives, and measure how much it changes between them."""

from collections.abc import Sequence

from sequencer.execution.engine.executed_state import ExecutedState
from sequencer.execution.engine.snapshot import EngineSnapshot, ExternalSnapshot, NamespaceSnapshot
from sequencer.execution.engine.stored_size import read_stored_size
from sequencer.protocol.ethereum.block_inputs import BlockInputs
from sequencer.protocol.host.executed_states import ExecutedStates
from sequencer.protocol.primitives import Digest, RollupId
from sequencer.protocol.state.state_tree import StateTree
from sequencer.protocol.state.storage import MAX_INLINE_STATE_BYTES


def capture_snapshot(executed: ExecutedState) -> EngineSnapshot:
    """Return the state after the latest executed block without copying it. Later blocks do not change it."""
    latest = executed.latest
    omitted = executed.config.rollups.external_rollups
    namespaces = tuple(
        NamespaceSnapshot(entry, None if entry.namespace in omitted else latest.states[entry.namespace])
        for entry in latest.entries
    )
    external = tuple(
        ExternalSnapshot(
            rollup, latest.states.get(rollup), auditor.make_record(), executed.evm_histories.get_head(rollup)
        )
        for rollup, auditor in executed.audits.auditors.items()
    )
    return EngineSnapshot(
        tuple(executed.items.outcomes.heights), namespaces, latest.pending, external, executed.baseline
    )


def take_snapshot(executed: ExecutedState) -> bytes:
    """Return the canonical encoding of the state after the latest executed block."""
    return bytes(capture_snapshot(executed))


def capture_states(executed: ExecutedState) -> ExecutedStates:
    """Return the states that every node holds after the latest block, without copying them."""
    latest = executed.latest
    entries = tuple(
        entry for entry in latest.entries if entry.namespace not in executed.config.rollups.external_rollups
    )
    states = {entry.namespace: latest.states[entry.namespace] for entry in entries}
    histories = executed.evm_histories.by_rollup
    inputs = {
        rollup: history.get_inputs(history.numbers[-1]) for rollup, history in histories.items() if rollup in states
    }
    external_blocks = executed.evm_histories.external_blocks
    external: dict[RollupId, Sequence[tuple[StateTree, BlockInputs | None]]] = {}
    for rollup in (histories.keys() & latest.states.keys()) - states.keys():
        sealed = [(block.state, block.inputs) for block in external_blocks if block.block.rollup == rollup]
        external[rollup] = sealed or [(latest.states[rollup], None)]
    return ExecutedStates(latest.commitment, entries, states, inputs, external, executed.amended_genesis.hash)


class WriteMeter:
    """Measures the writes to large states, which stay in memory until the next snapshot."""

    def __init__(self) -> None:
        self._state_sizes: dict[RollupId, tuple[Digest, int]] = {}
        """The root and the size of each state when `measure` last saw it change."""

    def measure(self, executed: ExecutedState) -> int:
        """Return a counter that grows by about the memory of the tree nodes that blocks create in large states."""
        total = sum(
            state.replaced_bytes + size for _, size, state in executed.baseline[-1:] if size > MAX_INLINE_STATE_BYTES
        )
        for namespace, state in executed.latest.states.items():
            root, size = self._state_sizes.get(namespace, (None, 0))
            if root != state.root:
                size = read_stored_size(executed.system.get, namespace)
                self._state_sizes[namespace] = (state.root, size)
            if size > MAX_INLINE_STATE_BYTES or namespace in executed.own_external_rollups:
                total += state.replaced_bytes + size
        return total
