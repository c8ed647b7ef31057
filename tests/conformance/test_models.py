"""Check the formal models in specs/models, and show that each check fails if a rule is broken."""

import subprocess
from pathlib import Path

import pytest

from sequencer.testing.simulation.mutants.catalogue import MUTANTS
from tests.support.core.model_replay import DivergenceError, Trace, read_trace, replay
from tests.support.repository import ROOT
from tests.support.tools import QUINT, needs_quint, needs_spin

pytestmark = pytest.mark.release

MODELS = ROOT / "specs/models"
TRACES = 30

BROKEN_CONSENSUS = {
    "V1 two notarize votes": ("notarizes[FIRST]++", "notarizes[FIRST]++; notarizes[SECOND]++"),
    "V3 any parent from a notarized view": (
        "notarizes[b] >= NEEDED",
        "notarizes[b] >= NEEDED || notarizes[b ^ 1] >= NEEDED",
    ),
    "V3 only the last view is nullified": ("nullifies[cursor]", "nullifies[view - 1]"),
    "V11 nullify after finalize": ("finalizes++", "finalizes++; nullifies[view]++"),
}
"""A text in the model, and its replacement."""

BROKEN_COMMIT = {
    "A9 the assumption omits the inputs of ancestors": (
        "c.assumption == assumption",
        "c.assumption.input == assumption.input and "
        "c.assumption.facts.map(f => (f.bundle, f.commits)) == assumption.facts.map(f => (f.bundle, f.commits))",
        "serial",
        0x1AF0,
    ),
    "A8e no bundle is too old": (" or h - b.ordered.tick() >= MAX_WAIT - GRACE", "", "bounded", 0xC55),
    "A25 a bystander does not count": ("isBystander or isDependent", "isDependent", "isolated", 0x95E),
    "A25 a dependent does not count": ("isBystander or isDependent", "isBystander", "isolated", 0xC78),
    "A25 only the front of a queue uses ticks": (
        "start.delaysOthers(i)",
        "start.delaysOthers(i) and start.allDecided(b.allAncestors())",
        "isolated",
        0x2AC,
    ),
    "A55 every block is a tick": ("b.height - b.delay / 1000", "b.height", "enoughTime", 0x280A),
}
"""A text in the model, its replacement, the invariant that then fails, and the seed at which the search starts.

These seeds fail in their first trace. After a change to the model, `pytest -rP` shows the new ones.
"""

BROKEN_EARLY_VERDICTS = {
    "A9f the log does not check the version": ("g.known > 0 and isCurrent", "g.known > 0", 0x461),
    "A9f a verdict is stored while an ancestor is undecided": (
        "if (g.known > 0 and isCurrent) Set(ordinary)",
        "if (isCurrent) Set({ ...ordinary, assumption: { facts: facts.map(f => { ...f, commits: true }), input: 0 } })",
        0x461,
    ),
    "A49e a write gets the height of its position": ("map(j => l[j].decided)", "map(j => l[j].ordered.height)", 0xB1B2),
    "A14n an executor signs a leg that has an input": ('log[i].legs[k].op != "copy"', "true", 0x239),
}
"""Like `BROKEN_COMMIT`, but all of these violate the invariant `serial`."""
EARLY_STEP = "--step=stepWithEarlyVerdicts"

BROKEN_COORDINATORS = (
    "ancestors_untracked",
    "timeout_late",
    "timeout_early",
    "overdue_a_tick_late",
    "age_limit_a_tick_late",
    "any_awaited_rollup_uses_ticks",
    "ancestors_not_awaited",
    "bystander_ignored",
    "ancestors_of_dep_use_no_ticks",
    "pause_resets_used_ticks",
    "suspension_not_lifted",
    "suspension_without_grace",
)
"""The mutants of the node that the replay must notice."""
BROKEN_EARLY_COORDINATORS = (
    "version_checked_only_by_leader",
    "read_key_left_out_of_version",
    "read_raises_version",
    "early_certificate_applied_in_place",
    "early_verdict_counts_as_answer",
)
"""Those that it must notice in the traces with early verdicts."""


def write_variant(name: str, old: str, new: str, directory: Path) -> Path:
    text = (MODELS / name).read_text()
    assert text.count(old) == 1, f"{name} must contain `{old}` exactly once"
    (directory / name).write_text(text.replace(old, new))
    return directory / name


def run(directory: Path, *command: str | Path, status: int = 0) -> str:
    result = subprocess.run(command, cwd=directory, capture_output=True, text=True, timeout=280, check=False)
    output = result.stdout + result.stderr
    print(output)
    assert result.returncode == status
    return output


