"""Find the verdicts on a bundle that count by now. # A8 A9

A rollup is heard only when all that the bundle rests on there is settled: a native one by running
it, a split one by the certificate whose assumption is what came true.
"""

from __future__ import annotations

from sequencer.execution.atomicity.pending_item import Participant, PendingItem
from sequencer.execution.atomicity.runner import BundleRunner, TentativeRun
from sequencer.execution.vm.evaluation import select_outputs
from sequencer.types.attestation import LegOutput, Verdict, compute_assumption
from sequencer.types.bundle import Bundle
from sequencer.types.primitives import Height


def collect_verdicts(
    entry: PendingItem, bundle: Bundle, settlement: BundleRunner, height: Height
) -> TentativeRun | None:
    """Note in the entry's places every verdict that counts now.

    Returns the run of its native rollups, if there was one: its writes are in the journals still.
    """
    trial: TentativeRun | None = None
    while True:
        if _should_run_embedded(entry):
            if trial is not None:
                trial.revert()
            trial = settlement.run_embedded(entry, bundle)
            _record_embedded_verdicts(entry, bundle, trial)
            entry.progress_at_last_run = _get_progress(entry)
        has_moved = False
        for place in entry.participants.values():
            if place.is_external and _is_verdict_due(place):
                has_moved |= _accept_certified_verdict(entry, bundle, place, height)
        if not (has_moved and entry.has_references):
            return trial


def _should_run_embedded(entry: PendingItem) -> bool:
    """Tell whether a native rollup owes its verdict, and more is known than when it was run last."""
    is_owed = any(_is_verdict_due(place) and not place.is_external for place in entry.participants.values())
    return is_owed and entry.progress_at_last_run != _get_progress(entry)


def _get_progress(entry: PendingItem) -> tuple[int, int]:
    """Return how much a run of the native rollups has to go on: ripe places and outputs of legs; both only grow."""
    return sum(place.unresolved_ancestors == 0 and not place.is_external for place in entry.participants.values()), len(
        entry.outputs
    )


def _is_verdict_due(place: Participant) -> bool:
    # mutant: prediction_as_outcome
    return place.unresolved_ancestors == 0 and place.verdict is None


def _record_embedded_verdicts(entry: PendingItem, bundle: Bundle, trial: TentativeRun) -> None:
    for rollup in trial.journals:
        entry.participants[rollup].record_verdict(trial.evaluation)
    if entry.has_references:
        for index, leg in enumerate(bundle.legs):
            outputs = trial.evaluation.outputs[index]
            if leg.rollup in trial.journals and outputs is not None:
                entry.outputs[index] = outputs


def _accept_certified_verdict(entry: PendingItem, bundle: Bundle, place: Participant, height: Height) -> bool:
    """Take the certificate with the assumption that came true; tells whether there is one."""
    if place.final_assumption is None:
        inputs = _get_inputs(entry, bundle, place)
        if inputs is None:
            return False
        place.final_assumption = compute_assumption(place.get_links(), inputs)
        if place.known_height is None:
            place.known_height = height
            entry.invalidate_record()
    # mutant: assumption_ignored
    statement = place.certificates.get(place.final_assumption)
    if statement is None:
        return False
    place.verdict, place.reason = statement.verdict, statement.reason
    if statement.verdict is Verdict.YES and entry.has_references:
        for index, leg in enumerate(bundle.legs):
            if leg.rollup == place.rollup:
                entry.outputs[index] = {name: amount for at, name, amount in statement.outputs if at == index}
    return True


def _get_inputs(entry: PendingItem, bundle: Bundle, place: Participant) -> tuple[LegOutput, ...] | None:
    """Return the outputs of other rollups that the legs refer to; None while one is not known. # A15"""
    if not entry.has_references:
        return ()
    inputs = bundle.inputs.get(place.rollup, ())
    if any(leg not in entry.outputs for leg, _ in inputs):
        return None
    return select_outputs(inputs, entry.outputs)
