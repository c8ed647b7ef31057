"""The waiting list of a development network, and the blocks that are mined from it."""

from pathlib import Path
from typing import Any

import httpx
import pytest
import trio

from sequencer.node.rpc.eth.development import waiting_list
from sequencer.testing.devnet.virtual.world import World
from tests.integration.eth.conftest import LOGGER, EthNode
from tests.integration.eth.test_controls import B, get_head, send, start
from tests.support.core.evm import ALICE, BOB
from tests.support.homes import NAMES

RECIPIENT = bytes([7]) * 20


@pytest.fixture
async def manual(world: World, tmp_path: Path, http: httpx.AsyncClient) -> EthNode:
    node = await start(world, tmp_path, http, ("val0",))
    await node.call("evm_setAutomine", False)
    return node


async def submit(node: EthNode, sender: bytes = ALICE, gwei: int = 2, **fields: object) -> Any:
    call = {"from": sender, "to": RECIPIENT, "gasPrice": hex(gwei * 10**9), **fields}
    return await node.call("eth_sendTransaction", call)


async def mine(node: EthNode) -> Any:
    await node.call("evm_mine")
    return (await get_head(node))["transactions"]


async def test_block_is_ordered_by_tip_and_then_by_arrival_as_far_as_nonces_allow(manual: EthNode) -> None:
    equal = [await submit(manual, sender) for sender in (ALICE, BOB, ALICE)]
    assert await mine(manual) == equal
    low = await submit(manual)
    high = await submit(manual, gwei=9)
    middle = await submit(manual, BOB, 5)
    assert await mine(manual) == [middle, low, high]
    assert await manual.call("eth_blockNumber", path=B) == "0x2"


async def test_pending_block_is_the_one_that_is_mined_next(manual: EthNode) -> None:
    await manual.call("anvil_setCode", RECIPIENT, LOGGER)
    await manual.call("evm_setNextBlockTimestamp", 2**32)
    watch = await manual.call("eth_newPendingTransactionFilter")
    hashes = [await submit(manual, value="0x5"), await submit(manual, BOB, 3), await submit(manual, nonce="0x9")]
    assert await manual.call("eth_getFilterChanges", watch) == hashes
    assert await manual.call("txpool_status") == {"pending": "0x2", "queued": "0x1"}
    assert (await manual.call("seq_getRawBundle", hashes[0]))["status"] == "pending"
    assert [await manual.call("eth_getBalance", RECIPIENT, tag) for tag in ("latest", "pending")] == ["0x0", "0x5"]
    pending = await manual.call("eth_getBlockByNumber", "pending", False)
    assert await mine(manual) == [hashes[1], hashes[0]]
    assert await get_head(manual) == pending


async def test_transactions_that_exceed_the_gas_limit_wait_for_the_next_block(manual: EthNode) -> None:
    await manual.call("evm_setBlockGasLimit", hex(50_000))
    assert "exceeds block gas limit" in (await manual.fail("eth_sendTransaction", {"to": BOB, "gas": hex(50_001)}))[1]
    hashes = [await submit(manual) for _ in range(3)]
    assert [await mine(manual) for _ in range(2)] == [hashes[:2], hashes[2:]]


async def test_waiting_transaction_is_replaced_only_by_a_higher_fee_and_can_be_dropped(manual: EthNode) -> None:
    await submit(manual)
    cheap = {"to": BOB, "nonce": "0x0", "gasPrice": hex(2 * 10**9)}
    assert "underpriced" in (await manual.fail("eth_sendTransaction", cheap))[1]
    replacement = await submit(manual, gwei=3, nonce="0x0")
    dropped = await submit(manual, BOB)
    assert await manual.call("anvil_dropTransaction", dropped, path=B) is None
    assert await manual.call("anvil_dropTransaction", dropped) == dropped
    assert await mine(manual) == [replacement]


async def test_revert_drops_only_the_transactions_that_arrived_after_its_snapshot(manual: EthNode) -> None:
    earlier = await submit(manual)
    snapshot = await manual.call("evm_snapshot")
    await submit(manual, BOB)
    await manual.call("evm_revert", snapshot)
    assert await mine(manual) == [earlier]


async def test_full_list_refuses_a_transaction_until_it_is_mined(
    manual: EthNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(waiting_list, "MAX_WAITING_BYTES", 150)
    await submit(manual)
    assert "evm_mine" in (await manual.fail("eth_sendTransaction", {"to": BOB}))[1]
    await mine(manual)
    await submit(manual)


async def test_automatic_mining_runs_waiting_gapped_and_large_transactions(manual: EthNode) -> None:
    waiting = await submit(manual)
    await manual.call("evm_setAutomine", True)
    assert (await get_head(manual))["transactions"] == [waiting]
    gapped = await submit(manual, nonce="0x2")
    await submit(manual)
    assert (await get_head(manual))["transactions"] == [gapped]
    large = await send(manual, data=bytes(200_000))
    assert (await manual.call("seq_getRawBundle", large["transactionHash"]))["legs"][0]["status"] == "succeeded"


async def test_highest_nonce_drops_a_waiting_transaction_and_leaves_the_node_running(manual: EthNode) -> None:
    await submit(manual)
    await manual.call("anvil_setNonce", ALICE, hex(2**64 - 2))
    last = await submit(manual)
    assert await mine(manual) == [last]


async def test_mining_without_a_quorum_returns_only_once_the_block_exists(
    world: World, tmp_path: Path, http: httpx.AsyncClient
) -> None:
    node = await start(world, tmp_path, http, NAMES)
    await node.call("evm_setAutomine", False)
    hashes = [await submit(node, data=bytes(30_000)) for _ in range(3)]

    async def check_block() -> None:
        assert await mine(node) == hashes

    await node.homes.kill(*NAMES[2:])
    async with trio.open_nursery() as calls:
        calls.start_soon(check_block)
        await node.homes.start(*NAMES[2:])
    other = EthNode(node.homes, http, NAMES[3])
    assert (await other.poll("eth_getBlockByNumber", "0x1", False))["transactions"] == hashes
