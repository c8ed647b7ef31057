"""Dry runs of bundles, and checks of whether a certificate is still worth ordering."""

from contextlib import suppress

from sequencer.execution.atomicity.certificates import check_attestation, check_verdict
from sequencer.execution.atomicity.dry_run import NOTHING_ASSUMED, DryRunResult, YesVerdicts, dry_run_bundle
from sequencer.execution.engine.executed_state import ExecutedState
from sequencer.execution.engine.working_state import WorkingState
from sequencer.protocol.items.attestation import Attestation, BundleVerdict
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.outcome import Rejection
from sequencer.vm.extensions.ethereum.execution import run_to_end
from sequencer.vm.extensions.ethereum.upstream import NotLoadedError
from sequencer.vm.interface import LegFailure

MAX_DRY_RUN_WORK = 2_048
"""The most pending work for which a dry run during a block is cheap. Rebuilding such a table takes about 70 ms."""


class Predictor:
    """Predicts the effect that a bundle or a certificate would have as the next item, without changing any state."""

    def __init__(self, working: WorkingState) -> None:
        self._working = working

    @property
    def can_dry_run(self) -> bool:
        """Whether `dry_run` is cheap now. During a block, it must first rebuild the pending table."""
        return self._working.block is None or self._working.pending_work <= MAX_DRY_RUN_WORK

    def dry_run(self, bundle: Bundle, yes_verdicts: YesVerdicts = NOTHING_ASSUMED) -> DryRunResult:
        """Predict the bundle's result as the only item of the next block, without changing any state.

        This can take seconds if `can_dry_run` is false.
        """
        table = self._working.get_scratch().table
        return dry_run_bundle(self._working.open_scratch(table), bundle, yes_verdicts)

    def check_certificate(self, attestation: Attestation) -> Rejection | None:
        """Return a rejection if a certificate of the attestation would have no effect as the next item (A9d)."""
        return check_attestation(self._working.block or self._working.get_scratch(), attestation)

    def lacks_verdict(self, verdict: BundleVerdict) -> bool:
        """Return whether the log would store the verdict if the next item certified it (A9d)."""
        return check_verdict(verdict, self._working.table) is None

    def is_final(self, verdict: BundleVerdict) -> bool:
        """Return whether a verdict on an undecided bundle has the final assumption, so that it counts (A9c)."""
        item = self._working.table.get_undecided(verdict.bundle_id)
        participant = None if item is None else item.participants.get(verdict.rollup)
        return participant is not None and participant.final_assumption == verdict.assumption


def try_embedded_legs(executed: ExecutedState, bundle: Bundle) -> LegFailure | None:
    """Return how a mixed bundle's embedded EVM legs would fail in the next block, if that is known (A48)."""
    failures: list[LegFailure | None] = [None]

    def abort(failure: LegFailure | None, has_room: bool) -> bool:
        failures.append(failure)
        return False

    with suppress(NotLoadedError):
        run_to_end(executed.make_evm_runner().apply_mixed(bundle, abort))
    return failures[-1]
