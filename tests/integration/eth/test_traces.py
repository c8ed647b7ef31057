"""geth's and Parity's trace methods (specs/node/eth-rpc.md)."""

import json
from typing import Any

import pytest

from sequencer.api.encoding import to_hex
from sequencer.node.rpc.eth.execution_slots import SMALL_TRACE_BYTES
from sequencer.node.rpc.eth.tracing.debug_traces import TRACERS
from sequencer.node.rpc.eth.tracing.recorder import NOT_RUN, UNDONE, Recorder
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.mailbox import MAILBOX_ADDRESS
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.sdk.abi import encode_call
from tests.integration.eth.conftest import LOOP, NO_WAY, REVERTER, EthNode
from tests.support.core.evm import ALICE, BOB, CHAIN_A, CHAIN_B, FOREVER, sign

COUNTER = bytes.fromhex("5f54600101805f555f5260205fa060205ff3")
"""Increments slot 0, and logs and returns the new value."""
CALLS = {"tracer": "callTracer"}


def word(value: int) -> str:
    return to_hex(value.to_bytes(32))


async def deploy_nested(node: EthNode) -> tuple[bytes, bytes]:
    """Return a contract that calls a counter and returns its output, and the counter."""
    counter = await node.deploy(COUNTER)
    return await node.deploy(bytes.fromhex(f"60205f5f5f5f73{counter.hex()}5af160205ff3")), counter


async def send_bundle(node: EthNode, *legs: Transaction) -> list[Any]:
    """Return the receipts of the legs on evm-a, which share a block."""
    raws = node.wallet.bind(*legs)
    await node.call("seq_sendRawBundle", {"txs": raws, "validUntil": FOREVER})
    hashes = [keccak(raw) for raw, leg in zip(raws, legs, strict=True) if leg.chain_id == CHAIN_A]
    return [await node.poll("eth_getTransactionReceipt", digest) for digest in hashes]


async def test_every_tracer_gives_a_transaction_the_same_trace_alone_and_in_its_block(node: EthNode) -> None:
    outer, counter = await deploy_nested(node)
    _, receipt = await send_bundle(node, node.wallet.make(to=outer), node.wallet.make(to=outer, data=b"four"))
    digest = receipt["transactionHash"]
    traces = {}

    for tracer in (None, *TRACERS):
        traces[tracer] = await node.call("debug_traceTransaction", digest, {"tracer": tracer, "timeout": "5s"})
        for suffix in ("Number", "Hash"):
            block = await node.call(f"debug_traceBlockBy{suffix}", receipt[f"block{suffix}"], {"tracer": tracer})
            assert block[1] == {"txHash": digest, "result": traces[tracer]}

    calls = traces["callTracer"]
    opcodes = traces[None]
    assert (calls["gasUsed"], calls["output"], calls["calls"][0]["to"]) == (
        receipt["gasUsed"],
        word(2),
        to_hex(counter),
    )
    assert (hex(opcodes["gas"]), opcodes["failed"]) == (receipt["gasUsed"], False)
    assert [step["depth"] for step in opcodes["structLogs"] if step["op"] == "SSTORE"] == [2]
    assert traces["prestateTracer"][to_hex(counter)]["storage"] == {word(0): word(1)}
    assert traces["4byteTracer"] == {to_hex(b"four") + "-0": 1}
    assert [call["transactionHash"] for call in traces["flatCallTracer"]] == [digest] * 2


