"""The Ethereum methods over HTTP (specs/node/eth-rpc.md)."""

import re
import tarfile
from functools import cache
from pathlib import Path
from typing import Any
from unittest.mock import patch

import httpx
import pytest
import trio
import yaml
from jsonschema import Draft201909Validator

from sequencer.api.encoding import to_json
from sequencer.api.ethereum import MAX_CALL_AUTHORIZATIONS, format_authorization
from sequencer.node.rpc.eth import filters, logs
from sequencer.node.rpc.eth.calls import CallState
from sequencer.node.rpc.eth.chain import EthChain
from sequencer.protocol.ethereum.authorization import Authorization
from sequencer.protocol.ethereum.block import MIN_BASE_FEE, Header
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.transaction import SET_CODE
from tests.integration.eth.conftest import LOGGER, LOOP, NO_WAY, REVERTER, ROLLUPS, EthNode, start_node
from tests.support.core.evm import ALICE, BOB, CAROL, CHAIN_A, CHAIN_B, FOREVER, KEYS, sign
from tests.support.homes import Homes
from tests.support.repository import ROOT
from tests.support.tools import ETHEREUM_DATA, needs_ethereum_data

ONE = (1).to_bytes(32)
TWO = (2).to_bytes(32)


@needs_ethereum_data
async def test_results_match_the_schemas_of_execution_apis(node: EthNode) -> None:
    validators = load_result_validators()
    checked = set()

    async def check(method: str, *params: object) -> Any:
        result = await node.call(method, *params)
        assert result is not None, method
        validators[method].validate(result)
        checked.add(method)
        return result

    watched = [await check("eth_newFilter", {"fromBlock": "0x0"})]
    watched += [await check("eth_newBlockFilter"), await check("eth_newPendingTransactionFilter")]
    logger = await node.deploy(LOGGER)
    for kind in (0, 1, 2, 4):
        access_list = ((BOB, (ONE,)),) if kind else ()
        fields: dict[str, Any] = {"type": kind, "max_priority_fee_per_gas": MIN_BASE_FEE, "access_list": access_list}
        if kind == SET_CODE:
            fields["authorizations"] = (Authorization(CHAIN_A, logger, 0).sign(KEYS[CAROL]),)
        digest = await check("eth_sendRawTransaction", sign(node.wallet.make(to=logger, data=ONE, **fields)).raw)
        await node.poll("eth_getTransactionReceipt", digest)
        receipt = await check("eth_getTransactionReceipt", digest)
        transaction = await check("eth_getTransactionByHash", digest)
        for suffix, block in (("Number", receipt["blockNumber"]), ("Hash", receipt["blockHash"])):
            assert (await check(f"eth_getBlockBy{suffix}", block, True))["transactions"] == [transaction]
            assert (await check(f"eth_getBlockBy{suffix}", block, False))["transactions"] == [digest]
            assert await check(f"eth_getTransactionByBlock{suffix}AndIndex", block, "0x0") == transaction
            assert await check(f"eth_getBlockTransactionCountBy{suffix}", block) == "0x1"
            assert await check("eth_getBlockReceipts", block) == [receipt]
    for filter_id in watched:
        assert await check("eth_getFilterChanges", filter_id)
    assert await check("eth_getFilterLogs", watched[0]) == await check("eth_getLogs", {"fromBlock": "earliest"})
    assert await check("eth_uninstallFilter", watched[0])
    for method in ("eth_getBalance", "eth_getTransactionCount", "eth_getCode"):
        await check(method, logger, "latest")
    for method in ("eth_call", "eth_estimateGas", "eth_createAccessList"):
        await check(method, {"to": logger}, "latest")
    await check("eth_fillTransaction", {"from": ALICE, "to": logger})
    await check("eth_simulateV1", {"blockStateCalls": [{"calls": [{"to": logger}]}]}, "latest")
    await check("eth_getStorageValues", {"0x" + logger.hex(): ["0x0"]}, "latest")
    await check("eth_getStorageAt", logger, "0x0", "latest")
    await check("eth_feeHistory", "0x4", "latest", [10, 90.5])
    constants = "chainId syncing accounts coinbase gasPrice maxPriorityFeePerGas baseFee blobBaseFee blockNumber"
    for method in ("net_version", "net_listening", "net_peerCount", *(f"eth_{name}" for name in constants.split())):
        if method in validators:
            await check(method)

    assert checked == list_specified_methods() & validators.keys()
    assert not validators["eth_getTransactionReceipt"].is_valid(receipt | {"gasUsed": "0x01"})


