"""`sequencer conformance` runs the cases that it can on a machine that has not compiled the EVM engine."""

import json
import re
import subprocess
import sys
from pathlib import Path

import pytest

from sequencer.node.extensions.cargo import NO_BUILD_VARIABLE


@pytest.fixture(autouse=True)
def _no_engine_and_no_cargo(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Allow a build but hide the compiler, so that a command that tries to compile exits with 2."""
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.delenv(NO_BUILD_VARIABLE, raising=False)


def run_conformance(*arguments: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "sequencer", "conformance", *arguments]
    return subprocess.run(command, capture_output=True, text=True, check=False)


def test_run_passes_the_other_cases_and_says_how_to_run_those_that_need_the_engine() -> None:
    result = run_conformance("--handler", "evm_forks")
    assert result.returncode == 0, result.stderr
    totals = r"[1-9]\d* passed, 0 failed, (\d+) skipped"
    advice = r"Run `sequencer build` to include the \1 skipped for lack of the EVM engine"
    assert re.fullmatch(rf"{totals}\. {advice}\.", result.stdout.splitlines()[-1])


def test_required_case_that_needs_the_engine_fails() -> None:
    result = run_conformance("--handler", "evm_forks", "--require", "development")
    assert (result.returncode, "run `sequencer build`" in result.stdout) == (1, True)


def test_random_case_that_needs_the_engine_counts_as_one_of_the_requested_cases() -> None:
    handlers = ("--handler", "thresholds", "--handler", "execution_wrappers")
    result = run_conformance("--random", "4", "--seed", "1", "--json", *handlers)
    report = json.loads(result.stdout)
    assert (result.returncode, report["passed"] + report["skipped"]) == (0, 4)
    assert report["missing_engine"] == report["handlers"]["execution_wrappers"]["skipped"] > 0


def test_selection_of_only_cases_that_need_the_engine_is_an_error_and_leaves_no_passing_report(tmp_path: Path) -> None:
    junit = tmp_path / "junit.xml"
    result = run_conformance("--handler", "evm_execution", "--json", "--junit", str(junit))
    assert (result.returncode, json.loads(result.stdout)["error"]) == (2, "missing_engine")
    assert junit.read_text() == ""
