"""The acceptance scripts for Ethereum endpoints, which use viem and Uniswap V2, against four validator processes."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio

from tests.support.devnet import start_devnet
from tests.support.tools import needs_node

SUPPORTED_CHECKS = "^(transactions|evm|tracing): (?!keyless|the Otterscan)"


@pytest.mark.slow
@pytest.mark.timeout(300)
@needs_node
@pytest.mark.parametrize(
    ("name", "arguments", "checks"),
    [("acceptance.mjs", [], 40), ("compat.mjs", [SUPPORTED_CHECKS], 17)],
    ids=["acceptance", "compat"],
)
async def test_script_passes_on_both_chains(tmp_path: Path, name: str, arguments: list[str], checks: int) -> None:
    script = Path(__file__).with_name("eth_acceptance") / name
    outputs: list[str] = []

    async def run_script(url: str) -> None:
        result = await trio.run_process(["node", script, url, *arguments], capture_stdout=True, check=False)
        outputs.append(result.stdout.decode())

    with start_devnet(tmp_path, "--evm", "--validators", "4") as devnet:
        async with trio.open_nursery() as nursery:
            for validator, rollup in zip(devnet.ready["validators"], ("evm-a", "evm-b"), strict=False):
                nursery.start_soon(run_script, f"{validator['rpc']}/evm/{rollup}")

    problems = [[line for line in output.splitlines() if not line.startswith("ok")] for output in outputs]
    assert problems == [[f"{checks} passed, 0 failed"]] * 2
