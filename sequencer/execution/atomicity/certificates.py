"""Stateful checks and effects of executor certificates, called by the coordinator.

Validators do not execute external rollups. Instead, a majority of a rollup's executors certify attestations:

- A verdict is YES or NO on a pending bundle. Its assumption is a hash of the earlier outcomes that it relies on (A9).
- A heartbeat lifts the rollup's suspension (A13).
- A root attestation updates the rollup's state, receipt and outbox roots (A11).

The stateless checks have already verified the signatures.

Executors are the dedicated nodes that run an external rollup.
"""

from __future__ import annotations

from sequencer.execution.atomicity.pending_item import PendingItem
from sequencer.execution.atomicity.pending_record import MAX_CERTIFICATES_PER_PARTICIPANT
from sequencer.execution.atomicity.pending_table import PendingTable
from sequencer.execution.atomicity.system import system_state
from sequencer.execution.messaging.deliveries import record_outbox_root
from sequencer.protocol.items.attestation import Attestation, HeartbeatAttestation, RootAttestation, VerdictAttestation
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.leaves import ExecutionEntry
from sequencer.protocol.items.outcome import Reason, Rejection
from sequencer.protocol.primitives import Height
from sequencer.protocol.state.journal import Journal


def check_attestation(
    attestation: Attestation, table: PendingTable, system: Journal, height: Height
) -> Rejection | None:
    """Return a rejection if the attestation would have no effect in the block at `height`."""
    match attestation:
        case VerdictAttestation():
            return _check_verdict(attestation, table)
        case HeartbeatAttestation(rollup, at):
            suspension = system_state.get_suspension(system, rollup)
            if not (suspension and suspension < at < height):
                return _make_stale("height", "must be between the rollup's suspension and the current block")
        case RootAttestation(rollup, at):
            if not system_state.get_certified_height(system, rollup) < at < height:
                return _make_stale("height", "must be between the last certified height and the current block")
    return None


def _check_verdict(attestation: VerdictAttestation, table: PendingTable) -> Rejection | None:
    item = table.get_undecided(attestation.bundle_id)
    participant = None if item is None else item.participants.get(attestation.rollup)
    if item is None or item.bundle is None or participant is None or item.needs_no_verdict:
        return _make_stale("bundle_id", "is not a bundle that waits for a verdict of this rollup")
    # An identical stored attestation has already passed the output check, so duplicates skip it.
    stored = participant.certificates.get(attestation.assumption)
    # mutant: unreferenced_outputs_accepted
    if stored != attestation and attestation.outputs and not _are_outputs_referenced(attestation, item.bundle):
        return _make_stale("outputs", "include a value that no other rollup references")
    if stored is not None:
        return Rejection(Reason.DUPLICATE, "item.body.attestation", "is already certified under this assumption")
    if participant.final_assumption is not None:
        if attestation.assumption != participant.final_assumption:
            return _make_stale("assumption", "differs from the final assumption")
    elif len(participant.certificates) >= MAX_CERTIFICATES_PER_PARTICIPANT:
        detail = f"{MAX_CERTIFICATES_PER_PARTICIPANT} assumptions are already certified"
        return Rejection(Reason.PENDING_FULL, "item.body.attestation.assumption", detail)
    return None


def _are_outputs_referenced(attestation: VerdictAttestation, bundle: Bundle) -> bool:
    """Return whether other rollups reference every output. Extra outputs would be storage that no fee covers."""
    allowed = bundle.exports.get(attestation.rollup, ())
    return {(leg, name) for leg, name, _ in attestation.outputs} <= set(allowed)


def _make_stale(field: str, detail: str) -> Rejection:
    return Rejection(Reason.STALE, f"item.body.attestation.{field}", detail)


def store_verdict(attestation: VerdictAttestation, table: PendingTable) -> PendingItem:
    """Store a verdict that passed `check_attestation` and return the pending bundle that it applies to."""
    item = table.items[attestation.bundle_id]
    item.participants[attestation.rollup].certificates[attestation.assumption] = attestation
    item.invalidate_record()
    return item


def record_roots(attestation: RootAttestation, system: Journal, is_secured: bool) -> ExecutionEntry:
    """Record the certified height and outbox root, and return the rollup's new entry for `exec_root`."""
    # mutant: secured_outbox_root_recorded
    if not is_secured:  # The certified roots of a secured rollup release nothing (W7).
        record_outbox_root(system, attestation.rollup, attestation.height, attestation.outbox_root)
    system_state.set_certified_height(system, attestation.rollup, attestation.height)
    return ExecutionEntry(
        attestation.rollup,
        attestation.resolved_height,
        attestation.state_root,
        attestation.receipt_root,
        attestation.outbox_root,
    )
