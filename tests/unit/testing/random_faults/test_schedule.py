"""Tests of the fault schedule of `sequencer chaos`."""

import itertools
from collections import Counter
from dataclasses import replace

import pytest

from sequencer.cli.main import main
from sequencer.cli.testing.chaos import CHAOS_ROLLUPS, MIN_MINUTES
from sequencer.node.genesis.rollups import EVM_ROLLUPS
from sequencer.testing.chaos import runner
from sequencer.testing.chaos.runner import ChaosNetwork
from sequencer.testing.devnet.upgrades import STAGES
from sequencer.testing.random_faults.episodes import ScheduledFault, list_steps
from sequencer.testing.random_faults.fault_list import format_steps, read_lists
from sequencer.testing.random_faults.outages import OUTAGES
from sequencer.testing.random_faults.runner import DEVNET_VERBS
from sequencer.testing.random_faults.schedule import (
    BACKPRESSURE,
    BEHAVIOURS,
    CHANGES,
    CHANGES_WITH_PROCEDURES,
    DEGRADATIONS,
    DISRUPTIONS,
    LEAD_SECONDS,
    OVERLOADS,
    PROCEDURES,
    PROVIDER_FAULTS,
    UPGRADE_KILLS,
    VIRTUAL_DISRUPTIONS,
    draw_schedule,
)
from sequencer.testing.random_faults.targets import FaultTargets
from tests.support.chaos import describe_chaos

ROLLUPS = "alpha,g:geth:executors=3,o:evm:executors=1:security=optimistic"
ROLLUPS_WITH_EVM = f"{CHAOS_ROLLUPS},{EVM_ROLLUPS}"
NETWORK = describe_chaos(4, ROLLUPS)
WITH_L1 = describe_chaos(4, ROLLUPS, has_l1=True)
CHAOS_FAULTS = {*DISRUPTIONS, *DEGRADATIONS, "rpc_loss", "rollup_outage", "quorum_outage"}
SHOP = FaultTargets(
    validators=("val0", "val1", "val2", "val3"),
    executors=("g-0", "g-1", "g-2"),
    executors_by_rollup=(("g-0", "g-1", "g-2"),),
    timeout_seconds=30,
    is_virtual=True,
)


def test_schedule_depends_only_on_the_seed() -> None:
    assert draw_schedule(1, 900, NETWORK) == draw_schedule(1, 900, NETWORK)
    assert draw_schedule(1, 900, NETWORK) not in (draw_schedule(2, 900, NETWORK), draw_schedule(-1, 900, NETWORK))


def test_longer_schedule_begins_with_the_ordinary_faults_of_the_shorter_one() -> None:
    def list_ordinary(seconds):
        last_faults = (episode.faults[-1] for episode in draw_schedule(1, seconds, NETWORK))
        return [fault for fault in last_faults if fault.kind not in OUTAGES]

    short = list_ordinary(120)
    assert list_ordinary(900)[: len(short)] == short


def test_run_of_forty_seconds_often_has_each_outage_and_lost_answers():
    schedules = [draw_schedule(seed, 40, SHOP) for seed in range(100)]
    counts = Counter(
        kind for each in schedules for kind in {fault.kind for episode in each for fault in episode.faults}
    )
    assert min(counts["rollup_outage"], counts["rpc_loss"]) >= 40
    assert min(counts["quorum_outage"], counts["expiring_outage"]) >= 15


def test_answers_are_lost_for_a_while_before_a_lone_validator_stops():
    steps = list_steps(draw_schedule(0, 900, FaultTargets(validators=("val0",))))
    pauses = {
        round(later.seconds - step.seconds) for step, later in itertools.pairwise(steps) if step.kind == "rpc_loss"
    }
    assert pauses == {3}


