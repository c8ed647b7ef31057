"""The protocol comes through situations that random runs hardly ever meet; with the rule removed it does not."""

from __future__ import annotations

import pytest

from sequencer.simulation.mutants.catalogue import MUTANTS
from sequencer.simulation.mutants.runner import run_mutant_scenario
from sequencer.simulation.scenarios import (
    PASSED,
    DirectedScenario,
    fork_above_finality,
    forwarding_deadlock,
    gap_below_tip,
    late_notarization,
    log_of_another_epoch,
    long_absence,
    lost_push,
    malformed_evidence,
    relayed_vote,
    restart_alone,
    restart_with_finalize,
    restart_with_own_batch,
    run_scenario,
    sequence_gap,
    skipped_notarization,
    skipped_view,
    store_behind_the_log,
)


@pytest.mark.parametrize(
    "play",
    [
        pytest.param(forwarding_deadlock, id="F-certificate-held-by-one-reaches-those-who-wait"),
        pytest.param(lost_push, id="L2b-batch-lost-with-a-connection-is-pushed-again-while-one-is-dead"),
        pytest.param(sequence_gap, id="A6-sequence-gap-through-two-lanes-is-closed-in-order"),
        pytest.param(gap_below_tip, id="L4-have-never-covers-a-gap-below-the-tip"),
        pytest.param(fork_above_finality, id="L4-have-of-one-batch-per-position-whatever-a-restart-forgets"),
        pytest.param(late_notarization, id="V12-finalize-is-not-derived-again-after-a-restart"),
        pytest.param(restart_with_finalize, id="F5-own-votes-are-offered-again-after-a-restart"),
        pytest.param(restart_alone, id="V11-logged-finalize-forbids-nullify-after-a-restart"),
        pytest.param(relayed_vote, id="G4-vote-counts-for-the-peer-it-came-from-only"),
        pytest.param(malformed_evidence, id="X3-evidence-that-nobody-could-read-is-not-kept"),
        pytest.param(skipped_view, id="V3-nobody-follows-a-leader-that-skips-a-view"),
        pytest.param(skipped_notarization, id="P3-who-lacks-a-nullification-asks-for-it-and-votes"),
        pytest.param(log_of_another_epoch, id="R1-records-of-another-epoch-are-ignored"),
        pytest.param(store_behind_the_log, id="D1-store-behind-the-vote-log-is-filled-again"),
        pytest.param(long_absence, id="R2-validator-that-was-away-for-long-catches-up"),
        pytest.param(restart_with_own_batch, id="L1-own-lane-goes-on-above-what-was-signed-before-a-restart"),
    ],
)
def test_directed(play: DirectedScenario) -> None:
    """The play ends well and no checker reports anything."""
    assert run_scenario(play) == PASSED


@pytest.mark.parametrize("name", [name for name, mutant in MUTANTS.items() if mutant.scenario])
def test_mutant_is_killed_by_its_scenario(name: str) -> None:
    assert run_mutant_scenario(MUTANTS[name]).status == "killed"
