"""Check that bundles are atomic on honest executors (I16).

When the first validator executes a block, the checker saves its results and the states that the executable
specification gives the external rollups. Each honest executor must have the same once it has executed that block.

Every generated bundle sets a *marker* key on each of its rollups, so a report can name a bundle that has taken effect
in part. A rollup is *compromised* if its lying executors can form a certificate. Only such a rollup may get a false
verdict, and its honest executors must then freeze it (A12).
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.primitives import SYSTEM_NAMESPACE, Height, RollupId
from sequencer.protocol.results.executed import Decision, ExecutedBlock
from sequencer.testing.divergence import (
    SPECIFICATION,
    BlockExecution,
    Divergence,
    find_divergence,
    read_execution,
)
from sequencer.testing.simulation.checkers.history import RunHistory
from sequencer.testing.simulation.executors.hostile import HOSTILE
from sequencer.testing.simulation.executors.node import Executor, is_honest_executor
from sequencer.testing.simulation.reference import ReferenceInterpreter
from sequencer.testing.simulation.runtime.node import Observer, SimulatedNode
from sequencer.testing.simulation.users import Users
from sequencer.testing.simulation.workload import MARKER_PREFIX, find_markers
from sequencer_spec.execution.vm import State
from sequencer_spec.types.attestation import ExecutorCertificate


class _Expected(NamedTuple):
    """What an honest executor must have after one block."""

    block: ExecutedBlock
    engine: ExecutionEngine | None
    """The engine of the validator that executed the block first, from which a report reads its state."""
    states: dict[RollupId, State]
    """The state of each external rollup that is not frozen."""
    markers: frozenset[tuple[RollupId, str]]
    """The markers of all bundles that have committed so far."""


class ExecutorChecker(Observer):
    """Compares honest executors with the validators' decisions and the reference interpreter (I16, A9, A12)."""

    def __init__(
        self, history: RunHistory, reference: ReferenceInterpreter, users: Users, executors: Sequence[Executor]
    ) -> None:
        self._history = history
        self._reference = reference
        self._bundles = users.bundles
        sets = history.genesis.item_rules.executor_sets
        forgers = Counter(node.identity.rollup for node in executors if node.forges)
        self._compromised = {rollup for rollup, count in forgers.items() if count >= sets[rollup].threshold}
        self._markers: set[tuple[RollupId, str]] = set()
        self._expected: dict[Height, _Expected] = {}
        self.counts: Counter[str] = Counter()
        """How often each feature and outcome occurred."""

    def on_executed(self, node: SimulatedNode, block: ExecutedBlock) -> None:
        expected = self._expected.get(block.header.height)
        if expected is None:
            # An executor that follows a Byzantine validator can be first. A later block then covers its state.
            if not isinstance(node, Executor):
                self._count(block)
                self._check_certified_verdicts(block.header.height)
                self._record(node, block)
        elif is_honest_executor(node):
            self._check_results(node, block, expected)
            self._check_state(node, expected)

    def _record(self, validator: SimulatedNode, block: ExecutedBlock) -> None:
        reference = self._reference
        for decision in block.decisions:
            if decision.status is Status.COMMIT and decision.item_id in self._bundles:
                self._markers.update(find_markers(self._bundles[decision.item_id]))
        unfrozen = reference.network.item_rules.executor_sets.keys() - reference.frozen.keys()
        self._expected[block.header.height] = _Expected(
            block=block,
            engine=None if validator.replica is None else validator.replica.engine,
            states={rollup: reference.get_state(rollup, None) for rollup in unfrozen},
            markers=frozenset(self._markers),
        )

    def _check_certified_verdicts(self, height: Height) -> None:
        """Check that only compromised rollups have certified a false verdict."""
        reference = self._reference
        # Hostile rollups register during the run.
        self._compromised |= {rollup.id for rollup in reference.network.rollups if rollup.name.startswith(HOSTILE)}
        if any(rollup not in self._compromised for _, rollup in reference.false_verdicts):
            self._history.report_shared("A9", height, "an honest majority certified a false verdict")

    def _check_results(self, node: Executor, block: ExecutedBlock, expected: _Expected) -> None:
        """Compare an executor's commitment and decisions with the validator's."""
        if block.commitment == expected.block.commitment and block.decisions == expected.block.decisions:
            return
        height = block.header.height
        actual = read_execution("the executor", block, None if node.replica is None else node.replica.engine)
        wanted = read_execution("a validator", expected.block, expected.engine)
        divergence = find_divergence(height, wanted, actual, self._reference.network)
        if divergence is None:
            divergence = Divergence("I16", "its decisions have other positions than the validators'")
        self._history.report_divergence(divergence, height, node.index, rule="I16")

    def _check_state(self, node: Executor, expected: _Expected) -> None:
        """Compare the state of an executor's rollup with that of the executable specification."""
        height = expected.block.header.height
        rollup = node.identity.rollup
        if node.replica is None or node.has_state_from_forgers:
            return
        engine = node.replica.engine
        has_started = rollup in engine.state.amended_genesis.item_rules.executor_sets
        if engine.state.height != height or not has_started:
            return
        if engine.state.is_frozen(rollup):
            if rollup not in self._compromised:
                self._history.report("A12", height, node.index, f"froze rollup {rollup}, which has an honest majority")
            return

        self.counts["executor_states_checked"] += 1
        state = dict(engine.state.latest.get_state(rollup).get_entries())
        if rollup in expected.states:
            self._check_markers(node, state, expected)
        else:
            self._history.report("A12", height, node.index, f"still executes rollup {rollup} after a false verdict")
        actual = BlockExecution("the executor", {rollup: state})
        wanted = BlockExecution(SPECIFICATION, expected.states)
        if divergence := find_divergence(height, wanted, actual, self._reference.network):
            self._history.report_divergence(divergence, height, node.index, rule="I16")

    def _check_markers(self, node: Executor, state: State, expected: _Expected) -> None:
        """Check that a state has the markers of exactly the committed bundles."""
        own_rollup = node.identity.rollup
        present = {key for key in state if key.startswith(MARKER_PREFIX)}
        committed = {key for rollup, key in expected.markers if rollup == own_rollup}
        if present == committed:
            return
        marker = min(present.symmetric_difference(committed))
        name = self._name_bundle(own_rollup, marker)
        if marker in present:
            problem = f"its state has the writes of the uncommitted bundle {name}"
        else:
            problem = f"its state lacks the writes of the committed bundle {name}"
        self._history.report("I16", expected.block.header.height, node.index, problem)

    def _name_bundle(self, rollup: RollupId, marker: str) -> str:
        """Return the short id of the bundle that sets a marker, or the marker itself if no bundle does."""
        for bundle_id, bundle in self._bundles.items():
            if (rollup, marker) in find_markers(bundle):
                return bundle_id.hex()[:8]
        return marker

    def _count(self, block: ExecutedBlock) -> None:
        for decision in block.decisions:
            self.counts.update(self._classify(decision, block.header.height))
        for (_, item), result in zip(self._reference.items, block.results, strict=False):
            if isinstance(item, ExecutorCertificate) and item.is_early and result.reason == "STALE":
                self.counts["stale_early_certificates"] += 1
        self.counts["false_verdicts_certified"] = len(self._reference.false_verdicts)
        self.counts["rollups_frozen"] = len(self._reference.frozen)

    def _classify(self, decision: Decision, height: Height) -> Iterator[str]:
        """Yield the names of the counters to which a decision contributes."""
        bundle = self._bundles.get(decision.item_id)
        if decision.status is Status.ABORT:
            yield f"aborted_{decision.reason.split(':')[0].lower()}"
        elif any(entry.item_id == decision.item_id and entry.transfer for entry in self._reference.decided):
            yield "transfers_delivered"
        elif bundle is not None and not bundle.is_encrypted:
            needs_verdict = bundle.needs_verdict(self._reference.rollups.external)
            features = {
                "joint": needs_verdict and len(bundle.rollups) > 1,
                "references": needs_verdict and bundle.has_references,
                "no_wait": bundle.no_wait,
                "pay": bundle.legs[0].rollup == SYSTEM_NAMESPACE,
                "data": any(leg.entries for leg in bundle.legs),
                "after_waiting": not needs_verdict and decision.ordered_height < height,
            }
            yield from (f"committed_{name}" for name, applies in features.items() if applies)
