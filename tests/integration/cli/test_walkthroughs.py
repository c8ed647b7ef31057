"""The commands of the README's quick start and of the guides print what those documents show."""

from __future__ import annotations

import os
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from sequencer.cli.common import DEFAULT_RPC_URL
from tests.support.devnet import COMMAND_TIMEOUT_SECONDS, DevnetProcess, start_devnet
from tests.support.repository import ROOT
from tests.support.tools import SOLC, TOOL_PATH, needs_foundry, needs_node

SCRIPTS = Path(sys.executable).parent


def list_steps(text: str) -> list[tuple[str, list[str]]]:
    """Return each command in a document's console blocks with its lines of output."""
    blocks = re.findall(r"```console\n(.*?)```", text, re.DOTALL)
    steps = [step.splitlines() for step in re.split(r"(?m)^\$ ", "".join(blocks).replace("\\\n", ""))[1:]]
    return [(command, output) for command, *output in steps]


def run_steps(
    steps: list[tuple[str, list[str]]], devnet: DevnetProcess, directory: Path, variables: dict[str, str]
) -> None:
    """Run the commands in bash, and compare their output. An ellipsis stands for any text."""
    environment = devnet.environment | variables
    for command, expected in steps:
        script = command.replace(DEFAULT_RPC_URL, devnet.ready["rpc"]).removeprefix("uv run ")
        is_export = command.startswith("export ")
        result = subprocess.run(
            ["bash", "-c", f"{script}\nenv -0" if is_export else script],
            cwd=directory,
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
            environment["BUNDLE"] = environment["ID"] = match[1]


def test_quick_start_prints_what_the_readme_shows_without_foundry(tmp_path: Path) -> None:
    section = (ROOT / "README.md").read_text().partition("## Quick start")[2].partition("\n## ")[0]
    (start, _), *steps = list_steps(section)
    assert start == "uv run sequencer devnet"
    assert sum("bundle send" in command for command, _ in steps) == 3
    with start_devnet(tmp_path) as devnet:
        run_steps(steps, devnet, tmp_path, {"PATH": f"{SCRIPTS}{os.pathsep}{os.defpath}"})


@pytest.mark.slow
@needs_node
@needs_foundry
def test_commands_print_what_the_evm_guide_shows(tmp_path: Path) -> None:
    checkout = tmp_path / "checkout"
    shutil.copytree(ROOT / "sequencer/api/contracts/src", checkout / "sequencer/api/contracts/src")
    shutil.copy(ROOT / "foundry.toml", checkout)
    (checkout / "docs").symlink_to(ROOT / "docs")
    steps = list_steps((ROOT / "docs/guides/evm.md").read_text())
    assert len(steps) > 15
    with start_devnet(tmp_path, "--validators", "1") as devnet:
        tools = {"PATH": f"{SCRIPTS}{os.pathsep}{TOOL_PATH}", "FOUNDRY_SOLC": str(SOLC)}
        run_steps(steps, devnet, checkout, tools | {"GENESIS": devnet.ready["genesis"]})


@pytest.mark.slow
def test_commands_of_the_guides_to_bundles_and_accounts_succeed(tmp_path: Path) -> None:
    (start, _), *steps = list_steps((ROOT / "docs/guides/bundles.md").read_text())
    steps += list_steps((ROOT / "docs/guides/accounts.md").read_text().partition("\n## ")[0])
    assert len(steps) >= 10
    shutil.copy(ROOT / "docs/examples/bundles/bundle.json", tmp_path)
    with start_devnet(tmp_path, "--validators", "1", "--rollups", shlex.split(start)[-1]) as devnet:
        (tmp_path / "demo").symlink_to(Path(devnet.ready["genesis"]).parent)
        variables = {"PATH": f"{SCRIPTS}{os.pathsep}{os.defpath}", "SEQUENCER_KEYRING": str(tmp_path / "keys")}
        run_steps(steps, devnet, tmp_path, variables)
