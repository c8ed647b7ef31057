"""Mechanical mutants change what their names say, and the vectors catch them."""

from __future__ import annotations

import subprocess
import sys
from collections import Counter
from pathlib import Path
from typing import Any

import pytest

from scripts.mutation.areas import read_areas
from scripts.mutation.operators import HOOKS_NAME, Hooks, compile_mutants, list_mutants
from scripts.mutation.runner import PACKAGE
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
COMMIT_RULES = (
    "ordering/consensus/voting_rules.py",
    "ordering/consensus/finality.py",
    "execution/atomicity/outcome.py",
    "execution/atomicity/verdicts.py",
)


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


def test_reason_for_a_missing_function_is_stale(tmp_path: Path) -> None:
    entry = '[["protocol/pricing.py"]]\nkind = "missed"\nreason = "None."\nmutants = ["gone"]'
    (tmp_path / "area.toml").write_text(f'modules = ["protocol/pricing.py"]\n{entry}')
    assert read_areas(tmp_path)[0].stale == ["protocol/pricing.py gone"]


@pytest.mark.slow
def test_areas_cover_the_core_once_and_admit_few_missed_mutants() -> None:
    areas = read_areas()
    assert [name for area in areas for name in area.stale] == []
    files = {path.relative_to(PACKAGE).as_posix(): path for name in CORE for path in (PACKAGE / name).rglob("*.py")}
    expected = Counter(each for module, path in files.items() for each in list_mutants(module, path.read_text()))
    assert Counter(mutant for area in areas for mutant in area.mutants) == expected
    for area in areas:
        kinds = Counter(area.mutants.values())
        assert 9 * kinds["missed"] <= kinds[None], area.name
        assert not [each for each, kind in area.mutants.items() if kind == "missed" and each.module in COMMIT_RULES]


@pytest.mark.slow
def test_mutant_that_no_vector_reaches_survives_and_fails_the_run() -> None:
    result = run_mutation("--handlers", "thresholds", COMMIT_RULES[0])
    assert "survives 0 cases  check_parent_certified: never notarization.digest != header.parent" in result.stdout
    assert result.returncode == 1


@needs_engine
@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize("arguments", [COMMIT_RULES, ("--sample", "300")], ids=["commit rules", "sample"])
def test_every_survivor_has_a_stated_reason(arguments: tuple[str, ...]) -> None:
    result = run_mutation(*arguments)
    assert result.returncode == 0, result.stdout + result.stderr
