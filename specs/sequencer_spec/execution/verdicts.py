"""The admission of a certified verdict (A9)."""

from __future__ import annotations

from collections.abc import Iterable

from sequencer_spec.execution.entry import LogEntry
from sequencer_spec.execution.legs import get_inputs
from sequencer_spec.types.attestation import VerdictAttestation
from sequencer_spec.types.bundle import Bundle

MAX_ASSUMPTIONS = 8


def check_verdict(attestation: VerdictAttestation, undecided: Iterable[LogEntry]) -> str:
    """Return why a certificate of the verdict is inadmissible, or an empty string."""
    entry, rollup = (
        next((each for each in undecided if each.item_id == attestation.bundle_id), None),
        attestation.rollup,
    )
    if entry is None or entry.bundle is None or not entry.needs_executors or rollup not in entry.access:
        return "STALE"
    if not are_outputs_referenced(attestation, entry.bundle):
        return "STALE"
    if (rollup, attestation.assumption) in entry.certificates:
        return "DUPLICATE"
    if rollup in entry.ready:
        return "" if attestation.assumption == entry.compute_assumption(rollup) else "STALE"
    return "PENDING_FULL" if sum(other == rollup for other, _ in entry.certificates) >= MAX_ASSUMPTIONS else ""


def are_outputs_referenced(attestation: VerdictAttestation, bundle: Bundle) -> bool:
    """Return whether every output in the verdict is referenced by a leg on another rollup."""
    others = [rollup for rollup in bundle.rollups if rollup != attestation.rollup]
    read = [found for rollup in others for found in get_inputs(bundle, rollup)]
    stated = [(leg, name) for leg, name, _ in attestation.outputs]
    return all(each in read and bundle.legs[each[0]].rollup == attestation.rollup for each in stated)
