"""An optimistic rollup releases only true exports, whatever a majority of its seats does (I28, I29)."""

from collections.abc import Iterator
from itertools import count

import pytest

from sequencer.testing.simulation.optimistic.behaviours import draw_seat_behaviour
from sequencer.testing.simulation.options import SimulationOptions
from sequencer.testing.simulation.runner import run_seed

OPTIONS = SimulationOptions(optimistic="always")
FIRST_SEEDS = {"forged_transfers": 28, "pricing_thieves": 8}
"""Each of these seeds has reached all outcomes of its behaviour, so the search starts there."""


def list_seeds(behaviour: str) -> Iterator[int]:
    return (seed for seed in count(FIRST_SEEDS.get(behaviour, 0)) if draw_seat_behaviour(str(seed)) == behaviour)


@pytest.mark.parametrize(
    ("behaviour", "outcomes"),
    [
        ("forged_transfers", ("frauds_proven", "seats_slashed", "account_assertions", "transfers_delivered")),
        pytest.param("pricing_thieves", ("blocks_with_stopped_clock", "frauds_proven"), marks=pytest.mark.release),
        pytest.param("false_yes", ("seats_slashed", "void_steps"), marks=pytest.mark.release),
        pytest.param("silent_seats", ("account_assertions", "final_segments"), marks=pytest.mark.release),
    ],
)
def test_I28_I29_dishonest_majority_breaks_no_invariant_under_faults(behaviour: str, outcomes: tuple[str, ...]) -> None:
    """A change to the protocol changes what a seed does, so this tries seeds until each outcome has occurred."""
    missing = set(outcomes)
    for seed, _ in zip(list_seeds(behaviour), range(12), strict=False):
        result = run_seed(seed, OPTIONS)
        assert result.violations == ()
        if not (missing := missing - result.optimistic.keys()):
            break
    assert missing == set()
