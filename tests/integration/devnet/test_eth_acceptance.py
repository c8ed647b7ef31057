"""The acceptance script for Ethereum endpoints, which uses viem and Uniswap V2, against four validator processes."""

from pathlib import Path

import pytest
import trio

from tests.support.devnet import start_devnet
from tests.support.tools import needs_node


@pytest.mark.release
@pytest.mark.timeout(300)
@needs_node
async def test_script_passes_on_both_chains(tmp_path: Path) -> None:
    script = Path(__file__).with_name("eth_acceptance") / "acceptance.mjs"
    outputs: list[str] = []

    async def run_script(url: str) -> None:
        result = await trio.run_process(["node", script, url], capture_stdout=True, check=False)
        outputs.append(result.stdout.decode())

    with start_devnet(tmp_path, "--evm", "--validators", "4") as devnet:
        async with trio.open_nursery() as nursery:
            for validator, rollup in zip(devnet.ready["validators"], ("evm-a", "evm-b"), strict=False):
                nursery.start_soon(run_script, f"{validator['rpc']}/evm/{rollup}")

    problems = [[line for line in output.splitlines() if not line.startswith("ok")] for output in outputs]
    assert problems == [["40 passed, 0 failed"]] * 2