def run_spin(model: Path, directory: Path, *gcc_options: str) -> str:
    """Return the report of Spin's verifier, whose exit status is 0 even if an assertion fails."""
    run(directory, "spin", "-a", model)
    run(directory, "gcc", *gcc_options, "-DSAFETY", "-DMEMLIM=1024", "-o", "pan", "pan.c")
    return run(directory, directory / "pan", "-w22")


def run_quint(model: Path, directory: Path, *options: str, status: int = 0) -> str:
    common = ("--backend=typescript", "--max-steps=80", "--verbosity=1")
    return run(directory, QUINT, "run", model, *common, *options, status=status)


@needs_spin
def test_I1_agreement_holds_in_every_state_of_the_consensus_model(tmp_path: Path) -> None:
    report = run_spin(MODELS / "consensus.pml", tmp_path, "-O")
    assert "errors: 0" in report
    assert "Search not completed" not in report
    assert "max search depth too small" not in report
    assert "unreached in proctype network\n\t(0 of " in report


@needs_spin
@pytest.mark.parametrize("name", BROKEN_CONSENSUS)
def test_a_broken_voting_rule_violates_an_assertion(name: str, tmp_path: Path) -> None:
    report = run_spin(write_variant("consensus.pml", *BROKEN_CONSENSUS[name], tmp_path), tmp_path)
    assertion = "((notarizes[" if name.startswith("V1 ") else "(cursor==finalized)"
    assert f"assertion violated {assertion}" in report


def sample_traces(directory: Path, *options: str) -> list[Trace]:
    """Sample traces of the commit model, and check its invariants in each of their states."""
    options += (f"--max-samples={TRACES}", f"--n-traces={TRACES}")
    run_quint(MODELS / "commit.qnt", directory, "--invariant=safe", "--seed=1", "--out-itf={seq}.itf.json", *options)
    return [read_trace(directory / f"{number}.itf.json") for number in range(TRACES)]


@pytest.fixture(scope="module")
def traces(tmp_path_factory: pytest.TempPathFactory) -> list[Trace]:
    return sample_traces(tmp_path_factory.mktemp("traces"))


@pytest.fixture(scope="module")
def early_traces(tmp_path_factory: pytest.TempPathFactory) -> list[Trace]:
    return sample_traces(tmp_path_factory.mktemp("early_traces"), EARLY_STEP)


@needs_quint
def test_A8_the_coordinator_agrees_with_traces_of_the_commit_model(traces: list[Trace]) -> None:
    outcomes = {outcome for trace in traces for outcome in replay(trace)}
    assert outcomes == {"COMMIT", "NO", "DEP", "TIMEOUT", "SUSPENDED"}


@needs_quint
@pytest.mark.parametrize("name", BROKEN_COORDINATORS)
def test_a_broken_coordinator_diverges_from_a_trace(name: str, traces: list[Trace]) -> None:
    with MUTANTS[name].apply(), pytest.raises(DivergenceError):
        list(map(replay, traces))


@needs_quint
@pytest.mark.parametrize("name", BROKEN_COMMIT)
def test_a_broken_commit_rule_violates_its_invariant(name: str, tmp_path: Path) -> None:
    old, new, invariant, seed = BROKEN_COMMIT[name]
    model = write_variant("commit.qnt", old, new, tmp_path)
    report = run_quint(model, tmp_path, f"--invariant={invariant}", f"--seed={seed}", "--max-samples=1000", status=1)
    assert "[violation]" in report


@needs_quint
def test_A9f_the_coordinator_agrees_with_traces_that_have_early_verdicts(early_traces: list[Trace]) -> None:
    outcomes = {outcome for trace in early_traces for outcome in replay(trace)}
    assert outcomes >= {"COMMIT", "NO", "DEP"}


@needs_quint
@pytest.mark.parametrize("name", BROKEN_EARLY_COORDINATORS)
def test_a_broken_coordinator_diverges_from_a_trace_with_early_verdicts(name: str, early_traces: list[Trace]) -> None:
    with MUTANTS[name].apply(), pytest.raises(DivergenceError):
        list(map(replay, early_traces))


@needs_quint
@pytest.mark.parametrize("name", BROKEN_EARLY_VERDICTS)
def test_a_broken_rule_of_early_verdicts_violates_serializability(name: str, tmp_path: Path) -> None:
    old, new, seed = BROKEN_EARLY_VERDICTS[name]
    model = write_variant("commit.qnt", old, new, tmp_path)
    options = (EARLY_STEP, "--invariant=serial", f"--seed={seed}", "--max-samples=1000")
    assert "[violation]" in run_quint(model, tmp_path, *options, status=1)
