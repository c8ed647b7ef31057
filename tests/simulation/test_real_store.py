"""Whole networks live on the files of production, and every checker looks on. # D1 R1 R2 L7"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cache
from pathlib import Path
from typing import NamedTuple

import pytest

from sequencer.simulation.faults.disk import DAMAGES
from sequencer.simulation.faults.plan import ALL_FAULTS
from sequencer.simulation.mutants.catalogue import VOTE_LOG_EDITS
from sequencer.simulation.mutants.edits import apply_edits
from sequencer.simulation.options import SimulationOptions
from sequencer.simulation.runner import run_seed
from sequencer.simulation.simulator import SeedResult
from tests.simulation.real_store import real_stores

FAULTS = tuple(kind for kind in ALL_FAULTS if kind not in DAMAGES)
"""All that reach the files of a real store."""


class Case(NamedTuple):
    """What everything in a run is drawn from."""

    seed: int
    byzantine: int


CASES = (Case(265, 1), Case(132, 0), Case(227, 0), Case(237, 0), Case(253, 1))
"""In each of them somebody is away for so long that only a snapshot helps it."""

RESTART_RULES = frozenset({"D1", "F5", "I9", "R1"})
"""What a validator breaks that starts on less than it had made durable."""


def run(case: Case, homes: Path, *mutants: str) -> SeedResult:
    @contextmanager
    def plant() -> Iterator[None]:
        with real_stores(homes), apply_edits({name: VOTE_LOG_EDITS[name] for name in mutants}):
            yield

    return run_seed(case.seed, SimulationOptions(faults=FAULTS, byzantine=case.byzantine), plant)


class Run(NamedTuple):
    result: SeedResult
    homes: Path


GetRun = Callable[[Case], Run]


@pytest.fixture(scope="module")
def get_run(tmp_path_factory: pytest.TempPathFactory) -> GetRun:
    """Run each case once, whoever asks for it first."""

    @cache
    def get(case: Case) -> Run:
        homes = tmp_path_factory.mktemp("homes")
        return Run(run(case, homes), homes)

    return get


def has_lost_first(segments: Path) -> bool:
    return int(min(segments.iterdir()).stem) > 1


@pytest.mark.parametrize("case", CASES, ids=str)
def test_network_on_real_stores_under_faults_breaks_no_promise(case: Case, get_run: GetRun) -> None:
    """What validators read back from their files is as good as what a simulated disk gives them."""
    assert get_run(case).result.violations == ()


def test_real_stores_over_all_cases_restart_prune_roll_and_jump(get_run: GetRun) -> None:
    """All that can happen to the files did happen: else the runs above would say little."""
    seen = Counter[str]()
    for result, homes in map(get_run, CASES):
        seen.update(restart=result.restarts, jump=result.fired.get("state_sync", 0))
        for home in homes.iterdir():
            seen.update(roll=has_lost_first(home / "votes"), prune=has_lost_first(home / "blocks"))
    assert all(seen[event] for event in ("restart", "jump", "roll", "prune")), seen


@pytest.mark.parametrize("name", VOTE_LOG_EDITS)
def test_real_store_with_planted_defect_makes_a_checker_report(name: str, tmp_path: Path) -> None:
    """Control: a validator whose vote log forgets something contradicts itself, or may sign no more, and is seen."""
    results = (run(case, tmp_path / str(case.seed), name) for case in CASES)
    assert any(violation.rule in RESTART_RULES for result in results for violation in result.violations)
