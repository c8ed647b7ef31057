"""A secured `evm` rollup on real nodes: its executor's endpoint and gateway."""

from pathlib import Path
from types import SimpleNamespace
from typing import cast
from unittest.mock import AsyncMock

import pytest

from examples.mixed import OTHER_KEY
from sequencer.protocol.ethereum.transaction import get_address
from sequencer.protocol.state import witness
from sequencer.sdk.bridge import Bridge
from sequencer.sdk.bridge.contract import SettlementContract
from sequencer.sdk.builder import Account
from sequencer.sdk.client import Client
from sequencer.sdk.errors import ResponseError
from sequencer.sdk.evm import Call, EvmClient
from sequencer.sdk.sending.journal import PaymentJournal, Signed
from sequencer.testing.devnet.virtual.world import World
from tests.support.homes import Homes
from tests.support.tools import needs_engine

pytestmark = needs_engine
ROLLUPS = "safe:evm:executors=1:security=optimistic"
RECIPIENT = bytes([7]) * 20
COUNT = 60
SECONDS = 120


async def start_network(world: World, directory: Path, first: str = "safe-0") -> Client:
    """Return a client that prefers the node `first`, and otherwise uses the executor."""
    homes = Homes(directory, world, ("val0",), rollups=ROLLUPS, is_development=True)
    for name in ("safe-0", "val0"):
        await homes.start(name)
    addresses = (homes.nodes[name].addresses for name in dict.fromkeys((first, "safe-0")))
    return Client([each.rpc for each in addresses if each is not None], homes.loaded[first].genesis)


async def test_W3_gateway_wraps_each_transaction_alone_and_the_endpoint_serves_its_block(
    world: World, tmp_path: Path
) -> None:
    async with EvmClient(await start_network(world, tmp_path)) as evm:
        calls = [Call("safe", RECIPIENT, key=OTHER_KEY, value=1, gas=21_000, nonce=nonce) for nonce in range(COUNT)]
        items = [await evm.sign_transaction(call) for call in calls]
        for item in reversed(items):  # The last one to arrive makes all of them executable at once.
            await evm.submit(item)
        assert (await evm.wait(items[-1], SECONDS)).is_committed
        receipts = [await evm.request("safe", "eth_getTransactionReceipt", item.id) for item in items]
        reports = [await evm.request("safe", "seq_getRawBundle", item.id) for item in items]
        assert len({report["wrapperId"] for report in reports}) == COUNT
        assert [receipt["blockNumber"] for receipt in receipts] == list(map(hex, range(1, COUNT + 1)))
        assert await evm.request("safe", "eth_getBalance", RECIPIENT, "0x9") == "0x9"
        trace = await evm.request("safe", "debug_traceTransaction", items[9].id, {"tracer": "callTracer"})
        assert trace["gasUsed"] == receipts[9]["gasUsed"]


async def test_W9f_gateway_refuses_a_transaction_that_would_be_void(
    world: World, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It would get no receipt, so its sender's wallet would wait for ever."""
    monkeypatch.setattr(witness, "MAX_WITNESS_BYTES", 100)
    async with EvmClient(await start_network(world, tmp_path)) as evm:
        item = await evm.sign_transaction(Call("safe", RECIPIENT, key=OTHER_KEY, value=1, gas=21_000))
        with pytest.raises(ResponseError, match=r"WITNESS_LIMIT.*split the work"):
            await evm.submit(item)


async def test_B6_withdrawal_that_has_run_can_be_resumed(world: World, tmp_path: Path) -> None:
    """A transfer stands for the withdrawal, because a resumed one needs only its journal and no L1."""
    async with EvmClient(await start_network(world, tmp_path, "val0")) as evm:
        item = await evm.sign_transaction(Call("safe", RECIPIENT, key=OTHER_KEY, value=1, gas=21_000))
        await evm.submit(item)
        outcome = await evm.wait(item, SECONDS)
        journal = PaymentJournal()
        step = f"withdraw/safe/{get_address(OTHER_KEY).hex()}/{RECIPIENT.hex()}/1"
        journal.add(step, Signed(item.id, item.transactions[0].raw))
        bridge = Bridge(evm.client, cast(SettlementContract, SimpleNamespace(journal=journal)))
        assert await bridge.start_withdrawal(OTHER_KEY, "safe", RECIPIENT, 1) == outcome.height


async def test_W3_withdrawal_as_an_escape_needs_no_executor(world: World, tmp_path: Path) -> None:
    rollups = "vault:transfer:executors=1:security=optimistic"
    homes = Homes(tmp_path, world, ("val0",), rollups=rollups, is_development=True)
    await homes.start("val0")
    async with homes.client("val0") as client:
        owner = Account((await client.get_dev_accounts())[0].seed)
        is_frozen = AsyncMock(return_value=False)
        bridge = Bridge(client, cast(SettlementContract, SimpleNamespace(journal=None, read=is_frozen)))
        assert await bridge.start_withdrawal(owner, "vault", RECIPIENT, 10**9, escape=True) > 0
