"""Simulated committees jail the validators that are offline, and only those (K5)."""

from collections import Counter
from collections.abc import Callable
from dataclasses import replace

import pytest

from sequencer.testing.simulation.options import SIMULATION_PARAMETERS, SimulationOptions
from sequencer.testing.simulation.runner import run_seed
from sequencer.testing.simulation.runtime.scheduler import SECOND
from sequencer.testing.simulation.simulator import Simulation


def start(validators: int, jail_min_views: int, *behaviours: str) -> Simulation:
    """Start a network whose epochs have several views for each validator, without faults or operators."""
    parameters = replace(SIMULATION_PARAMETERS, idle_ms=600, epoch_ms=20_000, jail_min_views=jail_min_views)
    options = SimulationOptions(
        validators, faults=(), parameters=parameters, byzantine=bool(behaviours), behaviours=behaviours
    )
    simulation = Simulation(0, options)
    simulation.start()
    return simulation


def advance_until(simulation: Simulation, condition: Callable[[], bool], seconds: int = 200) -> None:
    for _ in range(seconds):
        if condition():
            break
        simulation.advance(SECOND)
    assert not simulation.history.violations
    assert condition()


def get_members(simulation: Simulation) -> tuple[int, ...]:
    return simulation.history.epochs[max(simulation.history.epochs)].nodes


def crash(simulation: Simulation, *nodes: int) -> None:
    for node in nodes:
        simulation.nodes[node].crash()
        simulation.network.drop_node(node)


def test_K5_two_of_seven_die_and_are_jailed_after_which_the_chain_survives_a_third_death() -> None:
    simulation = start(7, 3)
    crash(simulation, 0, 1)
    advance_until(simulation, lambda: get_members(simulation) == (2, 3, 4, 5, 6))
    crash(simulation, 2)
    height = max(simulation.history.log)
    advance_until(simulation, lambda: max(simulation.history.log) > height + 10)


@pytest.mark.parametrize("behaviour", ["false_have", "withholding_lane", "late_proposer", "field_mutator"])
def test_K5_one_byzantine_validator_makes_no_correct_one_look_offline(behaviour: str) -> None:
    simulation = start(5, 8, behaviour)
    simulation.users.start(simulation.client)
    advance_until(simulation, lambda: max(simulation.history.epochs) >= 2)
    accounts = [simulation.genesis.committee.validators[node.index].account for node in simulation.correct]
    assert not any(simulation.reference.staking.services[account].is_offline for account in accounts)


@pytest.mark.release
def test_K5_random_seeds_jail_and_unjail_without_a_violation() -> None:
    fired = Counter[str]()
    expected = {"validator_jailed", "validator_unjailed"}
    for seed in range(10, 50):  # The search starts at a seed that has had both events.
        result = run_seed(seed, SimulationOptions(epochs="always"))
        assert result.violations == ()
        fired.update(result.fired)
        if expected <= fired.keys():
            break
    assert expected <= fired.keys()


@pytest.mark.release
def test_K5_jailing_of_a_validator_that_missed_no_view_is_reported() -> None:
    simulation = start(5, 1)
    simulation.advance(5 * SECOND)
    account = simulation.genesis.committee.validators[1].account
    services = simulation.reference.staking.services
    services[account] = replace(services[account], is_jailed=True)
    simulation.staking.check_jailing(0, list(services))
    assert {violation.rule for violation in simulation.history.violations} == {"K5"}
