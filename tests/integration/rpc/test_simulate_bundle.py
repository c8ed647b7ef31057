"""Tests of `seq_simulateBundle` and of the `preflight` option of submissions."""

from dataclasses import replace
from typing import Any

import pytest
import trio

from sequencer.api.encoding import to_hex
from sequencer.execution.engine.capture import take_snapshot
from sequencer.node.http.limits import RpcLimits
from sequencer.protocol.items.bundle import AtLeast, Condition, Equals, HeightWindow, InRange, NonceIs, TimeWindow
from sequencer.protocol.items.client_item import SignedBundle
from tests.integration.rpc.conftest import RunningServer, serve
from tests.support.rpc_backend import (
    ALICE,
    BLOCK_INTERVAL_MS,
    BOB,
    GENESIS_TIME_MS,
    InMemoryBackend,
    make_transfer,
    transaction_to_json,
)

GOLD = f"balance/gold/{ALICE.public_key.hex()}"
TIME_MS = GENESIS_TIME_MS + BLOCK_INTERVAL_MS

TRUE_CONDITIONS = (
    Equals(GOLD, 1_000),
    Equals("kv/none", None),
    AtLeast(GOLD, 1_000),
    InRange(GOLD, 1_000, 1_000),
    NonceIs(ALICE.public_key, 0),
    HeightWindow(1, 1),
    TimeWindow(GENESIS_TIME_MS, TIME_MS),
)
FALSE_CONDITIONS = (
    (Equals(GOLD, 7), "NOT_EQUAL", "7", "1000"),
    (Equals(GOLD, None), "NOT_EQUAL", "null", "1000"),
    (AtLeast(GOLD, 1_001), "TOO_LOW", "at least 1001", "1000"),
    (InRange(GOLD, 1_001, 2_000), "OUT_OF_RANGE", "1001..2000", "1000"),
    (NonceIs(ALICE.public_key, 3), "WRONG_NONCE", "3", "0"),
    (NonceIs(BOB.public_key, 0), "NOT_SIGNER", f"the leg's signer {ALICE.public_key.hex()}", BOB.public_key.hex()),
    (HeightWindow(5, 9), "OUTSIDE_HEIGHTS", "5..9", "1"),
    (TimeWindow(0, 9), "OUTSIDE_TIMES", "0..9", str(GENESIS_TIME_MS + 1)),
)


async def simulate(server: RunningServer, signed: SignedBundle) -> Any:
    return await server.result("seq_simulateBundle", {"transaction": {"item": to_hex(signed.item_bytes)}})


async def execute(server: RunningServer, signed: SignedBundle) -> Any:
    """Submit and execute a transaction, and return its receipt."""
    await server.result("seq_sendTransaction", {"transaction": {"item": to_hex(signed.item_bytes)}})
    server.node.advance()
    return await server.result("seq_getTransactionReceipt", {"id": to_hex(signed.id)})


@pytest.mark.parametrize("condition", TRUE_CONDITIONS, ids=str)
async def test_true_condition_predicts_the_commit_and_fee(server: RunningServer, condition: Condition) -> None:
    signed = make_transfer(server.node.amended_genesis, 0, conditions=(condition,))
    prediction = await simulate(server, signed)
    receipt = await execute(server, signed)
    assert (prediction["predicted_status"], prediction["failures"], receipt["status"]) == ("commit", [], "committed")
    assert prediction["fee"] == receipt["fee"]


@pytest.mark.parametrize(("condition", "code", "expected", "actual"), FALSE_CONDITIONS, ids=str)
async def test_false_condition_predicts_the_abort_with_expected_and_actual(
    server: RunningServer, condition: Condition, code: str, expected: str, actual: str
) -> None:
    signed = make_transfer(server.node.amended_genesis, 0, conditions=(Equals(GOLD, 1_000), condition))
    prediction = await simulate(server, signed)
    receipt = await execute(server, signed)
    path = "$.legs[0].conditions[1]"
    assert prediction["failures"] == [
        {"rollup": "alpha", "code": code, "path": path, "expected": expected, "actual": actual}
    ]
    assert (prediction["predicted_status"], receipt["status"]) == ("abort", "aborted")
    assert (prediction["reason"], prediction["fee"]) == (receipt["reason"], receipt["fee"])


async def test_signatures_are_verified_only_if_present(server: RunningServer) -> None:
    signed = make_transfer(server.node.amended_genesis, 0)
    draft = transaction_to_json(signed, server.node.amended_genesis)
    wrong: Any = await server.result("seq_simulateBundle", {"transaction": {**draft, "signatures": ["0x" + "11" * 64]}})
    del draft["signatures"]
    right: Any = await server.result("seq_simulateBundle", {"transaction": draft})
    assert (wrong["predicted_status"], wrong["rejection"]["reason"]) == ("inadmissible", "BAD_SIGNATURE")
    assert (right["predicted_status"], right["rejection"], right["height"]) == ("commit", None, 0)


