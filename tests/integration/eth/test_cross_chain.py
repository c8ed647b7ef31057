"""Cross-chain calls in calls, receipts, traces and proofs (specs/node/eth-rpc.md, "Cross-chain calls")."""

import json
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import httpx
import pytest
import trio

from sequencer.api.encoding import to_hex
from sequencer.api.mnemonic import derive_key
from sequencer.api.usage import CommandError
from sequencer.cli.commands import bundle, proof
from sequencer.cli.main import main
from sequencer.node.home.home import change_setting
from sequencer.node.rpc.eth.tracing.crossings import UNDONE_REMOTELY
from sequencer.node.rpc.eth.tracing.parity_traces import NO_VM_TRACE
from sequencer.node.rpc.eth.tracing.recorder import UNDONE
from sequencer.node.rpc.eth.tracing.undone_logs import OPCODE_TRACER
from sequencer.protocol.ethereum.cross_chain import CALLS_ADDRESS, SWITCH_ADDRESS, compute_alias
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.mailbox import MAILBOX_ADDRESS
from sequencer.sdk.abi import encode_call
from sequencer.testing.devnet.virtual.world import World
from tests.integration.eth.conftest import LOGGER, NO_WAY, REVERTER, ROLLUPS, EthNode
from tests.integration.eth.test_bundles import decide
from tests.integration.eth.test_traces import CALLS, COUNTER, word
from tests.support.core.evm import ALICE, BOB, CHAIN_A, CHAIN_B
from tests.support.homes import Homes
from tests.support.waiting import sleep_between_polls

B = "/evm/evm-b"
RELAY = bytes.fromhex("365f5f375f5f365f5f61b0d35af100")
"""Passes its input on to `Calls`."""
DELEGATOR = bytes.fromhex("365f5f375f5f365f61b0d35af400")
"""Runs the code of `Calls` on its input."""
WORKER = bytes.fromhex("5f546001015f555f5fa05f5f5f5f60015f54611000015af1506460016001555f526005601b5ff05000")
"""Counts in slot 0, logs, pays 1 wei to the address 0x1000 + count, and creates a contract that writes a slot."""
FAILING_RELAY = bytes.fromhex("365f5f375f5f365f5f61b0d35af1600760206103e8a15f5ffd")
"""Passes its input on to `Calls`, logs a word of untouched memory with the topic 7, and reverts."""
WHOLE_TREE = {"tracer": "callTracer", "tracerConfig": {"allChains": True}}
TRACER = {"tracer": "callTracer", "tracerConfig": {"withLog": True, "allChains": True}}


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
    counter = await node.deploy(COUNTER, CHAIN_B)
    reverter = await node.deploy(REVERTER, CHAIN_B)
    call = {"from": ALICE, **remote(counter)}
    gas = int(await node.call("eth_estimateGas", call), 16)
    await node.wait_for_next_block()
    assert (await node.call("eth_fillTransaction", call))["tx"]["gas"] == hex(gas)
    assert (await node.call("eth_createAccessList", call))["accessList"] == [
        {"address": to_hex(SWITCH_ADDRESS), "storageKeys": []}
    ]
    assert [await read_count(node, counter, tag) for tag in ("latest", "pending")] == [0, 0]
    assert await node.fail("eth_call", remote(reverter, NO_WAY)) == (3, "execution reverted: no way")
    send = encode_call("send(uint256,address,bytes32,bytes)", CHAIN_A, ALICE, bytes(32), b"hello")
    assert (await node.fail("eth_call", remote(MAILBOX_ADDRESS, send)))[1].startswith("execution reverted")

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
    world: World, tmp_path: Path, http: httpx.AsyncClient, monkeypatch: pytest.MonkeyPatch, is_archive: bool
) -> None:
    monkeypatch.setattr("sequencer.execution.engine.history.PROOF_HEIGHTS", 32)
    monkeypatch.setattr("sequencer.execution.engine.history.PROOF_MS", 0)
    homes = Homes(tmp_path, world, ("val0",), rollups=ROLLUPS, is_development=True)
    change_setting(homes.get_home("val0"), "storage.archive", json.dumps(is_archive))
    await homes.start()
    node = EthNode(homes, http)
    counter = await node.deploy(COUNTER, CHAIN_B)
    local = await node.transact(node.wallet.make())
    first = await node.transact(node.wallet.make(**remote(counter)))
    await node.transact(node.wallet.make(CHAIN_B, to=counter))
    blocks = local["blockNumber"], first["blockHash"], "latest"
    assert [await read_count(node, counter, block) for block in blocks] == [0, 1, 2]
    trace = await node.call("debug_traceTransaction", first["transactionHash"], CALLS)

    # This discards the states of evm-b in memory, but not those of evm-a.
    await node.call("anvil_setBalance", BOB, "0x1", path=B)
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


