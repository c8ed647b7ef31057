"""A chain that fills its state quota says so to its users and operators (A28)."""

from pathlib import Path

import httpx
import pytest

from examples.mixed import HOLDER
from sequencer.testing.devnet.network import DevnetConfig, generate_network
from sequencer.testing.devnet.virtual.world import World
from tests.integration.eth.conftest import EthNode, start_node
from tests.support.core.evm import ALICE, BOB, CHAIN_A, CHAIN_B, EvmHarness
from tests.support.homes import Homes

STORE = bytes.fromhex("6020355f3555")
"""Stores the second word of its input in the slot that the first one names."""
NEWCOMER = b"\x77" * 20


def store(slot: int, value: int = 2**255) -> bytes:
    return slot.to_bytes(32) + value.to_bytes(32)


def make_homes(directory: Path, world: World, room: int, other: str = "evm") -> Homes:
    """Return a network in which evm-a has `room` bytes left."""
    genesis = generate_network(DevnetConfig(1, "evm-a:evm,evm-b:evm", 7)).genesis
    quota = EvmHarness(genesis).engine.state.system.get_state_bytes(genesis.rollups[0].id) + room
    return Homes(directory, world, ("val0",), rollups=f"evm-a:evm:state_quota={quota},evm-b:{other}")


async def get_warnings(node: EthNode) -> list[str]:
    response = await node.http.get(f"{node.url}/health")
    assert response.status_code == 200
    return list(response.json()["warnings"])


async def test_full_chain_says_so_until_an_entry_is_deleted(
    world: World, tmp_path: Path, http: httpx.AsyncClient
) -> None:
    node = await start_node(make_homes(tmp_path, world, 1_000), http)
    assert await get_warnings(node) == ["state_filling:evm-a"]
    contract = await node.deploy(STORE)
    calls = [{"from": ALICE, "to": contract, "input": store(slot)} for slot in range(8)]
    (block,) = await node.call("eth_simulateV1", {"blockStateCalls": [{"calls": calls}]})

    for call, simulated in zip(calls, block["calls"], strict=True):
        estimate = await node.ask("eth_estimateGas", call)
        receipt = await node.transact(node.wallet.make(to=contract, data=call["input"]))
        assert receipt["status"] == simulated["status"] == hex("result" in estimate)

    assert "state quota" in receipt["abortReason"]
    assert (message := estimate["error"]["message"]).startswith("state full")
    assert "--state-quota evm-a=BYTES" in message
    assert (await node.call("eth_createAccessList", calls[-1]))["error"] == message
    assert await get_warnings(node) == ["state_full:evm-a"]
    await node.call("eth_estimateGas", calls[-1], "0x1")
    await node.transact(node.wallet.make(to=contract, data=store(0, 0)))
    await node.call("eth_estimateGas", calls[-1])
    assert (await node.transact(node.wallet.make(to=contract, data=calls[-1]["input"])))["status"] == "0x1"


async def test_full_chain_serves_calls_and_estimates_that_need_no_room(
    world: World, tmp_path: Path, http: httpx.AsyncClient
) -> None:
    node = await start_node(make_homes(tmp_path, world, 0), http)
    payment = {"from": ALICE, "to": NEWCOMER, "value": "0x1"}
    assert (await node.fail("eth_estimateGas", payment))[1].startswith("state full")
    assert [await node.call("eth_call", payment, tag) for tag in ("latest", "pending")] == ["0x", "0x"]
    await node.call("eth_estimateGas", payment, path="/evm/evm-b")
    await node.call("eth_estimateGas", payment | {"to": BOB})
    await node.call("eth_estimateGas", {"from": NEWCOMER, "to": BOB})


@pytest.mark.parametrize("other", ["evm", "evm:executors=1"])
async def test_simulated_bundle_with_a_leg_that_does_not_fit_aborts(
    other: str, world: World, tmp_path: Path, http: httpx.AsyncClient
) -> None:
    node = await start_node(homes := make_homes(tmp_path, world, 0, other), http)
    for name in homes.executor_names:
        await homes.start(name)
        node = EthNode(homes, http, name)
        await node.poll("eth_getBlockByNumber", "0x1", False)
    chains = CHAIN_A, CHAIN_B
    for recipient, reason in ((BOB, ""), (NEWCOMER, "STATE_FULL")):
        calls = [{"chainId": each, "from": HOLDER, "to": recipient, "value": "0x1"} for each in chains]
        assert (await node.call("seq_simulateRawBundle", {"txs": calls}))["reason"] == reason
