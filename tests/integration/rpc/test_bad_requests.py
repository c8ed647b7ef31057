"""Invalid requests get the documented error and have no effect."""

import json
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest
import trio

from sequencer.api.encoding import to_hex
from sequencer.node.http.limits import RpcLimits
from sequencer.protocol.items.bundle import AtLeast
from sequencer.protocol.items.client_item import SignedBundle
from tests.integration.rpc.conftest import RunningServer, serve
from tests.support.rpc_backend import (
    ALICE,
    InMemoryBackend,
    make_genesis,
    make_signer,
    make_transfer,
    transaction_to_json,
)

STATUS = '"jsonrpc":"2.0","id":1,"method":"seq_status"'

INVALID_JSON = {
    "empty body": b"",
    "malformed JSON": b'{"jsonrpc":',
    "two values": b"{}{}",
    "not UTF-8": b'{"a":"\xff"}',
    "not a number": b'{"jsonrpc":"2.0","id":NaN,"method":"seq_status"}',
    "duplicate key": b'{"id":1,' + STATUS.encode() + b"}",
    "arrays 10,000 deep": b"[" * 10_000 + b"]" * 10_000,
    "objects 10,000 deep": b'{"a":' * 10_000 + b"1" + b"}" * 10_000,
    "33 deep": b"[" * 33 + b"]" * 33,
    "too many elements": b"[" + b"0," * RpcLimits().max_batch_elements + b"0]",
    "an integer of 5,000 digits": b'{"jsonrpc":"2.0","id":' + b"9" * 5_000 + b"}",
}


@pytest.mark.parametrize("kind", INVALID_JSON)
async def test_invalid_json_gets_parse_error(server: RunningServer, kind: str) -> None:
    response = (await server.post(INVALID_JSON[kind])).json()
    assert (response["id"], response["error"]["code"]) == (None, -32700)


INVALID_REQUESTS: dict[str, object] = {
    "a number": 5,
    "an empty batch": [],
    "a batch of 1001": [{"jsonrpc": "2.0", "id": 1, "method": "seq_status"}] * 1_001,
    "no version": {"id": 1, "method": "seq_status"},
    "version 1.0": {"jsonrpc": "1.0", "id": 1, "method": "seq_status"},
    "no method": {"jsonrpc": "2.0", "id": 1},
    "method not text": {"jsonrpc": "2.0", "id": 1, "method": 5},
    "id an object": {"jsonrpc": "2.0", "id": {}, "method": "seq_status"},
    "unknown member": {"jsonrpc": "2.0", "id": 1, "method": "seq_status", "extra": 1},
}


@pytest.mark.parametrize("kind", INVALID_REQUESTS)
async def test_malformed_request_gets_invalid_request(server: RunningServer, kind: str) -> None:
    response = (await server.post(json.dumps(INVALID_REQUESTS[kind]).encode())).json()
    assert response["error"]["code"] == -32600


@pytest.mark.parametrize(
    ("params", "code"),
    [
        (f'{{"id":"0x{"ab" * 32}","extra":1}}', -32602),
        ('{"from":1,"from":1}', -32700),
        (f'{{"id":"0x{"AB" * 32}"}}', -32602),
        ('{"id":1}', -32602),
        ('{"from":1.0}', -32602),
        ('{"from":NaN}', -32700),
    ],
    ids=["unknown field", "duplicate key", "upper-case hex", "wrong type", "float", "NaN"],
)
async def test_loosely_written_request_is_rejected(server: RunningServer, params: str, code: int) -> None:
    method = "seq_getBlocks" if "from" in params else "seq_getTransactionReceipt"
    response = await server.post(f'{{"jsonrpc":"2.0","id":1,"method":"{method}","params":{params}}}'.encode())
    assert response.json()["error"]["code"] == code


async def test_unknown_method_gets_method_not_found(server: RunningServer) -> None:
    assert (await server.error("seq_doesNotExist"))["code"] == -32601


async def test_lone_surrogate_outside_the_parameters_causes_no_internal_error(server: RunningServer) -> None:
    status = {"jsonrpc": "2.0", "id": 1, "method": "seq_status"}
    calls = [{**status, field: "\ud800"} for field in ("id", "method", "jsonrpc", "\ud800")]
    responses = (await server.post(json.dumps(calls).encode())).json()
    assert [response["id"] for response in responses] == ["\ud800", 1, 1, 1]
    assert [response.get("error", {}).get("code") for response in responses] == [None, -32601, -32600, -32600]


async def test_dev_methods_are_not_found_outside_a_devnet(nursery: trio.Nursery) -> None:
    server = await serve(nursery, InMemoryBackend(is_devnet=False))
    assert (await server.error("dev_accounts"))["code"] == -32601
    assert (await server.error("dev_getEntries", {"rollup": "alpha"}))["code"] == -32601


