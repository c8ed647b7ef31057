"""Run the forge tests of the settlement contract."""

import json
import os
import re
import subprocess
from pathlib import Path

import pytest

from tests.support.repository import ROOT
from tests.support.tools import SOLC, TOOL_PATH, needs_foundry, needs_node

SOURCE = Path(__file__).parent / "forge/Settlement.t.sol"


@needs_node
@needs_foundry
@pytest.mark.release
def test_B1_B2_B6_B9_B10_every_forge_test_passes(tmp_path: Path) -> None:
    environment = {**os.environ, "PATH": TOOL_PATH, "HOME": str(tmp_path), "FOUNDRY_SOLC": str(SOLC)}
    environment["FOUNDRY_FUZZ_FAILURE_PERSIST_DIR"] = environment["FOUNDRY_TEST_FAILURES_FILE"] = str(
        tmp_path / "failed"
    )
    command = ["forge", "test", "--offline", "--json", f"--out={tmp_path}/out", f"--cache-path={tmp_path}/cache"]
    result = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, timeout=100)
    assert result.stdout.startswith("{"), result.stdout + result.stderr
    (suite,) = json.loads(result.stdout).values()
    outcomes = {
        name.partition("(")[0]: (test["status"], test["reason"]) for name, test in suite["test_results"].items()
    }
    assert outcomes == dict.fromkeys(re.findall(r"function (test\w+)", SOURCE.read_text()), ("Success", None))
