"""Predict the outcomes of the undecided items, and an executor's verdicts under those predictions (A9c, A14b)."""

from collections.abc import Mapping, Sequence
from dataclasses import replace

from sequencer_spec.execution.commitment import list_unresolved
from sequencer_spec.execution.entry import LogEntry
from sequencer_spec.execution.legs import LegsResult, get_inputs, list_verdict_outputs, run_legs, select_outputs
from sequencer_spec.execution.secured_rollups.execution import make_step, run_whole_step
from sequencer_spec.execution.state import ChainState
from sequencer_spec.execution.transfers import compute_credit
from sequencer_spec.execution.verdicts import group_outputs
from sequencer_spec.execution.vm import Outputs, write_all
from sequencer_spec.executors.client import Client
from sequencer_spec.executors.lists import is_final
from sequencer_spec.types.attestation import (
    AncestorOutcome,
    BundleVerdict,
    Verdict,
    compute_assumption,
)
from sequencer_spec.types.outcome import NO_FAILURE, FailureReason, Status
from sequencer_spec.types.primitives import Digest, RollupId

UNKNOWN_ASSUMPTION = b""


def predict_verdicts(
    state: ChainState, rollup: RollupId, gossiped: Sequence[BundleVerdict], client: Client
) -> list[BundleVerdict]:
    """Walk the unresolved items in log order, and return the verdicts that an executor of `rollup` can give (A14b).

    `gossiped` has the verdicts on which a threshold of the held lists agree.
    """
    predictions = _Predictions(state, rollup, gossiped, client)
    for entry in list_unresolved(state):
        predictions.visit(entry)
    return predictions.verdicts


