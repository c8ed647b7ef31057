"""Predict a bundle's outcome without applying it. This backs the RPC method `seq_simulateBundle`.

A dry run treats the bundle as the only item of the next block and ignores the effects of pending items. The real
outcome can differ, because other items may be ordered first (A5, A8).

Pending items are log entries that have not yet committed or aborted.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Protocol

from sequencer.execution.atomicity.admission import AdmissionChecks
from sequencer.execution.atomicity.key_fee import compute_deposit
from sequencer.execution.atomicity.outcome import ExecutionConfig, find_outcome
from sequencer.execution.atomicity.runner import BundleRunner
from sequencer.execution.atomicity.state_growth import check_growth, compute_state_fee
from sequencer.execution.atomicity.state_quota import sum_growth
from sequencer.execution.atomicity.system import system_state
from sequencer.protocol.chain.genesis import ItemRules
from sequencer.protocol.crypto.signatures import Verifier
from sequencer.protocol.items import fees
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.item import SignedBundle, check_item
from sequencer.protocol.items.outcome import Reason, Rejection, Status
from sequencer.protocol.primitives import RollupId
from sequencer.protocol.state.journal import Journal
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
        return engine.dry_run(checked.bundle)
    if not isinstance(checked, Rejection):
        detail = "must be a bundle; for Ethereum transactions use seq_simulateRawBundle"
        checked = Rejection(Reason.UNKNOWN_KIND, "item.kind", detail)
    return DryRunResult(checked, Status.INADMISSIBLE, checked.reason.value, 0, ())


def _accept_any_signature(public_key: bytes, message: bytes, signature: bytes) -> bool:
    return True


def dry_run_bundle(
    bundle: Bundle, config: ExecutionConfig, admission: AdmissionChecks, runner: BundleRunner, system: Journal
) -> DryRunResult:
    """Apply the stateful checks, run the legs of all locally executed rollups and revert them."""
    parameters = config.parameters
    unevaluated = tuple(rollup for rollup in bundle.rollups if not runner.can_dry_run(bundle, rollup))
    max_fee = fees.compute_max_fee(bundle, parameters)
    item = admission.check_bundle(0, bundle, max_fee)
    if isinstance(item, Rejection):
        return DryRunResult(item, Status.INADMISSIBLE, item.reason.value, 0, (), unevaluated)
    outcome = admission.find_early_abort(item, bundle, max_fee)
    if outcome is None:
        runner.run_local(item, bundle).revert()
        outcome = find_outcome(item, config.names)
    if outcome is None:
        return DryRunResult(None, Status.PENDING, "", max_fee + compute_deposit(item, config), (), unevaluated)
    if outcome.pays_full_fee:
        fee = fees.compute_fee(bundle, parameters)
    else:
        fee = fees.compute_inclusion_fee(bundle, parameters)
    if outcome.status is Status.COMMIT:
        checkpoint = system.checkpoint()
        system_state.consume_sequence(system, bundle)  # A new nonce key takes up room as well.
        abort = check_growth(system, bundle, item.growth, fee, config)
        system.revert(checkpoint)
        outcome, fee = abort or outcome, fee + (0 if abort else compute_state_fee(sum_growth(item.growth), parameters))
    return DryRunResult(None, outcome.status, outcome.reason, fee, item.get_failures(), unevaluated)
