"""Mechanical mutants change what their names say, and the vectors catch them."""

import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from scripts.mutation.areas import AREAS, CRITICAL_MODULES, list_modules, read_equivalent
from scripts.mutation.operators import HOOKS_NAME, Hooks, compile_mutants, list_mutants
from scripts.mutation.runner import PACKAGE
from sequencer.protocol.errors import LocalError
from tests.support.repository import ROOT
from tests.support.tools import needs_engine

SOURCE = """
def rule(value):
    if not 0 <= value < 9 or value == 7:
        return None
    value += 1
    return min(value, 5)
"""
CORE = ("protocol", "ordering", "execution", "vm", "replica")
CRITICAL_HANDLERS = (
    *("signing_permissions", "finalized_chain", "vote_steps", "proposal_steps", "epoch_steps", "certificate_steps"),
    *("execution_external", "execution_certificates", "execution_timeouts", "execution_blocking", "execution_legs"),
    *("execution_failure_order", "execution_embedded", "execution_wrappers", "block_queries", "timer_steps"),
    "execution_early_verdicts",
)
"""These suffice for the voting and commit rules. Most of the time would go to running the others without a mutant."""


def run_mutation(*arguments: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "scripts.mutation", *arguments]
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)


def test_each_mutant_changes_only_the_results_that_depend_on_its_condition() -> None:
    numbers = {mutant: number for number, mutant in enumerate(list_mutants("rule.py", SOURCE))}

    def run(number: int) -> set[tuple[int, object]]:
        scope: dict[str, Any] = {HOOKS_NAME: Hooks(number.__eq__)}
        exec(compile_mutants("rule.py", SOURCE, "rule.py", numbers), scope)
        return {(value, scope["rule"](value)) for value in (-1, 0, 6, 7, 9, 10)}

    assert dict(run(-1)) == {-1: None, 0: 1, 6: 5, 7: None, 9: None, 10: None}
    assert {mutant.change: dict(run(number) - run(-1)) for mutant, number in numbers.items()} == {
        "never not (0 <= value and value < 9)": {-1: 0, 9: 5, 10: 5},
        "never value == 7": {7: 5},
        "always 0 <= value": {-1: 0},
        "always value < 9": {9: 5, 10: 5},
        "move 0 <= value": {0: None},
        "move value < 9": {9: 5},
        "delete value += 1": {0: 0},
        "drop value from min": {0: 5},
        "drop 5 from min": {6: 7},
    }


@pytest.mark.parametrize(("module", "named"), [(CRITICAL_MODULES[0], "gone"), ("protocol/pricing.py", "pricing")])
def test_label_that_is_outdated_or_outside_the_critical_rules_is_refused(
    tmp_path: Path, module: str, named: str
) -> None:
    path = tmp_path / "equivalent.toml"
    path.write_text(f'[["{module}"]]\nreason = "None."\nmutants = ["gone"]')
    with pytest.raises(LocalError, match=named):
        read_equivalent(path)


def test_areas_cover_each_module_of_the_core_once() -> None:
    core = [path.relative_to(PACKAGE).as_posix() for name in CORE for path in (PACKAGE / name).rglob("*.py")]
    assert sorted(module for area in AREAS for module in list_modules(area)) == sorted(core)


@pytest.mark.release
@pytest.mark.parametrize(("module", "status"), [(CRITICAL_MODULES[0], 1), ("protocol/pricing.py", 0)])
def test_survivor_is_listed_and_fails_the_run_only_in_a_critical_rule(module: str, status: int) -> None:
    result = run_mutation("--handlers", "thresholds", module)
    assert "survives 0 cases" in result.stdout
    assert result.returncode == status


@needs_engine
@pytest.mark.release
@pytest.mark.timeout(600)
def test_vectors_catch_every_mutant_of_the_voting_and_commit_rules_that_is_not_equivalent() -> None:
    """If a survivor is caught without `--handlers`, add the handler of that vector to `CRITICAL_HANDLERS`."""
    result = run_mutation("--handlers", ",".join(CRITICAL_HANDLERS), *CRITICAL_MODULES)
    assert result.returncode == 0, result.stdout + result.stderr