def list_specified_methods() -> set[str]:
    table = (ROOT / "specs/node/eth-rpc.md").read_text().partition("## Methods")[2].partition("A node holds")[0]
    return set(re.findall(r"`(\w+_\w+)`", table)) - {"eth_subscribe", "eth_unsubscribe"}


async def test_every_specified_method_exists(node: EthNode) -> None:
    for method in list_specified_methods():
        assert (await node.ask(method)).get("error", {}).get("code") in (None, -32602), method
    assert await node.call("seq_networkId", path="/") == "0x" + node.homes.genesis.network_id.hex()


async def test_odd_parameters_cause_no_internal_error(node: EthNode) -> None:
    most = hex(2**256 - 1)
    account = "0x" + ALICE.hex()
    values = (None, True, -1, 0, 1.5, "", "0x", "é", most, hex(2**64 - 1), account, [[None]], {account: {"code": 1}})
    fields = "from to gas gasPrice maxPriorityFeePerGas value input nonce accessList authorizationList chainId"
    calls = [{"from": ALICE, "chainId": 901, name: value} for name in fields.split() for value in values]
    cases: list[tuple[object, ...]] = [(method, value) for method in list_specified_methods() for value in values]
    cases += [("eth_estimateGas", call) for call in calls] + [("seq_simulateRawBundle", {"txs": [c, c]}) for c in calls]
    for value in values:
        cases += [("eth_getLogs", {name: value}) for name in ("fromBlock", "toBlock", "blockHash", "address", "topics")]
        cases += [("eth_feeHistory", value, "latest", [0, 100]), ("eth_getBalance", ALICE, value)]
        cases += [("eth_sendRawTransactionConditional", "0x", {"knownAccounts": {account: {"code": value}}})]
        for name in ("balance", "nonce", "code"):
            cases += [("eth_call", {"from": ALICE, "nonce": 0, "value": 1}, None, {account: {name: value}})]

    for start in range(0, len(cases), 100):
        batch = [
            {"jsonrpc": "2.0", "id": i, "method": c[0], "params": c[1:]} for i, c in enumerate(cases[start:][:100])
        ]
        response = await node.http.post(f"{node.url}/evm/evm-a", json=to_json(batch))
        for case, result in zip(batch, response.json(), strict=True):
            assert result.get("error", {}).get("code") != -32603, case


async def test_invalid_transactions_get_geths_messages_and_change_nothing(node: EthNode) -> None:
    def make(**fields: Any) -> bytes:
        return sign(node.wallet.make(**{"nonce": 1, **fields})).raw

    await node.transact(node.wallet.make())
    balance = await node.call("eth_getBalance", ALICE)
    parked = make(nonce=3)
    await node.call("eth_sendRawTransaction", parked)
    cases = {
        "already known": parked,
        "replacement transaction underpriced": make(nonce=3, value=1),
        "nonce too low": make(nonce=0, value=1),
        "insufficient funds": make(value=2**200),
        "intrinsic gas too low": make(gas=20_999),
        "insufficient gas for floor data gas cost": make(gas=21_399, data=b"\xff" * 10),
        "transaction gas limit too high": make(gas=2**24 + 1),
        "EIP-7702 transaction with empty auth list": make(type=SET_CODE),
        "max fee per gas less than block base fee": make(max_fee_per_gas=1),
        "max priority fee per gas higher": make(max_priority_fee_per_gas=2 * MIN_BASE_FEE),
        "invalid chain id": make(chain_id=CHAIN_B),
        "only replay-protected": make(chain_id=None, type=0, max_priority_fee_per_gas=MIN_BASE_FEE),
        "oversized data": make(data=bytes(70_000), gas=10**6),
        "transaction type not supported": b"\3" + make()[1:],
        "transaction is a leg of a bundle": node.wallet.bind(node.wallet.make(nonce=1), valid_until=FOREVER)[0],
        "rlp": make()[:-1],
    }

    for expected, raw in cases.items():
        code, message = await node.fail("eth_sendRawTransaction", raw)
        assert (code, message[: len(expected)]) == (-32000, expected)

    assert (await node.fail("eth_sendRawTransaction", make(nonce=2_000)))[0] == -32005
    assert (await node.fail("eth_sendRawTransaction", "0xzz"))[0] == -32602
    assert await node.call("eth_getBalance", ALICE) == balance
    assert await node.call("eth_getTransactionCount", ALICE, "pending") == "0x1"


