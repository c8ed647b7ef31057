"""The product passes every directed scenario, and each mutant that names a scenario fails it."""

import pytest

from sequencer.testing.simulation import scenarios
from sequencer.testing.simulation.mutants.catalogue import MUTANTS
from sequencer.testing.simulation.mutants.runner import run_mutant_scenario, scenario_passes
from sequencer.testing.simulation.scenarios import DirectedScenario, run_scenario


@pytest.mark.parametrize(
    "scenario",
    [
        pytest.param(scenarios.forwarding_deadlock, id="F1-forwarding_deadlock"),
        pytest.param(scenarios.lost_push, id="L2b-lost_push"),
        pytest.param(scenarios.sequence_gap, id="A6-sequence_gap"),
        pytest.param(scenarios.gap_below_tip, id="L4-gap_below_tip"),
        pytest.param(scenarios.fork_above_finality, id="L4-fork_above_finality"),
        pytest.param(scenarios.late_notarization, id="V12-late_notarization"),
        pytest.param(scenarios.restart_with_finalize, id="F5-restart_with_finalize"),
        pytest.param(scenarios.restart_alone, id="V11-restart_alone"),
        pytest.param(scenarios.relayed_vote, id="G4-relayed_vote"),
        pytest.param(scenarios.malformed_evidence, id="X3-malformed_evidence"),
        pytest.param(scenarios.skipped_view, id="V3-skipped_view"),
        pytest.param(scenarios.skipped_notarization, id="P3-skipped_notarization"),
        pytest.param(scenarios.log_of_another_epoch, id="R1-log_of_another_epoch"),
        pytest.param(scenarios.store_behind_the_log, id="D1-store_behind_the_log"),
        pytest.param(scenarios.long_absence, id="R2-long_absence"),
        pytest.param(scenarios.state_sync_without_finality, id="R2-state_sync_without_finality"),
        pytest.param(scenarios.restart_with_own_batch, id="L1-restart_with_own_batch"),
        pytest.param(scenarios.restart_after_unordered_batch, id="E5-restart_after_unordered_batch"),
        pytest.param(scenarios.lost_shares, id="H7-lost_shares"),
        pytest.param(scenarios.silent_leader, id="T6-silent_leader"),
    ],
)
def test_scenario_completes_without_violations(scenario: DirectedScenario) -> None:
    assert scenario_passes(scenario), run_scenario(scenario)


@pytest.mark.release
@pytest.mark.parametrize("name", [name for name, mutant in MUTANTS.items() if mutant.scenario])
def test_mutant_is_killed_by_its_scenario(name: str) -> None:
    assert run_mutant_scenario(MUTANTS[name]).status == "killed"
