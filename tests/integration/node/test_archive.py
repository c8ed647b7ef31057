"""Archive nodes keep the whole history, and serve it to clients and to nodes that are behind."""

import sqlite3
from collections.abc import AsyncIterator, Callable
from contextlib import closing
from pathlib import Path
from typing import Any

import httpx
import pytest
import trio

from sequencer.node.home.config_file import ConfigError
from sequencer.node.home.home import change_setting, get_peer_address, read_home
from sequencer.node.node import run_node
from sequencer.protocol.items.assets import make_balance_key
from sequencer.replica.sync_scheduler import ARCHIVE_TOO_FAR_BEHIND
from sequencer.testing.devnet.ports import find_free_addresses
from sequencer.testing.devnet.virtual.world import World
from tests.integration.eth.conftest import LOGGER, ROLLUPS, EthNode, start_node
from tests.support.core.evm import ALICE
from tests.support.homes import Homes
from tests.support.node_calls import get_gold, get_height, send_transfer, wait_for_height
from tests.support.waiting import sleep_between_polls

SEVEN, EIGHT = (number.to_bytes(32) for number in (7, 8))
READER = bytes.fromhex("5f35315f5260205ff3")
"""Returns the balance of the address in its input."""


@pytest.fixture
async def http(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[httpx.AsyncClient]:
    monkeypatch.setattr("sequencer.node.node.MAINTENANCE_SECONDS", 0.05)
    async with httpx.AsyncClient(verify=False, timeout=60) as client:
        yield client


async def wait_for_status(node: EthNode, condition: Callable[[Any], bool]) -> Any:
    with trio.fail_after(90):
        while not condition(status := await node.call("seq_status", path="/")):
            await sleep_between_polls()
    return status


async def restart(homes: Homes, name: str, setting: str, value: str) -> None:
    await homes.kill(name)
    change_setting(homes.get_home(name), setting, value)
    await homes.start(name)


async def test_node_that_becomes_an_archive_serves_every_old_state_and_trace_across_restarts(
    world: World, tmp_path: Path, http: httpx.AsyncClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    homes = Homes(tmp_path, world, ("val0",), retain_heights=8, retain_empty_heights=10**6, rollups=ROLLUPS)
    node = await start_node(homes, http)
    logger = await node.deploy(LOGGER)
    reader = await node.deploy(READER)
    old = await node.transact(node.wallet.make(to=logger, data=SEVEN))
    block = old["blockNumber"]
    digest = old["transactionHash"]
    queries: list[tuple[Any, ...]] = [
        ("eth_getBalance", ALICE, block),
        ("eth_getStorageAt", logger, "0x0", block),
        ("eth_getCode", logger, block),
        ("eth_call", {"to": reader, "data": ALICE.rjust(32, b"\0")}, block),
        ("debug_traceTransaction", digest),
        ("eth_getTransactionReceipt", digest),
        ("eth_getLogs", {"fromBlock": "0x0", "toBlock": block}),
    ]
    expected = [await node.call(*query) for query in queries]
    gold = await get_gold(homes, "val0", "bob")
    height = await get_height(homes, "val0")
    await node.transact(node.wallet.make(to=logger, data=EIGHT))
    transfer = "0x" + (await send_transfer(homes, "val0", 5)).bundle_id.hex()
    await wait_for_height(homes, await get_height(homes, "val0") + 20)

    monkeypatch.setattr("sequencer.node.rpc.eth.logs.MAX_BLOCK_RANGE", 1)  # Only blocks with logs count.
    for _ in range(2):  # The first start replays the chain, and the second one begins at a snapshot.
        await restart(homes, "val0", "storage.archive", "true")
        await wait_for_height(homes, await get_height(homes, "val0") + 20)

    status = await node.call("seq_status", path="/")
    assert (status["oldest_height"], status["archive_first_height"]) == (1, 0)
    assert [await node.call(*query) for query in queries] == expected
    assert await node.call("eth_getStorageAt", logger, "0x0") == "0x" + EIGHT.hex() != expected[1]
    assert (await node.fail("eth_getLogs", {"fromBlock": "0x0"}))[0] == -32005
    key = make_balance_key("gold", homes.accounts["bob"].address)
    assert (await node.call("seq_getState", "alpha", key, height, path="/"))["value"] == str(gold)
    async with homes.client("val0") as client:
        listing = await client.call("dev_getEntries", {"rollup": "alpha", "prefix": key, "height": height})
        assert listing["entries"] == [[key, str(gold)]]
        assert await client.call("seq_getProof", {"kind": "outcome", "id": transfer})

    await homes.kill()
    change_setting(homes.get_home("val0"), "storage.archive", "false")
    with pytest.raises(ConfigError) as caught:
        await run_node(read_home(homes.get_home("val0")))
    assert caught.value.field == "storage.archive"


async def test_R2_new_archive_that_needs_pruned_blocks_catches_up_from_an_archive(
    world: World, tmp_path: Path, http: httpx.AsyncClient
) -> None:
    homes = Homes(tmp_path, world, ("val0",), retain_heights=10**6, epoch_ms=1_000)
    validator, archive, late = (EthNode(homes, http, name) for name in ("val0", "old", "late"))
    await homes.start("val0")
    (address,) = find_free_addresses(1)
    await homes.start_full_node("old", {"storage.archive": True, "p2p.listen": address})
    await send_transfer(homes, "val0", 5)
    await wait_for_height(homes, 40, "old")
    await homes.kill("val0")
    height = await get_height(homes, "old")
    change_setting(homes.get_home("val0"), "storage.retain_heights", "8")
    await homes.start("val0")
    with closing(sqlite3.connect(homes.get_home("val0") / "index.sqlite")) as index:  # Results are pruned earlier.
        await wait_for_status(validator, lambda _: index.execute("SELECT MIN(height) FROM blocks").fetchall() > [(1,)])

    await homes.start_full_node("late", {"storage.archive": True})
    await wait_for_status(late, lambda status: status["sync_state"] == ARCHIVE_TOO_FAR_BEHIND)

    seed = get_peer_address(homes.loaded[archive.name])
    await restart(homes, late.name, "p2p.peers", str([*homes.loaded[late.name].config.p2p.peers, seed]))
    await wait_for_status(late, lambda status: status["height"] >= height)
    status = await late.call("seq_status", path="/")
    assert (status["oldest_height"], status["archive_first_height"], status["epoch"] > 0) == (1, 0, True)


async def test_archive_on_a_pruned_home_says_where_its_history_starts(
    world: World, tmp_path: Path, http: httpx.AsyncClient
) -> None:
    homes = Homes(tmp_path, world, ("val0",), retain_heights=4)
    node = EthNode(homes, http)
    await homes.start()
    await wait_for_status(node, lambda status: status["oldest_height"] > 5)

    await restart(homes, "val0", "storage.archive", "true")

    first = (await node.call("seq_status", path="/"))["archive_first_height"]
    await wait_for_height(homes, first + 20)
    await restart(homes, "val0", "storage.archive", "true")
    assert (await node.call("seq_getState", "alpha", "kv/a", first, path="/"))["height"] == first
    error = (await node.ask("seq_getState", "alpha", "kv/a", first - 1, path="/"))["error"]
    assert (error["data"]["reason"], str(first) in error["message"]) == ("pruned", True)


async def test_L7_executor_catches_up_after_an_outage_of_many_more_empty_blocks_than_the_retention(
    world: World, tmp_path: Path, http: httpx.AsyncClient
) -> None:
    rollups = "alpha,gamma:key_value:executors=1"
    homes = Homes(tmp_path, world, ("val0",), retain_heights=4, retain_empty_heights=10**6, rollups=rollups)
    await homes.start("val0")
    item_id = "0x" + (await send_transfer(homes, "val0", 1)).bundle_id.hex()
    await wait_for_height(homes, height := await get_height(homes, "val0") + 40)

    await homes.start("gamma-0")

    await wait_for_height(homes, height, "gamma-0")
    assert (await EthNode(homes, http).call("seq_getBundleReceipt", item_id, path="/"))["status"] == "committed"
