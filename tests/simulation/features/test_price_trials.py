"""The simulator's honest heavy users and its attackers at the lowest price (I31)."""

from __future__ import annotations

import random

import pytest

from sequencer.testing.simulation.price_trials import (
    ATTACKERS,
    HEAVY_USERS,
    Behaviour,
    Blocks,
    PriceTrial,
    find_unfairness,
)

pytestmark = pytest.mark.release


@pytest.mark.parametrize("behaviour", [*HEAVY_USERS, *ATTACKERS])
def test_I31_prices_are_fair_in_every_trial(behaviour: Behaviour) -> None:
    assert find_unfairness(behaviour, random.Random(0)) is None


def test_I31_attack_that_no_meter_notices_is_reported() -> None:
    def stay_below_target(trial: PriceTrial) -> Blocks:
        yield [trial.use_gas(0.1)]

    assert find_unfairness(stay_below_target, random.Random(0)) is not None