def test_outages_stop_a_majority_or_a_quorum_for_longer_than_clients_wait():
    outages = {episode.faults[0].kind: episode for episode in draw_schedule(0, 7_200, SHOP)}
    for kind, min_seconds in (("rollup_outage", 30), ("quorum_outage", 60), ("expiring_outage", 600)):
        assert (len(outages[kind].faults[0].steps), outages[kind].seconds > min_seconds) == (2, True)


@pytest.mark.parametrize("seconds", [9, 40, 100])
def test_outage_never_lengthens_a_run_on_real_processes(seconds):
    for seed in range(50):
        steps = list_steps(draw_schedule(seed, seconds, replace(SHOP, is_virtual=False)))
        assert 0 < steps[-1].seconds <= seconds + LEAD_SECONDS


@pytest.mark.parametrize("seed", range(5))
def test_fifteen_minutes_have_at_least_100_faults_of_every_kind_together(seed: int) -> None:
    kinds = [fault.kind for episode in draw_schedule(seed, 900, NETWORK) for fault in episode.faults]
    assert len(kinds) >= 100
    assert set(kinds) == {*CHAOS_FAULTS, *CHANGES}
    assert len(set(kinds)) >= 14


def test_nine_minutes_in_virtual_time_have_every_kind_of_fault_and_every_procedure() -> None:
    network = describe_chaos(4, ROLLUPS_WITH_EVM, is_virtual=True)
    expected = {*CHAOS_FAULTS, *VIRTUAL_DISRUPTIONS, BACKPRESSURE, *CHANGES_WITH_PROCEDURES, *PROCEDURES}
    for seed in range(40):
        kinds = {fault.kind for episode in draw_schedule(seed, 540, network) for fault in episode.faults}
        assert kinds == {*expected, *OVERLOADS} - {"kill_client"}


def test_schedule_with_an_l1_also_has_every_provider_fault() -> None:
    assert {fault.kind for episode in draw_schedule(0, 600, WITH_L1) for fault in episode.faults} > set(PROVIDER_FAULTS)


@pytest.mark.parametrize("seed", range(5))
@pytest.mark.parametrize("network", [WITH_L1, describe_chaos(4, ROLLUPS_WITH_EVM, is_virtual=True)])
def test_four_validators_stay_staked_and_at_most_one_is_byzantine(seed: int, network: FaultTargets) -> None:
    staked: set[object] = {"val0", "val1", "val2", "val3"}
    for episode in draw_schedule(seed, 1_800, network):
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
    assert all(draw_schedule(seed, 60 * MIN_MINUTES, NETWORK) for seed in range(100))


@pytest.mark.parametrize("network", [WITH_L1, describe_chaos(4, ROLLUPS, has_upgrades=True, is_virtual=True)])
def test_drawn_steps_are_read_back_from_their_text(network, tmp_path):
    steps = list_steps(draw_schedule(0, 3_600, network))
    (tmp_path / "faults.txt").write_text(format_steps(steps))
    assert read_lists(tmp_path / "faults.txt") == [steps]
    assert {step.call.verb for step in steps} <= {*DEVNET_VERBS, "misbehave", "burst", "heal"}


def test_every_episode_of_a_plain_devnet_has_a_fault_and_none_changes_its_committee():
    episodes = draw_schedule(0, 900, FaultTargets(validators=("val0", "val1", "val2", "val3")))
    assert all(episode.faults for episode in episodes)
    absent = {"kill_executor", "kill_client", "kill_full_node", "pause_executor", "rollup_outage"}
    assert {fault.kind for episode in episodes for fault in episode.faults} - {
        "",
        "expiring_outage",
    } == CHAOS_FAULTS - absent


def test_users_programs_get_only_the_faults_that_can_reach_them():
    programs = ("val2", "val3")
    for fault in list_faults(FaultTargets(validators=("val0", "val1", *programs), programs=programs)):
        call = fault.steps[0]
        if call.verb == "partition":
            assert set(programs) <= set(call.arguments[1])
        elif call.verb not in ("kill", "pause", "restart"):
            assert call.arguments[0] not in programs


