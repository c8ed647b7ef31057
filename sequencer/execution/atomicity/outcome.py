"""Derive a bundle's outcome from the verdicts that count: by the one rule, or by its deadline. # A8 A13 A16"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from functools import lru_cache
from typing import NamedTuple

from sequencer.execution.atomicity.pending_item import Participant, PendingItem
from sequencer.execution.vm.builtin.interpreter import OperationTable
from sequencer.execution.vm.evaluation import Evaluation
from sequencer.types.attestation import Verdict
from sequencer.types.bundle import Bundle
from sequencer.types.executed import RollupVerdict, VerdictSource
from sequencer.types.outcome import Status
from sequencer.types.parameters import Parameters
from sequencer.types.primitives import Digest, Height, RollupId


@dataclass(frozen=True, slots=True)
class ExecutionConfig:
    """What deciding needs to know of the network, and of this node."""

    is_external: Mapping[RollupId, bool]
    """Every rollup, ascending by id."""
    names: Mapping[RollupId, str]
    machines: Mapping[RollupId, OperationTable]
    """No outcome depends on which split rollups are executed here."""
    parameters: Parameters
    grace_heights: int
    """What executors must have had for a verdict whose lack suspends their rollup: time enough. # A13 A21"""


class BundleOutcome(NamedTuple):
    """How a bundle ends."""

    status: Status
    reason: str
    pays_full_fee: bool
    """Whether the payer pays all; where a rollup's silence is the reason, only the base. # A17"""


COMMIT = BundleOutcome(Status.COMMIT, "", pays_full_fee=True)


def apply_commit_rule(refusal: str | None, failed_dep: Digest | None, is_open: bool) -> BundleOutcome | None:
    """Apply the rule; None while it gives nothing. # A8

    `refusal` is `<rollup>:<code>@<path>` of the lowest rollup that says NO by now; `is_open` tells whether a verdict or
    a dep is waited for.
    """
    if refusal is not None:
        return BundleOutcome(Status.ABORT, f"NO:{refusal}", pays_full_fee=True)
    if failed_dep is not None:
        return BundleOutcome(Status.ABORT, f"DEP:{failed_dep.hex()}", pays_full_fee=True)
    return None if is_open else COMMIT


def find_outcome(entry: PendingItem, names: Mapping[RollupId, str]) -> BundleOutcome | None:
    """Apply the rule to what is attested by now."""
    refusing = find_rejecting(entry)
    refusal = None if refusing is None else f"{names[refusing.rollup]}:{refusing.reason}"
    is_open = entry.get_pending_dep() is not None or bool(_list_missing_verdicts(entry))
    return apply_commit_rule(refusal, entry.get_failed_dep(), is_open)


def find_rejecting(entry: PendingItem) -> Participant | None:
    """Return the place of the lowest rollup that says NO, or None."""
    return next((place for place in entry.participants.values() if place.verdict is Verdict.NO), None)


def find_deadline_outcome(entry: PendingItem, names: Mapping[RollupId, str]) -> BundleOutcome:
    """Say how an undecided bundle ends at its deadline. # A8"""
    silent = _list_missing_verdicts(entry)
    if silent:
        late = ",".join([names[place.rollup] for place in silent])
        return BundleOutcome(Status.ABORT, f"TIMEOUT:{late}", pays_full_fee=False)
    open_dep = entry.get_pending_dep() or b""  # all say YES, so a dep is what is missing
    return BundleOutcome(Status.ABORT, f"DEP:{open_dep.hex()}", pays_full_fee=True)


def list_rollups_to_suspend(entry: PendingItem, height: Height, grace_heights: int) -> list[RollupId]:
    """Return the rollups that a TIMEOUT at `height` suspends: all was known, and they said nothing. # A13"""
    # mutant: suspension_without_grace
    return [
        place.rollup
        for place in _list_missing_verdicts(entry)
        if place.known_height is not None and height - place.known_height >= grace_heights
    ]


def _list_missing_verdicts(entry: PendingItem) -> list[Participant]:
    return [place for place in entry.participants.values() if place.verdict is None]


def make_verdicts(entry: PendingItem) -> tuple[RollupVerdict, ...]:
    """Return what is told and stored of the verdicts on a decided bundle."""
    return tuple([_make_verdict(place) for place in entry.participants.values()])


def _make_verdict(place: Participant) -> RollupVerdict:
    if place.verdict is None:
        return RollupVerdict(place.rollup, None, "", None)
    source = VerdictSource.CERTIFICATE if place.is_external else VerdictSource.EMBEDDED
    return RollupVerdict(place.rollup, place.verdict, place.reason, source)


def make_embedded_verdicts(bundle: Bundle, evaluation: Evaluation) -> tuple[RollupVerdict, ...]:
    """Return the verdicts on a bundle whose rollups all ran."""
    if not evaluation.failures:
        return make_unanimous_verdicts(bundle.rollups)
    return tuple([_make_embedded_verdict(rollup, evaluation) for rollup in bundle.rollups])


@lru_cache(maxsize=1_024)
def make_unanimous_verdicts(rollups: tuple[RollupId, ...]) -> tuple[RollupVerdict, ...]:
    """Return YES of every one of these native rollups."""
    return tuple([RollupVerdict(rollup, Verdict.YES, "", VerdictSource.EMBEDDED) for rollup in rollups])


def _make_embedded_verdict(rollup: RollupId, evaluation: Evaluation) -> RollupVerdict:
    verdict, failure = evaluation.get_verdict(rollup), evaluation.failures.get(rollup)
    if verdict is None:
        return RollupVerdict(rollup, None, "", None)
    return RollupVerdict(rollup, verdict, "" if failure is None else failure.reason, VerdictSource.EMBEDDED)
