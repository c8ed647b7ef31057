"""Foresee how undecided bundles end, so that executors can vote before the log decides what their votes rest on. # A14

Walks what is undecided in the order of the log, on overlays over the settled states: every bundle is expected to commit
unless a rollup that runs here refuses it, or another one is known to refuse it or to be silent. A verdict is stated
together with what it assumes, so a wrong guess costs another vote and never a wrong outcome.

Promises: the walk changes nothing; legs run again only if what they rest on has changed.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple, Protocol, TypeAlias

from sequencer.execution.atomicity.pending_record import Ancestor, ParticipantRecord, PendingRecord
from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.execution.messaging.deliveries import apply_delivery
from sequencer.execution.vm.evaluation import RollupResult, evaluate, make_rollup_result, select_outputs
from sequencer.execution.vm.interface import VM, BlockContext, Outputs
from sequencer.types.attestation import AncestorOutcome, LegOutput, Verdict, VerdictAttestation, compute_assumption
from sequencer.types.bundle import Bundle
from sequencer.types.genesis import Genesis
from sequencer.types.outcome import Status
from sequencer.types.primitives import Digest, RollupId, StateValue

Links: TypeAlias = tuple[AncestorOutcome, ...]
"""What became, or is expected to become, of direct ancestors."""
BundleRollup: TypeAlias = tuple[Digest, RollupId]
"""A bundle on one of its rollups."""


class CertifiedVerdicts(Protocol):
    """What f_r + 1 executors of a rollup are known to say, before the log has it."""

    def get_verdicts(self, bundle_id: Digest, rollup: RollupId) -> Sequence[VerdictAttestation]: ...


class SpeculativeRun(NamedTuple):
    """What a rollup that runs here says, and what that rests on."""

    links: Links
    inputs: tuple[LegOutput, ...] | None
    """Values from legs on other rollups; None if not all are known. # A15"""
    result: RollupResult
    exports: Mapping[int, Outputs]
    """Of the legs that ran to their end."""
    writes: Mapping[str, StateValue | None]


class SpeculationPass:
    """One pass over what is undecided: what is expected so far."""

    def __init__(
        self,
        vms: Mapping[RollupId, VM],
        before: Mapping[BundleRollup, SpeculativeRun],
        heard: CertifiedVerdicts,
    ) -> None:
        self.vms = vms
        """Overlays, by rollup that runs here."""
        self.previous_runs = before
        """Trials of the pass before."""
        self.certified = heard
        self.statuses: dict[Digest, Status] = {}
        self.links: dict[BundleRollup, AncestorOutcome] = {}
        """Absent while a value that the bundle rests on there is unknown."""

    def get_links(self, place: ParticipantRecord) -> Links | None:
        """Return what is expected of the direct ancestors; None while that cannot be told."""
        links: list[AncestorOutcome] = []
        for ancestor in place.ancestors:
            link = self._get_link(ancestor, place.rollup)
            if link is None:
                return None
            links.append(link)
        return tuple(links)

    def _get_link(self, ancestor: Ancestor, rollup: RollupId) -> AncestorOutcome | None:
        if ancestor.status is not None and ancestor.assumption is not None:
            return (ancestor.id, ancestor.status, ancestor.assumption)
        return self.links.get((ancestor.id, rollup))


class Prediction:
    """One undecided bundle within a walk: what is known of each of its rollups so far."""

    def __init__(self, entry: PendingRecord, bundle: Bundle) -> None:
        self.entry = entry
        self.bundle = bundle
        self.context = BlockContext(entry.height, entry.time_ms)
        self.outputs: dict[int, Outputs] = {}
        """Outputs of the legs that are known to have run."""
        self.verdicts: dict[RollupId, Verdict] = {}
        self.runs: dict[RollupId, SpeculativeRun] = {}

    def get_inputs(self, rollup: RollupId) -> tuple[LegOutput, ...] | None:
        """Return the values that the rollup's legs take from other rollups' legs; None while one is unknown. # A15"""
        if not self.bundle.has_references:
            return ()
        names = self.bundle.inputs.get(rollup, ())
        if any(leg not in self.outputs for leg, _ in names):
            return None
        return select_outputs(names, self.outputs)

    def add_outputs(self, statement: VerdictAttestation) -> None:
        """Every leg of the rollup has run; what the statement does not name, nobody reads."""
        outputs: dict[int, dict[str, int]] = {
            index: {} for index, leg in enumerate(self.bundle.legs) if leg.rollup == statement.rollup
        }
        for index, name, amount in statement.outputs:
            if index in outputs:
                outputs[index][name] = amount
        self.outputs.update(outputs)


