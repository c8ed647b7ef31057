"""The reference interpreter is independent of the execution engine, and the workload is deterministic."""

import re
from pathlib import Path
from random import Random

import pytest

from sequencer.testing.simulation.workload import Workload
from tests.support.core.execution import ACCOUNTS, GENESIS, sign_token
from tests.support.repository import ROOT

ALLOWED = (
    "sequencer_spec",
    "sequencer.protocol",
    "sequencer.testing.simulation.vault_program",
    "sequencer.testing.divergence",
)
"""The last one only compares two finished results."""
SOURCES = [ROOT / f"sequencer/testing/simulation/{name}.py" for name in ("reference", "vault_program", "workload")]


@pytest.mark.parametrize("path", SOURCES, ids=lambda path: path.stem)
def test_reference_shares_no_code_with_execution_or_state(path: Path) -> None:
    """A bug in shared code would appear in both implementations and go unnoticed."""
    modules = re.findall(r"^\s*(?:from|import) (sequencer\S*|\.\S*)", path.read_text(), re.MULTILINE)
    assert modules
    assert [module for module in modules if not module.startswith(ALLOWED)] == []


def test_workload_is_a_function_of_its_seed() -> None:
    logs = []
    for seed in (1, 1, 2):
        workload = Workload(GENESIS, ACCOUNTS, sign_token, Random(seed))
        logs.append([workload.make_item(height) for height in range(50)])
    assert logs[0] == logs[1]
    assert logs[0] != logs[2]
