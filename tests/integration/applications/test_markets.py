"""The router, the solver and the rebalancing agent on a devnet with EVM chains."""

import signal
import subprocess
import sys
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio
from msgspec.structs import replace

from examples.markets.routing import Holding, Order, Quote, build_fill
from examples.markets.solver_client import SolverClient
from sequencer.api.errors import ErrorCode
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.outcome import Status
from sequencer.sdk import Account, BundleBuilder, Client, operation
from sequencer.sdk.errors import RejectedError, ResponseError
from sequencer.testing import Devnet
from sequencer.vm import make_balance_key
from tests.support.agent_launcher import OWNER, POLICY
from tests.support.devnet import DevnetProcess, run_json
from tests.support.repository import load_snippets

pytestmark = pytest.mark.release

GUIDE = load_snippets("Routing")
KILL_POINTS = [
    *(f"response {occurrence}" for occurrence in range(1, 10)),
    "sent 1",
    *["written 1", "stored 1", "sent 1", "written 2", "stored 2"] * 2,
]
"""A move takes at least nine responses. The journal is replaced before its bundle is sent and after it is included."""


def test_route_example_fills_through_two_pools_and_with_a_solver(virtual_devnet: Devnet) -> None:
    result = run_json(virtual_devnet, "example", "route")
    assert (result["passed"], result["hops"], result["stale"]) == (True, 2, [0, 0])


@asynccontextmanager
async def open_solver(devnet: Devnet) -> AsyncIterator[tuple[Client, SolverClient, Account]]:
    """Run the guide's solver with Bob's funds, and yield clients for the node and the solver, and Carol's account."""
    async with Client(devnet.ready["validators"][0]["rpc"]) as client, trio.open_nursery() as nursery:
        await client.fetch_genesis()
        accounts = {each.name: Account(each.seed) for each in await client.get_dev_accounts()}
        async with SolverClient(await GUIDE["start_solver"](nursery, client, accounts["bob"])) as solver:
            yield client, solver, accounts["carol"]
        nursery.cancel_scope.cancel()


async def build_next(client: Client, trader: Account, quote: Quote | None, gap: int = 0) -> Bundle:
    assert quote is not None
    account = await client.get_account(trader.address)
    return build_fill(client.genesis, trader.address, quote, 1, account.sequences[0] + gap, int(time.time()))


async def test_guide_trades_with_pools_and_with_a_solver_and_falls_back_if_it_declines(virtual_devnet: Devnet) -> None:
    class Generous(SolverClient):
        async def quote(self, order: Order) -> Quote | None:
            quote = await super().quote(order)
            return quote and Quote(order, quote.solver, 2 * quote.amount_out)

    async with open_solver(virtual_devnet) as (client, solver, trader), Generous(solver.url) as declining:
        for each, legs in ((None, 5), (solver, 2), (declining, 5)):
            receipt = await GUIDE["sell_gold"](client, trader, 1_000, each)
            assert (receipt.status, len(receipt.leg_digests)) == (Status.COMMIT, legs)


async def test_only_a_committed_fill_uses_up_the_limit_of_a_solver(virtual_devnet: Devnet) -> None:
    order = Order(Holding("alpha", "gold"), Holding("alpha", "copper"), 30_000)
    poor = Account(bytes([78]) * 32)
    async with open_solver(virtual_devnet) as (client, solver, trader):
        quote = await solver.quote(order)
        for payer, gap, problem in ((poor, 0, "UNFUNDED"), (trader, 1, "sequence")):
            bundle = await build_next(client, payer, quote, gap)
            with pytest.raises(RejectedError, match=problem):
                await solver.fill(bundle, payer.sign(bundle))
        await client.pay(trader, poor.address, 10**6)
        for payer, status, remaining in ((poor, Status.ABORT, quote), (trader, Status.COMMIT, None)):
            bundle = await build_next(client, payer, quote)
            await solver.fill(bundle, payer.sign(bundle))
            assert (await client.wait_for_final(bundle.id)).status is status
            assert await solver.quote(order) == remaining
        await solver.fill(bundle, trader.sign(bundle))
        assert await solver.quote(order) is None


async def test_solver_answers_malformed_requests_with_an_error(virtual_devnet: Devnet) -> None:
    order = {"source_rollup": "a", "source_asset": "b", "target_rollup": "a", "target_asset": "c", "amount": "0"}
    async with open_solver(virtual_devnet) as (client, solver, trader):
        for method, parameters, code in (
            ("solver_quote", order, ErrorCode.INVALID_PARAMS),
            ("solver_fill", {"bundle": "0x00", "signature": bytes(64)}, ErrorCode.INVALID_PARAMS),
            ("seq_status", {}, ErrorCode.METHOD_NOT_FOUND),
        ):
            with pytest.raises(ResponseError) as caught:
                await solver.call(method, parameters)
            assert caught.value.code == code
        quote = await solver.quote(Order(GUIDE["GOLD"], GUIDE["COPPER"], 100))
        with pytest.raises(RejectedError, match="legs"):
            await solver.fill(replace(await build_next(client, trader, quote), payer=bytes(32), sequence=0), bytes(64))


async def test_rebalance_example_needs_two_bundles_despite_a_restart_and_moved_pools(virtual_devnet: Devnet) -> None:
    async with open_solver(virtual_devnet) as (client, _, trader):
        swap = operation("swap", "silver", "copper", 500_000, 1)
        receipt = await client.transact(BundleBuilder(client.genesis).add_leg("beta", trader, [swap]), trader)
        assert receipt.status is Status.COMMIT
    result = await trio.to_thread.run_sync(run_json, virtual_devnet, "example", "rebalance")
    assert (result["passed"], result["bundles"]) == (True, 2)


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
                assert (await client.get_account(OWNER.address)).pending_sequences[POLICY.nonce_key] == moves, point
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
