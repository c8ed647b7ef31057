"""Shrinking a failing seed, and saving it as a replay file."""

from dataclasses import replace
from functools import cache
from pathlib import Path

import msgspec
import pytest

from sequencer.protocol.errors import LocalError
from sequencer.testing.simulation.checkers.history import RuleViolation
from sequencer.testing.simulation.failures.replay import RecordedRun, read_replay, write_replay
from sequencer.testing.simulation.failures.shrinker import Run, Shrinker
from sequencer.testing.simulation.faults.fault import SimulatedFault
from sequencer.testing.simulation.options import SIMULATION_PARAMETERS, SimulationOptions
from sequencer.testing.simulation.runner import run_seed
from sequencer.testing.simulation.runtime.scheduler import HEAL_US
from sequencer.testing.simulation.simulator import SeedResult

pytestmark = pytest.mark.release

PLAN = tuple(SimulatedFault("power_cut", number, number, number + 1, (number % 4,)) for number in range(20))
VIOLATION = RuleViolation("I1", 1, 0, 1, "example")


@cache
def get_clean_result() -> SeedResult:
    return replace(run_seed(3, SimulationOptions(plan=())), submissions=0)


def shrink(failure: SeedResult, options: SimulationOptions, run: Run) -> Shrinker:
    shrinker = Shrinker(failure, options, run)
    runs = []
    shrinker.search(runs.append)
    assert len(runs) < 100
    return shrinker


def test_shrinker_keeps_only_the_feature_the_behaviour_and_the_traffic_that_the_failure_needs() -> None:
    def run(seed: int, options: SimulationOptions) -> SeedResult:
        count = 40 if options.max_submissions is None else options.max_submissions
        fails = options.encrypted == "always" and "twins" in options.behaviours and count >= 7
        return replace(
            get_clean_result(), behaviours=options.behaviours, submissions=count, violations=(VIOLATION,) * fails
        )

    options = SimulationOptions(byzantine=1, behaviours=("silent_leader", "twins"), epochs="always", encrypted="always")
    found = shrink(run(3, options), options, run)
    assert found.describe() == "features: encrypted; behaviours: twins; faults: 0; submissions: 7"


@pytest.mark.parametrize("needed", [(), (7,), (0, 19), (3, 4, 11)])
def test_shrinker_keeps_exactly_the_faults_that_the_failure_needs(needed: tuple[int, ...]) -> None:
    failure = replace(get_clean_result(), faults=PLAN, violations=(VIOLATION,))

    def run(seed: int, options: SimulationOptions) -> SeedResult:
        plan = options.plan or ()
        fails = set(needed) <= {fault.number for fault in plan}
        return replace(get_clean_result(), faults=plan, violations=(VIOLATION,) if fails else ())

    found = shrink(failure, SimulationOptions(), run)
    assert {fault.number for fault in found.options.plan or ()} == set(needed)


def test_shrinker_rejects_a_smaller_plan_that_violates_a_different_rule() -> None:
    failure = replace(get_clean_result(), faults=PLAN, violations=(VIOLATION,))

    def run(seed: int, options: SimulationOptions) -> SeedResult:
        plan = options.plan or ()
        is_same = 7 in {fault.number for fault in plan}
        return replace(
            get_clean_result(), faults=plan, violations=(VIOLATION if is_same else replace(VIOLATION, rule="I12"),)
        )

    found = shrink(failure, SimulationOptions(), run)
    assert ([fault.number for fault in found.result.faults], found.result.violations) == ([7], (VIOLATION,))


def test_replay_file_round_trips(tmp_path: Path) -> None:
    options = SimulationOptions(
        5, (3, 2, 2, 1, 1), ("power_cut",), SIMULATION_PARAMETERS, byzantine=1, behaviours=("twins",), plan=PLAN
    )
    replay = RecordedRun(9, options, "I1", "ab" * 32, "abc", "fee_not_burned")
    write_replay(replay, tmp_path / "replays" / "replay.json")
    assert read_replay(tmp_path / "replays" / "replay.json") == replay


@pytest.mark.parametrize(
    ("options", "field"),
    [
        ({"validators": 1}, "validators"),
        ({"plan": [{}]}, "options.plan[0]"),
        ({"plan": [{**msgspec.structs.asdict(PLAN[0]), "start_us": "soon"}]}, "options.plan[0].start_us"),
        ({"plan": [SimulatedFault("power_cut", 0, 1, 2, (-1,))]}, "options.plan[0].nodes[0]"),
        ({"plan": [SimulatedFault("power_cut", 0, 1, 2, (4,))]}, "node 4"),
        ({"plan": [SimulatedFault("delay", 0, 1, 2, (3,), (9,))]}, "node 9"),
        ({"plan": [SimulatedFault("power_cut", 0, 2, 1, (3,))]}, "end_us"),
        ({"plan": [SimulatedFault("power_cut", 0, 1, HEAL_US, (3,))]}, "end_us"),
        ({"plan": [SimulatedFault("duplicate", 0, 1, 2, (3,))]}, "targets"),
        ({"plan": [SimulatedFault("power_cut_at_step", 0, 1, 2, (3,))]}, "crash_point"),
        ({"behaviours": ["unknown"]}, "behaviours"),
        ({"speed": 9}, "speed"),
    ],
)
def test_invalid_replay_file_is_rejected_naming_the_field(
    options: dict[str, object], field: str, tmp_path: Path
) -> None:
    path = tmp_path / "replay.json"
    path.write_bytes(msgspec.json.encode({"seed": 0, "options": options, "rule": "", "trace_hash": "", "commit": ""}))
    with pytest.raises(LocalError) as raised:
        read_replay(path)
    assert field in str(raised.value).removeprefix(str(path))


@pytest.mark.parametrize("content", [b"", b"[]", b'{"rule": "\xff"}'])
def test_malformed_replay_file_is_rejected(content: bytes, tmp_path: Path) -> None:
    path = tmp_path / "replay.json"
    path.write_bytes(content)
    with pytest.raises(LocalError):
        read_replay(path)
