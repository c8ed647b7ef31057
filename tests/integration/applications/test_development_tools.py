"""Unmodified Hardhat, viem and anvil against a devnet of their own, whose time and history they change."""

import json
import re
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from sequencer.testing.devnet.api import Devnet
from tests.integration.applications.test_ethereum_tools import HERE, Project, make_hardhat_project
from tests.support.guides import GUIDES
from tests.support.tools import NODE_MODULES, TOOL_PATH, needs_foundry, needs_node
from tests.unit.specs.markdown import get_section, read_fenced

pytestmark = [needs_node, needs_foundry]
SENDER = "0xf39Fd6e51aad88F6F4ce6aB8827279cffFb92266"
RECIPIENT = "0x" + "42" * 20


@pytest.fixture(scope="module")
def url() -> Iterator[str]:
    with Devnet(1, "evm-a:evm", options=("--set", "storage.durability=os"), profile="development") as devnet:
        yield devnet.ready["rollups"][0]["eth_rpc"]


def test_hardhat_uses_fixtures_time_travel_impersonation_and_ignition(
    url: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    foundry = Project(shutil.copytree(HERE / "foundry", tmp_path / "foundry"))
    foundry.run("forge", "build")
    (settings,) = read_fenced("\n".join(get_section(GUIDES["migration"].read_text(), "From Hardhat").lines), "js")
    hardhat = make_hardhat_project(tmp_path, settings.replace("http://127.0.0.1:8600/evm/evm-a", url))
    monkeypatch.setenv("COUNTER_ARTIFACT", str(foundry.artifact))
    output = hardhat.run("node", NODE_MODULES / ".bin/hardhat", "test", "--no-compile", "--network", "evmA")
    assert "4 passing" in output


@pytest.mark.release
def test_anvil_forks_a_state_that_is_a_thousand_blocks_old(url: str, tmp_path: Path) -> None:
    run = Project(tmp_path).run
    transfer = ("cast", "send", "--unlocked", "--from", SENDER, RECIPIENT, "--value", "7", "--rpc-url")
    run(*transfer, url)
    number = run("cast", "block-number", "--rpc-url", url)
    run(*transfer, url)
    run("cast", "rpc", "anvil_mine", "1000", "--rpc-url", url)
    command = ["anvil", "--port", "0", "--fork-url", url, "--fork-block-number", number, "--no-storage-caching"]
    with subprocess.Popen(
        command, env={"PATH": TOOL_PATH, "HOME": str(tmp_path)}, stdout=subprocess.PIPE, text=True
    ) as anvil:
        try:
            assert anvil.stdout is not None
            fork = next(
                f"http://{found[1]}" for line in anvil.stdout if (found := re.search(r"Listening on (\S+)", line))
            )
            assert run("cast", "balance", RECIPIENT, "--rpc-url", fork) == "7"
            run(*transfer, fork)
        finally:
            anvil.kill()


def test_viem_test_actions_have_their_effects(url: str, tmp_path: Path) -> None:
    errors = json.loads(Project(tmp_path).run("node", HERE / "viem_actions.mjs", url))
    assert len(errors) == 30
    unsupported = {"setMinGasPrice", "setRpcUrl", "setLoggingEnabled"}
    assert {action: error for action, error in errors.items() if error and action not in unsupported} == {}
