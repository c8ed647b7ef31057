"""External `evm` rollups on real nodes: the endpoint, the gateway and the SDK. Users ask only the validator (A39)."""

import json
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path

import pytest

from examples.mixed import HOLDER, KEY, OTHER_KEY, SUPPLY, deploy_token
from sequencer.execution.atomicity.meters import Meters
from sequencer.node.home.home import change_setting
from sequencer.protocol.ethereum.transaction import Transaction, sign_transaction
from sequencer.protocol.items.extensions.wrapper import COURIER_KEY
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.pricing import MIN_PRICE, Resource
from sequencer.protocol.primitives import RollupId
from sequencer.sdk import BundleBuilder, operation
from sequencer.sdk.abi import encode_call
from sequencer.sdk.errors import ResponseError
from sequencer.sdk.evm import Call, EvmClient, RevertedError
from sequencer.testing.devnet.traffic.signer import TrafficPayer, TrafficSigner
from sequencer.testing.devnet.virtual.world import World
from tests.support.homes import Homes

ROLLUPS = "left:evm:executors=1,right:evm:executors=1,inner:evm,alpha"
RECIPIENT = bytes([7]) * 20
SECONDS = 120


@pytest.fixture
async def homes(world: World, tmp_path: Path) -> Homes:
    """Archive nodes, each of which knows the executors that started before it."""
    parameters = {"timeout_ticks": 256}
    urls = list[str]()
    homes = Homes(tmp_path, world, ("val0",), rollups=ROLLUPS, parameters=parameters, is_development=True)
    for name in ("right-0", "left-0", "val0"):
        change_setting(homes.get_home(name), "rpc.executors", json.dumps(urls))
        await homes.start(name)
        urls.append(f"{name.removesuffix('-0')}={homes.get_url(name)}")
    return homes


@pytest.fixture
async def evm(homes: Homes) -> AsyncIterator[EvmClient]:
    async with EvmClient(homes.client("val0")) as client:
        yield client


async def test_A39e_token_bundle_commits_and_aborts_on_external_and_embedded_rollups(
    homes: Homes, evm: EvmClient
) -> None:
    token = await deploy_token(evm, ["left", "right", "inner"])
    alice = homes.accounts["alice"]

    def bridge(destination: str, claimant: bytes = HOLDER, gas: int | None = None) -> list[Call]:
        send = encode_call("bridge(uint256,address,uint256)", evm.get_rollup(destination).chain_id, HOLDER, 10)
        claim = encode_call("claim(uint256,address)", evm.get_rollup("left").chain_id, claimant)
        return [Call("left", token, send, key=KEY, gas=gas), Call(destination, token, claim, key=KEY, gas=gas)]

    logs = await evm.request("right", "eth_newFilter", {"address": token})
    outcome = await evm.send_bundle(bridge("right"), seconds=SECONDS)
    assert outcome.item is not None
    assert {log["transactionHash"] for log in await evm.request("right", "eth_getFilterChanges", logs)} == {
        "0x" + outcome.item.hashes[1].hex()
    }
    with pytest.raises(RevertedError, match="no such message"):  # Without gas limits, the simulation stops it.
        await evm.send_bundle(bridge("right", RECIPIENT))
    with pytest.raises(RevertedError) as aborted:
        await evm.send_bundle(bridge("right", RECIPIENT, 200_000), payer=alice, seconds=SECONDS)
    assert aborted.value.outcome is not None
    assert aborted.value.outcome.reason == "NO:right:REVERT@legs[1]"
    with pytest.raises(RevertedError, match="no such message"):  # An embedded leg runs after the executors' verdicts.
        await evm.send_bundle(bridge("inner", RECIPIENT, 200_000), payer=alice, seconds=SECONDS)

    await evm.send_bundle(bridge("inner"), seconds=SECONDS)
    builder = BundleBuilder(homes.genesis).add_leg("alpha", alice, [operation("set", "kv/mixed", 1)])
    mixed = (await evm.send_bundle([builder, *bridge("inner")], payer=alice, seconds=SECONDS)).item
    assert mixed is not None
    for rollup, digest in zip(("left", "inner"), mixed.hashes, strict=True):
        receipt = await evm.request(rollup, "eth_getTransactionReceipt", digest)
        trace = await evm.request(rollup, "debug_traceTransaction", digest, {"tracer": "callTracer"})
        assert (trace["gasUsed"], trace.get("error")) == (receipt["gasUsed"], None)
    balances = [
        await evm.read(name, token, "balanceOf(address)(uint256)", HOLDER) for name in ("left", "right", "inner")
    ]
    assert balances == [SUPPLY - 30, 10, 20]