def list_faults(network: FaultTargets) -> list[ScheduledFault]:
    return [fault for episode in draw_schedule(0, 7_200, network) for fault in episode.faults]


def test_upgrades_occur_only_on_request_and_kill_every_role_at_every_stage() -> None:
    assert "upgrade" not in {fault.kind for fault in list_faults(NETWORK)}
    network = describe_chaos(4, ROLLUPS, has_upgrades=True, is_virtual=True)
    episodes = draw_schedule(0, 14_400, network)
    upgrades = [episode.faults for episode in episodes if episode.faults[0].kind == "upgrade"]
    drawn = {(upgrade.steps[-1].arguments[0], kill.kind) for upgrade, kill in upgrades}
    assert drawn == set(itertools.product(STAGES, UPGRADE_KILLS))
    kinds = {fault.kind for fault in list_faults(network)}
    assert kinds == {"upgrade", *CHAOS_FAULTS, *VIRTUAL_DISRUPTIONS, *OVERLOADS, *CHANGES}
    assert str(ChaosNetwork(4, ROLLUPS, has_upgrades=True, is_virtual=True)).endswith(" --upgrades --time virtual")


def test_every_executor_is_killed_but_only_those_with_geth_lose_it() -> None:
    for kind, nodes in (("kill_executor", {"g-0", "g-1", "g-2", "o-0"}), ("kill_client", {"g-0", "g-1", "g-2"})):
        assert {fault.steps[0].arguments[0] for fault in list_faults(NETWORK) if fault.kind == kind} == nodes


def test_executors_pause_before_all_validators_are_killed() -> None:
    episodes = [episode for episode in draw_schedule(0, 900, NETWORK) if episode.faults[-1].kind == "kill_all"]
    pauses = {(str(episode.faults[-2]), episode.faults[-2].lead_seconds > 0) for episode in episodes}
    assert pauses == {("pause('g-0'); pause('g-1'); pause('g-2'); pause('o-0')", True)}


def test_single_validator_without_executors_gets_only_the_faults_that_it_can_have() -> None:
    kinds = {fault.kind for fault in list_faults(describe_chaos(1, "alpha"))}
    assert kinds.isdisjoint({*BEHAVIOURS, "long_outage", "kill_executor", "kill_client", "partition_one"})


def test_seven_validators_lose_their_quorum_with_three_kills_and_are_joined_by_an_eighth() -> None:
    faults = list_faults(describe_chaos(7, "alpha"))
    assert {len(fault.steps) for fault in faults if fault.kind == "kill_quorum"} == {3}
    assert next(fault for fault in faults if fault.kind == "join").steps[0].arguments == ("val7",)


@pytest.mark.parametrize(("option", "value"), [("--validators", "0"), ("--rollups", "a:geth")])
def test_invalid_network_is_a_usage_error(option: str, value: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["chaos", option, value]) == 2
    assert option in capsys.readouterr().err


@pytest.mark.parametrize(
    ("options", "rollups"),
    [
        ("", CHAOS_ROLLUPS),
        ("--evm", ROLLUPS_WITH_EVM),
        ("--evm --rollups alpha", f"alpha,{EVM_ROLLUPS}"),
    ],
)
def test_network_has_evm_chains_only_with_the_option_and_its_printed_options_repeat_it(
    options: str, rollups: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    networks: list[ChaosNetwork] = []

    def record_network(seed: int, _minutes: float, network: ChaosNetwork, *_: object) -> runner.ChaosResult:
        networks.append(network)
        return runner.ChaosResult(seed)

    monkeypatch.setattr(runner, "run_chaos", record_network)
    assert main(["chaos", *options.split()]) == 0
    assert main(["chaos", *str(networks[0]).split()]) == 0
    assert networks == [ChaosNetwork(4, rollups)] * 2