async def test_transaction_is_found_from_its_submission_on_and_its_block_is_latest(node: EthNode) -> None:
    for nonce in range(5):
        digest = await node.call("eth_sendRawTransaction", sign(node.wallet.make()).raw)
        assert await node.call("eth_getTransactionByHash", digest, path="/evm/evm-b") is None
        while (number := (await node.call("eth_getTransactionByHash", digest))["blockNumber"]) is None:
            assert await node.call("eth_getTransactionCount", ALICE, "pending") == hex(nonce + 1)
        assert await node.call("eth_getTransactionCount", ALICE, "latest") == hex(nonce + 1)
        assert int(await node.call("eth_blockNumber"), 16) >= int(number, 16)


async def test_state_is_addressed_by_number_hash_and_eip_1898_object(node: EthNode) -> None:
    logger = await node.deploy(LOGGER)
    first = await node.transact(node.wallet.make(to=logger, data=ONE))
    await node.transact(node.wallet.make(to=logger, data=TWO))
    number = first["blockNumber"]
    digest = first["blockHash"]

    async def read(block: object) -> int:
        return int(await node.call("eth_getStorageAt", "0x" + logger.hex().upper(), "0x0", block), 16)

    old = (number, digest, {"blockNumber": number}, {"blockHash": digest, "requireCanonical": True})
    assert [await read(block) for block in (*old, "earliest", "safe", None)] == [1, 1, 1, 1, 0, 2, 2]
    assert await node.fail("eth_getBalance", ALICE, "0xffffff") == (-32000, "header not found")
    assert await node.fail("eth_getBalance", ALICE, {"blockHash": ONE}) == (-32000, "header for hash not found")
    assert await node.call("eth_getBlockByHash", first["transactionHash"], False) is None
    assert await node.call("eth_getTransactionReceipt", digest) is None


async def test_call_reports_reverts_and_applies_overrides(node: EthNode) -> None:
    call = {"to": BOB, "input": NO_WAY}
    overrides = {"0x" + BOB.hex(): {"code": REVERTER}}
    for method in ("eth_call", "eth_estimateGas"):
        error = (await node.ask(method, call, "latest", overrides))["error"]
        assert error == {"code": 3, "message": "execution reverted: no way", "data": "0x" + NO_WAY.hex()}
    assert await node.call("eth_call", call) == "0x"
    assert (await node.fail("eth_call", {"to": BOB, "from": bytes(19) + b"x", "value": 1}))[1].startswith(
        "insufficient"
    )
    assert (await node.fail("eth_call", {"to": BOB, "input": "0x01", "data": "0x02"}))[0] == -32602


async def test_call_has_its_own_gas_cap_and_an_estimate_has_that_of_a_transaction(node: EthNode) -> None:
    remaining = bytes.fromhex("5a5f5260205ff3")
    hungry = bytes.fromhex("6240000051")  # It needs 34 million gas.
    call = {"to": BOB, "gas": hex(2**60)}
    assert int(await node.call("eth_call", call, None, {"0x" + BOB.hex(): {"code": remaining}}), 16) == 49_978_998

    overrides = {"0x" + BOB.hex(): {"code": hungry}}
    assert await node.call("eth_call", call, None, overrides) == "0x"
    assert (await node.fail("eth_estimateGas", call, None, overrides))[1] == f"gas required exceeds allowance ({2**24})"


async def test_estimate_of_a_plain_payment_runs_it_once(node: EthNode) -> None:
    with patch.object(CallState, "try_gas", autospec=True, side_effect=CallState.try_gas) as try_gas:
        assert await node.call("eth_estimateGas", {"from": ALICE, "to": BOB, "value": "0x1"}) == hex(21_000)
    assert try_gas.call_count == 1


async def test_estimates_cover_the_calldata_floor(node: EthNode) -> None:
    call = {"chainId": CHAIN_A, "from": ALICE, "to": BOB, "input": b"\xff" * 1_000}
    assert await node.call("eth_estimateGas", call) == hex(61_000)
    (leg,) = (await node.call("seq_simulateRawBundle", {"txs": [call]}))["legs"]
    assert leg["gasEstimate"] == hex(61_000)


async def test_authorization_applies_in_an_estimate_and_is_listed_in_its_transaction(node: EthNode) -> None:
    logger = await node.deploy(LOGGER)
    authorization = Authorization(CHAIN_A, logger, 0).sign(KEYS[CAROL])
    listed = to_json([format_authorization(authorization)])
    call = {"from": ALICE, "to": CAROL, "input": ONE, "authorizationList": listed}
    gas = int(await node.call("eth_estimateGas", call), 16)

    fields: dict[str, Any] = {"type": SET_CODE, "authorizations": (authorization,)}
    receipt = await node.transact(node.wallet.make(to=CAROL, data=ONE, gas=gas, **fields))

    assert (receipt["type"], receipt["status"], len(receipt["logs"])) == ("0x4", "0x1", 1)
    assert (await node.call("eth_getTransactionByHash", receipt["transactionHash"]))["authorizationList"] == listed
    _, message = await node.fail("eth_sendRawTransaction", sign(node.wallet.make(sender=CAROL, nonce=2)).raw)
    assert message.startswith("gapped-nonce tx from delegated accounts")


