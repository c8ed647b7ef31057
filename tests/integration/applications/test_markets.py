"""The router and the rebalancing agent on the default devnet."""

from __future__ import annotations

import signal
import subprocess
import sys
from pathlib import Path

import pytest

from sequencer.execution.vm.builtin.transfer import make_balance_key
from sequencer.sdk import Account, BundleBuilder, Client, operation
from tests.support.agent_launcher import OWNER, POLICY
from tests.support.devnet import DevnetProcess

KILL_POINTS = [
    *(f"response {occurrence}" for occurrence in range(1, 10)),
    "sent 1",
    *["written 1", "stored 1", "sent 1", "written 2", "stored 2"] * 2,
]
"""A move takes at least nine responses. The journal is replaced before its bundle is sent and after it is included."""


def test_route_example_fills_through_two_pools_and_with_a_solver(devnet: DevnetProcess) -> None:
    result = devnet.run_json("example", "route")
    assert (result["passed"], result["hops"], result["stale"]) == (True, 2, [0, 0])


def test_rebalance_example_needs_two_bundles_despite_a_restart(devnet: DevnetProcess) -> None:
    result = devnet.run_json("example", "rebalance")
    assert (result["passed"], result["bundles"]) == (True, 2)


@pytest.mark.slow
async def test_twenty_kills_of_the_agent_cause_no_double_move(devnet: DevnetProcess, tmp_path: Path) -> None:
    url = devnet.ready["validators"][0]["rpc"]
    command = [sys.executable, "-m", "tests.support.agent_launcher", url, str(tmp_path / "journal")]
    async with Client(url) as client:
        genesis = await client.fetch_genesis()
        donor = next(Account(each.seed) for each in await client.get_dev_accounts() if each.name == "dave")
        await client.pay(donor, OWNER.address, 10**7)
        gift = BundleBuilder(genesis).add_leg("alpha", donor, [operation("transfer", "gold", OWNER.address, 1_000)])
        with start_launcher(command) as launcher:
            for moves, point in enumerate(KILL_POINTS, 1):
                await client.transact(gift, donor)
                sent: set[str] = set()
                assert launch(launcher, point, sent) == -signal.SIGKILL, point
                assert launch(launcher, "never 1", sent) == 0, point
                assert len(sent) == 1, point
                assert (await client.get_account(OWNER.address)).pending_sequences[POLICY.channel] == moves, point
                gold = await client.get_state_proof(
                    "state", rollup="alpha", key=make_balance_key("gold", OWNER.address)
                )
                assert gold.value == pytest.approx(500 * moves, rel=0.01), point


def start_launcher(command: list[str]) -> subprocess.Popen[str]:
    root = Path(__file__).parents[3]
    return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, cwd=root)


def launch(launcher: subprocess.Popen[str], point: str, sent: set[str]) -> int:
    """Run one agent process, add the bundles that it sends to `sent`, and return its exit status."""
    assert launcher.stdout is not None
    print(point, file=launcher.stdin, flush=True)
    while (line := launcher.stdout.readline()).startswith("sending"):
        sent.add(line)
    return int(line)
