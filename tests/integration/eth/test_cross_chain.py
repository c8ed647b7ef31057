"""Cross-chain calls in calls, receipts, traces and proofs (specs/eth-rpc.md, "Cross-chain calls")."""

from __future__ import annotations

import json
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import httpx
import pytest
import trio

from sequencer.api.encoding import to_hex
from sequencer.cli.commands import bundle, proof
from sequencer.cli.common import CommandError
from sequencer.node.home.home import change_setting
from sequencer.node.rpc.eth.tracing.recorder import ONE_STATE, UNDONE
from sequencer.protocol.ethereum.cross_chain import CALLS_ADDRESS, SWITCH_ADDRESS, compute_alias
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.mailbox import MAILBOX_ADDRESS
from sequencer.sdk.abi import encode_call
from tests.integration.eth.conftest import LOGGER, NO_WAY, REVERTER, ROLLUPS, EthNode
from tests.integration.eth.test_bundles import decide
from tests.integration.eth.test_traces import CALLS, COUNTER, word
from tests.support.core.evm import ALICE, BOB, CHAIN_A, CHAIN_B
from tests.support.node_cluster import NodeCluster

B = "/evm/evm-b"
RELAY = bytes.fromhex("365f5f375f5f365f5f61b0d35af100")
"""Passes its input on to `Calls`."""
DELEGATOR = bytes.fromhex("365f5f375f5f365f61b0d35af400")
"""Runs the code of `Calls` on its input."""


def remote(target: bytes, data: bytes = b"", chain_id: int = CHAIN_B) -> dict[str, Any]:
    """Return the fields of a transaction that calls another chain."""
    return {"to": CALLS_ADDRESS, "data": encode_call("call(uint256,address,bytes)", chain_id, target, data)}


def walk(frame: Any) -> Iterator[Any]:
    yield frame
    for child in frame.get("calls", ()):
        yield from walk(child)


async def read_count(node: EthNode, counter: bytes, block: str) -> int:
    """Return the value of a counter on evm-b, as a call on evm-a sees it."""
    return int((await node.call("eth_call", remote(counter), block))[-64:], 16) - 1


async def test_calls_and_estimates_reach_the_other_chain_and_leave_nothing_there(node: EthNode) -> None:
    counter, reverter = await node.deploy(COUNTER, CHAIN_B), await node.deploy(REVERTER, CHAIN_B)
    call = {"from": ALICE, **remote(counter)}
    gas = int(await node.call("eth_estimateGas", call), 16)
    assert (await node.call("eth_fillTransaction", call))["tx"]["gas"] == hex(gas)
    assert (await node.call("eth_createAccessList", call))["accessList"] == [
        {"address": to_hex(SWITCH_ADDRESS), "storageKeys": []}
    ]
    assert [await read_count(node, counter, tag) for tag in ("latest", "pending")] == [0, 0]
    assert await node.fail("eth_call", remote(reverter, NO_WAY)) == (3, "execution reverted: no way")
    send = encode_call("send(uint256,address,bytes32,bytes)", CHAIN_A, ALICE, bytes(32), b"hello")
    assert (await node.fail("eth_call", remote(MAILBOX_ADDRESS, send)))[1].startswith("untaken message")

    request = {"blockStateCalls": [{"calls": [call]}, {"calls": [call]}], "traceTransfers": True}
    results = [block["calls"][0] for block in await node.call("eth_simulateV1", request)]
    assert [(int(each["returnData"][-64:], 16), each["logs"]) for each in results] == [(1, []), (2, [])]
    (leg,) = (await node.call("seq_simulateRawBundle", {"txs": [{"chainId": CHAIN_A, **call}]}))["legs"]
    assert leg["remoteLogs"] == [
        {"chainId": hex(CHAIN_B), "logs": [{"address": to_hex(counter), "topics": [], "data": word(1)}]}
    ]

    receipt = await node.transact(node.wallet.make(gas=gas, **remote(counter)))
    assert receipt["status"] == "0x1"
    assert gas < 1.1 * int(receipt["gasUsed"], 16)


