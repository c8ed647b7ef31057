"""Tests of the fault schedule of `sequencer chaos`."""

import inspect

import pytest

from sequencer.cli.testing.chaos import MIN_MINUTES
from sequencer.testing.chaos.schedule import (
    BEHAVIOURS,
    CHANGES,
    DEGRADATIONS,
    DISRUPTIONS,
    PROVIDER_FAULTS,
    VALIDATORS,
    draw_schedule,
)
from sequencer.testing.devnet import Devnet


def test_schedule_depends_only_on_the_seed() -> None:
    assert draw_schedule(1, 900) == draw_schedule(1, 900)
    assert draw_schedule(1, 900) not in (draw_schedule(2, 900), draw_schedule(-1, 900))


def test_longer_schedule_begins_with_the_shorter_one() -> None:
    short = draw_schedule(1, 120)
    assert draw_schedule(1, 900)[: len(short)] == short


@pytest.mark.parametrize("seed", range(5))
def test_fifteen_minutes_have_at_least_100_faults_of_every_kind_together(seed: int) -> None:
    kinds = [fault.kind for episode in draw_schedule(seed, 900) for fault in episode.faults]
    assert len(kinds) >= 100
    assert set(kinds) == {*DISRUPTIONS, *DEGRADATIONS, *CHANGES}
    assert len(set(kinds)) >= 14


def test_schedule_with_an_l1_also_has_every_provider_fault() -> None:
    assert {fault.kind for episode in draw_schedule(0, 600, True) for fault in episode.faults} > set(PROVIDER_FAULTS)


@pytest.mark.parametrize("seed", range(5))
def test_four_validators_stay_staked_and_at_most_one_is_byzantine(seed: int) -> None:
    staked: set[object] = set(VALIDATORS)
    for episode in draw_schedule(seed, 1_800, True):
        assert sum(fault.kind in BEHAVIOURS for fault in episode.faults) <= 1
        for fault in episode.faults:
            arguments = set(fault.steps[0].arguments)
            if fault.kind == "join":
                assert staked.isdisjoint(arguments)
                staked |= arguments
            elif fault.kind in ("leave", "long_outage"):
                assert len(staked - arguments) == len(staked) - 1 >= 4
                staked -= arguments if fault.kind == "leave" else set()


def test_shortest_run_has_a_fault() -> None:
    assert all(draw_schedule(seed, 60 * MIN_MINUTES) for seed in range(100))


def test_every_step_is_a_call_of_the_devnet_api() -> None:
    for step in (step for episode in draw_schedule(0, 600, True) for fault in episode.faults for step in fault.steps):
        inspect.signature(getattr(Devnet, step.verb)).bind(None, *step.arguments)
