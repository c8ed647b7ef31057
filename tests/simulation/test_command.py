"""`sequencer simulate` speaks as the interface promises: one JSON object, and an exit status that means something."""

from __future__ import annotations

import argparse
import json
from pathlib import Path

import pytest

from sequencer.cli.common import ExitCode
from sequencer.cli.main import main
from sequencer.cli.simulate import add_arguments, read_options
from sequencer.simulation.mutants.catalogue import MUTANTS
from sequencer.simulation.options import SIMULATION_PARAMETERS, SimulationOptions
from sequencer.simulation.replay import Replay, write_replay
from sequencer.simulation.report import format_command

FIELDS = {
    "seeds",
    "simulated_seconds",
    "heights",
    "median_heights",
    "transactions_final",
    "bundles_committed",
    "bundles_aborted",
    "restarts",
    "evidence",
    "seeds_with_evidence",
    "cpu_seconds",
    "seeds_per_minute",
    "violations",
    "fired",
    "seeds_enabled",
    "seeds_fired",
    "ineffective",
    "trace_hash",
}


def test_simulate_json_prints_exactly_the_promised_fields(capsys: pytest.CaptureFixture[str]) -> None:
    """A run without faults keeps its promises and says so in one line."""
    status = main(["simulate", "--seeds", "3:4", "--faults", "none", "--json"])
    lines = capsys.readouterr().out.splitlines()
    result = json.loads(lines[-1])
    assert (status, len(lines), set(result), result["seeds"]) == (ExitCode.OK, 1, FIELDS, 1)
    assert result["violations"] == []
    assert result["restarts"] == 0
    assert result["transactions_final"] >= 90


def test_simulate_tells_a_broken_promise_by_status_rule_and_replay_command(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """With a planted bug the status is 1; the replay file runs to the same trace hash, and says so."""
    monkeypatch.chdir(tmp_path)
    status = main(["simulate", "--seeds", "0:1", "--planted", "fee_not_burned", "--json"])
    captured = capsys.readouterr()
    violation = json.loads(captured.out)["violations"][0]
    assert (status, violation["seed"], violation["rule"]) == (ExitCode.CHECK_FAILED, 0, "A17")
    assert "again with all faults: sequencer simulate --seeds 0:1" in captured.err
    assert "--planted fee_not_burned\n" in captured.err
    path = captured.err.splitlines()[-1].removeprefix("replay: sequencer simulate --replay ")
    status = main(["simulate", "--replay", path, "--json"])
    captured = capsys.readouterr()
    result = json.loads(captured.out)
    assert (status, result["rule"], result["is_same_trace"]) == (ExitCode.CHECK_FAILED, "A17", True)
    assert "the same run: it breaks A17" in captured.err


def test_simulate_command_that_runs_a_seed_again_gives_the_same_options_and_bug() -> None:
    """Whatever a planted bug brings, and whatever was said against it."""
    parser = argparse.ArgumentParser()
    add_arguments(parser)
    planted = SimulationOptions(5, (3, 2, 2, 1, 1), ("crash",), SIMULATION_PARAMETERS, 1, ("twins",))
    for asked in ((), ("--byzantine", "0"), ("--validators", "4"), ("--powers", "1,2,3"), ("--behaviours", "all")):
        options = read_options(parser.parse_args(asked), planted)
        command = format_command(7, options, "fee_not_burned").split()[2:]
        arguments = parser.parse_args(command)
        assert read_options(arguments, planted) == options, asked
        assert (arguments.seeds, arguments.planted) == ("7:8", "fee_not_burned")


def test_simulate_planted_runs_every_bug_with_the_options_of_its_hunt() -> None:
    """Else the seed that caught it would show nothing, by its name alone or by the command that a failure prints."""
    parser = argparse.ArgumentParser()
    add_arguments(parser)
    for bug in MUTANTS.values():
        for command in ([], format_command(0, bug.options, bug.name).split()[2:]):
            assert read_options(parser.parse_args(command), bug.options) == bug.options, bug.name


def test_simulate_planted_performs_the_play_of_a_bug_that_no_seed_shows(capsys: pytest.CaptureFixture[str]) -> None:
    """The play is the replay: it names the rule, and the status is 1."""
    status = main(["simulate", "--planted", "old_epoch_wal", "--json"])
    result = json.loads(capsys.readouterr().out)
    assert (status, result["rule"], result["play"]) == (ExitCode.CHECK_FAILED, "R1", "log_of_another_epoch")


def test_simulate_replay_that_gives_another_run_says_so(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """A file of other code, or one that was changed: the seed passes now, and its hash is another."""
    monkeypatch.chdir(tmp_path)
    options = SimulationOptions(plan=())
    write_replay(Replay(3, options, "I1", "00" * 32, "another"), tmp_path / "replay.json")
    status = main(["simulate", "--replay", "replay.json", "--json"])
    captured = capsys.readouterr()
    assert (status, json.loads(captured.out)["is_same_trace"]) == (ExitCode.OK, False)
    assert "it breaks nothing, and broke I1" in captured.err
    assert "another trace hash" in captured.err


def test_simulate_planted_refuses_a_bug_that_only_cases_over_split_rollups_show(
    capsys: pytest.CaptureFixture[str],
) -> None:
    """Its seeds would pass; the line names the command that hunts it."""
    name = next(bug.name for bug in MUTANTS.values() if bug.external)
    status = main(["simulate", "--seeds", "0:1", "--planted", name])
    assert (status, f"scripts/mutants.py --only {name}\n" in capsys.readouterr().err) == (ExitCode.ERROR, True)


@pytest.mark.parametrize(
    "arguments",
    [
        ("--seeds", "5"),
        ("--seeds", "5:5"),
        ("--seeds", "a:b"),
        ("--faults", "flood"),
        ("--validators", "1"),
        ("--planted", "nothing"),
        ("--powers", "1,,1"),
        ("--behaviours", "twins"),
        ("--tips", "supported"),
        ("--powers", "1,1,1,1", "--latency"),
        ("--byzantine", "1", "--latency"),
        ("--validators", "0", "--latency"),
        ("--seeds", "3:5", "--latency"),
        ("--byzantine", "1", "--replay", "replay.json"),
        ("--seeds", "0:1", "--planted", "old_epoch_wal"),
        ("--faults", "crash,lost_fsync", "--validators", "3"),
        ("--faults", "bit_rot", "--byzantine", "1"),
    ],
)
def test_simulate_wrong_usage_exits_2_and_names_the_option(
    arguments: tuple[str, ...], capsys: pytest.CaptureFixture[str]
) -> None:
    """What cannot run, or would be ignored, is said in one line."""
    assert main(["simulate", *arguments]) == ExitCode.ERROR
    text = capsys.readouterr().err
    assert (arguments[0].removeprefix("--") in text, text.count("\n")) == (True, 1)
