"""Byzantine behaviours affect correct validators, and violate invariants only above the tolerated voting power."""

import pkgutil
import random
from importlib import import_module

import pytest

from sequencer.cli.main import main
from sequencer.protocol.host.events import Event, ItemsChecked
from sequencer.protocol.host.peer_messages import decode_message, encode_message, get_stream
from sequencer.testing import byzantine
from sequencer.testing.byzantine import registry
from sequencer.testing.byzantine.behaviour import Behaviour
from sequencer.testing.simulation import byzantine as simulated_byzantine
from sequencer.testing.simulation.behaviour_registry import BEHAVIOURS, MAX_BEHAVIOURS_PER_VALIDATOR, draw_behaviours
from sequencer.testing.simulation.byzantine.node import ByzantineNode
from sequencer.testing.simulation.byzantine.twins import TwinNode
from sequencer.testing.simulation.options import SimulationOptions
from sequencer.testing.simulation.runner import CampaignResult, run_seed
from sequencer.testing.simulation.runtime.node import SimulatedNode
from sequencer.testing.simulation.runtime.scheduler import SECOND
from sequencer.testing.simulation.simulator import Simulation
from tests.unit.specs.markdown import get_section, read_document, read_tables

COLLUSION = ("equivocating_leader", "conflicting_voter")


def list_names(role: str) -> list[str]:
    return [name for name, behaviour in BEHAVIOURS.items() if behaviour.role == role]


def test_every_behaviour_is_registered() -> None:
    for package in (byzantine, simulated_byzantine):
        for module in pkgutil.iter_modules(package.__path__, f"{package.__name__}."):
            for each in vars(import_module(module.name)).values():
                if isinstance(each, type) and issubclass(each, Behaviour) and each.name != Behaviour.name:
                    assert (BEHAVIOURS | registry.BEHAVIOURS)[each.name] is each


@pytest.mark.release
@pytest.mark.parametrize("name", list_names("validator"))
def test_behaviour_of_one_validator_in_four_fires_without_a_violation(name: str) -> None:
    options = SimulationOptions(byzantine=1, behaviours=(name,))
    # A behaviour may have no opportunity in one run, for example if the censored lane has no new batches.
    for seed in (1, 2):
        result = run_seed(seed, options)
        assert result.violations == ()
        if result.fired.get(name):
            return
    pytest.fail(f"{name} never affected a correct validator")


@pytest.mark.release
def test_second_twin_gets_no_response_that_is_meant_for_the_first(monkeypatch: pytest.MonkeyPatch) -> None:
    responses: list[ItemsChecked] = []
    receivers: set[type[SimulatedNode]] = set()
    handle = SimulatedNode.handle

    def record_and_handle(node: SimulatedNode, event: Event) -> None:
        if isinstance(event, ItemsChecked):
            responses.append(event)
            receivers.add(type(node))
        handle(node, event)

    monkeypatch.setattr(SimulatedNode, "handle", record_and_handle)
    run_seed(1, SimulationOptions(byzantine=1, behaviours=("twins",), faults=()), end_us=10 * SECOND)
    assert receivers >= {ByzantineNode, TwinNode}
    assert len(set(map(id, responses))) == len(responses)


@pytest.mark.release
def test_I1_two_colluding_validators_in_four_violate_agreement() -> None:
    options = SimulationOptions(validators=4, byzantine=2, behaviours=COLLUSION)
    violated = ({violation.rule for violation in run_seed(seed, options).violations} for seed in range(6))
    assert any("I1" in rules for rules in violated)


def test_I1_two_colluding_validators_in_seven_cause_no_violation() -> None:
    result = run_seed(0, SimulationOptions(validators=7, byzantine=2, behaviours=COLLUSION))
    assert result.violations == ()
    assert all(result.fired[name] for name in COLLUSION)


@pytest.mark.release
def test_forged_messages_survive_the_wire_encoding() -> None:
    """The simulator passes objects, but a real attacker can send only messages that decode."""
    for name in BEHAVIOURS:
        simulation = Simulation(1, SimulationOptions(byzantine=1, behaviours=(name,), faults=()))
        simulation.start()
        simulation.advance(6_000_000)
        for message, _ in simulation.adversary.tracked.values():
            assert decode_message(encode_message(message), get_stream(message)) == message, name


@pytest.mark.release
def test_I15_byzantine_run_is_deterministic() -> None:
    first, second = (run_seed(5, SimulationOptions(validators=7, byzantine=2), end_us=15 * SECOND) for _ in range(2))
    assert first.behaviour_actions
    assert (first.trace_hash, first.fired) == (second.trace_hash, second.fired)


def test_validators_get_all_behaviours_only_above_the_tolerated_power() -> None:
    committee = Simulation(1, SimulationOptions()).genesis.committee
    both = draw_behaviours(random.Random(1), committee, frozenset({1, 2}), COLLUSION)
    assert both == {1: COLLUSION, 2: COLLUSION}
    for seed in range(20):
        alone = draw_behaviours(random.Random(seed), committee, frozenset({3}), ())
        assert 1 <= len(alone[3]) <= MAX_BEHAVIOURS_PER_VALIDATOR


def test_unknown_behaviour_exits_2_and_lists_the_valid_names(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["simulate", "--seeds", "0:1", "--byzantine", "1", "--behaviours", "rude_peer"]) == 2
    assert "rude_peer" in (printed := capsys.readouterr().err)
    assert "silent_leader" in printed


def test_specification_lists_every_behaviour_in_order() -> None:
    validators, executors = read_tables(get_section(read_document("specs/threats.md"), "Behaviours in the simulator"))
    assert [row[0] for row in validators] == list_names("validator")
    assert [row[0] for row in executors] == list_names("executor")


@pytest.mark.release
def test_campaign_lists_the_refusals_that_only_an_adversary_reaches_until_it_has_one() -> None:
    total = CampaignResult()
    unreached = []
    for options in (SimulationOptions(plan=()), SimulationOptions(byzantine=1, behaviours=("field_mutator",), plan=())):
        total.add(run_seed(0, options), 0)
        unreached.append(str(total.to_json()["unreached_refusals"]).count("check_parent_certified"))
    assert unreached[0] > unreached[1]