async def test_receipts_of_all_legs_name_the_chain_on_which_a_revert_began(node: EthNode) -> None:
    reverter = await node.deploy(REVERTER, CHAIN_B)
    legs = node.wallet.bind(node.wallet.make(CHAIN_B), node.wallet.make(**remote(reverter, NO_WAY)))
    report = await decide(node, legs)
    for leg, path in zip(report["legs"], (B, "/evm/evm-a"), strict=True):
        receipt = await node.call("eth_getTransactionReceipt", leg["hash"], path=path)
        assert receipt["failedChainId"] == hex(CHAIN_B)
        assert all(fact in receipt["abortReason"] for fact in ("failed on evm-b", "leg 1", "no way"))


async def test_trace_of_a_reverted_call_has_the_logs_of_both_chains_or_says_that_it_omits_them(
    node: EthNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    counter = await node.deploy(COUNTER, CHAIN_B)
    relay = await node.deploy(FAILING_RELAY)
    receipt = await node.transact(node.wallet.make(to=relay, data=remote(counter)["data"], gas=200_000))
    assert "failedChainId" not in receipt
    trace = partial(node.call, "debug_traceTransaction", receipt["transactionHash"])
    assert [frame.get("undoneLogs") for frame in walk(await trace(TRACER))] == [
        [{"address": to_hex(relay), "topics": [word(7)], "data": word(0), "position": "0x1"}],
        None,
        [{"address": to_hex(counter), "topics": [], "data": word(1), "position": "0x0"}],
    ]
    assert "undoneLogs" not in await trace({"tracer": "callTracer", "tracerConfig": {"withLog": True}})

    monkeypatch.setattr(
        "sequencer.node.rpc.eth.tracing.recorder.OPCODE_TRACER", OPCODE_TRACER._replace(max_bytes=5_000)
    )
    tree = await trace(TRACER)
    assert tree["undoneLogsOmitted"]
    assert len(list(walk(tree))) == 3


async def test_log_or_call_that_halts_leaves_no_undone_log(node: EthNode) -> None:
    huge_log = "67ffffffffffffffff5fa0"
    for code in (huge_log, "a4", "f1"):  # LOG4 and CALL lack their operands.
        target = await node.deploy(bytes.fromhex(code), CHAIN_B)
        receipt = await node.transact(node.wallet.make(**remote(target)))
        assert receipt["failedChainId"] == hex(CHAIN_B)
        tree = await node.call("debug_traceTransaction", receipt["transactionHash"], TRACER)
        assert [frame.get("undoneLogs") for frame in walk(tree)] == [None, None]


async def test_system_transaction_is_in_every_read_and_links_to_its_source(node: EthNode) -> None:
    logger = await node.deploy(LOGGER, CHAIN_B)
    on_b = partial(node.call, path=B)
    log_filter = await on_b("eth_newFilter", {"address": logger})
    # Storing zero changes no state, so the block of evm-b has only a log.
    source = await node.transact(node.wallet.make(**remote(logger, bytes(32))))
    (link,) = source["remoteTransactions"]
    digest = link["hash"]
    receipt = await on_b("eth_getTransactionReceipt", link["hash"])
    number = receipt["blockNumber"]
    nobody = to_hex(bytes(20))

    assert link["chainId"] == hex(CHAIN_B)
    assert receipt["sourceTransaction"] == {"chainId": hex(CHAIN_A), "hash": source["transactionHash"]}
    assert (receipt["from"], receipt["status"], receipt["gasUsed"], len(receipt["logs"])) == (nobody, "0x1", "0x0", 1)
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


async def test_trace_omits_other_chains_unless_the_whole_tree_is_requested(
    node: EthNode, capsys: pytest.CaptureFixture[str]
) -> None:
    counter = await node.deploy(COUNTER)
    relay = await node.deploy(RELAY, CHAIN_B)
    call = remote(relay, remote(counter, chain_id=CHAIN_A)["data"])
    simulated = await node.call("debug_traceCall", call, "pending", WHOLE_TREE)
    receipt = await node.transact(node.wallet.make(gas=300_000, **call))
    digest = receipt["transactionHash"]
    a = hex(CHAIN_A)
    b = hex(CHAIN_B)
    expected = [(a, to_hex(CALLS_ADDRESS)), (b, to_hex(relay)), (b, to_hex(CALLS_ADDRESS)), (a, to_hex(counter))]

    assert "remoteTransactions" not in receipt  # Nothing has changed on evm-b.
    for tree in simulated, await node.call("debug_traceTransaction", digest, WHOLE_TREE):
        assert [(frame["chainId"], frame["to"]) for frame in walk(tree)] == expected
    local = list(map(to_hex, (CALLS_ADDRESS, SWITCH_ADDRESS, counter)))
    assert [frame["to"] for frame in walk(await node.call("debug_traceTransaction", digest, CALLS))] == local
    for calls in (
        await node.call("trace_filter", {"fromBlock": receipt["blockNumber"]}),
        await node.call("trace_transaction", digest),
        await node.call("debug_traceTransaction", digest, {"tracer": "flatCallTracer"}),
        (await node.call("trace_call", call, ["trace"]))["trace"],
    ):
        assert [each["action"]["to"] for each in calls] == local
        assert [(each["traceAddress"], each["subtraces"]) for each in calls] == [([], 1), ([0], 1), ([0, 0], 0)]
    assert [each["to"] for each in await node.call("ots_traceTransaction", digest)] == local
    for query in ("debug_traceTransaction", digest), ("debug_traceCall", call, "latest"):
        prestate = await node.call(*query, {"tracer": "prestateTracer"})
        assert prestate[to_hex(counter)]["code"] == to_hex(COUNTER)
        assert to_hex(RELAY) not in json.dumps(prestate)
        assert sum((await node.call(*query, {"tracer": "4byteTracer"})).values()) == 2
        steps = (await node.call(*query))["structLogs"]
        assert [(each["op"], each["depth"]) for each in steps if each["op"] in ("CALL", "SSTORE")] == [
            ("CALL", 1),
            ("SSTORE", 2),
        ]
        assert (await node.fail(*query, WHOLE_TREE | {"tracer": "flatCallTracer"}))[0] == -32602
    assert await node.fail("trace_call", call, ["vmTrace"]) == (-32000, NO_VM_TRACE)

    capsys.readouterr()
    await trio.to_thread.run_sync(partial(bundle.trace, digest, url=node.url))
    text = capsys.readouterr().out
    assert text.index(f"on chain 902: call {to_hex(relay)}") < text.index(f"on chain 901: call {to_hex(counter)}")
    assert text.count("on chain") == 2


async def test_system_transaction_is_traced_like_the_same_call_made_on_its_chain(node: EthNode) -> None:
    on_b = partial(node.call, path=B)
    # The same address on evm-a receives ether, writes another slot and logs before it calls evm-b.
    codes = {CHAIN_A: bytes.fromhex("60076007555f5fa0") + RELAY, CHAIN_B: WORKER}
    source_contract, contract = [await node.deploy(code, chain_id) for chain_id, code in codes.items()]
    assert source_contract == contract
    before = (await node.transact(node.wallet.make(CHAIN_B, to=contract, value=9, gas=500_000)))["blockNumber"]
    source = await node.transact(node.wallet.make(to=contract, data=remote(contract)["data"], value=1_000, gas=500_000))
    digest = source["remoteTransactions"][0]["hash"]
    alias = to_hex(compute_alias(CHAIN_A, contract))
    direct = {"from": alias, "to": contract}
    # Only a real transaction touches its sender and the coinbase.
    ignored = {"gas", "gasUsed", "gasCost", alias, await on_b("eth_coinbase")}

    def strip(value: Any) -> Any:
        if isinstance(value, dict):
            return {key: strip(each) for key, each in value.items() if key not in ignored}
        return list(map(strip, value)) if isinstance(value, list) else value

    async def trace_both(**options: object) -> Any:
        system = await on_b("debug_traceTransaction", digest, options)
        return strip([system, await on_b("debug_traceCall", direct, before, options)])

    root, expected = await trace_both(tracer="callTracer", tracerConfig={"withLog": True})
    transaction = await on_b("eth_getTransactionByHash", digest)
    assert root == {name: transaction[name] for name in ("from", "to", "value", "input")} | {
        "type": "CALL",
        "calls": [expected],
    }
    for config in {}, {"disableCode": True, "disableStorage": True}, {"diffMode": True}:
        actual, expected = await trace_both(tracer="prestateTracer", tracerConfig=config)
        assert actual == expected
    for options in {"disableStack": True}, {"disableStack": True, "disableStorage": True}, {"limit": 8}:
        actual, expected = await trace_both(**options)
        assert actual == expected
    replayed = await on_b("trace_replayTransaction", digest, ["stateDiff"])
    assert replayed["stateDiff"] == strip((await on_b("trace_call", direct, ["stateDiff"], before))["stateDiff"])
    assert [int(each["action"]["value"], 16) for each in await on_b("trace_block", transaction["blockNumber"])] == [
        0,
        0,
        1,
        0,
    ]
    assert [
        int(each["action"]["value"], 16) for each in await node.call("trace_transaction", source["transactionHash"])
    ] == [1_000, 0, 0]


async def test_call_that_an_omitted_frame_undoes_has_an_error(node: EthNode) -> None:
    worker = await node.deploy(WORKER, CHAIN_B)
    quitter = await node.deploy(RELAY[:-1] + bytes.fromhex("5f5ffd"))
    catcher = await node.deploy(bytes.fromhex(f"365f5f375f5f365f5f73{quitter.hex()}5af1") + RELAY)
    source = await node.transact(node.wallet.make(to=catcher, data=remote(worker)["data"], gas=900_000))
    digest = source["remoteTransactions"][0]["hash"]
    root = await node.call("debug_traceTransaction", digest, CALLS, path=B)
    assert [each.get("error") for each in root["calls"]] == [UNDONE_REMOTELY, None]
    assert len(await node.call("ots_getInternalOperations", digest, path=B)) == 1


async def test_cli_names_the_other_chain_only_if_the_revert_began_there(
    node: EthNode, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    reverter = await node.deploy(REVERTER, CHAIN_B)
    quitter = await node.deploy(RELAY[:-1] + bytes.fromhex("5f5ffd"))
    monkeypatch.setenv("ETH_PRIVATE_KEY", to_hex(derive_key(0)))
    for target in CALLS_ADDRESS, quitter:
        leg = "--leg", "evm-a", to_hex(target), to_hex(remote(reverter, NO_WAY)["data"])
        for options in (), ("--gas-limit", "200000"):
            assert await trio.to_thread.run_sync(main, ["bundle", "send", "--rpc", node.url, *options, *leg]) == 1
            assert ("evm-b (chain 902)" in capsys.readouterr().out) == (target == CALLS_ADDRESS)


async def test_delegating_to_calls_is_not_shown_as_a_crossing(node: EthNode) -> None:
    delegator = await node.deploy(DELEGATOR, CHAIN_B)
    counter = await node.deploy(COUNTER)
    call = remote(delegator, remote(counter, chain_id=CHAIN_A)["data"])
    *_, last = walk(await node.call("debug_traceCall", call, "latest", WHOLE_TREE))
    assert (last["to"], last["chainId"]) == (to_hex(SWITCH_ADDRESS), hex(CHAIN_B))


async def test_replay_follows_the_log_across_chains_and_the_whole_tree_of_a_system_transaction_is_its_source(
    node: EthNode,
) -> None:
    counter = await node.deploy(COUNTER, CHAIN_B)
    reverter = await node.deploy(REVERTER)
    make = node.wallet.make
    undone = await decide(node, node.wallet.bind(make(**remote(counter)), make(CHAIN_B, to=counter), make(to=reverter)))
    trace = await node.call("debug_traceTransaction", undone["legs"][1]["hash"], CALLS, path=B)
    assert (trace["output"], trace["error"]) == (word(2), UNDONE)

    legs = make(CHAIN_B, to=counter), make(**remote(counter)), make(CHAIN_B, to=counter)
    _, source, last = (await decide(node, node.wallet.bind(*legs)))["legs"]
    traces = [
        each["result"] for each in await node.call("debug_traceBlockByNumber", last["blockNumber"], WHOLE_TREE, path=B)
    ]
    assert [int(each["output"][-64:], 16) for each in traces] == [1, 2, 3]
    assert traces[1] == await node.call("debug_traceTransaction", source["hash"], WHOLE_TREE)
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
            await sleep_between_polls()
    genesis = tmp_path / "trusted.bin"
    files = [tmp_path / f"{digest}.proof" for digest in hashes]
    genesis.write_bytes(node.homes.genesis.to_bytes())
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
