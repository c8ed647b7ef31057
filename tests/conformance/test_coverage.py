"""Every requirement has a check that exists, and the generated table is current."""

from __future__ import annotations

import re

from sequencer_spec.generators.coverage import read_coverage
from sequencer_spec.generators.requirements import CORE
from tests.support.repository import ROOT

COVERAGE = read_coverage()


def test_every_requirement_is_covered_and_every_cited_id_exists() -> None:
    assert (COVERAGE.list_uncovered(), COVERAGE.list_unknown()) == ([], [])


def test_core_requirement_with_a_binding_case_has_one_that_needs_no_extension() -> None:
    with_vector = COVERAGE.vectors.keys() & COVERAGE.list_in_scope(CORE)
    assert sorted(with_vector - COVERAGE.tested_alone) == []


def test_coverage_table_is_current() -> None:
    is_current = COVERAGE.render() == (ROOT / "specs/coverage.md").read_text()
    assert is_current, "run `python -m sequencer_spec.generators`"


def exists(check: str) -> bool:
    kind, _, name = check.partition(": ")
    if kind == "simulator":
        return (ROOT / "sequencer/testing/simulation" / f"{name}.py").exists()
    path, _, test = name.partition("::")
    return (ROOT / path).is_file() and re.search(rf"def {re.escape(test)}\(", (ROOT / path).read_text()) is not None


def test_named_tests_and_simulator_checks_exist() -> None:
    assert [check for check in COVERAGE.checks.values() if not check.startswith("rpc: ") and not exists(check)] == []
