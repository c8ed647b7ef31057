"""The faulty validators and protocol parameters that the simulator draws for a seed."""

import random

import pytest

from sequencer.testing.simulation.faults.roles import draw_roles
from sequencer.testing.simulation.options import SimulationOptions, draw_parameters


@pytest.mark.parametrize("powers", [(1,) * 4, (1,) * 6, (1,) * 10, (1, 2, 3, 4), (5, 1, 1, 1)])
@pytest.mark.parametrize("byzantine", [0, 1])
def test_byzantine_and_unreliable_validators_are_disjoint_and_within_the_tolerated_power(
    powers: tuple[int, ...], byzantine: int
) -> None:
    tolerated_power = (sum(powers) - 1) // 3
    for seed in range(50):
        roles = draw_roles(random.Random(seed), powers, byzantine)
        assert len(roles.byzantine) == byzantine
        assert not roles.byzantine & roles.unreliable
        assert sum(powers[index] for index in roles.byzantine | roles.unreliable) <= tolerated_power


def test_no_validator_is_unreliable_when_byzantine_power_exceeds_the_tolerance() -> None:
    roles = draw_roles(random.Random(1), (1, 1, 1, 1), 2)
    assert (len(roles.byzantine), roles.unreliable) == (2, frozenset())


PROGRESS_MS = 10_000
"""The time within which three blocks must be finalized after the faults end (I12)."""


@pytest.mark.parametrize(
    ("validators", "powers", "expected"),
    [(2, (), 1), (4, (), 1), (5, (), 1), (7, (), 2), (10, (), 3), (4, (1, 2, 3, 4), 2), (5, (3, 1, 1, 1, 1), 2)],
)
def test_tolerated_faulty_count_fills_the_budget_with_the_smallest_powers(
    validators: int, powers: tuple[int, ...], expected: int
) -> None:
    assert SimulationOptions(validators, powers).count_tolerated_faulty() == expected


@pytest.mark.parametrize("powers", [(1, 1, 1), (1, 1, 1, 1), (1, 2, 3, 4), (3, 1, 1, 1, 1), (5, 5, 5, 1), (1,) * 7])
def test_allows_unreliable_is_true_exactly_when_some_seed_draws_such_a_validator(powers: tuple[int, ...]) -> None:
    for byzantine in range(len(powers) + 1):
        draws = [draw_roles(random.Random(seed), powers, byzantine) for seed in range(100)]
        options = SimulationOptions(len(powers), powers, byzantine=byzantine)
        assert options.allows_unreliable() == any(roles.unreliable for roles in draws), byzantine


@pytest.mark.parametrize("max_faulty", [1, 2, 3, 4])
def test_I12_drawn_timeouts_allow_three_blocks_after_consecutive_failed_views(max_faulty: int) -> None:
    """In the worst case, the last fault spoils one view and all faulty validators lead the following ones."""
    for seed in range(50):
        parameters = draw_parameters(random.Random(seed), max_faulty)
        failed_ms = (1 + max_faulty) * 5 * parameters.max_view_timeout_ms
        assert failed_ms + 3 * parameters.pace_ms < PROGRESS_MS