async def test_parity_methods_list_select_and_replay_calls(node: EthNode) -> None:
    outer, counter = await deploy_nested(node)
    _, receipt = await send_bundle(node, node.wallet.make(to=outer), node.wallet.make(to=outer))
    digest = receipt["transactionHash"]
    number = receipt["blockNumber"]

    calls = await node.call("trace_transaction", digest)
    block = await node.call("trace_block", number)
    assert [(call["traceAddress"], call["action"]["to"]) for call in calls] == [
        ([], to_hex(outer)),
        ([0], to_hex(counter)),
    ]
    position = [calls[1][name] for name in ("blockHash", "blockNumber", "transactionHash", "transactionPosition")]
    assert position == [receipt["blockHash"], int(number, 16), digest, 1]
    assert block[2:] == calls
    assert [await node.call("trace_get", digest, indices) for indices in ([], ["0x0"], [1])] == [*calls, None]

    async def select(**criteria: object) -> Any:
        return await node.call("trace_filter", {"fromBlock": "0x0", **criteria})

    created, *inner = await select(toAddress=[counter])
    assert (created["type"], inner) == ("create", block[1::2])
    assert await select(toAddress=[counter], after=1, count=1) == inner[:1]
    assert await select(fromAddress=[outer], toAddress=[outer]) == []
    assert (await select(fromAddress=[outer], toAddress=[outer], mode="union"))[1:] == block
    assert (await node.fail("trace_filter", {"fromBlock": 0, "toBlock": 256}))[0] == -32005

    types = ["trace", "stateDiff", "vmTrace"]
    replayed = await node.call("trace_replayTransaction", digest, types)
    assert replayed == (await node.call("trace_replayBlockTransactions", number, types))[1]
    assert (replayed["output"], len(replayed["trace"]), replayed["vmTrace"]["ops"][0]["pc"]) == (word(2), 2, 0)
    assert replayed["stateDiff"][to_hex(counter)]["storage"] == {word(0): {"*": {"from": word(1), "to": word(2)}}}


async def test_traced_calls_take_overrides_build_on_each_other_and_change_nothing(node: EthNode) -> None:
    counter = await node.deploy(COUNTER)
    call = {"to": counter}
    overrides = {to_hex(counter): {"stateDiff": {"0x0": "0x7"}}}

    assert (await node.call("debug_traceCall", call, "latest", CALLS | {"stateOverrides": overrides}))[
        "output"
    ] == word(8)
    assert (await node.call("trace_call", call, ["trace"], "latest", overrides))["output"] == word(8)
    many = await node.call("trace_callMany", [[call, ["trace"]], [call, []]])
    assert [(each["output"], len(each["trace"])) for each in many] == [(word(1), 1), (word(2), 0)]
    raw, stale = (sign(node.wallet.make(to=counter, nonce=nonce)).raw for nonce in (1, 0))
    assert (await node.call("trace_rawTransaction", raw, ["trace"]))["trace"][0]["action"]["from"] == to_hex(ALICE)
    assert (await node.fail("trace_rawTransaction", stale, ["trace"]))[1].startswith("nonce too low")
    assert await node.call("eth_getStorageAt", counter, "0x0") == word(0)

    for options in (
        {"tracer": "muxTracer"},
        {"tracer": "{}"},
        CALLS | {"tracerConfig": {"withLog": 3}},
        {"txIndex": 0},
    ):
        assert (await node.fail("debug_traceCall", call, "latest", options))[0] == -32602


async def test_legs_of_an_aborted_bundle_are_undone_failed_or_not_run(node: EthNode) -> None:
    counter = await node.deploy(COUNTER)
    reverter = await node.deploy(REVERTER)
    legs = [node.wallet.make(to=to, data=NO_WAY) for to in (counter, counter, reverter, counter)]
    receipts = await send_bundle(node, *legs)
    hashes = [receipt["transactionHash"] for receipt in receipts]
    number = receipts[0]["blockNumber"]

    *ran, skipped = await node.call("debug_traceBlockByNumber", number, CALLS)

    results = [(each["result"]["error"], each["result"]["output"]) for each in ran]
    assert results == [(UNDONE, word(1)), (UNDONE, word(2)), ("execution reverted", to_hex(NO_WAY))]
    assert skipped == {"txHash": hashes[3], "error": NOT_RUN}
    assert await node.fail("debug_traceTransaction", hashes[3]) == (-32000, NOT_RUN)
    assert (await node.call("debug_traceTransaction", hashes[0]))["failed"]
    assert [call["error"] for call in await node.call("trace_block", number)] == [UNDONE, UNDONE, "Reverted"]
    replayed = await node.call("trace_replayBlockTransactions", number, ["trace"])
    assert [[call["error"] for call in each["trace"]] for each in replayed] == [[UNDONE], [UNDONE], ["Reverted"], []]