async def test_refused_request_recovers_no_signers_of_authorizations(
    node: EthNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    authorizations = (Authorization(CHAIN_A, BOB, 0, r=1, s=1),) * (MAX_CALL_AUTHORIZATIONS + 1)
    raw = sign(node.wallet.make(type=SET_CODE, authorizations=authorizations, gas=10**7)).raw
    listed = to_json([format_authorization(authorizations[0])])
    call = {"chainId": hex(CHAIN_A), "from": ALICE, "to": BOB, "authorizationList": listed}
    recovered: list[Authorization] = []
    monkeypatch.setattr(Authorization, "recover", lambda each: recovered.append(each) or each)  # type: ignore[func-returns-value]

    for leg in (raw, call):
        assert "not supported in a bundle" in (await node.fail("seq_simulateRawBundle", {"txs": [leg]}))[1]
    assert not recovered
    assert (await node.fail("trace_rawTransaction", raw, ["trace"]))[1].startswith("too many authorizations")
    assert not recovered


async def test_header_fields_hash_to_the_block_hash_and_a_call_sees_its_randomness(node: EthNode) -> None:
    block = await node.call("eth_getBlockByNumber", "0x1", False)
    names = (
        "parentHash sha3Uncles miner stateRoot transactionsRoot receiptsRoot logsBloom difficulty number gasLimit "
        "gasUsed timestamp extraData mixHash nonce baseFeePerGas withdrawalsRoot blobGasUsed excessBlobGas "
        "parentBeaconBlockRoot requestsHash"
    )
    fields = zip((block[name] for name in names.split()), Header(), strict=True)
    header = Header._make(int(text, 16) if isinstance(kind, int) else bytes.fromhex(text[2:]) for text, kind in fields)
    assert "0x" + header.hash.hex() == block["hash"]

    overrides = {"0x" + BOB.hex(): {"code": bytes.fromhex("445f5260205ff3")}}
    seen = await node.call("eth_call", {"to": BOB}, "0x1", overrides)
    assert seen == block["mixHash"] == "0x" + keccak(header.parent_hash).hex()


async def test_endless_calls_let_the_chain_advance(
    nursery: trio.Nursery, tmp_path: Path, http: httpx.AsyncClient
) -> None:
    """The node runs on loopback, because the calls would take no virtual time."""
    node = await start_node(Homes(tmp_path, nursery, ("val0",), rollups=ROLLUPS), http)
    transactions_done = trio.Event()

    async def call_repeatedly() -> None:
        while not transactions_done.is_set():
            await node.ask("eth_call", {"to": BOB}, "latest", {"0x" + BOB.hex(): {"code": LOOP}})

    async with trio.open_nursery() as calls:
        calls.start_soon(call_repeatedly)
        for _ in range(2):
            assert (await node.transact(node.wallet.make()))["status"] == "0x1"
        # The last call is not cancelled, because httpx warns if that happens while it sends the body.
        transactions_done.set()


async def test_conditional_transaction_needs_its_conditions(node: EthNode) -> None:
    logger = await node.deploy(LOGGER)
    raw = sign(node.wallet.make(to=logger, data=ONE)).raw
    method = "eth_sendRawTransactionConditional"

    def expect(state: object) -> dict[str, object]:
        return {"knownAccounts": {"0x" + logger.hex(): state}}

    assert (await node.fail(method, raw, expect({"0x0": ONE})))[0] == -32003
    assert (await node.fail(method, raw, {"blockNumberMax": "0x1"}))[0] == -32003
    assert (await node.fail(method, raw, expect(ONE)))[0] == -32602
    assert (await node.fail(method, raw, expect({hex(slot): "0x0" for slot in range(257)})))[0] == -32005
    digest = await node.call(method, raw, expect({"0x0": bytes(32), "code": LOGGER, "nonce": "0x1", "balance": "0x0"}))
    assert (await node.poll("eth_getTransactionReceipt", digest))["status"] == "0x1"


async def test_large_log_results_fail_a_query_and_are_paged_for_a_filter(
    node: EthNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    logger = await node.deploy(LOGGER)
    watched = await node.call("eth_newFilter", {"address": logger, "topics": [[ONE, TWO]]})
    receipts = [await node.transact(node.wallet.make(to=logger, data=word)) for word in (ONE, TWO, bytes(32))]
    assert await node.call("eth_getLogs", {"fromBlock": "0x0", "topics": [TWO]}) == receipts[1]["logs"]
    assert await node.call("eth_getLogs", {"fromBlock": "0x0", "topics": [None, None]}) == []
    monkeypatch.setattr(logs, "_LOG_JSON_BYTES", 1 << 40)

    assert (await node.fail("eth_getLogs", {"fromBlock": "0x0"}))[0] == -32005
    changes = [await node.call("eth_getFilterChanges", watched) for _ in range(3)]
    assert changes == [receipts[0]["logs"], receipts[1]["logs"], []]


async def test_transaction_with_thousands_of_logs_is_served_whole(node: EthNode) -> None:
    emitter = await node.deploy(bytes.fromhex("610bb85b805f5fa1600190038060035700"))  # Logs the numbers 3,000 to 1.

    receipt = await node.transact(node.wallet.make(to=emitter, gas=3_000_000))

    assert [int(log["topics"][0], 16) + int(log["logIndex"], 16) for log in receipt["logs"]] == [3_000] * 3_000
    assert await node.call("eth_getLogs", {"blockHash": receipt["blockHash"]}) == receipt["logs"]
    wanted = [number.to_bytes(32) for number in range(1, 201)]
    assert await node.call("eth_getLogs", {"fromBlock": "0x0", "topics": [wanted]}) == receipt["logs"][-200:]


async def test_filters_are_bounded_and_expire(node: EthNode, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(filters.BlockCursor, "units", filters.MAX_FILTER_UNITS)
    first = await node.call("eth_newBlockFilter")
    assert (await node.fail("eth_newFilter", {}))[0] == -32005

    monkeypatch.setattr(filters, "FILTER_IDLE_SECONDS", 0)

    await node.call("eth_newFilter", {})
    assert await node.fail("eth_getFilterChanges", first) == (-32000, "filter not found")


async def test_only_a_devnets_ethereum_endpoints_accept_local_pages(node: EthNode) -> None:
    async def get_allowed_origin(url: str, origin: str) -> str | None:
        response = await node.http.options(url, headers={"origin": origin, "access-control-request-method": "POST"})
        return response.headers["access-control-allow-origin"] if response.is_success else None

    await node.homes.start_full_node("full")  # Its home has no devnet accounts.
    local = "http://localhost:5173"
    path = "/evm/evm-a"
    assert await get_allowed_origin(node.url + path, local) == local
    assert await get_allowed_origin(node.url + path, "http://localhost.example.org") is None
    assert await get_allowed_origin(node.url, local) is None
    assert await get_allowed_origin(EthNode(node.homes, node.http, "full").url + path, local) is None


async def test_stored_block_above_the_head_is_not_returned(node: EthNode, monkeypatch: pytest.MonkeyPatch) -> None:
    """The store can have a block before the node publishes it as the head."""
    logger = await node.deploy(LOGGER)
    receipt = await node.transact(node.wallet.make(to=logger, data=bytes(32)))
    number = receipt["blockNumber"]
    digest = receipt["blockHash"]
    queries: list[tuple[Any, ...]] = [
        ("eth_getBlockByNumber", number, False),
        ("eth_getBlockByHash", digest, False),
        ("eth_getBlockReceipts", number),
        ("eth_getTransactionReceipt", receipt["transactionHash"]),
        ("eth_getLogs", {"fromBlock": "0x0", "toBlock": number}),
        ("eth_getLogs", {"blockHash": digest}),
    ]

    def get_earlier_head(chain: EthChain) -> Header:
        header = chain.backend.get_recent_header(chain.rollup.id, int(number, 16) - 1)
        assert header is not None
        return header

    with monkeypatch.context() as unpublished:
        unpublished.setattr(EthChain, "head", property(get_earlier_head))
        for query in queries:
            response = await node.ask(*query)
            assert not response.get("result"), query
            assert response.get("error", {}).get("code") != -32603
    for query in queries:
        assert digest in str(await node.call(*query))


@cache
def load_result_validators() -> dict[str, Draft201909Validator]:
    """Return a validator for the result of each method that the standard defines."""
    schemas: dict[str, Any] = {}
    methods: list[Any] = []
    with tarfile.open(ETHEREUM_DATA / "execution-apis-schemas.tar.xz") as archive:
        for member in archive:
            if (file := archive.extractfile(member)) is None:
                continue
            content = yaml.safe_load(file)
            if "/schemas/" in member.name:
                schemas |= content
            else:
                methods += content
    components = {"components": {"schemas": schemas}}
    return {method["name"]: Draft201909Validator(method["result"]["schema"] | components) for method in methods}
