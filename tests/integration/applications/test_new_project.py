"""A project from `sequencer new`, with real forge and viem against a devnet."""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from sequencer.api.mnemonic import derive_key
from sequencer.cli.main import main
from tests.support.devnet import COMMAND_TIMEOUT_SECONDS, DevnetProcess
from tests.support.tools import NODE_MODULES, SOLC, TOOL_PATH, needs_foundry, needs_node


def test_directory_with_files_is_left_unchanged(tmp_path: Path) -> None:
    (tmp_path / "foundry.toml").write_text("mine")
    assert main(["new", str(tmp_path)]) == 2
    assert [path.read_text() for path in tmp_path.iterdir()] == ["mine"]


@pytest.mark.slow
@needs_node
@needs_foundry
def test_tests_pass_and_the_script_leads_to_the_trace_of_an_abort(tmp_path: Path, devnet: DevnetProcess) -> None:
    project = tmp_path / "project"
    assert main(["new", str(project)]) == 0
    (project / "node_modules").symlink_to(NODE_MODULES)
    for name in ("CallRules.t.sol", "MailboxRules.t.sol"):
        shutil.copy(Path(__file__).with_name(name), project / "test")
    environment = os.environ | {"PATH": TOOL_PATH, "HOME": str(tmp_path), "FOUNDRY_SOLC": str(SOLC)}
    environment |= {"SEQUENCER_RPC": devnet.ready["rpc"], "PRIVATE_KEY": "0x" + derive_key(3).hex()}

    def run(*command: str) -> str:
        result = subprocess.run(
            command, cwd=project, env=environment, capture_output=True, text=True, timeout=COMMAND_TIMEOUT_SECONDS
        )
        assert result.returncode == 0, result.stdout + result.stderr
        return result.stdout

    assert "18 tests passed, 0 failed" in run("forge", "test")
    output = run("node", "script/deploy.mjs")
    assert "still 930 and 70" in output
    _, *arguments = output.splitlines()[-1].split()
    assert "Token: insufficient balance" in devnet.run(*arguments).stdout
