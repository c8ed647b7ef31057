"""List the planted bugs of execution and commitments."""

from __future__ import annotations

from sequencer.simulation.options import SimulationOptions
from tests.simulation.planted.edit import Edit
from tests.simulation.planted.plant import PlantedBug

BUGS = (
    PlantedBug(
        "bundle_partial",
        "A8",
        (Edit("state.journal:Journal.revert", "while len(self._undo) > mark:", "while len(self._undo) > mark + 1:"),),
        ("A8", "A11", "A20"),
    ),
    PlantedBug(
        "replay_accepted",
        "A6",
        (Edit("execution.system_state:check_admission", "if bundle.sequence < expected_sequence:", "if False:"),),
        ("A6",),
    ),
    PlantedBug(
        "fee_not_burned",
        "A17",
        (
            Edit(
                "execution.system_state:admit",
                "system.set(deposit_key, deposit - fee)",
                "system.set(deposit_key, deposit)",
            ),
        ),
        ("A17",),
    ),
    PlantedBug(
        "deps_ignored",
        "A16",
        (Edit("execution.outcome_window:OutcomeWindow.get_status", "self._statuses.get(bundle_id)", "Status.COMMIT"),),
        ("A16",),
    ),
    PlantedBug(
        "access_undeclared",
        "A7",
        (Edit("execution.evaluation:_run", "leg.signer, leg.declared,", "leg.signer, None,"),),
        ("A7",),
    ),
    PlantedBug(
        "commitment_without_time",
        "E2",
        (Edit("execution.commitments:make_commitment", "time_ms=header.time_ms", "time_ms=0"),),
        ("E2",),
    ),
    PlantedBug(
        "commitment_off_schedule",
        "E2",
        (Edit("replica.commitments:Commitments.on_executed", "if executed.is_scheduled and", "if"),),
        ("E2",),
    ),
    PlantedBug(
        "commitments_half_as_often",
        "E2",
        (
            Edit(
                "types.commitment:is_commitment_scheduled",
                "time_ms // interval_ms > parent_time_ms // interval_ms",
                "time_ms // (2 * interval_ms) > parent_time_ms // (2 * interval_ms)",
            ),
        ),
        ("E2",),
    ),
    PlantedBug(
        "certified_unsigned",
        "E2",
        (Edit("replica.commitments:Commitments.on_executed", "self._settled_height", "self.certified_height"),),
        ("E2",),
    ),
    PlantedBug(
        "commitments_unsigned",
        "E2",
        (
            Edit(
                "replica.commitments:Commitments._vote",
                "if self._signer is None or self._own_index is None:",
                "if True:",
            ),
        ),
        ("E2",),
    ),
    PlantedBug(
        "commitments_unverified",
        "E2",
        (Edit("replica.commitments:Commitments._assemble", "if self._verifier(", "if True or self._verifier("),),
        ("E2",),
        SimulationOptions(byzantine=1, behaviours=("forging_certifier",)),
    ),
    PlantedBug(
        "commitment_certificate_unverified",
        "E2",
        (
            Edit(
                "replica.commitments:Commitments.on_certificate",
                "certificate.verify(self._chain_id, self._committee, self._verifier)",
                "pass",
            ),
        ),
        ("E2",),
        SimulationOptions(byzantine=1, behaviours=("forging_certifier",)),
    ),
    PlantedBug(
        "no_snapshots",
        "L7",
        (Edit("replica.settling:Settling._is_snapshot_due", "return is_at_height or", "return False and"),),
        ("L7",),
    ),
)