class Speculation:
    """Foretells the verdicts of one split rollup."""

    def __init__(self, genesis: Genesis, executor: ExecutionEngine, rollup: RollupId) -> None:
        """`executor` runs the rollup."""
        self._executor = executor
        self._rollup = rollup
        self._native = genesis.item_rules.embedded_rollups
        self._trials: dict[BundleRollup, SpeculativeRun] = {}
        self.runs_executed = 0
        """How often legs were run; for measurements."""

    @property
    def size(self) -> int:
        """Return how many trials are remembered: at most one per undecided bundle and rollup that runs here."""
        return len(self._trials)

    def predict(self, heard: CertifiedVerdicts) -> list[VerdictAttestation]:
        """Return the rollup's verdict on every undecided bundle for which it can be told, in log order."""
        if not self._executor.pending:
            self._trials = {}
            return []
        walk = SpeculationPass(self._executor.create_vms(), self._trials, heard)
        self._trials = {}
        forecasts = [self._visit(entry, walk) for entry in self._executor.pending]
        return [forecast for forecast in forecasts if forecast is not None]

    def _visit(self, entry: PendingRecord, walk: SpeculationPass) -> VerdictAttestation | None:
        """Foretell one entry, let it act on the overlays if it is expected to commit, and word the own verdict."""
        if entry.bundle is None:
            _visit_delivery(entry, walk)
            return None
        prospect = Prediction(entry, entry.bundle)
        if entry.status is Status.PENDING:
            self._resolve(prospect, walk)
        status = self._expect(prospect, walk)
        walk.statuses[entry.id] = status
        for place in entry.participants:
            links = walk.get_links(place)
            inputs = prospect.get_inputs(place.rollup) if status is Status.COMMIT else ()
            if links is not None and inputs is not None:
                walk.links[entry.id, place.rollup] = (entry.id, status, compute_assumption(links, inputs))
        if status is Status.COMMIT:
            for rollup, trial in prospect.runs.items():
                walk.vms[rollup].apply_writes(trial.writes)
        return self._word(prospect) if entry.status is Status.PENDING else None

    def _resolve(self, prospect: Prediction, walk: SpeculationPass) -> None:
        """Find every verdict that can be told; values flow between rollups, so one may lead to another. # A15"""
        open_places = list(prospect.entry.participants)
        known = -1
        while open_places and known < len(prospect.verdicts) + len(prospect.outputs):
            known = len(prospect.verdicts) + len(prospect.outputs)
            open_places = [place for place in open_places if not self._tell(place, prospect, walk)]

    def _tell(self, place: ParticipantRecord, prospect: Prediction, walk: SpeculationPass) -> bool:
        """Tell one rollup's verdict if everything that it rests on is known."""
        links = walk.get_links(place)
        if links is None:
            return False
        if place.rollup in walk.vms:
            return self._try(place.rollup, links, prospect, walk)
        return _hear(place, links, prospect, walk.certified)

    def _try(self, rollup: RollupId, links: Links, prospect: Prediction, walk: SpeculationPass) -> bool:
        """Run the rollup's legs, unless what they rest on is as at the walk before."""
        key, inputs = (prospect.entry.id, rollup), prospect.get_inputs(rollup)
        trial = walk.previous_runs.get(key)
        if trial is None or inputs is None or (trial.links, trial.inputs) != (links, inputs):
            trial = self._run(rollup, links, inputs, prospect, walk.vms[rollup])
        prospect.outputs.update(trial.exports)
        is_external = rollup not in self._native
        if trial.result.verdict is None or (inputs is None and is_external):
            return False
        self._trials[key] = prospect.runs[rollup] = trial
        prospect.verdicts[rollup] = trial.result.verdict
        return True

    def _run(
        self,
        rollup: RollupId,
        links: Links,
        inputs: tuple[LegOutput, ...] | None,
        prospect: Prediction,
        vm: VM,
    ) -> SpeculativeRun:
        bundle, mark = prospect.bundle, vm.checkpoint()
        evaluation = evaluate(bundle, {rollup: vm}, prospect.context, prospect.outputs)
        self.runs_executed += 1
        exports = {
            index: outputs
            for index, (leg, outputs) in enumerate(zip(bundle.legs, evaluation.outputs, strict=True))
            if leg.rollup == rollup and outputs is not None
        }
        result = make_rollup_result(bundle, rollup, evaluation)
        trial = SpeculativeRun(links, inputs, result, exports, vm.get_writes_since(mark))
        vm.revert(mark)
        return trial

    def _expect(self, prospect: Prediction, walk: SpeculationPass) -> Status:
        """Expect COMMIT unless somebody is known to refuse or be silent, or a dep is expected to abort. # A13 A16"""
        if prospect.entry.status is not Status.PENDING or Verdict.NO in prospect.verdicts.values():
            return Status.ABORT
        open_rollups = [p.rollup for p in prospect.entry.participants if p.rollup not in prospect.verdicts]
        if any(self._executor.is_suspended(rollup) for rollup in open_rollups):
            return Status.ABORT
        deps = [walk.statuses.get(dep) for dep in prospect.bundle.deps]  # None: it has committed, or all were decided
        return Status.ABORT if Status.ABORT in deps else Status.COMMIT

    def _word(self, prospect: Prediction) -> VerdictAttestation | None:
        """Word the own rollup's verdict."""
        trial = prospect.runs.get(self._rollup)
        if trial is None or trial.result.verdict is None or trial.inputs is None:
            return None
        result = trial.result
        assumption = compute_assumption(trial.links, trial.inputs)
        return VerdictAttestation(
            self._rollup, prospect.entry.id, trial.result.verdict, result.reason, result.outputs, assumption
        )


def _visit_delivery(entry: PendingRecord, walk: SpeculationPass) -> None:
    """Nobody refuses a delivery: it acts when all is settled on which it rests. # A19"""
    walk.statuses[entry.id] = Status.COMMIT
    for place in entry.participants:
        links = walk.get_links(place)
        if links is not None and entry.message is not None:
            walk.links[entry.id, place.rollup] = (entry.id, Status.COMMIT, compute_assumption(links, ()))
            apply_delivery(walk.vms, entry.message)


def _hear(place: ParticipantRecord, links: Links, prospect: Prediction, heard: CertifiedVerdicts) -> bool:
    """Take the word of executors elsewhere, if it rests on what is expected here."""
    said = (*place.certificates, *heard.get_verdicts(prospect.entry.id, place.rollup))
    inputs = prospect.get_inputs(place.rollup) if said else None
    if inputs is None:
        return False
    assumption = compute_assumption(links, inputs)
    for statement in said:
        if statement.assumption == assumption:
            prospect.verdicts[place.rollup] = statement.verdict
            if statement.verdict is Verdict.YES:
                prospect.add_outputs(statement)
            return True
    return False
