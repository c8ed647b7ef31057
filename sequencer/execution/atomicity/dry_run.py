"""Predict a bundle's outcome without applying it. This backs the RPC method `seq_simulateBundle`.

A dry run treats the bundle as the only item of the next block and ignores the effects of pending items. The real
outcome can differ, because other items may be ordered first (A5, A8).

A node may lack some of a bundle's external rollups. The caller then takes the verdicts from one executor to the next,
as the log does in a real run.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Protocol, TypeAlias

from sequencer.execution.atomicity import admission
from sequencer.execution.atomicity.commit_rule import COMMIT, BundleOutcome, find_outcome
from sequencer.execution.atomicity.coordinator import Coordinator
from sequencer.execution.atomicity.open_block import OpenBlock
from sequencer.execution.atomicity.origin import Origin
from sequencer.execution.atomicity.payment import quote_admission
from sequencer.execution.atomicity.pending_item import Participant, PendingItem
from sequencer.execution.atomicity.verdicts import collect_verdicts
from sequencer.protocol.chain.genesis import ItemRules
from sequencer.protocol.crypto.signatures import Verifier
from sequencer.protocol.items.attestation import BundleVerdict, LegOutput, Verdict
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.extensions.wrapper import find_defect
from sequencer.protocol.items.item import check_item
from sequencer.protocol.items.outcome import Reason, Rejection, Status
from sequencer.protocol.primitives import RollupId
from sequencer.vm.evaluation import RollupResult, make_rollup_result
from sequencer.vm.interface import LegFailure

YesVerdicts: TypeAlias = Mapping[RollupId, tuple[LegOutput, ...]]
"""The external rollups whose verdict is YES, each with the outputs that its certificate would have (A15)."""
NOTHING_ASSUMED: YesVerdicts = {}


@dataclass(frozen=True, slots=True)
class DryRunResult:
    """The predicted result of a bundle."""

    rejection: Rejection | None
    """The failed admission check if the status is INADMISSIBLE."""
    status: Status
    """PENDING means that the outcome depends on an unevaluated rollup, an undecided dependency or a plaintext."""
    reason: str
    fee: int
    failures: tuple[LegFailure, ...]
    """The first failing leg of each rollup, sorted by rollup."""
    unevaluated_rollups: tuple[RollupId, ...] = ()
    """The bundle's external and Ethereum rollups whose result is unknown, sorted."""
    ready_rollups: tuple[RollupId, ...] = ()
    """Those of them that an executor can evaluate next, because their inputs are known. Empty after an abort."""
    yes_verdicts: YesVerdicts = field(default_factory=dict)
    """The verdicts that the caller has supplied, and those that this node has added."""


class DryRunner(Protocol):
    """The part of the engine's `Predictor` that `dry_run_item` needs."""

    def dry_run(self, bundle: Bundle, yes_verdicts: YesVerdicts) -> DryRunResult: ...


def dry_run_item(
    runner: DryRunner,
    item: bytes,
    rules: ItemRules,
    verifier: Verifier | None,
    yes_verdicts: YesVerdicts = NOTHING_ASSUMED,
) -> DryRunResult:
    """Apply the stateless checks to an encoded item, then dry-run it.

    Without a `verifier`, signatures are not checked, so that clients can try a bundle before they sign it.
    """
    checked = check_item(item, rules, verifier or _accept_any_signature)
    if isinstance(checked, SignedBundle):
        defect = find_defect(checked.bundle, rules)
        return _reject(defect) if defect else runner.dry_run(checked.bundle, yes_verdicts)
    if not isinstance(checked, Rejection):
        detail = "must be a bundle; for Ethereum transactions use seq_simulateRawBundle"
        checked = Rejection(Reason.UNKNOWN_KIND, "item.kind", detail)
    return _reject(checked)


def _accept_any_signature(public_key: bytes, message: bytes, signature: bytes) -> bool:
    return True


