"""Every mutant applies to the current code and is killed by a checker of the expected rule."""

from __future__ import annotations

from dataclasses import replace
from statistics import median

import pytest

from sequencer.testing.simulation.mutants.catalogue import MUTANTS, VOTE_LOG_EDITS
from sequencer.testing.simulation.mutants.edits import Edit, StaleMutantError, apply_edits, find_tags, format_diff
from sequencer.testing.simulation.mutants.runner import LIVENESS_RULES, run_mutant
from sequencer.testing.simulation.options import SimulationOptions
from tests.support.tools import needs_engine

EDITS = {name: mutant.edits for name, mutant in MUTANTS.items()} | {
    tag: {tag: edit} for tag, edit in VOTE_LOG_EDITS.items()
}


@pytest.mark.parametrize("name", EDITS)
def test_mutant_applies_and_changes_at_most_five_statements(name: str) -> None:
    assert len(EDITS[name]) <= 5
    with apply_edits(EDITS[name]):
        assert format_diff(EDITS[name])


def test_exactly_one_mutant_applies_to_each_tag() -> None:
    assert sorted(tag for edits in EDITS.values() for tag in edits) == sorted(find_tags())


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


@pytest.mark.slow
@pytest.mark.timeout(1_800)  # A protocol change invalidates the recorded seeds, and the search then takes longer.
@pytest.mark.parametrize(
    "name",
    [
        name if mutant.options.evm == "never" else pytest.param(name, marks=needs_engine)
        for name, mutant in MUTANTS.items()
        if not mutant.scenario_only  # These run in test_scenarios.py.
    ],
)
def test_mutant_is_killed_and_control_run_passes(name: str) -> None:
    assert [result for result in run_mutant(MUTANTS[name]) if not result.passed] == []


@pytest.mark.slow
def test_harmless_edit_and_unexpected_rule_do_not_count_as_kills() -> None:
    mutant = MUTANTS["no_refund"]
    results = run_mutant(replace(mutant, edit=Edit("$_", "$MATCH")), 1) + run_mutant(replace(mutant, rule="V1"), 1)
    assert [(result.status, result.passed) for result in results] == [("survived", False), ("wrong rule", False)]


def test_violation_that_also_occurs_without_the_mutant_does_not_count_as_a_kill() -> None:
    mutant = MUTANTS["notarize_twice"]
    # No other test has these options, so none of them gets this control run from the cache.
    other = replace(MUTANTS["no_snapshots"], rule=mutant.rule, options=SimulationOptions(max_submissions=1_000))
    with mutant.apply():
        assert [result.status for result in run_mutant(other, 1)] == ["control failed"]


def test_catalogue_covers_many_rules_and_relies_mostly_on_safety_checkers() -> None:
    mutants = MUTANTS.values()
    assert len(mutants) >= 100
    assert len({mutant.rule for mutant in mutants}) >= 25
    assert all(mutant.scenario for mutant in mutants if mutant.scenario_only)
    assert sum(mutant.scenario_only for mutant in mutants) <= 12
    assert sum(set(mutant.expected_rules) <= LIVENESS_RULES for mutant in mutants) <= 8
    assert median(mutant.seed for mutant in mutants) <= 50
    # A mutant that merely crashes the replica says nothing about the checkers.
    assert not any({"RAISED", "STOPPED"} & set(mutant.expected_rules) for mutant in mutants)
