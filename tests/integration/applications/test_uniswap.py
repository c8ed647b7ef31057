"""Bundles of swaps through Uniswap V2's published bytecode on two chains, over JSON-RPC."""

import json
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass, replace

import pytest
import trio

from sequencer.api.encoding import to_hex
from sequencer.api.mnemonic import derive_key
from sequencer.protocol.ethereum.block import MIN_BASE_FEE
from sequencer.protocol.ethereum.transaction import Transaction, get_address
from sequencer.protocol.items.outcome import Status
from sequencer.sdk.abi import encode_call
from sequencer.sdk.errors import ResponseError
from sequencer.sdk.evm import Call, EvmClient, SignedItem, verify_proof
from tests.support.devnet import DevnetProcess
from tests.support.tools import NODE_MODULES, needs_node

pytestmark = [needs_node, pytest.mark.release]  # The deployments need ten seconds of the gas budget.
KEY = derive_key(1)
OUTSIDER_KEY = derive_key(2)
TRADER = get_address(KEY)
RESERVE = 10**24
AMOUNT = 10**18
NO_DEADLINE = 2**64
SWAP_GAS = 200_000
REPLAYED = "nonce too low"
UNBOUND = "transaction is (a leg of a|not bound to this) bundle"
PAIR_SLOTS = 13
"""The number of storage variables of UniswapV2Pair."""


@dataclass(frozen=True)
class Exchange:
    """A router and a pair of tokens on one chain."""

    rollup: str
    router: bytes
    pair: bytes
    tokens: tuple[bytes, bytes]

    def make_swap(self, minimum: int = 1) -> Call:
        signature = "swapExactTokensForTokens(uint256,uint256,address[],address,uint256)"
        data = encode_call(signature, AMOUNT, minimum, self.tokens, TRADER, NO_DEADLINE)
        return Call(self.rollup, self.router, data, key=KEY)


@dataclass(frozen=True)
class State:
    """Everything on one chain that a swap can change."""

    nonce: int
    wei: int
    trader_tokens: list[int]
    pair_tokens: list[int]
    pair_storage: list[str]


async def deploy_exchange(evm: EvmClient, rollup: str) -> Exchange:
    async def deploy(package: str, name: str, signature: str, *arguments: object) -> bytes:
        artifact = json.loads((NODE_MODULES / "@uniswap" / package / "build" / f"{name}.json").read_text())
        return await evm.deploy(
            rollup, bytes.fromhex(artifact["bytecode"]) + encode_call(signature, *arguments), key=KEY
        )

    first, second = [await deploy("v2-core", "ERC20", "(uint256)", 2 * RESERVE) for _ in range(2)]
    factory = await deploy("v2-core", "UniswapV2Factory", "(address)", TRADER)
    router = await deploy("v2-periphery", "UniswapV2Router02", "(address,address)", factory, bytes(20))
    for token in (first, second):
        await evm.transact(Call(rollup, token, encode_call("approve(address,uint256)", router, 2**256 - 1), key=KEY))
    signature = "addLiquidity(address,address,uint256,uint256,uint256,uint256,address,uint256)"
    data = encode_call(signature, first, second, RESERVE, RESERVE, 0, 0, TRADER, NO_DEADLINE)
    await evm.transact(Call(rollup, router, data, key=KEY))
    pair = await evm.read(rollup, factory, "getPair(address,address)(address)", first, second)
    return Exchange(rollup, router, pair, (first, second))


@pytest.fixture(scope="module")
def exchanges(devnet: DevnetProcess) -> list[Exchange]:
    async def deploy() -> list[Exchange]:
        async with EvmClient(devnet.ready["validators"][0]["rpc"]) as evm:
            return [await deploy_exchange(evm, rollup) for rollup in ("evm-a", "evm-b")]

    return trio.run(deploy)


@pytest.fixture
async def evm(devnet: DevnetProcess) -> AsyncIterator[EvmClient]:
    async with EvmClient(devnet.ready["validators"][0]["rpc"]) as client:
        yield client


async def read_state(evm: EvmClient, exchange: Exchange) -> State:
    rollup = exchange.rollup
    trader_tokens, pair_tokens = [
        [await evm.read(rollup, token, "balanceOf(address)(uint256)", owner) for token in exchange.tokens]
        for owner in (TRADER, exchange.pair)
    ]
    storage = [
        await evm.request(rollup, "eth_getStorageAt", exchange.pair, hex(slot), "latest") for slot in range(PAIR_SLOTS)
    ]
    nonce = await evm.get_nonce(rollup, TRADER)
    wei = await evm.get_balance(rollup, TRADER)
    return State(nonce, wei, trader_tokens, pair_tokens, storage)