@pytest.mark.parametrize("is_archive", [False, True])
async def test_old_block_sees_the_other_chain_at_its_height_or_fails_without_that_state(
    nursery: trio.Nursery, tmp_path: Path, http: httpx.AsyncClient, monkeypatch: pytest.MonkeyPatch, is_archive: bool
) -> None:
    monkeypatch.setattr("sequencer.execution.engine.history.PROOF_HEIGHTS", 32)
    cluster = NodeCluster(tmp_path, nursery, ("val0",), rollups=ROLLUPS, is_development=True)
    change_setting(cluster.get_home("val0"), "storage.archive", json.dumps(is_archive))
    await cluster.start()
    node = EthNode(cluster, http)
    counter = await node.deploy(COUNTER, CHAIN_B)
    local = await node.transact(node.wallet.make())
    first = await node.transact(node.wallet.make(**remote(counter)))
    await node.transact(node.wallet.make(CHAIN_B, to=counter))
    blocks = local["blockNumber"], first["blockHash"], "latest"
    assert [await read_count(node, counter, block) for block in blocks] == [0, 1, 2]
    trace = await node.call("debug_traceTransaction", first["transactionHash"], CALLS)

    # This discards the states of evm-b in memory, but not those of evm-a.
    snapshot = await node.call("evm_snapshot")
    await node.transact(node.wallet.make(CHAIN_B, to=counter))
    await node.call("evm_revert", snapshot)
    for _ in range(32):
        await node.call("evm_increaseTime", 1)

    assert await read_count(node, counter, "latest") == 2
    assert await node.call("eth_call", {"to": BOB}, first["blockNumber"]) == "0x"
    assert await node.call("trace_transaction", local["transactionHash"])
    if is_archive:
        assert [await read_count(node, counter, block) for block in blocks] == [0, 1, 2]
        assert await node.call("debug_traceTransaction", first["transactionHash"], CALLS) == trace
    else:
        for query in ("eth_call", remote(counter), blocks[1]), ("trace_transaction", first["transactionHash"]):
            assert (await node.fail(*query))[1].startswith("historical state of evm-b")


async def test_system_transaction_is_in_every_read_and_links_to_its_source(node: EthNode) -> None:
    logger, on_b = await node.deploy(LOGGER, CHAIN_B), partial(node.call, path=B)
    log_filter = await on_b("eth_newFilter", {"address": logger})
    # Storing zero changes no state, so the block of evm-b has only a log.
    source = await node.transact(node.wallet.make(**remote(logger, bytes(32))))
    (link,) = source["remoteTransactions"]
    digest, receipt = link["hash"], await on_b("eth_getTransactionReceipt", link["hash"])
    number, alias = receipt["blockNumber"], to_hex(compute_alias(CHAIN_A, ALICE))

    assert link["chainId"] == hex(CHAIN_B)
    assert receipt["sourceTransaction"] == {"chainId": hex(CHAIN_A), "hash": source["transactionHash"]}
    assert (receipt["from"], receipt["status"], receipt["gasUsed"], len(receipt["logs"])) == (alias, "0x1", "0x0", 1)
    assert await node.call("eth_getBlockReceipts", source["blockNumber"]) == [source]
    assert await on_b("eth_getBlockReceipts", number) == [receipt]
    assert await node.call("eth_getTransactionReceipt", digest) is None
    transaction = await on_b("eth_getTransactionByHash", digest)
    assert (await on_b("eth_getBlockByNumber", number, True))["transactions"] == [transaction]
    assert to_hex(keccak(bytes.fromhex((await on_b("eth_getRawTransactionByHash", digest))[2:]))) == digest
    assert await on_b("eth_getLogs", {"fromBlock": "0x0", "address": logger}) == receipt["logs"]
    assert await on_b("eth_getFilterChanges", log_filter) == receipt["logs"]
    assert (await on_b("eth_feeHistory", 1, number, [50]))["reward"] == [["0x0"]]
    assert (await on_b("ots_getBlockDetails", number))["totalFees"] == "0x0"
    assert (await on_b("ots_searchTransactionsBefore", logger, 0, 1))["txs"] == [transaction]
    assert (await on_b("ots_searchTransactionsBefore", ALICE, 0, 1))["txs"] != [transaction]
    assert (await node.call("seq_getRawBundle", digest))["bundleHash"] == source["transactionHash"]


