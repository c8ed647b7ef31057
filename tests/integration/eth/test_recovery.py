"""What the Ethereum endpoints serve after a restart, pruning, state sync and an alarm."""

import math
import sqlite3
from contextlib import closing
from pathlib import Path

import httpx
import pytest
import trio

from sequencer.node.runtime.recent_blocks import MAX_BLOCKS
from sequencer.protocol.host.effects import RaiseAlarm
from sequencer.testing.devnet.virtual.world import World
from tests.integration.eth.conftest import LOGGER, ROLLUPS, EthNode, start_node
from tests.support.core.evm import ALICE
from tests.support.homes import Homes
from tests.support.node_calls import get_height, read_log, wait_for_height
from tests.support.store import open_store

WORD = (7).to_bytes(32)


@pytest.mark.parametrize("damage", ["none", "index deleted", "bloom erased"])
async def test_blocks_receipts_and_logs_survive_a_restart(node: EthNode, damage: str) -> None:
    logger = await node.deploy(LOGGER)
    receipt = await node.transact(node.wallet.make(to=logger, data=WORD))
    block = await node.call("eth_getBlockByNumber", receipt["blockNumber"], True)
    await node.homes.get_virtual_node("val0").stop()  # A kill would lose the latest entries of the index.
    index = node.homes.get_home("val0") / "index.sqlite"
    if damage == "index deleted":
        index.unlink()
    elif damage == "bloom erased":
        with closing(sqlite3.connect(index)) as db, db:
            assert db.execute("UPDATE evm_blocks SET bloom = x'' WHERE bloom != x''").rowcount == 1

    await node.homes.start()

    assert await node.call("eth_getTransactionReceipt", receipt["transactionHash"]) == receipt
    assert await node.call("eth_getBlockByHash", block["hash"], True) == block
    assert await node.call("eth_getLogs", {"fromBlock": "earliest", "address": logger}) == receipt["logs"]


async def test_R2_full_node_serves_the_synced_state_and_reports_pruned_history(
    world: World, tmp_path: Path, http: httpx.AsyncClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sequencer.node.node.MAINTENANCE_SECONDS", 0.05)
    node = await start_node(Homes(tmp_path, world, ("val0",), retain_heights=8, rollups=ROLLUPS), http)
    logger = await node.deploy(LOGGER)
    old = await node.transact(node.wallet.make(to=logger, data=WORD))
    height = await get_height(node.homes, "val0")
    await wait_for_height(node.homes, height + MAX_BLOCKS)  # Until then, the node serves the block from memory.
    with trio.fail_after(60):
        while (await node.call("seq_status", path="/"))["oldest_height"] <= height + 8:
            await node.transact(node.wallet.make(902))
    # However far the full node falls behind from now on, neither node may prune or skip the last transaction's block.
    monkeypatch.setattr("sequencer.node.node.MAINTENANCE_SECONDS", math.inf)

    await node.homes.start_full_node("full", {"storage.retain_heights": 10_000})
    await wait_for_height(node.homes, await get_height(node.homes, "val0"), "full")

    full = EthNode(node.homes, http, "full")
    events = read_log(node.homes, "full")
    *_, installed = (entry["height"] for entry in events if entry["event"] == "snapshot_installed")
    recorded = [entry["height"] for entry in events if entry["event"] == "block_executed"]
    later = [recorded_height for recorded_height in recorded if recorded_height > installed]
    assert (recorded, later) == (sorted(set(recorded)), list(range(installed + 1, installed + 1 + len(later))))
    assert await full.call("eth_getStorageAt", logger, "0x0") == "0x" + WORD.hex()
    assert await full.call("eth_getBlockByNumber", "0x0", False) == await node.call("eth_getBlockByNumber", 0, False)
    for each in (node, full):
        assert (await each.fail("eth_getBlockByNumber", old["blockNumber"], False))[0] == 4444
        assert (await each.fail("eth_getLogs", {"fromBlock": "earliest"}))[0] == 4444
    assert (await full.fail("eth_getBalance", ALICE, "0x1"))[1].startswith("historical state")
    new = await full.transact(node.wallet.make(to=logger, data=WORD))
    assert new == await node.poll("eth_getTransactionReceipt", new["transactionHash"])


async def test_C2c_node_with_an_alarm_serves_no_ethereum_data(
    world: World, tmp_path: Path, http: httpx.AsyncClient
) -> None:
    homes = Homes(tmp_path, world, ("val0",), rollups=ROLLUPS)
    with closing(open_store(homes.get_home("val0"))) as store:
        store.perform([RaiseAlarm("two blocks of one view are final")])
    await homes.start()

    for method, *params in (
        ("eth_blockNumber",),
        ("eth_getBalance", ALICE, "earliest"),
        ("eth_getTransactionCount", ALICE, "pending"),
        ("eth_getTransactionReceipt", WORD),
        ("eth_call", {}),
        ("eth_getLogs", {}),
        ("seq_simulateRawBundle", {"txs": [{}]}),
    ):
        assert (await EthNode(homes, http).fail(str(method), *params))[0] == -32002
