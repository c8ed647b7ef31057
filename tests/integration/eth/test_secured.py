"""A secured `evm` rollup on real nodes: its executor's endpoint and gateway."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio

from examples.mixed import OTHER_KEY
from sequencer.sdk.evm import Call, EvmClient
from tests.support.node_cluster import NodeCluster
from tests.support.tools import needs_engine

pytestmark = [needs_engine, pytest.mark.slow]
ROLLUPS = "safe:evm:executors=1:security=optimistic"
RECIPIENT = bytes([7]) * 20
COUNT, SECONDS = 60, 120


async def test_W3_gateway_wraps_each_transaction_alone_and_the_endpoint_serves_its_block(
    nursery: trio.Nursery, tmp_path: Path
) -> None:
    cluster = NodeCluster(tmp_path, nursery, ("val0",), rollups=ROLLUPS, is_development=True)
    for name in ("safe-0", "val0"):
        await cluster.start(name)
    async with EvmClient(cluster.nodes["safe-0"].client) as evm:
        calls = [Call("safe", RECIPIENT, key=OTHER_KEY, value=1, gas=21_000, nonce=nonce) for nonce in range(COUNT)]
        items = [await evm.sign_transaction(call) for call in calls]
        for item in reversed(items):  # The last one to arrive makes all of them executable at once.
            await evm.submit(item)
        assert (await evm.wait(items[-1], SECONDS)).is_committed
        receipts = [await evm.request("safe", "eth_getTransactionReceipt", item.id) for item in items]
        assert len({receipt["wrapperId"] for receipt in receipts}) == COUNT
        assert [receipt["blockNumber"] for receipt in receipts] == list(map(hex, range(1, COUNT + 1)))
        assert await evm.request("safe", "eth_getBalance", RECIPIENT, "0x9") == "0x9"
        trace = await evm.request("safe", "debug_traceTransaction", items[9].id, {"tracer": "callTracer"})
        assert trace["gasUsed"] == receipts[9]["gasUsed"]