async def test_leg_takes_its_message_again_in_a_trace(node: EthNode) -> None:
    send = encode_call("send(uint256,address,bytes32,bytes)", CHAIN_A, ALICE, bytes(32), b"hello")
    take = encode_call("take(uint256,address,bytes32)", CHAIN_B, ALICE, bytes(32))
    legs = node.wallet.make(CHAIN_B, to=MAILBOX_ADDRESS, data=send), node.wallet.make(to=MAILBOX_ADDRESS, data=take)
    (receipt,) = await send_bundle(node, *legs)

    trace = await node.call("debug_traceTransaction", receipt["transactionHash"], CALLS)

    assert (trace.get("error"), trace["gasUsed"]) == (None, receipt["gasUsed"])
    assert b"hello".hex() in trace["output"]


async def test_trace_that_outgrows_a_small_slot_is_complete(node: EthNode) -> None:
    endless = {"stateOverrides": {to_hex(BOB): {"code": LOOP}}}
    trace = await node.call("debug_traceCall", {"to": BOB, "gas": hex(71_000)}, "latest", endless)
    assert len(json.dumps(trace)) > SMALL_TRACE_BYTES
    assert trace["structLogs"][0]["gas"] == 50_000
    assert trace["structLogs"][-1]["gas"] < 10


async def test_traces_of_one_result_share_a_size_limit(node: EthNode, monkeypatch: pytest.MonkeyPatch) -> None:
    endless = {"stateOverrides": {to_hex(BOB): {"code": LOOP}}}
    assert (await node.fail("debug_traceCall", {"to": BOB}, "latest", endless))[0] == -32005
    first, _ = await send_bundle(node, *(node.wallet.make(data=bytes(1_000)) for _ in range(2)))
    second = await node.transact(node.wallet.make(data=bytes(1_000)))
    initialize = Recorder.__init__

    def limit(recorder: Recorder, chain: Any) -> None:
        initialize(recorder, chain)
        recorder.count(chain.limits.max_trace_bytes - 4_000)

    monkeypatch.setattr(Recorder, "__init__", limit)

    await node.call("debug_traceTransaction", first["transactionHash"], CALLS)
    assert (await node.fail("debug_traceBlockByHash", first["blockHash"], CALLS))[0] == -32005
    third = await node.transact(node.wallet.make(data=bytes(1_000)))
    await node.call("trace_filter", {"fromBlock": third["blockNumber"]})
    assert (await node.fail("trace_filter", {"fromBlock": second["blockNumber"]}))[0] == -32005


async def test_unknown_or_forgotten_transactions_have_no_trace(node: EthNode, monkeypatch: pytest.MonkeyPatch) -> None:
    assert (await node.fail("debug_traceTransaction", bytes(32)))[1].endswith("not found")
    assert await node.fail("debug_traceBlockByNumber", "0xffffff") == (-32000, "block #16777215 not found")
    assert await node.call("trace_transaction", bytes(32)) is None
    assert await node.call("trace_block", "earliest") == []

    old = await node.transact(node.wallet.make())
    monkeypatch.setattr("sequencer.execution.engine.evm_history.MAX_BLOCKS", 2)
    monkeypatch.setattr("sequencer.execution.engine.evm_history.PROOF_MS", 0)
    for _ in range(2):
        await node.transact(node.wallet.make())

    assert (await node.fail("trace_transaction", old["transactionHash"]))[1].startswith("historical state")
