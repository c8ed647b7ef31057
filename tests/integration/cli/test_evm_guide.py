"""The commands of docs/guides/evm.md, including the Python and viem examples, print what the guide shows."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from sequencer.cli.common import DEFAULT_RPC_URL
from tests.support.devnet import COMMAND_TIMEOUT_SECONDS, start_devnet
from tests.support.repository import ROOT
from tests.support.tools import SOLC, TOOL_PATH, needs_foundry, needs_node


def list_steps() -> list[tuple[str, list[str]]]:
    """Return each command of the guide with its lines of output."""
    blocks = re.findall(r"```console\n(.*?)```", (ROOT / "docs/guides/evm.md").read_text(), re.DOTALL)
    steps = [step.splitlines() for step in re.split(r"(?m)^\$ ", "".join(blocks).replace("\\\n", ""))[1:]]
    return [(command, output) for command, *output in steps]


@pytest.mark.slow
@needs_node
@needs_foundry
def test_commands_print_what_the_guide_shows(tmp_path: Path) -> None:
    checkout = tmp_path / "checkout"
    shutil.copytree(ROOT / "sequencer/api/contracts/src", checkout / "sequencer/api/contracts/src")
    shutil.copy(ROOT / "foundry.toml", checkout)
    (checkout / "docs").symlink_to(ROOT / "docs")
    steps = list_steps()
    assert len(steps) > 20
    with start_devnet(tmp_path, "--validators", "1") as devnet:
        path = f"{Path(sys.executable).parent}{os.pathsep}{TOOL_PATH}"
        environment = devnet.environment | {"PATH": path, "FOUNDRY_SOLC": str(SOLC), "GENESIS": devnet.ready["genesis"]}
        for command, expected in steps:
            script = command.replace(DEFAULT_RPC_URL, devnet.ready["rpc"])
            is_export = command.startswith("export ")
            result = subprocess.run(
                ["bash", "-c", f"{script}; env -0" if is_export else script],
                cwd=checkout,
                env=environment,
                capture_output=True,
                text=True,
                timeout=COMMAND_TIMEOUT_SECONDS,
                check=False,
            )
            is_abort = any(line.startswith("status  aborted") for line in expected)
            assert result.returncode == is_abort, f"{command}\n{result.stdout}{result.stderr}"
            for line in expected:
                pattern = ".*".join(map(re.escape, line.split("…")))
                assert re.search(f"(?m)^{pattern}$", result.stdout), f"{command}\n{result.stdout}"
            if is_export:
                environment = dict(entry.partition("=")[::2] for entry in result.stdout.split("\0") if entry)
            elif match := re.search(r"(?m)^id +(0x\w+)$", result.stdout):
                environment["BUNDLE"] = match[1]
