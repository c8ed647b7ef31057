"""Calls between chains on four validators that crash, and on a node that joins by state sync (A45, A46)."""

from pathlib import Path

import httpx
import pytest
import trio

from sequencer.api.contracts import CREATE2_DEPLOYER, compute_create2_address
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.sdk.abi import encode_call
from sequencer.testing.devnet.virtual.world import World
from tests.integration.eth.conftest import ROLLUPS, EthNode, start_node
from tests.support.core.contracts import SALT, SUPPLY, make_bridged_token
from tests.support.core.evm import ALICE, CHAIN_A, CHAIN_B, sign
from tests.support.homes import Homes
from tests.support.node_calls import get_height, read_log, wait_for_height

PATHS = {CHAIN_A: "/evm/evm-a", CHAIN_B: "/evm/evm-b"}
TOKEN = compute_create2_address(SALT, make_bridged_token())
ROUNDS = 10
TRANSFERS_PER_ROUND = 20
TOO_LITTLE_GAS = 60_000
"""Enough to burn the tokens, but not to mint them."""


async def read_supply(node: EthNode, chain_id: int) -> int:
    call = {"to": TOKEN, "input": encode_call("totalSupply()")}
    return int(await node.call("eth_call", call, path=PATHS[chain_id]), 16)


def make_transfer(node: EthNode, number: int) -> Transaction:
    """Return a transfer of 1,000 tokens to evm-b in even rounds, and of one token back in odd ones."""
    chains, amount = ((CHAIN_B, CHAIN_A), 1) if number // TRANSFERS_PER_ROUND % 2 else ((CHAIN_A, CHAIN_B), 1_000)
    data = encode_call("transferCrossChain(uint256,address,uint256)", chains[1], ALICE, amount)
    return sign(node.wallet.make(chains[0], to=TOKEN, data=data, gas=200_000 if number % 5 else TOO_LITTLE_GAS))


@pytest.mark.release
async def test_calls_stay_atomic_while_validators_crash_and_a_node_joins_by_state_sync(
    world: World, tmp_path: Path, http: httpx.AsyncClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sequencer.node.node.MAINTENANCE_SECONDS", 0.05)
    homes = Homes(tmp_path, world, retain_heights=64, rollups=ROLLUPS)
    node = await start_node(homes, http)
    for chain_id in PATHS:
        await node.transact(
            node.wallet.make(chain_id, to=CREATE2_DEPLOYER, data=SALT + make_bridged_token(), gas=2**22)
        )

    for turn in range(ROUNDS):
        if turn == ROUNDS // 2:
            with trio.fail_after(120):
                while (await node.call("seq_status", path="/"))["oldest_height"] <= 1:
                    await wait_for_height(homes, await get_height(homes, "val0") + 1, "val0")
            await homes.start_full_node("full")
        transfers = [make_transfer(node, turn * TRANSFERS_PER_ROUND + index) for index in range(TRANSFERS_PER_ROUND)]
        victim = homes.names[1 + turn % 3]
        path = PATHS[transfers[0].chain_id or 0]
        for transfer in transfers:
            await node.call("eth_sendRawTransaction", transfer.raw, path=path)
        await homes.kill(victim)
        for transfer in transfers:
            receipt = await node.poll("eth_getTransactionReceipt", transfer.hash, path=path)
            assert receipt["status"] == hex(transfer.gas != TOO_LITTLE_GAS)
        await homes.start(victim)
        await wait_for_height(homes, await get_height(homes, "val0"), victim)

    # A block's hash covers all earlier ones.
    heads = {path: await node.call("eth_getBlockByNumber", "latest", False, path=path) for path in PATHS.values()}
    moved = ROUNDS // 2 * (TRANSFERS_PER_ROUND * 4 // 5) * (1_000 - 1)
    for name in (*homes.names, "full"):
        await wait_for_height(homes, await get_height(homes, "val0"), name)
        other = EthNode(homes, http, name)
        assert [await read_supply(other, chain_id) for chain_id in PATHS] == [SUPPLY - moved, moved]
        for path, head in heads.items():
            assert (await other.call("eth_getBlockByNumber", head["number"], False, path=path))["hash"] == head["hash"]
    assert any(entry["event"] == "snapshot_installed" for entry in read_log(homes, "full"))