PARAMETERS: dict[str, tuple[str, object, str]] = {
    "unknown parameter": ("seq_status", {"x": 1}, "$.x"),
    "too many parameters": ("seq_getBlock", [1, False, 3], "$"),
    "missing": ("seq_getTransactionReceipt", {}, "$.id"),
    "upper-case hex": ("seq_getTransactionReceipt", {"id": "0x" + "AB" * 32}, "$.id"),
    "short id": ("seq_getTransactionReceipt", {"id": "0x00"}, "$.id"),
    "float height": ("seq_getBlock", {"height": 1.0}, "$.height"),
    "boolean height": ("seq_getBlock", {"height": True}, "$.height"),
    "height 0": ("seq_getBlock", {"height": 0}, "$.height"),
    "from height 0": ("seq_getBlocks", {"from": 0}, "$.from"),
    "negative height": ("seq_getBlocks", {"from": -1}, "$.from"),
    "huge height": ("seq_getBlocks", {"from": 2**70}, "$.from"),
    "unknown rollup": ("seq_getState", {"rollup": "delta", "key": "a"}, "$.rollup"),
    "bad key": ("seq_getState", {"rollup": "alpha", "key": "a b"}, "$.key"),
    "lone surrogate": ("seq_getState", {"rollup": "\ud800", "key": "a"}, "$.rollup"),
    "lone surrogate in a nested value": ("seq_getBlock", [1, {"a": ["\U0001f600", "\udc00"]}], "$[1].a[1]"),
    "lone surrogate in a nested key": ("seq_getBlock", [1, {"a": {"\ud800": 1}}], "$[1].a"),
    "unknown kind of proof": ("seq_getProof", {"kind": "magic"}, "$.kind"),
    "bad nonce key": (
        "seq_getProof",
        {"kind": "sequence", "address": "0x" + "00" * 32, "nonce_key": 16},
        "$.nonce_key",
    ),
    "no transactions": ("seq_sendTransactions", {"transactions": []}, "$.transactions"),
    "1,001 transactions": ("seq_sendTransactions", {"transactions": [{}] * 1_001}, "$.transactions"),
}


@pytest.mark.parametrize("kind", PARAMETERS)
async def test_invalid_parameter_is_reported_with_its_path(server: RunningServer, kind: str) -> None:
    method, parameters, path = PARAMETERS[kind]
    error = await server.error(method, parameters)
    data = error["data"]
    assert isinstance(data, dict)
    assert (error["code"], data["path"]) == (-32602, path)


Change = Callable[[dict[str, object]], None]


def _set(*path: str | int, value: object) -> Change:
    def change(form: dict[str, object]) -> None:
        target: object = form
        for step in path[:-1]:
            target = target[step]  # type: ignore[index] # a form is dicts and lists all the way down
        target[path[-1]] = value  # type: ignore[index] # as above

    return change


MALFORMED_TRANSACTIONS: dict[str, tuple[Change, str]] = {
    "unknown field": (_set("bloc", value=1), "$.bloc"),
    "unknown field in a leg": (_set("legs", 0, "gas", value=1), "$.legs[0].gas"),
    "unknown field in a condition": (_set("legs", 0, "conditions", 0, "x", value=1), "$.legs[0].conditions[0].x"),
    "condition of unknown kind": (
        _set("legs", 0, "conditions", 0, "kind", value="magic"),
        "$.legs[0].conditions[0].kind",
    ),
    "bad key": (_set("legs", 0, "conditions", 0, "key", value="a b"), "$.legs[0].conditions[0].key"),
    "amount as number": (_set("legs", 0, "conditions", 0, "low", value=5), "$.legs[0].conditions[0].low"),
    "amount above u64": (
        _set("legs", 0, "operations", 0, "arguments", 2, value=str(2**64)),
        "$.legs[0].operations[0].arguments[2]",
    ),
    "leading zero": (
        _set("legs", 0, "operations", 0, "arguments", 2, value="01"),
        "$.legs[0].operations[0].arguments[2]",
    ),
    "unknown rollup": (_set("legs", 0, "rollup", value="delta"), "$.legs[0].rollup"),
    "no legs": (_set("legs", value=[]), "$.legs"),
    "17 legs": (_set("legs", value=[None] * 17), "$.legs"),
    "nonce key 16": (_set("nonce_key", value=16), "$.nonce_key"),
    "short signature": (_set("signatures", 0, value="0x00"), "$.signatures[0]"),
    "both forms": (_set("item", value="0x00"), "$.network_id"),
}


@pytest.mark.parametrize("kind", MALFORMED_TRANSACTIONS)
async def test_malformed_transaction_is_reported_with_its_path_and_not_submitted(
    server: RunningServer, kind: str
) -> None:
    change, path = MALFORMED_TRANSACTIONS[kind]
    genesis = server.node.amended_genesis
    signed = make_transfer(genesis, 0, conditions=(AtLeast("balance/gold/x", 1),))
    form = transaction_to_json(signed, genesis)
    change(form)
    error = await server.error("seq_sendTransaction", {"transaction": form})
    data = error["data"]
    assert isinstance(data, dict)
    assert (error["code"], data["path"], server.node.submissions) == (-32602, path, 0)


