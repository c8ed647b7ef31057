"""Check that whatever changes a key on an executor raises its version, on which early verdicts rely (A49e)."""

from collections import Counter
from collections.abc import Mapping

from sequencer.execution.atomicity.versions import compute_early_assumption, has_versions
from sequencer.protocol.items.bundle import AccessMode
from sequencer.protocol.primitives import Height, StateValue
from sequencer.protocol.results.executed import ExecutedBlock
from sequencer.testing.simulation.checkers.history import RunHistory
from sequencer.testing.simulation.executors.node import is_honest_executor
from sequencer.testing.simulation.runtime.node import Observer, SimulatedNode
from sequencer_spec.types import attestation


class VersionChecker(Observer):
    """Compares an honest executor's state with the one that it had before, without regard to any access set.

    A key that differs must have the block as its version. If the executor has passed several blocks in one step, as in
    state sync, it must have one of those.
    """

    def __init__(self, history: RunHistory, counts: Counter[str]) -> None:
        self._history = history
        self._counts = counts
        self._states: dict[int, tuple[Height, Mapping[str, StateValue]]] = {}

    def on_executed(self, node: SimulatedNode, block: ExecutedBlock) -> None:
        if not is_honest_executor(node) or node.replica is None or node.has_state_from_forgers:
            return
        state = node.replica.engine.state
        rollup = node.identity.rollup
        if state.height != block.header.height or rollup not in state.latest.local_rollups or state.is_frozen(rollup):
            return
        if not has_versions(state.config.rollups.kinds[rollup]):
            return
        after = dict(state.latest.get_state(rollup).get_entries())
        earlier_height, before = self._states.get(node.index, (state.height, after))
        self._states[node.index] = state.height, after
        if earlier_height >= state.height:  # This is its first block, or a crash has undone later ones.
            return
        allowed = set(map(attestation.compute_early_assumption, range(earlier_height + 1, state.height + 1)))
        for key in sorted({key for key, _ in before.items() ^ after.items()}):
            self._counts["versions_checked"] += 1
            if compute_early_assumption(state.system.journal, rollup, {key: AccessMode.READ}) not in allowed:
                self._history.report("A49", state.height, node.index, f"{key} has changed, but its version has not")
                return