class _Predictions:
    """What an executor has predicted so far in one walk over the unresolved items (A14b)."""

    def __init__(self, state: ChainState, rollup: RollupId, gossiped: Sequence[BundleVerdict], client: Client) -> None:
        """Start a walk from copies of the resolved states, so that it changes nothing (A14b)."""
        self.verdicts: list[BundleVerdict] = []
        self._state = state
        self._rollup = rollup
        self._client = client
        self._gossiped = gossiped
        """The verdicts on which a threshold of the held lists agree."""
        executed = [other for other in state.base if other == rollup or other not in state.rollups.external]
        self._states = {rollup_id: state.get_state(rollup_id, before=None) for rollup_id in executed}
        """The predicted states of the rollups that this node executes."""
        self._statuses: dict[Digest, Status] = {}
        self._links: dict[tuple[LogEntry, RollupId], AncestorOutcome] = {}
        """An item has no link on a rollup if its effect there depends on something unknown."""

    def visit(self, entry: LogEntry) -> None:
        """Predict an item's outcome and its effect on later items, and give the executor's verdict on it (A14b)."""
        results, outputs = self._collect_results(entry)
        status = self._predict_status(entry, results)
        self._statuses[entry.item_id] = status

        commits = status is Status.COMMIT
        for rollup in entry.rollups:
            if commits and rollup in self._states:
                if rollup not in results:
                    continue
                write_all(self._states[rollup], results[rollup].writes)
            assumption = self._predict_assumption(entry, rollup, outputs if commits else None)
            if assumption != UNKNOWN_ASSUMPTION:
                self._links[entry, rollup] = (entry.item_id, status, assumption)

        if entry.needs_executors and self._rollup in results:
            self.verdicts.append(self._make_verdict(entry, results[self._rollup].rejection, outputs))

    def _collect_results(self, entry: LogEntry) -> tuple[dict[RollupId, LegsResult], dict[int, Outputs]]:
        """Return the results that the executor computes or believes for an undecided item, and the outputs (A14b)."""
        results: dict[RollupId, LegsResult] = {}
        outputs: dict[int, Outputs] = {}
        if not entry.is_undecided:
            return results, outputs

        # Values flow only forward (A15), so one round per leg reaches the fixed point.
        rounds = len(entry.bundle.legs) if entry.bundle else 1
        for _ in range(rounds):
            for rollup in entry.rollups:
                if rollup in results:
                    continue
                if (
                    rollup in self._states
                    and self._predict_assumption(entry, rollup, outputs=None) == UNKNOWN_ASSUMPTION
                ):
                    continue  # The effect of an ancestor is unknown.

                result = self._find_result(entry, rollup, outputs)
                outputs |= result.outputs
                lacks_inputs = (
                    rollup == self._rollup and self._predict_assumption(entry, rollup, outputs) == UNKNOWN_ASSUMPTION
                )
                if not lacks_inputs and (result.rejection or result.is_complete):
                    results[rollup] = result
        return results, outputs

    def _make_verdict(self, entry: LogEntry, rejection: FailureReason, outputs: Mapping[int, Outputs]) -> BundleVerdict:
        """Return the executor's verdict on a bundle, with its predictions as the assumption (A14b)."""
        assert entry.bundle is not None
        return BundleVerdict(
            rollup=self._rollup,
            bundle_id=entry.item_id,
            verdict=Verdict.NO if rejection else Verdict.YES,
            reason=rejection,
            outputs=() if rejection else list_verdict_outputs(entry.bundle, self._rollup, outputs),
            assumption=self._predict_assumption(entry, self._rollup, outputs),
        )

    def _predict_assumption(self, entry: LogEntry, rollup: RollupId, outputs: Mapping[int, Outputs] | None) -> Digest:
        """Return the predicted assumption, or `UNKNOWN_ASSUMPTION`. Without `outputs`, it has no inputs (A14b)."""
        links = []
        for ancestor in entry.direct_ancestors[rollup]:
            if ancestor.is_resolved(rollup):
                links.append((ancestor.item_id, ancestor.status, ancestor.compute_own_assumption(rollup)))
            elif (ancestor, rollup) in self._links:
                links.append(self._links[ancestor, rollup])
            else:
                return UNKNOWN_ASSUMPTION

        if entry.bundle is None or outputs is None:
            return compute_assumption(links, ())

        inputs = get_inputs(entry.bundle, rollup)
        is_known = all(leg in outputs for leg, _ in inputs)
        return compute_assumption(links, select_outputs(inputs, outputs)) if is_known else UNKNOWN_ASSUMPTION

    def _find_result(self, entry: LogEntry, rollup: RollupId, outputs: Mapping[int, Outputs]) -> LegsResult:
        """Run an item on a rollup's predicted state, or take the believed verdict if the node lacks that (A14b)."""
        state = self._state
        bundle = entry.bundle
        if rollup not in self._states:
            return self._find_believed_result(entry, rollup)

        before = self._states[rollup]
        if bundle is None:
            assert entry.transfer is not None
            return LegsResult({}, is_complete=True, writes=compute_credit(entry.transfer, before))

        if state.list_rollups_with_clients([rollup]):
            reason = self._client.simulate(state, bundle.id, self._statuses) if entry.needs_executors else NO_FAILURE
            return LegsResult({}, rejection=reason or NO_FAILURE, is_complete=reason == NO_FAILURE)

        if rollup in state.secured:
            step = make_step(replace(entry, outputs=dict(outputs)), rollup)
            run = run_whole_step(state, rollup, before, step)
            return LegsResult({}, rejection=run.reason, is_complete=not run.reason, writes=run.writes)
        return run_legs(bundle, rollup, state=before, foreign=outputs, rollups=state.rollups, block=entry.block)

    def _find_believed_result(self, entry: LogEntry, rollup: RollupId) -> LegsResult:
        """Return the result that the executor believes on a rollup that it does not execute (A14c).

        The result is incomplete if it believes no verdict, or if the item is no bundle.
        """
        believed = self._find_believed_verdict(entry, rollup)
        if believed is None or entry.bundle is None:
            return LegsResult({})
        if believed.verdict is Verdict.NO:
            return LegsResult({}, rejection=believed.reason)
        return LegsResult({}, outputs=group_outputs(entry.bundle, believed), is_complete=True)

    def _find_believed_verdict(self, entry: LogEntry, rollup: RollupId) -> BundleVerdict | None:
        """Believe a final verdict, or else one in a threshold of the lists, or else the last one stored (A14c).

        Return None if there is no such verdict.
        """
        stored = entry.list_stored_verdicts(rollup)
        for verdict in stored:
            if is_final(self._state, verdict):
                return verdict

        for verdict in self._gossiped:
            if verdict.rollup == rollup and verdict.bundle_id == entry.item_id:
                return verdict

        return stored[-1] if stored else None

    def _predict_status(self, entry: LogEntry, results: Mapping[RollupId, LegsResult]) -> Status:
        """Predict that an item commits, unless it has a NO, waits for a suspended rollup or will lack a dep (A14b)."""
        if not entry.is_undecided:
            return entry.status

        is_escape = entry.rollups[0] in self._state.secured and not entry.needs_executors
        if not is_escape and any(result.rejection for result in results.values()):
            return Status.ABORT

        awaited = [rollup for rollup in entry.rollups if rollup not in results]
        if entry.needs_executors and any(rollup in self._state.suspended for rollup in awaited):
            return Status.ABORT

        if any(self._statuses.get(dep_id) is Status.ABORT for dep_id, _ in entry.pending_deps):
            return Status.ABORT
        return Status.COMMIT
