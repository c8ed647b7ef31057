"""The fees that the Ethereum methods report and the SDK offers once a rollup is congested (A42)."""

from pathlib import Path

import httpx
import pytest

from sequencer.protocol.ethereum.authorization import Authorization
from sequencer.protocol.ethereum.block import MIN_BASE_FEE
from sequencer.sdk.builder import Account
from sequencer.sdk.evm import Call, EvmClient
from sequencer.testing.devnet.virtual.world import World
from tests.integration.eth.conftest import LOGGER, ROLLUPS, EthNode, start_node
from tests.support.core.evm import ALICE, BOB, CAROL, CHAIN_A, KEYS
from tests.support.homes import Homes
from tests.support.node_calls import get_metrics

BURNER = b"\xfe"
"""Consumes all of its gas at once."""


@pytest.fixture
async def congested(world: World, tmp_path: Path, http: httpx.AsyncClient) -> EthNode:
    """Return a node whose rollup evm-a has used several seconds of gas beyond its burst."""
    parameters = {"evm_gas_per_second": 200_000, "evm_gas_burst": 2**24}
    node = await start_node(Homes(tmp_path, world, ("val0",), rollups=ROLLUPS, parameters=parameters), http)
    burner = await node.deploy(BURNER)
    for gas in (16_000_000, 1_400_000):
        await node.transact(node.wallet.make(to=burner, gas=gas))
    return node


async def test_blocks_receipts_and_suggestions_follow_the_base_fee(congested: EthNode) -> None:
    node = congested
    assert int(await node.call("eth_gasPrice"), 16) > MIN_BASE_FEE
    assert int(await node.call("eth_maxPriorityFeePerGas"), 16) > 0
    assert await node.call("eth_gasPrice", path="/evm/evm-b") == hex(MIN_BASE_FEE)
    before = int(await node.call("eth_getBalance", ALICE), 16)

    async with EvmClient(node.url) as client:
        outcome = await client.transact(Call("evm-a", BOB, key=KEYS[ALICE], max_priority_fee_per_gas=7))

    assert outcome.item is not None
    receipt = await node.call("eth_getTransactionReceipt", outcome.item.id)
    number = int(receipt["blockNumber"], 16)
    price = int(receipt["effectiveGasPrice"], 16)
    block = await node.call("eth_getBlockByNumber", number, True)
    assert price == int(block["baseFeePerGas"], 16) + 7 == int(block["transactions"][0]["gasPrice"], 16)
    assert price > MIN_BASE_FEE + 7
    assert before - int(await node.call("eth_getBalance", ALICE), 16) == 21_000 * price
    history = await node.call("eth_feeHistory", 1, number, [50])
    assert (history["baseFeePerGas"][0], history["reward"]) == (block["baseFeePerGas"], [["0x7"]])
    assert (await node.call("eth_feeHistory", 1, number - 1))["baseFeePerGas"][1] == block["baseFeePerGas"]


async def test_metrics_show_the_base_fee_of_each_rollup(congested: EthNode) -> None:
    congested_fee, idle_fee = await get_metrics(congested.homes, "val0", "sequencer_base_fee_wei")
    assert congested_fee > idle_fee == MIN_BASE_FEE


async def test_estimate_accepts_every_fee_that_a_submission_accepts(congested: EthNode) -> None:
    call = {"from": ALICE, "to": BOB}
    assert await congested.call("eth_estimateGas", call | {"maxFeePerGas": hex(MIN_BASE_FEE)}) == hex(21_000)
    _, message = await congested.fail("eth_estimateGas", call | {"maxFeePerGas": hex(MIN_BASE_FEE - 1)})
    assert message.startswith("max fee per gas less than block base fee")


async def test_plaintext_runs_at_the_lowest_fee_on_a_congested_chain(congested: EthNode) -> None:
    async with EvmClient(congested.url) as client:
        payer = Account((await client.client.get_dev_accounts())[0].seed)
        outcome = await client.transact(Call("evm-a", BOB, key=KEYS[ALICE], gas=21_000), encrypt=True, payer=payer)

    assert outcome.item is not None
    assert outcome.item.transactions[0].max_fee_per_gas == MIN_BASE_FEE


async def test_sdk_estimates_and_sends_an_authorization(node: EthNode) -> None:
    authorization = Authorization(CHAIN_A, await node.deploy(LOGGER), 0).sign(KEYS[CAROL])
    async with EvmClient(node.url) as client:
        await client.transact(Call("evm-a", CAROL, (5).to_bytes(32), key=KEYS[ALICE], authorizations=(authorization,)))
    assert int(await node.call("eth_getStorageAt", CAROL, 0), 16) == 5
