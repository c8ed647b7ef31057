"""The vectors catch the mutants of the node."""

from __future__ import annotations

import json
import subprocess
import sys

import pytest

from tests.support.repository import ROOT


def run_mutants(*arguments: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, str(ROOT / "scripts/mutants.py"), "--vectors", "--json", *arguments]
    return subprocess.run(command, capture_output=True, text=True, check=False)


def test_mutant_that_no_vector_reaches_survives_and_fails_the_run() -> None:
    result = run_mutants("--handlers", "protocol_signing", "--only", "epoch_unsigned,pace_ignored")
    assert json.loads(result.stdout)["target"] == {"mutants": 2, "caught": 1, "survivors": ["pace_ignored"]}
    assert result.returncode == 1


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_vectors_catch_nine_in_ten_mutants_of_voting_ordering_and_execution() -> None:
    result = run_mutants()
    assert result.returncode == 0, result.stderr
