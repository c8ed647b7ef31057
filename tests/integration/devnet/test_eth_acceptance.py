"""The acceptance script for Ethereum endpoints, which uses viem and Uniswap V2, against four validator processes."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest
import trio

from tests.support.devnet import start_devnet
from tests.support.tools import NODE_MODULES, SHARED, needs_node, needs_shared


@pytest.mark.slow
@pytest.mark.timeout(300)
@needs_node
@needs_shared
async def test_acceptance_script_passes_on_both_chains(tmp_path: Path) -> None:
    # Node.js resolves imports from the script's directory, and the shared one is read-only.
    script = shutil.copyfile(SHARED / "evm" / "acceptance.mjs", tmp_path / "acceptance.mjs")
    (tmp_path / "node_modules").symlink_to(NODE_MODULES)
    outputs: list[str] = []

    async def run_script(url: str) -> None:
        result = await trio.run_process(["node", script, url], capture_stdout=True, check=False)
        outputs.append(result.stdout.decode())

    with start_devnet(tmp_path, "--validators", "4") as devnet:
        async with trio.open_nursery() as nursery:
            for validator, rollup in zip(devnet.ready["validators"], ("evm-a", "evm-b"), strict=False):
                nursery.start_soon(run_script, f"{validator['rpc']}/evm/{rollup}")

    problems = [[line for line in output.splitlines() if not line.startswith("ok")] for output in outputs]
    assert problems == [["40 passed, 0 failed"]] * 2
