"""Predict a bundle's outcome without applying it. This backs the RPC method `seq_simulateBundle`.

A dry run treats the bundle as the only item of the next block and ignores the effects of pending items. The real
outcome can differ, because other items may be ordered first (A5, A8).
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Protocol

from sequencer.execution.atomicity import admission
from sequencer.execution.atomicity.coordinator import Coordinator
from sequencer.execution.atomicity.open_block import OpenBlock
from sequencer.execution.atomicity.origin import Origin
from sequencer.execution.atomicity.outcome import COMMIT, BundleOutcome, find_outcome
from sequencer.execution.atomicity.payment import quote_admission
from sequencer.protocol.chain.genesis import ItemRules
from sequencer.protocol.crypto.signatures import Verifier
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.item import SignedBundle, check_item
from sequencer.protocol.items.outcome import Reason, Rejection, Status
from sequencer.protocol.items.wrapper import find_defect
from sequencer.protocol.primitives import RollupId
from sequencer.vm.interface import LegFailure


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
    """The bundle's rollups that this node does not execute, and its Ethereum rollups, sorted."""


class DryRunner(Protocol):
    """The part of the execution engine that `dry_run_item` needs."""

    def dry_run(self, bundle: Bundle) -> DryRunResult: ...


def dry_run_item(engine: DryRunner, item: bytes, rules: ItemRules, verifier: Verifier | None) -> DryRunResult:
    """Apply the stateless checks to an encoded item, then dry-run it.

    Without a `verifier`, signatures are not checked, so that clients can try a bundle before they sign it.
    """
    checked = check_item(item, rules, verifier or _accept_any_signature)
    if isinstance(checked, SignedBundle):
        defect = find_defect(checked.bundle, rules)
        return _reject(defect) if defect else engine.dry_run(checked.bundle)
    if not isinstance(checked, Rejection):
        detail = "must be a bundle; for Ethereum transactions use seq_simulateRawBundle"
        checked = Rejection(Reason.UNKNOWN_KIND, "item.kind", detail)
    return _reject(checked)


def _accept_any_signature(public_key: bytes, message: bytes, signature: bytes) -> bool:
    return True


def dry_run_bundle(block: OpenBlock, bundle: Bundle) -> DryRunResult:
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
    # Ethereum legs could block the node for too long.
    unevaluated = tuple(rollup for rollup in bundle.rollups if rollup not in block.vms or rollup in bundle.declared_gas)
    if isinstance(admitted := coordinator.admit(0, bundle, Origin.BATCH), Rejection):
        return _reject(admitted, unevaluated)
    item, outcome = admitted
    surcharge = 0
    if outcome is None:
        participants = [
            participant for participant in item.participants.values() if participant.rollup not in unevaluated
        ]
        evaluation = block.runner.run_on(item, bundle, participants).evaluation
        for participant in participants:
            participant.record_verdict(evaluation)
        if (outcome := find_outcome(item, block.config.names)) is None:
            outcome = BundleOutcome(Status.PENDING, "")
            surcharge = item.slot_fee + item.deposit
        elif outcome is COMMIT:
            outputs = dict(enumerate(evaluation.outputs))
            outcome, surcharge = coordinator.try_commit(bundle, item.origin, item.context.height, outputs, item.growth)
    return DryRunResult(None, *outcome, item.fee + surcharge, item.get_failures(), unevaluated)


def _reject(rejection: Rejection, unevaluated: tuple[RollupId, ...] = ()) -> DryRunResult:
    return DryRunResult(rejection, Status.INADMISSIBLE, rejection.reason.value, 0, (), unevaluated)
