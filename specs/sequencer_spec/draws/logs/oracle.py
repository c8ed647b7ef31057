"""Compute speculative verdicts from the specification's state.

An executor votes on a bundle before earlier bundles are decided, by predicting their outcomes. The oracle does the same
with the states of all rollups. It supplies the verdicts of honest executors, and the expected values of tests.
"""

from collections.abc import Callable, Iterator

from sequencer_spec.execution.entry import LogEntry
from sequencer_spec.execution.legs import get_inputs, list_verdict_outputs, run_legs, select_outputs
from sequencer_spec.execution.state import ChainState
from sequencer_spec.execution.transfers import compute_credit
from sequencer_spec.execution.vm import Outputs, State, write_all
from sequencer_spec.types.attestation import BundleVerdict, Verdict, compute_assumption
from sequencer_spec.types.bundle import Bundle
from sequencer_spec.types.outcome import Status
from sequencer_spec.types.primitives import Digest, RollupId

Predictor = Callable[[LogEntry], bool | None]
"""Predicts whether an undecided bundle commits, or returns None to use the result of running it."""


class VerdictOracle:
    """A single-use pass over the unresolved items that applies each one with its predicted outcome."""

    def __init__(self, chain: ChainState, predict: Predictor = lambda entry: None) -> None:
        self._chain = chain
        self._predict = predict
        self._states: dict[RollupId, State] = {rollup: dict(state) for rollup, state in chain.base.items()}
        self._statuses: dict[Digest, Status] = {}
        self._links: dict[tuple[Digest, RollupId], tuple[Digest, Status, Digest]] = {}

    def walk(self) -> Iterator[BundleVerdict]:
        """Yield each external rollup's verdict on each undecided bundle whose inputs are known, in log order."""
        for entry in self._chain.entries:
            if entry.bundle is None or entry.writes is not None:
                self._apply(entry)
            else:
                yield from self._speculate(entry, entry.bundle)

    def _apply(self, entry: LogEntry) -> None:
        """Apply an item that is certain to commit: a delivery or a resolved bundle."""
        writes = entry.writes
        if writes is None and entry.transfer is not None:
            destination = entry.transfer.destination
            writes = {destination: compute_credit(entry.transfer, self._states[destination])}
        for rollup, written in (writes or {}).items():
            write_all(self._states[rollup], written)
        self._record(entry, Status.COMMIT, {})

    def _speculate(self, entry: LogEntry, bundle: Bundle) -> Iterator[BundleVerdict]:
        outputs, rejections, post_states = self._run(entry, bundle)
        status = self._predict_status(entry, bundle, rejections, post_states)
        for rollup in bundle.rollups:
            links = [self._get_link(ancestor, rollup) for ancestor in entry.direct_ancestors[rollup]]
            inputs = get_inputs(bundle, rollup)
            is_known = all(leg in outputs for leg, _ in inputs)
            if rollup in self._chain.rollups.external and entry.is_undecided and is_known:
                reason = rejections.get(rollup, "")
                verdict = Verdict.NO if reason else Verdict.YES
                certified = () if reason else list_verdict_outputs(bundle, rollup, outputs)
                assumption = compute_assumption(links, select_outputs(inputs, outputs))
                yield BundleVerdict(rollup, entry.item_id, verdict, reason, certified, assumption)
        self._record(entry, status, outputs)
        if status is Status.COMMIT:
            self._states.update(post_states)

    def _run(
        self, entry: LogEntry, bundle: Bundle
    ) -> tuple[dict[int, Outputs], dict[RollupId, str], dict[RollupId, State]]:
        """Run a bundle on the predicted states. Return its outputs by leg, and its rejections and states by rollup."""
        outputs: dict[int, Outputs] = {}
        rejections: dict[RollupId, str] = {}
        post_states: dict[RollupId, State] = {}
        for _ in bundle.rollups:  # Each round carries outputs at least one rollup further.
            for rollup in bundle.rollups:
                foreign = {leg: values for leg, values in outputs.items() if bundle.legs[leg].rollup != rollup}
                rollups = self._chain.rollups
                run = run_legs(bundle, rollup, self._states[rollup], foreign, rollups, entry.block)
                outputs.update(run.outputs)
                post_states[rollup] = run.state
                if run.rejection:
                    rejections[rollup] = run.rejection
                elif not run.is_complete:
                    post_states.pop(rollup)
        return outputs, rejections, post_states

    def _predict_status(
        self, entry: LogEntry, bundle: Bundle, rejections: dict[RollupId, str], post_states: dict[RollupId, State]
    ) -> Status:
        if not entry.is_undecided:
            return entry.status
        commits = self._predict(entry)
        if commits is not None and not (commits and rejections):
            return Status.COMMIT if commits else Status.ABORT
        waits = [self._statuses.get(dep, Status.COMMIT) for dep, _ in entry.pending_deps]
        can_commit = not rejections and len(post_states) == len(bundle.rollups) and entry.failed_dep is None
        if can_commit and Status.ABORT not in waits:
            return Status.COMMIT
        return Status.ABORT

    def _record(self, entry: LogEntry, status: Status, outputs: dict[int, Outputs]) -> None:
        self._statuses[entry.item_id] = status
        for rollup in entry.rollups:
            links = [self._get_link(ancestor, rollup) for ancestor in entry.direct_ancestors[rollup]]
            known = entry.outputs if entry.outputs and not entry.is_undecided else outputs
            wanted = get_inputs(entry.bundle, rollup) if entry.bundle and status is Status.COMMIT else []
            assumption = compute_assumption(links, select_outputs(wanted, known))
            self._links[entry.item_id, rollup] = (entry.item_id, status, assumption)

    def _get_link(self, ancestor: LogEntry, rollup: RollupId) -> tuple[Digest, Status, Digest]:
        found = self._links.get((ancestor.item_id, rollup))
        return found or (ancestor.item_id, ancestor.status, ancestor.compute_own_assumption(rollup))