def _resign(signed: SignedBundle, **changes: Any) -> SignedBundle:
    bundle = replace(signed.bundle, **changes)
    return SignedBundle(bundle, (ALICE.sign(bundle.signing_bytes),))


GENESIS = make_genesis()
GOOD = make_transfer(GENESIS, 0)
UNFUNDED_SIGNER = make_signer("poor")

REJECTED: dict[str, tuple[bytes, str, str]] = {
    "not an item": (b"\x00", "MALFORMED", "$"),
    "trailing byte": (GOOD.item_bytes + b"\x00", "MALFORMED", "$"),
    "wrong signature": (SignedBundle(GOOD.bundle, (bytes(64),)).item_bytes, "BAD_SIGNATURE", "$.signatures[0]"),
    "signature of another": (
        SignedBundle(GOOD.bundle, (UNFUNDED_SIGNER.sign(GOOD.bundle.signing_bytes),)).item_bytes,
        "BAD_SIGNATURE",
        "$.signatures[0]",
    ),
    "a signature too many": (
        SignedBundle(GOOD.bundle, GOOD.signatures * 2).item_bytes,
        "BAD_SIGNATURE",
        "$.signatures",
    ),
    "another network": (_resign(GOOD, network_id=bytes(32)).item_bytes, "WRONG_CHAIN", "$.network_id"),
    "unknown kind": (b"\x93\x7f\x90\x90", "UNKNOWN_KIND", "$.kind"),
    "sequence used": (make_transfer(GENESIS, 0, 2, nonce_key=1).item_bytes, "SEQUENCE_USED", "$.sequence"),
    "sequence gap": (make_transfer(GENESIS, 9).item_bytes, "SEQUENCE_GAP", "$.sequence"),
    "expired": (_resign(GOOD, valid_until=0).item_bytes, "EXPIRED", "$.valid_until"),
    "not yet valid": (_resign(GOOD, valid_from=99).item_bytes, "NOT_YET_VALID", "$.valid_from"),
    "no_verdict on an embedded bundle": (_resign(GOOD, no_verdict=True).item_bytes, "MALFORMED", "$.no_verdict"),
    "unfunded": (make_transfer(GENESIS, 0, signer=UNFUNDED_SIGNER).item_bytes, "UNFUNDED", "$.payer"),
}


@pytest.mark.parametrize("kind", REJECTED)
async def test_inadmissible_transaction_is_rejected_and_changes_no_state(server: RunningServer, kind: str) -> None:
    item, reason, path = REJECTED[kind]
    await server.node.submit_items((make_transfer(GENESIS, 0, nonce_key=1).item_bytes,))
    before = server.node.advance().block.exec_entries
    error = await server.error("seq_sendTransaction", {"transaction": {"item": to_hex(item)}})
    data = error["data"]
    assert isinstance(data, dict)
    assert (error["code"], data["reason"], data["path"]) == (-32003, reason, path)
    after = server.node.advance().block
    assert after.results == ()
    assert [entry.state_root for entry in after.exec_entries] == [entry.state_root for entry in before]


async def test_oversized_item_gets_invalid_params(server: RunningServer) -> None:
    error = await server.error("seq_sendTransaction", {"transaction": {"item": "0x" + "00" * 65_537}})
    assert error["code"] == -32602


async def test_batch_calls_fail_independently_and_notifications_get_no_response(server: RunningServer) -> None:
    body = f'[{{{STATUS}}},5,{{"jsonrpc":"2.0","method":"seq_status"}},{{"jsonrpc":"2.0","id":2,"method":"x"}}]'
    responses = (await server.post(body.encode())).json()
    assert [response["id"] for response in responses] == [1, None, 2]
    assert [response.get("error", {}).get("code") for response in responses] == [None, -32600, -32601]


async def test_single_notification_gets_http_204(server: RunningServer) -> None:
    response = await server.post(b'{"jsonrpc":"2.0","method":"seq_status"}')
    assert (response.status_code, response.content) == (204, b"")


async def test_bulk_submission_reports_each_transaction_separately(server: RunningServer) -> None:
    genesis = server.node.amended_genesis
    bad_form = transaction_to_json(GOOD, genesis)
    bad_form["nonce_key"] = 99
    transactions: list[object] = [
        {"item": to_hex(GOOD.item_bytes)},
        {"item": "0x00"},
        bad_form,
        {"item": to_hex(SignedBundle(GOOD.bundle, (bytes(64),)).item_bytes)},
    ]
    result = await server.result("seq_sendTransactions", {"transactions": transactions})
    assert isinstance(result, dict)
    assert [entry["status"] for entry in result["results"]] == ["accepted", "rejected", "rejected", "rejected"]
    assert [entry.get("path") for entry in result["results"]] == [None, "$", "$.nonce_key", "$.signatures[0]"]
