"""Run bundles on the settled states of the rollups that this node executes. # A10 A11 A12

A native rollup's verdict comes from running it here. The writes stay only if the bundle commits; a
bundle that commits later than it was tried is run again then, on the same values: whatever
could change them rests on it and waits. # A7
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from sequencer.crypto.hashing import ZERO_DIGEST
from sequencer.errors import InvariantViolation
from sequencer.execution.atomicity.pending_item import Participant, PendingItem
from sequencer.execution.messaging.deliveries import apply_delivery
from sequencer.execution.vm.builtin.conditions import BlockContext
from sequencer.execution.vm.builtin.interpreter import OperationTable
from sequencer.execution.vm.evaluation import Evaluation, Outputs, evaluate, make_rollup_result
from sequencer.state.journal import Journal
from sequencer.types.attestation import Verdict
from sequencer.types.bundle import Bundle
from sequencer.types.cross_rollup import CrossRollupMessage
from sequencer.types.primitives import RollupId


class TentativeRun(NamedTuple):
    """A bundle run on some rollups, whose journals can go back to what they were."""

    evaluation: Evaluation
    journals: Mapping[RollupId, Journal]
    marks: tuple[int, ...]

    def revert(self) -> None:
        """Take all writes back."""
        # mutant: abort_skips_a_rollup
        for journal, mark in zip(self.journals.values(), self.marks, strict=True):
            journal.revert(mark)


class BundleRunner:
    """The journals of one block over all rollups that are executed here."""

    def __init__(self, machines: Mapping[RollupId, OperationTable], frozen: Iterable[RollupId] = ()) -> None:
        """`machines` are those of the rollups that are executed here."""
        self._machines = machines
        self._journals: Mapping[RollupId, Journal] = {}
        self.frozen: set[RollupId] = set(frozen)
        """Split rollups whose executors certified what is wrong: nothing acts on their state any more. # A12"""

    def begin(self, journals: Mapping[RollupId, Journal]) -> None:
        """Use these journals from now on; namespaces without one are not executed here."""
        self._journals = journals

    def is_local(self, place: Participant) -> bool:
        """Tell whether the place's rollup is executed here."""
        return place.rollup in self._journals and place.rollup not in self.frozen

    def run_embedded(self, entry: PendingItem, bundle: Bundle) -> TentativeRun:
        """Run the legs of every native rollup that owes its verdict and on which nothing is waited for.

        With the last ones run all, so that the writes stand if the bundle commits.
        """
        natives = [place for place in entry.participants.values() if not place.is_external]
        places = [place for place in natives if place.unresolved_ancestors == 0]
        if len(places) < len(natives):
            places = [place for place in places if place.verdict is None]
        return self._run(entry, bundle, places)

    def run_local(self, entry: PendingItem, bundle: Bundle) -> TentativeRun:
        """Run the legs of every rollup that is executed here and note what each says, whatever is waited for."""
        places = [place for place in entry.participants.values() if self.is_local(place)]
        trial = self._run(entry, bundle, places)
        for place in places:
            place.record_verdict(trial.evaluation)
        return trial

    def explain(self, entry: PendingItem, bundle: Bundle) -> None:
        """Find for people what split rollups that are executed here refused for; changes nothing."""
        for place in entry.participants.values():
            if place.is_external and place.verdict is Verdict.NO and place.failure is None and self.is_local(place):
                trial = self._run(entry, bundle, (place,))
                place.failure = trial.evaluation.failures.get(place.rollup)
                trial.revert()

    def run_independent(self, bundle: Bundle, block: BlockContext) -> TentativeRun:
        """Run a bundle of native rollups alone that rests on nothing."""
        journals = {rollup: self._journals[rollup] for rollup in bundle.rollups}
        marks = tuple([journal.checkpoint() for journal in journals.values()])
        return TentativeRun(evaluate(bundle, journals, self._machines, block), journals, marks)

    def _run(self, entry: PendingItem, bundle: Bundle, places: Iterable[Participant]) -> TentativeRun:
        journals = {place.rollup: self._journals[place.rollup] for place in places}
        marks = tuple([journal.checkpoint() for journal in journals.values()])
        return TentativeRun(
            evaluate(bundle, journals, self._machines, entry.context, entry.get_known_outputs()), journals, marks
        )

    def commit(self, entry: PendingItem, bundle: Bundle, trial: TentativeRun | None) -> list[Outputs | None]:
        """Make all writes of a bundle act, on every rollup that is executed here; return what each leg exports.

        `trial` has run on some of its native rollups just now.
        """
        natives = [place for place in entry.participants.values() if not place.is_external]
        if natives and (trial is None or len(trial.journals) < len(natives)):
            if trial is not None:
                trial.revert()
            trial = self._run(entry, bundle, natives)
            if trial.evaluation.failures:
                raise InvariantViolation(f"bundle {entry.id.hex()} says NO after it has said YES")
        exported: list[Outputs | None] = [None] * len(bundle.legs) if trial is None else trial.evaluation.outputs
        for place in entry.participants.values():
            if place.is_external and self.is_local(place):
                self._commit_external(entry, bundle, place, exported)
        return exported

    def deliver(self, message: CrossRollupMessage) -> None:
        """Let a message arrive, as far as its rollups are executed here. # A19"""
        ends = (message.source, message.destination)
        here = {rollup: self._journals[rollup] for rollup in ends if rollup in self._journals.keys() - self.frozen}
        apply_delivery(here, message)

    def _commit_external(
        self, entry: PendingItem, bundle: Bundle, place: Participant, exported: list[Outputs | None]
    ) -> None:
        """Apply what the executors certified, or freeze: a part of a bundle is never shown. # A12"""
        rollup = place.rollup
        trial = self._run(entry, bundle, (place,))
        result = make_rollup_result(bundle, rollup, trial.evaluation)
        certified = place.certificates.get(place.final_assumption or ZERO_DIGEST)
        if certified is None or (result.verdict, result.outputs) != (certified.verdict, certified.outputs):
            trial.revert()
            # mutant: diverged_rollup_not_frozen
            self.frozen.add(rollup)
            return
        for index, leg in enumerate(bundle.legs):
            if leg.rollup == rollup:
                exported[index] = trial.evaluation.outputs[index]
