"""What one simulated seed consists of."""

from __future__ import annotations

import random

import pytest

from sequencer.simulation.faults.roles import draw_roles
from sequencer.simulation.options import SimulationOptions, draw_parameters

PROGRESS_MS = 10_000
"""Time for three heights after the healing. # I12"""


@pytest.mark.parametrize(
    ("validators", "powers", "expected"),
    [(2, (), 1), (4, (), 1), (5, (), 1), (7, (), 2), (10, (), 3), (4, (1, 2, 3, 4), 2), (5, (3, 1, 1, 1, 1), 2)],
)
def test_faulty_validators_are_as_many_as_power_F_allows(
    validators: int, powers: tuple[int, ...], expected: int
) -> None:
    """The weakest count, for most of them fit into F."""
    assert SimulationOptions(validators, powers).count_tolerated_faulty() == expected


@pytest.mark.parametrize("powers", [(1, 1, 1), (1, 1, 1, 1), (1, 2, 3, 4), (3, 1, 1, 1, 1), (5, 5, 5, 1), (1,) * 7])
def test_fragile_validators_are_expected_exactly_where_some_seed_has_them(powers: tuple[int, ...]) -> None:
    """Whatever the number of Byzantine ones: a fault that can hit nobody is refused, any other is not."""
    for byzantine in range(len(powers) + 1):
        casts = [draw_roles(random.Random(seed), powers, byzantine) for seed in range(100)]
        options = SimulationOptions(len(powers), powers, byzantine=byzantine)
        assert options.allows_unreliable() == any(cast.unreliable for cast in casts), byzantine


@pytest.mark.parametrize("max_faulty", [1, 2, 3, 4])
def test_I12_row_of_failed_views_leaves_time_for_three_heights(max_faulty: int) -> None:
    """One view that the faults spoilt and a row of faulty leaders, with work at hand; then three paced blocks."""
    for seed in range(50):
        parameters = draw_parameters(random.Random(seed), max_faulty)
        failed_ms = (1 + max_faulty) * 5 * parameters.max_view_timeout_ms
        assert failed_ms + 3 * parameters.pace_ms < PROGRESS_MS