async def test_A39c_plain_transactions_beyond_the_gas_budget_all_run_and_are_archived(
    evm: EvmClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sequencer.execution.engine.evm_history.MAX_BLOCKS", 2)
    monkeypatch.setattr("sequencer.execution.engine.evm_history.PROOF_MS", 0)
    calls = [Call("left", RECIPIENT, key=OTHER_KEY, value=1, gas=4_000_000, nonce=nonce) for nonce in range(12)]
    items = [await evm.sign_transaction(call) for call in calls]
    for item in reversed(items):
        await evm.submit(item)
    assert (await evm.wait(items[-1], SECONDS)).is_committed
    reports = [await evm.request("left", "seq_getRawBundle", item.id) for item in items]
    assert reports[0]["wrapperId"] == reports[1]["wrapperId"] != reports[2]["wrapperId"]
    balances = [await evm.request("left", "eth_getBalance", RECIPIENT, hex(number)) for number in range(13)]
    assert balances == list(map(hex, range(13)))
    assert await evm.request("left", "trace_transaction", items[3].id)
    with monkeypatch.context() as patch:
        patch.setattr("sequencer.node.rpc.eth.gateway.payer.compute_fee", lambda *_: 2**64)
        with pytest.raises(ResponseError, match=r"UNFUNDED.*sequencer account pay"):  # It must not wait in silence.
            await evm.submit(await evm.sign_transaction(Call("left", RECIPIENT, key=OTHER_KEY)))
    courier = Transaction(chain_id=evm.get_rollup("left").chain_id, gas=21_000, to=RECIPIENT, max_fee_per_gas=10**10)
    with pytest.raises(ResponseError, match="courier"):
        await evm.request("left", "eth_sendRawTransaction", sign_transaction(courier, COURIER_KEY).raw)


async def test_A36f_stolen_leg_in_a_plain_wrapper_gets_no_receipt_and_no_report(homes: Homes, evm: EvmClient) -> None:
    item = await evm.sign_bundle([Call(name, RECIPIENT, key=KEY, value=5) for name in ("left", "right")])
    stolen = item.transactions[0]
    with pytest.raises(ResponseError, match="bound to another payer"):
        await evm.request("left", "eth_sendRawTransaction", stolen.raw)
    thief = TrafficPayer(homes.accounts["alice"], 0, 0)
    wrapper = TrafficSigner(homes.genesis).wrap_plain(evm.get_rollup("left"), [stolen], thief)
    await evm.client.send(wrapper)
    assert (await evm.client.wait_for_final(wrapper.id, SECONDS)).status is Status.PUBLISHED
    async with homes.client("left-0") as executor:
        await executor.wait_for_final(wrapper.id, SECONDS)
    assert (await evm.request("left", "seq_getRawBundle", wrapper.id))["legs"] == []
    for method in ("eth_getTransactionReceipt", "seq_getRawBundle"):
        assert await evm.request("left", method, stolen.hash) is None

    await evm.submit(item)
    assert (await evm.wait(item, SECONDS)).is_committed
    assert [await evm.get_balance(name, RECIPIENT) for name in ("left", "right")] == [5, 5]


async def test_H5_encrypted_calls_run_on_external_rollups(homes: Homes, evm: EvmClient) -> None:
    calls = [Call(name, RECIPIENT, key=KEY, value=5, gas=25_300) for name in ("left", "right")]
    await evm.send_bundle(calls, encrypt=True, payer=homes.accounts["alice"], seconds=SECONDS)
    outcome = await evm.transact(calls[0], encrypt=True, payer=homes.accounts["alice"], seconds=SECONDS)
    assert len(outcome.legs) == 1
    assert [await evm.get_balance(name, RECIPIENT) for name in ("left", "right")] == [10, 5]


async def test_A39f_gateway_passes_a_raised_price_on_and_accepts_the_tip_that_it_suggests(
    evm: EvmClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        "sequencer.protocol.pricing.PriceRule.compute_price",
        lambda rule, _: 10**9 * (1 + 9 * (rule.target == 7_500_000)),
    )
    monkeypatch.setattr(Meters, "_is_uncongested", lambda *_: False)  # Real use would have marked the rollups.
    monkeypatch.setattr("sequencer.protocol.ethereum.chain_settings.compute_next_base_fee", lambda *_: 10**9)
    call = Call("left", RECIPIENT, key=KEY, gas=100_000)
    underpriced = replace(call, max_fee_per_gas=10**10, max_priority_fee_per_gas=9 * 10**9)
    with pytest.raises(ResponseError, match="transaction underpriced: left is congested"):
        await evm.transact(underpriced)
    # viem takes its fees from the first method, and cast from the second.
    filled = await evm.request("left", "eth_fillTransaction", {"from": HOLDER, "to": RECIPIENT})
    history = await evm.request("left", "eth_feeHistory", "0xa", "latest", [20])
    tip = await evm.request("left", "eth_maxPriorityFeePerGas")
    assert (filled["tx"]["maxPriorityFeePerGas"], history["reward"]) == (tip, [[tip]])
    for gas in (100_000, 8_000_000):
        assert (await evm.transact(replace(call, gas=gas), seconds=SECONDS)).is_committed
    assert (await evm.send_bundle([call, replace(call, rollup="right")], seconds=SECONDS)).is_committed


async def test_A54_default_payer_sends_bundles_while_the_prices_of_slots_and_keys_are_raised(
    homes: Homes, evm: EvmClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    def get_price(meters: Meters, namespace: RollupId, resource: Resource) -> int:
        return 200 * MIN_PRICE if resource in (Resource.SLOTS, Resource.KEYS) else MIN_PRICE

    def list_raised_prices(meters: Meters) -> list[tuple[RollupId, Resource, int]]:
        return [(rollup.id, Resource.SLOTS, 200 * MIN_PRICE) for rollup in homes.genesis.rollups]

    calls = [Call(name, RECIPIENT, key=KEY, value=1, gas=100_000) for name in ("left", "inner")]
    monkeypatch.setattr(Meters, "get_price", get_price)
    monkeypatch.setattr(Meters, "list_raised_prices", list_raised_prices)
    await evm.transact(replace(calls[1], key=OTHER_KEY), seconds=SECONDS)  # A new block reports the new prices.
    assert (await evm.send_bundle(calls, seconds=SECONDS)).is_committed


async def test_O5_transaction_that_waits_in_a_gateway_survives_its_restart(homes: Homes) -> None:
    async with EvmClient(homes.client("left-0")) as evm:
        calls = [Call("left", RECIPIENT, key=KEY, value=1, gas=100_000, nonce=nonce) for nonce in range(2)]
        first, second = [await evm.sign_transaction(call) for call in calls]
        await evm.submit(second)
    await homes.kill("left-0")
    await homes.start("left-0")
    async with EvmClient(homes.client("left-0")) as evm:
        await evm.submit(first)
        assert (await evm.wait(second, SECONDS)).is_committed
