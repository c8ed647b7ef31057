"""Simulations in which validators crash and recover on the production store (D1, R1, R2, L7)."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from functools import cache
from pathlib import Path
from typing import NamedTuple

import pytest

from sequencer.testing.simulation.faults.disk import CORRUPTING_FAULTS
from sequencer.testing.simulation.faults.plan import ALL_FAULTS
from sequencer.testing.simulation.options import SimulationOptions
from sequencer.testing.simulation.runner import run_seed
from sequencer.testing.simulation.simulator import SeedResult
from tests.support.real_store import real_stores

pytestmark = pytest.mark.slow

FAULTS = tuple(kind for kind in ALL_FAULTS if kind not in CORRUPTING_FAULTS)
"""The faults that `RealStore` can apply to real files."""


class SeedCase(NamedTuple):
    """A seed and the number of Byzantine validators."""

    seed: int
    byzantine: int


CASES = (SeedCase(26, 0), SeedCase(265, 1), SeedCase(132, 0), SeedCase(227, 0), SeedCase(237, 0), SeedCase(253, 1))
"""Runs that together exercise all recovery paths."""


def run(case: SeedCase, homes: Path) -> SeedResult:
    return run_seed(case.seed, SimulationOptions(faults=FAULTS, byzantine=case.byzantine), lambda: real_stores(homes))


class Run(NamedTuple):
    result: SeedResult
    homes: Path


GetRun = Callable[[SeedCase], Run]


@pytest.fixture(scope="module")
def get_run(tmp_path_factory: pytest.TempPathFactory) -> GetRun:
    """Return a function that runs a case once and caches the result."""

    @cache
    def get(case: SeedCase) -> Run:
        homes = tmp_path_factory.mktemp("homes")
        return Run(run(case, homes), homes)

    return get


def is_first_file_deleted(files: Path) -> bool:
    return int(min(files.iterdir()).stem) > 1


@pytest.mark.parametrize("case", CASES, ids=str)
def test_faults_on_real_stores_cause_no_violation(case: SeedCase, get_run: GetRun) -> None:
    assert get_run(case).result.violations == ()


def test_E5_crashes_at_the_end_of_epochs_on_real_stores_cause_no_violation(tmp_path: Path) -> None:
    result = run_seed(7, SimulationOptions(faults=FAULTS, epochs="always"), lambda: real_stores(tmp_path))
    assert result.violations == ()
    assert result.fired.keys() & {"boundary_crash", "boundary_crash_all"}


def test_cases_cover_restart_state_sync_log_rotation_and_pruning(get_run: GetRun) -> None:
    seen = Counter[str]()
    for result, homes in map(get_run, CASES):
        seen.update(restart=result.restarts, state_sync=result.fired.get("state_sync", 0))
        for home in homes.iterdir():
            seen.update(rotation=is_first_file_deleted(home / "votes"), prune=is_first_file_deleted(home / "blocks"))
    assert all(seen[event] for event in ("restart", "state_sync", "rotation", "prune")), seen
