"""Every mutant applies to the current code and is caught by the vector or the run that it names."""

from __future__ import annotations

import tomllib
from dataclasses import replace
from functools import cache
from pathlib import Path

import msgspec
import pytest

from sequencer.testing.conformance.results import Check, bind_files, call_node_handler, run_check
from sequencer.testing.conformance.vectors import DEFAULT_DIRECTORY, VectorFile
from sequencer.testing.simulation.features import selects_evm
from sequencer.testing.simulation.mutants import catalogue
from sequencer.testing.simulation.mutants.catalogue import MUTANTS, VOTE_LOG_EDITS
from sequencer.testing.simulation.mutants.edits import Edit, StaleMutantError, apply_edits, find_tags, format_diff
from sequencer.testing.simulation.mutants.runner import run_mutant
from sequencer.testing.simulation.options import SimulationOptions
from sequencer_spec.generators.extensions import list_for_rule
from tests.support.tools import needs_engine

EDITS = {name: mutant.edits for name, mutant in MUTANTS.items()} | {
    tag: {tag: edit} for tag, edit in VOTE_LOG_EDITS.items()
}
VECTORS = {
    name: (handler, case)
    for handler, cases in tomllib.loads(Path(catalogue.__file__).with_name("vectors.toml").read_text()).items()
    for name, case in cases.items()
}
"""The handler and the name of the case that catches each mutant, if one does."""


def make_parameter(name: str) -> object:
    """Return a mutant's name as a test parameter, which is skipped if the mutant needs the missing EVM engine."""
    has_evm = selects_evm(MUTANTS[name].options.get_selections())
    return pytest.param(name, marks=[needs_engine] if has_evm else [])


@cache
def read_checks(handler: str) -> dict[str, Check]:
    """Return the checks that the default run of conformance makes of a handler, by the name of their case."""
    file = msgspec.json.decode((DEFAULT_DIRECTORY / f"{handler}.json").read_bytes(), type=VectorFile)
    return {check.name: check for check in bind_files([file], call_node_handler, is_regression=False)}


@pytest.mark.parametrize("name", [make_parameter(name) for name in MUTANTS])
def test_named_vector_or_run_fails_only_with_the_mutant(name: str) -> None:
    mutant = MUTANTS[name]
    if name in VECTORS:
        handler, case_name = VECTORS[name]
        check = read_checks(handler).get(case_name)
        assert check is not None, "name a case that binds every implementation"
        assert run_check(check).status == "passed"
        with mutant.apply():
            assert run_check(check).status == "failed"
    else:
        assert mutant.has_run, "name a vector in vectors.toml, or a seed or a scenario in the catalogue"
        results = run_mutant(mutant, max_seeds=0)
        assert [result for result in results if not result.passed] == [], "run scripts/mutants.py with --record"


def test_mutant_of_the_core_names_a_case_that_needs_no_extension() -> None:
    needing_extensions = [
        name
        for name, (handler, case_name) in VECTORS.items()
        if not list_for_rule(MUTANTS[name].rule) and read_checks(handler)[case_name].extensions
    ]
    # This mutant breaks the general rule about bounds, but in a table that only encryption has.
    assert needing_extensions == ["early_shares_unbounded"]


def test_every_mutant_either_names_a_vector_or_says_why_none_can_observe_it() -> None:
    assert VECTORS.keys() == {name for name, mutant in MUTANTS.items() if not mutant.unobservable_because}


@pytest.mark.parametrize("name", EDITS)
def test_mutant_applies_and_changes_the_code(name: str) -> None:
    with apply_edits(EDITS[name]):
        assert format_diff(EDITS[name])


def test_exactly_one_mutant_applies_to_each_tag() -> None:
    assert sorted(tag for edits in EDITS.values() for tag in edits) == sorted(find_tags())


@pytest.mark.release
@pytest.mark.parametrize(
    "edits",
    [
        pytest.param({"no_such_tag": Edit("$_", "0")}, id="unknown tag"),
        pytest.param({"quorum_2f_plus_1": Edit("$_ @ $_", "0")}, id="no match"),
        pytest.param({"second_proposal": Edit("$_ not in $_", "0")}, id="ambiguous match"),
        pytest.param({"quorum_2f_plus_1": Edit("$_", "no_such_variable")}, id="unknown variable"),
        pytest.param({"quorum_2f_plus_1": Edit("$_", "self.no_such_attribute")}, id="unknown attribute"),
    ],
)
def test_stale_edit_is_rejected(edits: dict[str, Edit]) -> None:
    with pytest.raises(StaleMutantError), apply_edits(edits):
        pass


@pytest.mark.release
@pytest.mark.timeout(1_800)  # A protocol change invalidates the recorded seeds, and the search then takes longer.
@pytest.mark.parametrize("name", [make_parameter(name) for name, mutant in MUTANTS.items() if mutant.seed is not None])
def test_mutant_is_killed_and_control_run_passes(name: str) -> None:
    assert [result for result in run_mutant(MUTANTS[name]) if not result.passed] == []


@pytest.mark.release
def test_harmless_edit_and_unexpected_rule_do_not_count_as_kills() -> None:
    mutant = MUTANTS["no_refund"]
    results = run_mutant(replace(mutant, edit=Edit("$_", "$MATCH")), 1) + run_mutant(replace(mutant, rule="V1"), 1)
    assert [(result.status, result.passed) for result in results] == [("survived", False), ("wrong rule", False)]


@pytest.mark.release
def test_violation_that_also_occurs_without_the_mutant_does_not_count_as_a_kill() -> None:
    mutant = MUTANTS["vote_sent_before_sync"]
    # No other test has these options, so none of them gets this control run from the cache.
    other = replace(MUTANTS["no_snapshots"], rule=mutant.rule, options=SimulationOptions(max_submissions=1_000))
    with mutant.apply():
        assert [result.status for result in run_mutant(other, 1)] == ["control failed"]


def test_no_mutant_counts_as_caught_by_a_crash() -> None:
    # A mutant that merely crashes the replica says nothing about the checkers.
    assert not any({"RAISED", "STOPPED"} & set(mutant.expected_rules) for mutant in MUTANTS.values())
