"""Predict the outcomes of the undecided items, and an executor's verdicts under those predictions (A9, A14)."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from sequencer_spec.attestation.client import Client
from sequencer_spec.attestation.lists import is_final
from sequencer_spec.execution.commitment import list_unresolved
from sequencer_spec.execution.entry import LogEntry
from sequencer_spec.execution.legs import LegsResult, get_inputs, get_outputs, run_legs, select_outputs
from sequencer_spec.execution.security.execution import make_step, run_whole_step
from sequencer_spec.execution.state import ChainState
from sequencer_spec.execution.transfers import compute_credit
from sequencer_spec.execution.vm import Outputs, write_all
from sequencer_spec.types.attestation import (
    AncestorOutcome,
    BundleVerdict,
    Verdict,
    compute_assumption,
)
from sequencer_spec.types.outcome import Status
from sequencer_spec.types.primitives import Digest, RollupId


class Walk:
    """One pass of the executor of `rollup` over the unresolved items. It changes nothing."""

    def __init__(self, state: ChainState, rollup: RollupId, gossiped: Sequence[BundleVerdict], client: Client) -> None:
        self.verdicts: list[BundleVerdict] = []
        self._state, self._rollup, self._client = state, rollup, client
        self._gossiped = gossiped
        """The verdicts on which a threshold of the held lists agree."""
        self._states = {
            key: each for key, each in state.states.items() if key == rollup or key not in state.rollups.external
        }
        self._statuses: dict[Digest, Status] = {}
        self._links: dict[tuple[LogEntry, RollupId], AncestorOutcome] = {}
        """An item has no link on a rollup if its effect there depends on something unknown."""
        for entry in list_unresolved(state):
            self._visit(entry)

    def _visit(self, entry: LogEntry) -> None:
        outputs: dict[int, Outputs] = {}
        results: dict[RollupId, LegsResult] = {}
        # Values flow only forward (A15), so one round per leg reaches the fixed point.
        for _ in range(len(entry.bundle.legs) if entry.bundle else 1):
            for rollup in entry.rollups:
                is_remote = rollup not in self._states
                if entry.is_undecided and rollup not in results and (is_remote or self._assume(entry, rollup, None)):
                    result = self._find_result(entry, rollup, outputs)
                    outputs |= result.outputs
                    has_inputs = rollup != self._rollup or self._assume(entry, rollup, outputs)
                    if has_inputs and (result.rejection or result.is_complete):
                        results[rollup] = result
        status = self._statuses[entry.item_id] = self._predict(entry, results)
        for rollup in entry.rollups:
            commits = status is Status.COMMIT
            if commits and rollup in self._states:
                if rollup not in results:
                    continue
                write_all(self._states[rollup], results[rollup].writes)
            if assumption := self._assume(entry, rollup, outputs if commits else None):
                self._links[entry, rollup] = entry.item_id, status, assumption
        if entry.bundle and entry.needs_executors and (own := results.get(self._rollup)):
            stated = () if own.rejection else get_outputs(entry.bundle, self._rollup, outputs)
            fields = entry.item_id, Verdict.NO if own.rejection else Verdict.YES, own.rejection, stated
            self.verdicts.append(BundleVerdict(self._rollup, *fields, self._assume(entry, self._rollup, outputs)))

    def _assume(self, entry: LogEntry, rollup: RollupId, outputs: Mapping[int, Outputs] | None) -> Digest:
        """Return the predicted assumption, or no bytes if it is unknown. Without `outputs`, it has no inputs."""
        links = []
        for parent in entry.parents[rollup]:
            if parent.is_resolved(rollup):
                links.append((parent.item_id, parent.status, parent.compute_own_assumption(rollup)))
            elif (parent, rollup) in self._links:
                links.append(self._links[parent, rollup])
            else:
                return b""
        if entry.bundle is None or outputs is None:
            return compute_assumption(links, ())
        inputs = get_inputs(entry.bundle, rollup)
        is_known = all(leg in outputs for leg, _ in inputs)
        return compute_assumption(links, select_outputs(inputs, outputs)) if is_known else b""

    def _find_result(self, entry: LogEntry, rollup: RollupId, outputs: Mapping[int, Outputs]) -> LegsResult:
        state, bundle = self._state, entry.bundle
        if rollup not in self._states:
            return self._find_believed_result(entry, rollup)
        before = self._states[rollup]
        if bundle is None:
            assert entry.transfer is not None
            return LegsResult({}, is_complete=True, writes=compute_credit(entry.transfer, before))
        if state.list_geth_rollups([rollup]):
            reason = self._client.simulate(state, bundle.id, self._statuses) if entry.needs_executors else ""
            return LegsResult({}, rejection=reason or "", is_complete=reason == "")
        if rollup in state.secured:
            run = run_whole_step(state, rollup, before, make_step(replace(entry, outputs=dict(outputs)), rollup))
            return LegsResult({}, rejection=run.reason, is_complete=not run.reason, writes=run.writes)
        return run_legs(bundle, rollup, before, outputs, state.rollups, entry.block)

    def _find_believed_result(self, entry: LogEntry, rollup: RollupId) -> LegsResult:
        """Return the result on a rollup that this node does not execute, whatever its verdict assumes."""
        stored = entry.list_stored_verdicts(rollup)
        final = [verdict for verdict in stored if is_final(self._state, verdict)]
        gossiped = [
            verdict for verdict in self._gossiped if (verdict.rollup, verdict.bundle_id) == (rollup, entry.item_id)
        ]
        believed = next(iter(final + gossiped + stored[-1:]), None)
        if believed is None or entry.bundle is None:
            return LegsResult({})
        if believed.verdict is Verdict.NO:
            return LegsResult({}, rejection=believed.reason)
        legs = [index for index, leg in enumerate(entry.bundle.legs) if leg.rollup == rollup]
        stated = {index: {name: amount for leg, name, amount in believed.outputs if leg == index} for index in legs}
        return LegsResult({}, stated, is_complete=True)

    def _predict(self, entry: LogEntry, results: Mapping[RollupId, LegsResult]) -> Status:
        if not entry.is_undecided:
            return entry.status
        is_escape = entry.rollups[0] in self._state.secured and not entry.needs_executors
        has_no = not is_escape and any(each.rejection for each in results.values())
        awaited = [rollup for rollup in entry.rollups if entry.needs_executors and rollup not in results]
        lacks_dep = any(self._statuses.get(dep) is Status.ABORT for dep, _ in entry.pending_deps)
        aborts = has_no or lacks_dep or any(rollup in self._state.suspended for rollup in awaited)
        return Status.ABORT if aborts else Status.COMMIT
