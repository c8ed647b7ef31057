"""The methods that look ahead, and those that show and await pending transactions (specs/node/eth-rpc.md)."""

import time
from typing import Any

import pytest
import rlp

from sequencer.api.encoding import to_hex
from sequencer.execution.atomicity.evm_bundles import EvmRunner
from sequencer.node.rpc.eth.backend import EvmBackend
from sequencer.protocol.ethereum.block import MIN_BASE_FEE
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.mailbox import MAILBOX_ADDRESS
from sequencer.protocol.ethereum.state import make_storage_key, read_head
from sequencer.protocol.ethereum.trie import compute_list_root
from sequencer.sdk.abi import encode_call
from sequencer.vm.interface import BlockContext
from tests.integration.eth.conftest import LOGGER, NO_WAY, REVERTER, EthNode
from tests.support.core.evm import ALICE, BOB, CAROL, CHAIN_A, CHAIN_B, sign

CLOCK = bytes.fromhex("425f5260205ff3")
"""Returns the timestamp."""
COUNTER = bytes.fromhex("5f54600101805f555f5260205ff3")
"""Increments slot 0 and returns it."""
SEND = encode_call("send(uint256,address,bytes32,bytes)", CHAIN_B, ALICE, bytes(32), b"hello")
TARGET = b"\x77" * 20


def word(value: int) -> str:
    return to_hex(value.to_bytes(32))


def with_code(code: bytes, **fields: object) -> dict[str, object]:
    return {to_hex(TARGET): {"code": code, **fields}}


async def test_next_block_has_the_current_time(node: EthNode) -> None:
    clock = await node.deploy(CLOCK)
    call = {"chainId": CHAIN_A, "from": ALICE, "to": clock}
    before = int(time.time())
    outputs = [
        await node.call("eth_call", call, "pending"),
        (await node.call("seq_simulateRawBundle", {"txs": [call]}))["legs"][0]["output"],
        (await node.call("eth_simulateV1", {"blockStateCalls": [{"calls": [call]}]}))[0]["calls"][0]["returnData"],
    ]
    assert all(before <= int(output, 16) <= time.time() + 0.1 for output in outputs)


