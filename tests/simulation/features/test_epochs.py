"""Simulated committees change under faults, and the checkers notice a lost item or a wrong slashing (I20-I24)."""

from collections import Counter
from dataclasses import replace

import pytest

from sequencer.protocol.host.effects import RespondToSubmission, SubmissionResult, SubmissionStatus
from sequencer.testing.simulation.options import SimulationOptions
from sequencer.testing.simulation.runner import run_seed
from sequencer.testing.simulation.runtime.scheduler import SECOND
from sequencer.testing.simulation.simulator import Simulation

CHANGES = ("validator_joined", "validator_left", "keys_rotated", "hosts_replaced", "validator_slashed")


def list_rules(simulation: Simulation) -> list[str]:
    return [violation.rule for violation in simulation.history.violations]


@pytest.mark.release
def test_I20_I21_I24_every_kind_of_committee_change_occurs_without_a_violation() -> None:
    fired = Counter[str]()
    expected = {*CHANGES, "power_cut_at_boundary", "power_cut_all_at_boundary", "state_sync"}
    for seed in range(20):
        result = run_seed(seed, SimulationOptions(epochs="always", byzantine=1, behaviours=("conflicting_voter",)))
        assert result.violations == ()
        assert result.epoch_changes >= 3
        fired.update(result.fired)
        if expected <= fired.keys():
            break
    assert expected <= fired.keys()


@pytest.mark.release
def test_I22_accepted_transaction_is_not_resent_and_its_loss_is_reported() -> None:
    simulation = Simulation(0, SimulationOptions(epochs="always", faults=()))
    simulation.users.start(simulation.client)  # No node is running, so every submission is lost.
    simulation.advance(10 * SECOND)
    assert {obligation.rule for obligation in simulation.client.list_obligations()} == {"I13"}
    reliable = next(node for node in simulation.nodes if simulation.client.is_reliable(node.index))
    accepted = tuple(SubmissionResult(SubmissionStatus.ACCEPTED, item_id) for item_id in simulation.users.bundles)
    simulation.client.on_response(reliable, RespondToSubmission(1, accepted))
    assert {obligation.rule for obligation in simulation.client.list_obligations()} == {"I22"}


@pytest.mark.release
def test_I23_next_epoch_is_owed_until_every_node_has_entered_it() -> None:
    simulation = Simulation(0, SimulationOptions(epochs="always", faults=()))
    simulation.start()
    assert len(list(simulation.epochs.list_obligations(simulation.nodes, 1))) == len(simulation.nodes)
    simulation.advance(12 * SECOND)
    assert list(simulation.epochs.list_obligations(simulation.nodes, 1)) == []


@pytest.mark.release
@pytest.mark.parametrize(
    ("is_equivocator", "is_slashed", "rules"), [(True, True, []), (True, False, ["I24"]), (False, True, ["I24"])]
)
def test_I24_only_the_slashing_of_exactly_the_equivocators_passes(
    is_equivocator: bool, is_slashed: bool, rules: list[str]
) -> None:
    simulation = Simulation(0, SimulationOptions(epochs="always", faults=()))
    account = simulation.genesis.committee.validators[1].account
    stakes = simulation.reference.staking.stakes
    if is_equivocator:
        simulation.history.faulty.add(1)
        simulation.evidence.equivocators[account] = {0}
    stakes[account] = replace(stakes[account], is_slashed=is_slashed)
    simulation.staking.check_end()
    owed = [obligation.rule for obligation in simulation.staking.list_obligations([0])]
    assert list_rules(simulation) + owed == rules