def dry_run_bundle(block: OpenBlock, bundle: Bundle, yes_verdicts: YesVerdicts) -> DryRunResult:
    """Apply a bundle to a block that the caller then discards. The bundle never enters the pending table.

    Return its rejection or its outcome. The status is PENDING if it is encrypted, or if the rollups that were evaluated
    do not decide it.
    """
    coordinator = Coordinator(block)
    if bundle.is_encrypted:  # No node can read the plaintext yet (H6).
        quote = quote_admission(block.meters, block.config, bundle)
        rejection = admission.check_payer(block, bundle, Origin.BATCH, quote)
        if rejection:
            return _reject(rejection)
        return DryRunResult(None, Status.PENDING, "", quote.fee, ())
    if bundle.is_system:
        if isinstance(result := coordinator.apply_bundle(0, bundle, Origin.BATCH), Rejection):
            return _reject(result)
        return DryRunResult(None, result.status, result.reason, result.fee, block.decisions.decided[0].failures)
    if isinstance(admitted := coordinator.admit(0, bundle, Origin.BATCH), Rejection):
        return _reject(admitted)
    item, outcome = admitted
    results: dict[RollupId, RollupResult] = {}
    if outcome is None:
        results = _evaluate_rollups(block, item, bundle, yes_verdicts)
        outcome = find_outcome(item, block.config.names)
    surcharge = 0
    if outcome is None:
        outcome = BundleOutcome(Status.PENDING, "")
        surcharge = item.slot_fee + item.deposit
    elif outcome is COMMIT:
        outcome, surcharge = coordinator.try_commit(bundle, item.origin, item.context.height, item.outputs, item.growth)
    unevaluated = [
        participant
        for participant in item.participants.values()
        if not participant.runs_operations and participant.rollup not in results
    ]
    ready = [participant.rollup for participant in unevaluated if _is_ready(participant, bundle)]
    return DryRunResult(
        rejection=None,
        status=outcome.status,
        reason=outcome.reason,
        fee=item.fee + surcharge,
        failures=item.get_failures(),
        unevaluated_rollups=tuple(participant.rollup for participant in unevaluated),
        ready_rollups=() if outcome.status is Status.ABORT else tuple(ready),
        yes_verdicts={rollup: result.outputs for rollup, result in results.items() if result.verdict is Verdict.YES},
    )


def _evaluate_rollups(
    block: OpenBlock, item: PendingItem, bundle: Bundle, yes_verdicts: YesVerdicts
) -> dict[RollupId, RollupResult]:
    """Collect verdicts until the bundle aborts or none is available, and return the results of the external rollups.

    Each result takes the place of a certificate. The verdicts therefore arrive in an order that a real run can have,
    which determines the reason if several legs would fail.
    """
    for participant in item.participants.values():
        participant.unresolved_ancestors = 0
    results: dict[RollupId, RollupResult] = {}
    while True:
        if run := collect_verdicts(item, bundle, block.runner, block.tick):
            run.revert()
        if find_outcome(item, block.config.names) not in (None, COMMIT):
            return results
        known_count = len(results)
        for rollup, participant in item.participants.items():
            if rollup in results or not _is_ready(participant, bundle):
                continue
            if rollup in yes_verdicts:
                results[rollup] = RollupResult(Verdict.YES, "", yes_verdicts[rollup], None)
            elif rollup in block.vms:
                run = block.runner.run_on(item, bundle, [participant])
                results[rollup] = make_rollup_result(bundle, rollup, run.evaluation)
            else:
                continue
            _certify(participant, results[rollup])
        if len(results) == known_count:
            return results


def _is_ready(participant: Participant, bundle: Bundle) -> bool:
    """Return whether a rollup is external, and its executors have all that they need for a dry run."""
    # Ethereum legs could block the node for too long, and an execution client runs only bundles that are ordered.
    if participant.rollup in bundle.declared_gas:
        return False
    return participant.final_assumption is not None or participant.item.skips_verdict


def _certify(participant: Participant, result: RollupResult) -> None:
    """Store the result of an external rollup as if its executors had certified it, if the bundle needs a verdict."""
    participant.failure = result.failure
    if participant.final_assumption is None or result.verdict is None:
        return
    participant.certificates[participant.final_assumption] = BundleVerdict(
        rollup=participant.rollup,
        bundle_id=participant.item.id,
        verdict=result.verdict,
        reason=result.reason,
        outputs=result.outputs,
        assumption=participant.final_assumption,
    )


def _reject(rejection: Rejection) -> DryRunResult:
    return DryRunResult(rejection, Status.INADMISSIBLE, rejection.reason.value, 0, ())
