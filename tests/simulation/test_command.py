"""Output, exit codes and option handling of `sequencer simulate`."""

import json
import re
from dataclasses import fields
from pathlib import Path

import pytest

from sequencer.cli.common import ExitCode
from sequencer.cli.main import main
from sequencer.cli.testing.simulate import NetworkFlags
from sequencer.testing.simulation.failures.replay import RecordedRun, write_replay
from sequencer.testing.simulation.features import FEATURES
from sequencer.testing.simulation.mutants.catalogue import MUTANTS
from sequencer.testing.simulation.options import SIMULATION_PARAMETERS, SimulationOptions
from sequencer.testing.simulation.report import format_command
from tests.support.cli import parse_arguments
from tests.support.repository import ROOT
from tests.support.tools import needs_engine

FIELDS = {
    "seeds",
    "simulated_seconds",
    "heights",
    "median_heights",
    "epoch_changes",
    "external",
    "encrypted",
    "evm",
    "optimistic",
    "validity",
    "transactions_final",
    "verdicts",
    "early_verdicts",
    "bundles_committed",
    "bundles_aborted",
    "restarts",
    "evidence",
    "seeds_with_evidence",
    "cpu_seconds",
    "seeds_per_minute",
    "violations",
    "fired",
    "behaviour_actions",
    "seeds_enabled",
    "seeds_fired",
    "ineffective",
    "unreached_pairs",
    "unreached_refusals",
    "trace_hash",
}


def read_options(arguments: list[str], defaults: SimulationOptions | None) -> SimulationOptions:
    parameters = parse_arguments(arguments)
    return NetworkFlags(*(parameters[field.name] for field in fields(NetworkFlags))).to_options(defaults)


@pytest.mark.release
def test_passing_run_prints_one_json_object_with_stable_fields(capsys: pytest.CaptureFixture[str]) -> None:
    status = main(["simulate", "--evm", "--features", "external=never", "--seeds", "3:4", "--faults", "none", "--json"])
    lines = capsys.readouterr().out.splitlines()
    result = json.loads(lines[-1])
    assert (status, len(lines), set(result), result["seeds"]) == (ExitCode.OK, 1, FIELDS, 1)
    assert result["violations"] == []
    assert result["restarts"] == 0
    assert result["transactions_final"] >= 90


