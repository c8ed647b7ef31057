"""What the Ethereum endpoints serve after a restart, pruning, state sync and an alarm."""

from __future__ import annotations

import math
import sqlite3
from contextlib import closing
from pathlib import Path

import httpx
import pytest
import trio

from sequencer.protocol.host.effects import RaiseAlarm
from tests.integration.eth.conftest import LOGGER, ROLLUPS, EthNode, start_node
from tests.support.core.evm import ALICE
from tests.support.node_cluster import NodeCluster
from tests.support.store import open_store

WORD = (7).to_bytes(32)


@pytest.mark.parametrize("damage", ["none", "index deleted", "bloom erased"])
async def test_blocks_receipts_and_logs_survive_a_restart(node: EthNode, damage: str) -> None:
    logger = await node.deploy(LOGGER)
    receipt = await node.transact(node.wallet.make(to=logger, data=WORD))
    block = await node.call("eth_getBlockByNumber", receipt["blockNumber"], True)
    await node.cluster.kill()
    index = node.cluster.get_home("val0") / "index.sqlite"
    if damage == "index deleted":
        index.unlink()
    elif damage == "bloom erased":
        with closing(sqlite3.connect(index)) as db, db:
            assert db.execute("UPDATE evm_blocks SET bloom = x'' WHERE bloom != x''").rowcount == 1

    await node.cluster.start()

    assert await node.call("eth_getTransactionReceipt", receipt["transactionHash"]) == receipt
    assert await node.call("eth_getBlockByHash", block["hash"], True) == block
    assert await node.call("eth_getLogs", {"fromBlock": "earliest", "address": logger}) == receipt["logs"]


async def test_R2_full_node_serves_the_synced_state_and_reports_pruned_history(
    nursery: trio.Nursery, tmp_path: Path, http: httpx.AsyncClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sequencer.node.node.MAINTENANCE_SECONDS", 0.05)
    node = await start_node(NodeCluster(tmp_path, nursery, ("val0",), retain_heights=8, rollups=ROLLUPS), http)
    logger = await node.deploy(LOGGER)
    old = await node.transact(node.wallet.make(to=logger, data=WORD))
    height = await node.cluster.get_height("val0")
    with trio.fail_after(60):
        while (await node.call("seq_status", path="/"))["oldest_height"] <= height + 8:
            await node.transact(node.wallet.make(902))
    # However far the full node falls behind from now on, neither node may prune or skip the last transaction's block.
    monkeypatch.setattr("sequencer.node.node.MAINTENANCE_SECONDS", math.inf)

    await node.cluster.start_full_node("full", {"storage.retain_heights": 10_000})
    await node.cluster.wait_for_height(await node.cluster.get_height("val0"), "full")

    full = EthNode(node.cluster, http, "full")
    assert any(entry["event"] == "snapshot_installed" for entry in node.cluster.read_log("full"))
    assert await full.call("eth_getStorageAt", logger, "0x0") == "0x" + WORD.hex()
    assert await full.call("eth_getBlockByNumber", "0x0", False) == await node.call("eth_getBlockByNumber", 0, False)
    for each in (node, full):
        assert (await each.fail("eth_getBlockByNumber", old["blockNumber"], False))[0] == 4444
        assert (await each.fail("eth_getLogs", {"fromBlock": "earliest"}))[0] == 4444
    assert (await full.fail("eth_getBalance", ALICE, "0x1"))[1].startswith("historical state")
    new = await full.transact(node.wallet.make(to=logger, data=WORD))
    assert new == await node.poll("eth_getTransactionReceipt", new["transactionHash"])
    nursery.cancel_scope.cancel()


async def test_C2_node_with_an_alarm_serves_no_ethereum_data(
    nursery: trio.Nursery, tmp_path: Path, http: httpx.AsyncClient
) -> None:
    cluster = NodeCluster(tmp_path, nursery, ("val0",), rollups=ROLLUPS)
    with closing(open_store(cluster.get_home("val0"))) as store:
        store.perform([RaiseAlarm("two blocks of one view are final")])
    await cluster.start()

    for method, *params in (
        ("eth_blockNumber",),
        ("eth_getBalance", ALICE, "earliest"),
        ("eth_getTransactionCount", ALICE, "pending"),
        ("eth_getTransactionReceipt", WORD),
        ("eth_call", {}),
        ("eth_getLogs", {}),
        ("seq_simulateRawBundle", {"txs": [{}]}),
    ):
        assert (await EthNode(cluster, http).fail(str(method), *params))[0] == -32002
    nursery.cancel_scope.cancel()