async def test_inadmissible_transaction_is_reported_with_its_path(server: RunningServer) -> None:
    prediction = await simulate(server, make_transfer(server.node.amended_genesis, 4))
    assert (prediction["predicted_status"], prediction["reason"], prediction["fee"]) == (
        "inadmissible",
        "SEQUENCE_GAP",
        "0",
    )
    assert prediction["rejection"]["path"] == "$.sequence"


async def test_simulation_changes_no_state(server: RunningServer) -> None:
    before = take_snapshot(server.node.engine.state)
    await simulate(server, make_transfer(server.node.amended_genesis, 0))
    assert take_snapshot(server.node.engine.state) == before


async def test_transaction_that_would_abort_is_rejected_only_with_preflight(server: RunningServer) -> None:
    signed = make_transfer(server.node.amended_genesis, 0, conditions=(AtLeast(GOLD, 1_001),))
    transaction = {"item": to_hex(signed.item_bytes)}
    error: Any = await server.error("seq_sendBundle", {"transaction": transaction, "preflight": True})
    shown = {name: error["data"][name] for name in ("path", "expected", "actual", "rollup", "code")}
    assert error["code"] == -32003
    assert shown == {
        "path": "$.legs[0].conditions[0]",
        "expected": "at least 1001",
        "actual": "1000",
        "rollup": "alpha",
        "code": "TOO_LOW",
    }
    assert server.node.pending == []
    response: Any = await server.result("seq_sendBundle", {"transaction": transaction})
    assert response["status"] == "accepted"


async def test_preflight_accepts_a_transaction_that_would_commit(server: RunningServer) -> None:
    transaction = {"item": to_hex(make_transfer(server.node.amended_genesis, 0).item_bytes)}
    response: Any = await server.result("seq_sendBundle", {"transaction": transaction, "preflight": True})
    assert response["status"] == "accepted"


async def test_erc_7796_conditions_are_evaluated_and_limited(server: RunningServer) -> None:
    draft = transaction_to_json(make_transfer(server.node.amended_genesis, 0), server.node.amended_genesis)
    del draft["signatures"]
    legs: Any = draft["legs"]
    account = to_hex(BOB.public_key)
    legs[0]["conditional"] = {"knownAccounts": {account: {"balance": {"gold": "0x1"}}}, "blockNumberMax": 9}
    prediction: Any = await server.result("seq_simulateBundle", {"transaction": draft})
    assert [(entry["path"], entry["actual"]) for entry in prediction["failures"]] == [
        ("$.legs[0].conditions[0]", "1000")
    ]
    legs[0]["conditional"] = {"knownAccounts": {account: {f"kv/{number}": "1" for number in range(65)}}}
    error: Any = await server.error("seq_simulateBundle", {"transaction": draft})
    assert (error["code"], error["data"]["limit"]) == (-32005, "conditions")


async def test_access_set_must_include_the_keys_of_erc_7796_conditions(server: RunningServer) -> None:
    draft: Any = transaction_to_json(make_transfer(server.node.amended_genesis, 0), server.node.amended_genesis)
    del draft["signatures"]
    draft["legs"][0] |= {"operations": [], "conditional": {"knownAccounts": {to_hex(BOB.public_key): {"kv/a": None}}}}
    for key, codes in (("kv/a", []), ("kv/b", ["ACCESS"])):
        draft["legs"][0]["access"] = [{"key": key, "mode": "read"}]
        prediction: Any = await server.result("seq_simulateBundle", {"transaction": draft})
        assert (prediction["rejection"], [failure["code"] for failure in prediction["failures"]]) == (None, codes)


async def test_large_simulation_exceeds_the_rate_limit(nursery: trio.Nursery) -> None:
    """A thousand operations block the consensus thread for about 15 ms."""
    server = await serve(nursery, InMemoryBackend(), RpcLimits(rate_per_second=0.01, rate_burst=300))
    small = make_transfer(server.node.amended_genesis, 0)
    (leg,) = small.bundle.legs
    large = replace(small.bundle, legs=(replace(leg, operations=leg.operations * 64),) * 16)
    await simulate(server, small)
    item = SignedBundle(large, small.signatures).item_bytes
    error: Any = await server.error("seq_simulateBundle", {"transaction": {"item": to_hex(item)}})
    assert (error["code"], error["data"]["limit"]) == (-32005, "rate_burst")
