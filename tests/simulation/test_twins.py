"""Twins scenarios, in which two replicas share a key, violate agreement only above the tolerated voting power."""

import random

import pytest

from scripts.twins.scenarios import (
    BOTH,
    FIRST_TWIN,
    SECOND_TWIN,
    ScenarioSpace,
    TwinsScenario,
    ViewPlan,
    canonicalize,
    enumerate_scenarios,
    make_simulation,
    run_twins,
    sample_scenarios,
)

pytestmark = pytest.mark.release

PARTITION = (FIRST_TWIN, SECOND_TWIN, SECOND_TWIN)


def test_renumbering_correct_validators_or_swapping_twins_gives_an_equivalent_scenario() -> None:
    space = ScenarioSpace(4, 1, 2)
    scenario = (ViewPlan(0, (FIRST_TWIN, SECOND_TWIN, BOTH)), ViewPlan(1, (FIRST_TWIN, FIRST_TWIN, BOTH)))
    renamed = (ViewPlan(0, (BOTH, SECOND_TWIN, FIRST_TWIN)), ViewPlan(3, (BOTH, FIRST_TWIN, FIRST_TWIN)))
    swapped = (ViewPlan(0, (SECOND_TWIN, FIRST_TWIN, BOTH)), ViewPlan(1, (SECOND_TWIN, SECOND_TWIN, BOTH)))
    other = (ViewPlan(0, (FIRST_TWIN, SECOND_TWIN, BOTH)), ViewPlan(2, (FIRST_TWIN, FIRST_TWIN, BOTH)))
    assert len({canonicalize(space, each) for each in (scenario, renamed, swapped)}) == 1
    assert canonicalize(space, other) != canonicalize(space, scenario)


def test_renumbering_byzantine_validators_gives_an_equivalent_scenario() -> None:
    space = ScenarioSpace(7, 2, 3)
    sides = (BOTH,) * 5
    scenarios = [tuple(ViewPlan(leader, sides) for leader in leaders) for leaders in ((0, 1, 0), (1, 0, 1), (0, 0, 1))]
    assert canonicalize(space, scenarios[0]) == canonicalize(space, scenarios[1]) != canonicalize(space, scenarios[2])


def test_enumeration_yields_one_scenario_per_equivalence_class() -> None:
    space = ScenarioSpace(4, 1, 1)
    scenarios = list(enumerate_scenarios(space))
    assert len(scenarios) == len(set(scenarios)) < space.scenario_count
    assert {canonicalize(space, (view,)) for view in space.view_plans} == set(scenarios)


def test_sampled_scenarios_are_distinct() -> None:
    scenarios = sample_scenarios(ScenarioSpace(4, 1, 4), random.Random(3), 50)
    assert len(set(scenarios)) == 50


def test_scenario_sets_the_leaders_of_the_first_views() -> None:
    space = ScenarioSpace(4, 1, 2)
    simulation = make_simulation(space, (ViewPlan(0, (BOTH,) * 3), ViewPlan(3, (BOTH,) * 3)), 0)
    (twin,) = simulation.roles.byzantine
    correct = [node.index for node in simulation.correct]
    committee = simulation.genesis.committee
    assert (committee.get_leader(1), committee.get_leader(2)) == (twin, correct[2])


@pytest.mark.parametrize("scenario", sample_scenarios(ScenarioSpace(4, 1, 4), random.Random(7), 3))
def test_I1_one_twinned_validator_in_four_causes_no_violation(scenario: TwinsScenario) -> None:
    assert run_twins(ScenarioSpace(4, 1, 4), scenario).violations == ()


def test_I1_two_twinned_validators_in_seven_cause_no_violation() -> None:
    (scenario,) = sample_scenarios(ScenarioSpace(7, 2, 4), random.Random(7), 1)
    assert run_twins(ScenarioSpace(7, 2, 4), scenario).violations == ()


def test_twins_that_lead_both_sides_of_a_partition_equivocate() -> None:
    assert run_twins(ScenarioSpace(4, 1, 2), (ViewPlan(0, PARTITION),) * 2).has_equivocation


def test_I1_two_twinned_validators_in_four_violate_agreement() -> None:
    result = run_twins(ScenarioSpace(4, 2, 2), (ViewPlan(0, (FIRST_TWIN, SECOND_TWIN)),) * 2)
    assert "I1" in [violation.rule for violation in result.violations]
