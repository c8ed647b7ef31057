"""Validity rollups release only true exports, whatever their seats and provers do (I28, I29)."""

from itertools import count, islice

import pytest

from sequencer.testing.simulation.options import SimulationOptions
from sequencer.testing.simulation.runner import run_seed
from sequencer.testing.simulation.validity.allocation import draw_validity_behaviour


@pytest.mark.release
def test_I28_I29_dishonest_seats_and_provers_break_no_invariant_under_faults_and_epoch_changes() -> None:
    """A change to the protocol changes what a seed does, so this tries seeds until each outcome has occurred."""
    missing = {"seats_slashed", "void_steps", "transfers_delivered", "deposits_burned", "sent_aggregates"}
    for seed in islice((seed for seed in count() if draw_validity_behaviour(str(seed)) == "false_yes"), 12):
        result = run_seed(seed, SimulationOptions(validity="always", epochs="always"))
        assert result.violations == ()
        if not (missing := missing - result.validity.keys()):
            break
    assert missing == set()
