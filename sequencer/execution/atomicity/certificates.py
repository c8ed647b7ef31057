"""Take in what executors certify: verdicts, beats and rows. # A9 A11 A13

Signatures were checked before the block was ordered; what is asked here depends on the position:
whether anybody waits for the certificate, and whether it is new.
"""

from __future__ import annotations

from sequencer.execution.atomicity import system_state
from sequencer.execution.atomicity.pending_item import PendingItem
from sequencer.execution.atomicity.pending_record import MAX_CERTIFICATES_PER_PARTICIPANT
from sequencer.execution.atomicity.pending_table import PendingTable
from sequencer.execution.messaging.deliveries import record_outbox_root
from sequencer.state.journal import Journal
from sequencer.types.attestation import Attestation, HeartbeatAttestation, RootAttestation, VerdictAttestation
from sequencer.types.bundle import Bundle
from sequencer.types.executed import ExecutionEntry
from sequencer.types.outcome import Reason, Rejection
from sequencer.types.primitives import Height


def check_attestation(statement: Attestation, table: PendingTable, system: Journal, height: Height) -> Rejection | None:
    """Return why a certificate of the statement has no effect at this position, or None."""
    match statement:
        case VerdictAttestation():
            return _check_verdict(statement, table)
        case HeartbeatAttestation(rollup, at):
            suspension = system_state.get_suspension(system, rollup)
            if not (suspension and suspension < at < height):
                return _make_stale("height", "lifts no suspension")
        case RootAttestation(rollup, at):
            if not system_state.get_certified_height(system, rollup) < at < height:
                return _make_stale("height", "is not newer than the certified row, or not executed yet")
    return None


def _check_verdict(statement: VerdictAttestation, table: PendingTable) -> Rejection | None:
    entry = table.get_undecided(statement.bundle_id)
    place = None if entry is None else entry.participants.get(statement.rollup)
    if entry is None or entry.bundle is None or place is None:
        return _make_stale("bundle_id", "is no undecided bundle of this rollup")
    known = place.certificates.get(statement.assumption)  # its outputs were compared when it came
    # mutant: unreferenced_outputs_accepted
    if known != statement and statement.outputs and not _are_outputs_referenced(statement, entry.bundle):
        return _make_stale("outputs", "are not what legs of other rollups refer to")
    if known is not None:
        return Rejection(Reason.DUPLICATE, "item.body.statement", "is certified already under this assumption")
    if place.final_assumption is not None:
        if statement.assumption != place.final_assumption:
            return _make_stale("assumption", "is not what came true")
    elif len(place.certificates) >= MAX_CERTIFICATES_PER_PARTICIPANT:
        detail = f"{MAX_CERTIFICATES_PER_PARTICIPANT} assumptions are certified already"
        return Rejection(Reason.PENDING_FULL, "item.body.statement.assumption", detail)
    return None


def _are_outputs_referenced(statement: VerdictAttestation, bundle: Bundle) -> bool:
    """Tell whether somebody reads each output: lying executors could else have everybody keep what nobody paid for."""
    return {(leg, name) for leg, name, _ in statement.outputs} <= set(bundle.exports.get(statement.rollup, ()))


def _make_stale(field: str, detail: str) -> Rejection:
    return Rejection(Reason.STALE, f"item.body.statement.{field}", detail)


def store_verdict(statement: VerdictAttestation, table: PendingTable) -> PendingItem:
    """Keep a verdict that `check` let pass; return the bundle that it is about. # A9"""
    entry = table.items[statement.bundle_id]
    entry.participants[statement.rollup].certificates[statement.assumption] = statement
    entry.invalidate_record()
    return entry


def record_roots(statement: RootAttestation, system: Journal) -> ExecutionEntry:
    """Note that the log has certified a row, and the outbox root in it; return the row. # A11 A19"""
    record_outbox_root(system, statement.rollup, statement.height, statement.outbox_root)
    system_state.set_certified_height(system, statement.rollup, statement.height)
    return ExecutionEntry(
        statement.rollup,
        statement.resolved_height,
        statement.state_root,
        statement.receipt_root,
        statement.outbox_root,
    )