async def read_states(evm: EvmClient, exchanges: Sequence[Exchange]) -> list[State]:
    return [await read_state(evm, exchange) for exchange in exchanges]


async def test_A32_swaps_on_two_chains_commit_together(evm: EvmClient, exchanges: list[Exchange]) -> None:
    before = await read_states(evm, exchanges)
    item = (await evm.send_bundle([exchange.make_swap() for exchange in exchanges])).item
    assert item is not None
    assert verify_proof(await evm.fetch_proof(item), evm.client.light, item.hashes).status is Status.COMMIT
    for exchange, old, transaction_hash in zip(exchanges, before, item.hashes, strict=True):
        bought = 997 * AMOUNT * old.pair_tokens[1] // (1_000 * old.pair_tokens[0] + 997 * AMOUNT)
        new = await read_state(evm, exchange)
        assert new.trader_tokens == [old.trader_tokens[0] - AMOUNT, old.trader_tokens[1] + bought]
        receipt = await evm.request(exchange.rollup, "eth_getTransactionReceipt", transaction_hash)
        assert (receipt["status"], receipt["logs"][-1]["address"]) == ("0x1", to_hex(exchange.pair))


@pytest.mark.parametrize("failing", [0, 1])
async def test_A32_reverted_swap_changes_only_nonces_and_gas(
    evm: EvmClient, exchanges: list[Exchange], failing: int
) -> None:
    before = await read_states(evm, exchanges)
    swaps = [exchange.make_swap(AMOUNT if index == failing else 1) for index, exchange in enumerate(exchanges)]
    await evm.submit(item := await evm.sign_bundle([replace(swap, gas=SWAP_GAS) for swap in swaps]))
    outcome = await evm.wait(item)
    assert "UniswapV2Router: INSUFFICIENT_OUTPUT_AMOUNT" in str(outcome.legs[failing].error)
    proven = verify_proof(await evm.fetch_proof(item), evm.client.light, item.hashes)
    assert (proven.status, proven.reason) == (Status.ABORT, f"NO:{exchanges[failing].rollup}:REVERT@legs[{failing}]")
    for exchange, old, transaction_hash in zip(exchanges, before, item.hashes, strict=True):
        receipt = await evm.request(exchange.rollup, "eth_getTransactionReceipt", transaction_hash)
        assert (receipt["status"], receipt["logs"]) == ("0x0", [])
        fee = int(receipt["gasUsed"], 16) * MIN_BASE_FEE
        assert fee > 0
        assert await read_state(evm, exchange) == replace(old, nonce=old.nonce + 1, wei=old.wei - fee)
    await evm.submit(item)
    assert not (await evm.wait(item)).is_committed


async def assert_refused(evm: EvmClient, legs: Sequence[Transaction], valid_until: int, message: str) -> None:
    with pytest.raises(ResponseError, match=message):
        await evm.submit(SignedItem(tuple(legs), valid_until))


async def test_A30_lifted_reordered_spliced_and_replayed_legs_are_refused(
    evm: EvmClient, exchanges: list[Exchange]
) -> None:
    before = await read_states(evm, exchanges)
    item = await evm.sign_bundle([exchange.make_swap() for exchange in exchanges])
    until = item.valid_until
    first, second = item.transactions
    other = await evm.sign_bundle([exchange.make_swap(minimum=2) for exchange in exchanges], valid_until=until)
    (unmarked,) = (await evm.sign_transaction(Call("evm-b", TRADER, key=OUTSIDER_KEY))).transactions
    for legs, valid_until in (
        ([first], 0),
        ([second], 0),
        ([first], until),
        ([second, first], until),
        ([first, other.transactions[1]], until),
        ([first, unmarked], until),
        ([first, second, unmarked], until),
        ([first, second], until + 1),
    ):
        await assert_refused(evm, legs, valid_until, UNBOUND)
    assert await read_states(evm, exchanges) == before

    await evm.submit(item)
    assert (await evm.wait(item)).is_committed
    after = await read_states(evm, exchanges)
    await evm.submit(item)
    await assert_refused(evm, other.transactions, until, REPLAYED)
    await assert_refused(evm, [first], 0, UNBOUND)
    assert await read_states(evm, exchanges) == after