async def test_trace_is_one_tree_whose_frames_name_their_chains(
    node: EthNode, capsys: pytest.CaptureFixture[str]
) -> None:
    counter, relay = await node.deploy(COUNTER), await node.deploy(RELAY, CHAIN_B)
    call = remote(relay, remote(counter, chain_id=CHAIN_A)["data"])
    simulated = await node.call("debug_traceCall", call, "latest", CALLS)
    receipt = await node.transact(node.wallet.make(gas=300_000, **call))
    digest, a, b = receipt["transactionHash"], hex(CHAIN_A), hex(CHAIN_B)
    expected = [(a, to_hex(CALLS_ADDRESS)), (b, to_hex(relay)), (b, to_hex(CALLS_ADDRESS)), (a, to_hex(counter))]

    assert "remoteTransactions" not in receipt  # Nothing has changed on evm-b.
    for tree in simulated, await node.call("debug_traceTransaction", digest, CALLS):
        assert [(frame["chainId"], frame["to"]) for frame in walk(tree)] == expected
    for calls in (
        await node.call("trace_transaction", digest),
        await node.call("debug_traceTransaction", digest, {"tracer": "flatCallTracer"}),
        (await node.call("trace_call", call, ["trace"]))["trace"],
    ):
        assert [(each["chainId"], each["action"]["to"]) for each in calls] == expected
    assert [(each["chainId"], each["to"]) for each in await node.call("ots_traceTransaction", digest)] == expected
    bounds = {"fromBlock": receipt["blockNumber"], "toBlock": receipt["blockNumber"]}
    assert [each["chainId"] for each in await node.call("trace_filter", bounds)] == [a, a]

    prestate = {"tracer": "prestateTracer"}
    for query in (
        ("debug_traceTransaction", digest, prestate),
        ("debug_traceCall", call, "latest", prestate),
        ("trace_replayTransaction", digest, ["stateDiff"]),
        ("trace_call", call, ["vmTrace"]),
    ):
        assert await node.fail(*query) == (-32000, ONE_STATE)
    block = await node.call("debug_traceBlockByNumber", receipt["blockNumber"], prestate)
    assert block == [{"txHash": digest, "error": ONE_STATE}]

    capsys.readouterr()
    await trio.to_thread.run_sync(partial(bundle.trace, digest, url=node.url))
    text = capsys.readouterr().out
    assert text.index(f"on chain 902: call {to_hex(relay)}") < text.index(f"on chain 901: call {to_hex(counter)}")
    assert text.count("on chain") == 2


async def test_delegating_to_calls_is_not_shown_as_a_crossing(node: EthNode) -> None:
    delegator, counter = await node.deploy(DELEGATOR, CHAIN_B), await node.deploy(COUNTER)
    call = remote(delegator, remote(counter, chain_id=CHAIN_A)["data"])
    *_, last = walk(await node.call("debug_traceCall", call, "latest", CALLS))
    assert (last["to"], last["chainId"]) == (to_hex(SWITCH_ADDRESS), hex(CHAIN_B))


async def test_replay_follows_the_log_across_chains_and_traces_a_system_transaction_as_its_source(
    node: EthNode,
) -> None:
    counter, reverter = await node.deploy(COUNTER, CHAIN_B), await node.deploy(REVERTER)
    make = node.wallet.make
    undone = await decide(node, node.wallet.bind(make(**remote(counter)), make(CHAIN_B, to=counter), make(to=reverter)))
    trace = await node.call("debug_traceTransaction", undone["legs"][1]["hash"], CALLS, path=B)
    assert (trace["output"], trace["error"]) == (word(2), UNDONE)

    legs = make(CHAIN_B, to=counter), make(**remote(counter)), make(CHAIN_B, to=counter)
    _, source, last = (await decide(node, node.wallet.bind(*legs)))["legs"]
    traces = [
        each["result"] for each in await node.call("debug_traceBlockByNumber", last["blockNumber"], CALLS, path=B)
    ]
    assert [int(each["output"][-64:], 16) for each in traces] == [1, 2, 3]
    assert traces[1] == await node.call("debug_traceTransaction", source["hash"], CALLS)
    prestate = await node.call("debug_traceTransaction", last["hash"], {"tracer": "prestateTracer"}, path=B)
    assert prestate[to_hex(counter)]["storage"] == {word(0): word(2)}


async def test_effects_proof_shows_the_logs_of_both_chains_offline(
    node: EthNode, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    counter = await node.deploy(COUNTER, CHAIN_B)
    receipt = await node.transact(node.wallet.make(**remote(counter)))
    hashes = [receipt["transactionHash"], receipt["remoteTransactions"][0]["hash"]]
    with trio.fail_after(30):
        while not (await node.call("seq_getTransactionReceipt", hashes[0], path="/"))["proof"]:
            await trio.lowlevel.checkpoint()
    genesis, files = tmp_path / "trusted.bin", [tmp_path / f"{digest}.proof" for digest in hashes]
    genesis.write_bytes(node.cluster.genesis.to_bytes())
    for digest, file in zip(hashes, files, strict=True):
        await trio.to_thread.run_sync(partial(proof.get, "effects", file, digest, genesis_file=genesis, url=node.url))
    for command in (partial(proof.receipt, hashes[1], files[1]), partial(proof.get, "outcome", files[1], hashes[1])):
        with pytest.raises(CommandError, match=f"system transaction of {hashes[0]}.*proof get effects"):
            await trio.to_thread.run_sync(partial(command, genesis_file=genesis, url=node.url))

    capsys.readouterr()
    proof.verify(files, genesis, as_json=True)
    for proven in map(json.loads, capsys.readouterr().out.splitlines()[:2]):
        assert proven["transactions"] == hashes
        assert [(each["rollup"], each["status"], each["logs"]) for each in proven["effects"]] == [
            ("evm-a", 1, []),
            ("evm-b", 1, [{"address": to_hex(counter), "topics": [], "data": word(1)}]),
        ]