async def test_estimates_within_the_second_of_the_head_refuse_a_tick_and_cover_the_next_second(
    node: EthNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    # The first reverts unless the timestamp exceeds slot 0. The second stores it, which is cheap if it is unchanged.
    ticker, stamper = [await node.deploy(bytes.fromhex(code)) for code in ("5f544211600a575f5ffd5b", "425f55")]
    make_runner = EvmBackend.make_runner

    def freeze(self: EvmBackend) -> EvmRunner:
        runner = make_runner(self)
        vm = next(iter(runner.vms.values()))
        head = read_head(vm.state).timestamp
        vm.journal.apply_writes({make_storage_key(each, 0): head.to_bytes(4) for each in (ticker, stamper)})
        vm.journal.flush()
        return EvmRunner(runner.config, BlockContext(runner.block.height, 1_000 * head), runner.system, runner.vms)

    monkeypatch.setattr(EvmBackend, "make_runner", freeze)
    assert (await node.fail("eth_estimateGas", {"to": ticker}))[0] == 3
    assert int(await node.call("eth_estimateGas", {"to": stamper}), 16) > 26_000
    call = {"chainId": CHAIN_A, "from": ALICE, "to": stamper}
    (leg,) = (await node.call("seq_simulateRawBundle", {"txs": [call]}))["legs"]
    assert int(leg["gasEstimate"], 16) >= int(leg["gasUsed"], 16) + 2_800 + 2_300


async def test_A35_message_that_nobody_takes_fails_in_every_simulation_as_on_the_chain(node: EthNode) -> None:
    call = {"from": ALICE, "to": MAILBOX_ADDRESS, "input": SEND}
    for method in ("eth_call", "eth_estimateGas"):
        code, message = await node.fail(method, call)
        assert (code, "Mailbox: no later leg" in message) == (3, True)
    (result,) = (await node.call("eth_simulateV1", {"blockStateCalls": [{"calls": [call]}]}))[0]["calls"]
    assert (result["status"], result["logs"], result["error"]["message"]) == ("0x0", [], message)

    receipt = await node.transact(node.wallet.make(to=MAILBOX_ADDRESS, data=SEND))

    assert (receipt["status"], receipt["gasUsed"], "bundleHash" in receipt) == ("0x0", result["gasUsed"], False)
    assert "Mailbox: no later leg" in receipt["abortReason"]


async def test_overrides_replace_all_storage_and_the_block(node: EthNode) -> None:
    counter = await node.deploy(COUNTER)
    await node.transact(node.wallet.make(to=counter))
    for name, expected in (("state", 1), ("stateDiff", 2)):
        assert await node.call("eth_call", {"to": counter}, None, {to_hex(counter): {name: {"0x1": 9}}}) == word(
            expected
        )
    both: dict[str, Any] = {to_hex(counter): {"state": {}, "stateDiff": {}}}
    assert (await node.fail("eth_call", {"to": counter}, None, both))[0] == -32602
    assert await node.call("eth_call", {"to": TARGET}, None, with_code(CLOCK), {"time": "0x7"}) == word(7)
    options = {"tracer": "callTracer", "stateOverrides": with_code(CLOCK), "blockOverrides": {"time": "0x7"}}
    assert (await node.call("debug_traceCall", {"to": TARGET}, None, options))["output"] == word(7)


async def test_simulated_blocks_form_a_chain_and_carry_their_state(node: EthNode) -> None:
    head = await node.call("eth_getBlockByNumber", "latest", False)
    first = int(head["number"], 16) + 1
    calls = [{"to": TARGET}] * 2
    request = [
        {"stateOverrides": with_code(COUNTER), "calls": calls},
        {"blockOverrides": {"number": hex(first + 2)}, "stateOverrides": {to_hex(BOB): {"state": {}}}, "calls": calls},
        {"stateOverrides": {to_hex(TARGET): {"state": {}}}, "calls": calls},
        {"stateOverrides": with_code(REVERTER), "calls": [{"to": TARGET, "input": NO_WAY}]},
    ]

    blocks = await node.call("eth_simulateV1", {"blockStateCalls": request}, head["number"])

    outputs = [[call["returnData"] for call in block["calls"]] for block in blocks]
    assert outputs == [[word(1), word(2)], [], [word(3), word(4)], [word(1), word(2)], [to_hex(NO_WAY)]]
    assert [block["parentHash"] for block in blocks] == [block["hash"] for block in (head, *blocks[:-1])]
    assert blocks[-1]["calls"][0]["error"] == {
        "code": 3,
        "message": "execution reverted: no way",
        "data": to_hex(NO_WAY),
    }
    assert await node.call("eth_getCode", TARGET) == "0x"


async def test_simulated_transfers_appear_between_the_logs(node: EthNode) -> None:
    code = bytes.fromhex(f"5f5fa05f5f5f5f600273{CAROL.hex()}5af15f5fa0")  # Logs, sends 2 wei, and logs again.
    block = {"stateOverrides": with_code(code), "calls": [{"from": ALICE, "to": TARGET, "value": 5}]}
    (result,) = await node.call("eth_simulateV1", {"blockStateCalls": [block], "traceTransfers": True})
    ether = "0x" + "ee" * 20
    own = (to_hex(TARGET), "0x")
    logs = result["calls"][0]["logs"]
    assert [(log["address"], log["data"]) for log in logs] == [(ether, word(5)), own, (ether, word(2)), own]
    assert logs[2]["topics"][1:] == [word(int.from_bytes(each)) for each in (TARGET, CAROL)]


async def test_transfers_of_very_deep_calls_are_traced_or_refused_with_a_remedy(node: EthNode) -> None:
    block = {"stateOverrides": with_code(bytes.fromhex("5f5f5f5f5f305af1")), "calls": [{"to": TARGET}]}
    response = await node.ask("eth_simulateV1", {"blockStateCalls": [block], "traceTransfers": True})
    # The depth that the JSON decoder allows depends on the version of Python.
    assert "result" in response or "without traceTransfers" in response["error"]["message"]


async def test_invalid_simulations_have_the_standard_codes(node: EthNode) -> None:
    paid = {"from": ALICE, "to": BOB, "maxFeePerGas": hex(MIN_BASE_FEE)}
    cases: dict[int, dict[str, object]] = {
        -38010: {"calls": [paid, paid | {"nonce": 0}]},
        -38011: {"calls": [paid | {"nonce": 1}]},
        -38012: {"calls": [{"to": BOB}]},
        -38013: {"calls": [paid | {"gas": 1}]},
        -38014: {"calls": [paid | {"from": TARGET}]},
        -38015: {"blockOverrides": {"gasLimit": 30_000}, "calls": [paid, paid]},
        -38020: {"blockOverrides": {"number": 0}},
        -38021: {"blockOverrides": {"time": 1}},
        -38026: {"blockOverrides": {"number": 2**64 - 1}},
    }
    for code, block in cases.items():
        assert (await node.fail("eth_simulateV1", {"blockStateCalls": [block], "validation": True}))[0] == code


async def test_access_list_names_inner_slots_and_predicts_the_gas(node: EthNode) -> None:
    inner = await node.deploy(LOGGER)
    outer = await node.deploy(bytes.fromhex(f"5f5f5f5f5f73{inner.hex()}5af1"))
    result = await node.call("eth_createAccessList", {"from": ALICE, "to": outer})
    assert result["accessList"] == [{"address": to_hex(inner), "storageKeys": [word(0)]}]
    receipt = await node.transact(node.wallet.make(to=outer, access_list=((inner, (bytes(32),)),)))
    assert result["gasUsed"] == receipt["gasUsed"]


async def test_transaction_behind_a_gap_times_out_and_is_queued_until_the_gap_closes(node: EthNode) -> None:
    first = sign(node.wallet.make())
    second = sign(node.wallet.make())
    error = (await node.ask("eth_sendRawTransactionSync", second.raw, 1))["error"]
    assert (error["code"], error["data"]) == (4, to_hex(second.hash))
    queued = {"1": await node.call("eth_getTransactionByHash", second.hash)}
    assert await node.call("txpool_content") == {"pending": {}, "queued": {to_hex(ALICE): queued}}
    assert await node.call("txpool_contentFrom", ALICE) == {"pending": {}, "queued": queued}
    assert await node.call("txpool_contentFrom", BOB) == {"pending": {}, "queued": {}}
    assert (await node.call("txpool_inspect"))["queued"][to_hex(ALICE)]["1"].startswith(to_hex(BOB))
    assert await node.call("txpool_status") == {"pending": "0x0", "queued": "0x1"}
    assert await node.call("txpool_status", path="/evm/evm-b") == {"pending": "0x0", "queued": "0x0"}

    response = await node.ask("eth_sendRawTransactionSync", first.raw)

    receipt = await node.poll("eth_getTransactionReceipt", first.hash)
    assert response.get("result") == receipt or response["error"]["code"] == 4  # A busy machine can take that long.


async def test_raw_encodings_match_the_hashes_of_the_block(node: EthNode) -> None:
    receipt = await node.transact(node.wallet.make())
    block = await node.call("eth_getBlockByHash", receipt["blockHash"], False)
    header, body = [
        bytes.fromhex((await node.call(f"debug_getRaw{each}", block["number"]))[2:]) for each in ("Header", "Block")
    ]
    receipts = [bytes.fromhex(each[2:]) for each in await node.call("debug_getRawReceipts", block["number"])]
    assert (to_hex(keccak(header)), to_hex(compute_list_root(receipts))) == (block["hash"], block["receiptsRoot"])
    raw = bytes.fromhex((await node.call("debug_getRawTransaction", receipt["transactionHash"]))[2:])
    assert rlp.decode(body) == [rlp.decode(header), [raw], [], []]


async def test_filled_transaction_keeps_the_given_fields_and_gets_the_others(node: EthNode) -> None:
    await node.transact(node.wallet.make())
    filled = (await node.call("eth_fillTransaction", {"from": ALICE, "to": BOB, "value": "0x5"}))["tx"]
    fields = [filled[name] for name in ("chainId", "nonce", "gas", "maxFeePerGas", "value")]
    assert fields == [hex(each) for each in (CHAIN_A, 1, 21_000, 2 * MIN_BASE_FEE, 5)]
    legacy = {"from": ALICE, "to": BOB, "gasPrice": hex(MIN_BASE_FEE), "nonce": "0x7", "gas": "0x7530"}
    filled = (await node.call("eth_fillTransaction", legacy))["tx"]
    assert [filled[name] for name in ("type", "nonce", "gas")] == ["0x0", "0x7", "0x7530"]