def test_violation_exits_1_and_prints_a_replay_command_that_reproduces_it(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.chdir(tmp_path)
    status = main(["simulate", "--seeds", "0:3", "--mutant", "fee_not_burned", "--json"])
    captured = capsys.readouterr()
    violation = json.loads(captured.out)["violations"][-1]
    assert (status, violation["seed"], violation["rule"]) == (ExitCode.CHECK_FAILED, 0, "A17")
    assert "sequencer simulate --seeds 0:1" in captured.err
    assert "--mutant fee_not_burned\n" in captured.err
    path = captured.err.splitlines()[-2].partition("sequencer simulate --replay ")[2]
    kept = {each.name for each in Path(path).parent.iterdir()}
    assert kept == {"replay.json", "report.html", "shrunk.json", "shrunk.html"}
    status = main(["simulate", "--replay", path, "--json"])
    captured = capsys.readouterr()
    result = json.loads(captured.out)
    assert (status, result["rule"], result["is_same_trace"]) == (ExitCode.CHECK_FAILED, "A17", True)
    assert result["expected_rule"] == "A17"


@pytest.mark.parametrize("overrides", ["", "--byzantine 0", "--validators 4", "--powers 1,2,3", "--behaviours all"])
def test_printed_command_reproduces_overridden_mutant_options(overrides: str) -> None:
    defaults = SimulationOptions(5, (3, 2, 2, 1, 1), ("power_cut",), SIMULATION_PARAMETERS, 1, ("twins",))
    options = read_options(["simulate", *overrides.split()], defaults)
    command = format_command(7, options, "fee_not_burned").split()[1:]
    assert read_options(command, defaults) == options
    parameters = parse_arguments(command)
    assert (parameters["seeds"], parameters["mutant"]) == ("7:8", "fee_not_burned")


@needs_engine
@pytest.mark.parametrize(
    ("flags", "count"), [("", 1), ("--byzantine 0", 0), ("--faults all", 0), ("--validators 3", 0)]
)
def test_campaign_has_a_byzantine_validator_unless_it_chooses_faults_or_tolerates_none(flags: str, count: int) -> None:
    options = read_options(["simulate", "--evm", *flags.split()], None)
    assert options.byzantine == count
    assert read_options(format_command(7, options).split()[1:], None) == options


@needs_engine
def test_default_seeds_with_evm_have_every_feature() -> None:
    options = read_options(["simulate", "--evm"], None)
    assert {feature for seed in range(20) for feature in options.list_features(seed)} == set(FEATURES)


def test_default_seeds_have_every_feature_that_needs_no_engine() -> None:
    options = read_options(["simulate"], None)
    portable = {name for name, feature in FEATURES.items() if not feature.is_native}
    assert {feature for seed in range(20) for feature in options.list_features(seed)} == portable


def test_named_features_are_forced_on_or_off_and_the_others_are_drawn() -> None:
    options = read_options(["simulate", "--features", "l1,encrypted=always,client=never"], None)
    assert (options.l1, options.encrypted, options.client, options.external) == ("always", "always", "never", "mixed")


def test_unknown_feature_is_rejected_with_the_names_of_all_features(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["simulate", "--features", "light-client"]) == ExitCode.ERROR
    assert ", ".join(FEATURES) in capsys.readouterr().err


def test_specification_lists_every_feature() -> None:
    document = (ROOT / "specs/node/simulator.md").read_text()
    table = document.partition("| Feature |")[2].partition("\n\n")[0]
    assert re.findall(r"^\| `(\w+)`", table, flags=re.MULTILINE) == list(FEATURES)


@pytest.mark.parametrize(
    ("flags", "has_evm"),
    [
        ("", False),
        ("--features geth=never,l1", False),
        ("--faults none", False),
        ("--evm", True),
        ("--evm --features evm=never", True),
        ("--evm --faults none", True),
        ("--features geth", True),
        ("--features validity=mixed", True),
    ],
)
def test_printed_command_has_the_evm_option_if_the_options_imply_it(
    flags: str, has_evm: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    engine_users: list[str] = []
    monkeypatch.setattr("sequencer.protocol.native.require_engine", engine_users.append)
    options = read_options(["simulate", *flags.split()], None)
    command = format_command(7, options).split()[1:]
    assert read_options(command, None) == options
    assert options.hostile_registrant == ("mixed" if has_evm else "never")
    assert ("--evm" in command, bool(engine_users)) == (has_evm, has_evm)


@needs_engine
def test_every_mutant_runs_with_its_catalogue_options() -> None:
    for mutant in MUTANTS.values():
        for command in (["simulate"], format_command(0, mutant.options, mutant.name).split()[1:]):
            assert read_options(command, mutant.options) == mutant.options, mutant.name


def test_scenario_only_mutant_runs_its_scenario_and_exits_1(capsys: pytest.CaptureFixture[str]) -> None:
    status = main(["simulate", "--mutant", "old_epoch_wal", "--json"])
    result = json.loads(capsys.readouterr().out)
    assert (status, result["rule"], result["scenario"]) == (ExitCode.CHECK_FAILED, "D1", "log_of_another_epoch")


def test_replay_reports_a_run_that_differs_from_the_recording(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.chdir(tmp_path)
    options = SimulationOptions(plan=())
    write_replay(RecordedRun(3, options, "I1", "00" * 32, "another"), tmp_path / "replay.json")
    status = main(["simulate", "--replay", "replay.json", "--json"])
    captured = capsys.readouterr()
    result = json.loads(captured.out)
    assert (status, result["is_same_trace"], result["rule"], result["expected_rule"]) == (
        ExitCode.OK,
        False,
        None,
        "I1",
    )
    assert "00" * 32 in captured.err


def test_external_rollup_mutant_is_rejected_with_the_command_that_runs_it(
    capsys: pytest.CaptureFixture[str],
) -> None:
    name = next(mutant.name for mutant in MUTANTS.values() if mutant.log_features is not None)
    status = main(["simulate", "--seeds", "0:1", "--mutant", name])
    assert (status, f"scripts/mutants.py --only {name}\n" in capsys.readouterr().err) == (ExitCode.ERROR, True)


def test_mutant_that_only_vectors_catch_is_rejected_with_the_command_that_runs_it(
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert main(["simulate", "--mutant", "pace_ignored"]) == ExitCode.ERROR
    assert "tests/simulation/test_mutants.py -k pace_ignored\n" in capsys.readouterr().err


@pytest.mark.parametrize(
    "arguments",
    [
        ("--seeds", "5"),
        ("--seeds", "5:5"),
        ("--seeds", "a:b"),
        ("--faults", "flood"),
        ("--validators", "1"),
        ("--mutant", "nothing"),
        ("--powers", "1,,1"),
        ("--behaviours", "twins"),
        ("--delay-ms", "20"),
        ("--powers", "1,1,1,1", "--latency"),
        ("--byzantine", "1", "--latency"),
        ("--validators", "0", "--latency"),
        ("--seeds", "3:5", "--latency"),
        ("--byzantine", "1", "--replay", "replay.json"),
        ("--seeds", "0:1", "--mutant", "old_epoch_wal"),
        ("--evm", "--latency"),
        ("--evm", "--mutant", "fee_not_burned"),
        ("--features", "evm", "--replay", "replay.json"),
        ("--features", "evm=never,geth"),
        ("--features", "l1=sometimes"),
        ("--features", "l1="),
        ("--features", "l1,l1=never"),
        ("--features", "l1", "--latency"),
        ("--features", "unreliable", "--faults", "none"),
        ("--faults", "power_cut,lost_fsync", "--validators", "3"),
        ("--faults", "bit_rot", "--byzantine", "1"),
    ],
)
def test_invalid_or_unused_option_exits_2_and_is_named(
    arguments: tuple[str, ...], capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["simulate", *arguments]) == ExitCode.ERROR
    (line,) = capsys.readouterr().err.splitlines()
    assert arguments[0].removeprefix("--") in line
