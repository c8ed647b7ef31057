"""`seq_simulateBundle` foretells what the next block makes of a transaction, and changes nothing."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest
import trio

from sequencer.api.encoding import to_hex
from sequencer.api.transactions import transaction_to_json
from sequencer.rpc.limits import RpcLimits
from sequencer.types.bundle import AtLeast, Condition, Equals, HeightWindow, InRange, NonceIs, TimeWindow
from sequencer.types.item import SignedBundle
from tests.integration.rpc.conftest import RunningServer, serve
from tests.support.rpc_backend import ALICE, BLOCK_INTERVAL_MS, BOB, GENESIS_TIME_MS, InMemoryBackend, make_transfer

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


async def check(served: RunningServer, signed: SignedBundle) -> Any:
    return await served.result("seq_simulateBundle", {"transaction": {"item": to_hex(signed.item_bytes)}})


async def execute(served: RunningServer, signed: SignedBundle) -> Any:
    """Submit and execute; returns the receipt."""
    await served.result("seq_sendTransaction", {"transaction": {"item": to_hex(signed.item_bytes)}})
    served.node.advance()
    return await served.result("seq_getTransactionReceipt", {"id": to_hex(signed.id)})


@pytest.mark.parametrize("condition", TRUE_CONDITIONS, ids=str)
async def test_check_of_true_condition_foretells_the_commit(served: RunningServer, condition: Condition) -> None:
    """Each kind of condition, then the real thing."""
    signed = make_transfer(served.node.genesis, 0, conditions=(condition,))
    foretold, receipt = await check(served, signed), await execute(served, signed)
    assert (foretold["predicted_status"], foretold["failures"], receipt["status"]) == ("commit", [], "committed")
    assert foretold["fee"] == receipt["fee"]


@pytest.mark.parametrize(("condition", "code", "expected", "actual"), FALSE_CONDITIONS, ids=str)
async def test_check_of_false_condition_names_it_with_expected_and_found(
    served: RunningServer, condition: Condition, code: str, expected: str, found: str
) -> None:
    """The first true condition passes, the second is named; reason and fee are those of the receipt."""
    signed = make_transfer(served.node.genesis, 0, conditions=(Equals(GOLD, 1_000), condition))
    foretold, receipt = await check(served, signed), await execute(served, signed)
    path = "$.legs[0].conditions[1]"
    assert foretold["failures"] == [
        {"rollup": "alpha", "code": code, "path": path, "expected": expected, "actual": found}
    ]
    assert (foretold["predicted_status"], receipt["status"]) == ("abort", "aborted")
    assert (foretold["reason"], foretold["fee"]) == (receipt["reason"], receipt["fee"])


async def test_check_of_draft_without_signatures_is_about_the_rest(served: RunningServer) -> None:
    """The same object with a wrong signature is refused for it, without signatures it would commit."""
    signed = make_transfer(served.node.genesis, 0)
    draft = transaction_to_json(signed, served.node.genesis)
    wrong: Any = await served.result("seq_simulateBundle", {"transaction": {**draft, "signatures": ["0x" + "11" * 64]}})
    del draft["signatures"]
    right: Any = await served.result("seq_simulateBundle", {"transaction": draft})
    assert (wrong["predicted_status"], wrong["rejection"]["reason"]) == ("inadmissible", "BAD_SIGNATURE")
    assert (right["predicted_status"], right["rejection"], right["height"]) == ("commit", None, 0)


async def test_check_of_inadmissible_transaction_names_the_field(served: RunningServer) -> None:
    """A sequence that is not the next."""
    foretold = await check(served, make_transfer(served.node.genesis, 4))
    assert (foretold["predicted_status"], foretold["reason"], foretold["fee"]) == ("inadmissible", "SEQUENCE_GAP", "0")
    assert foretold["rejection"]["path"] == "$.sequence"


async def test_check_changes_nothing(served: RunningServer) -> None:
    """State, sequence and deposit are as before."""
    before = served.node.engine.take_snapshot()
    await check(served, make_transfer(served.node.genesis, 0))
    assert served.node.engine.take_snapshot() == before


async def test_checked_sending_refuses_what_would_abort_with_the_condition(served: RunningServer) -> None:
    """-32003 with path, expected and found, and nothing is taken in; unchecked the same is taken in."""
    signed = make_transfer(served.node.genesis, 0, conditions=(AtLeast(GOLD, 1_001),))
    transaction = {"item": to_hex(signed.item_bytes)}
    error: Any = await served.error("seq_sendBundle", {"transaction": transaction, "preflight": True})
    shown = {name: error["data"][name] for name in ("path", "expected", "actual", "rollup", "code")}
    assert error["code"] == -32003
    assert shown == {
        "path": "$.legs[0].conditions[0]",
        "expected": "at least 1001",
        "actual": "1000",
        "rollup": "alpha",
        "code": "TOO_LOW",
    }
    assert served.node.pending == []
    answer: Any = await served.result("seq_sendBundle", {"transaction": transaction})
    assert answer["status"] == "accepted"


async def test_checked_sending_takes_what_would_commit(served: RunningServer) -> None:
    """Control of the refusal."""
    transaction = {"item": to_hex(make_transfer(served.node.genesis, 0).item_bytes)}
    answer: Any = await served.result("seq_sendBundle", {"transaction": transaction, "preflight": True})
    assert answer["status"] == "accepted"


async def test_draft_in_the_words_of_erc_7796_is_checked(served: RunningServer) -> None:
    """A false slot is found at the place behind the leg's own conditions; too many slots are a limit."""
    draft = transaction_to_json(make_transfer(served.node.genesis, 0), served.node.genesis)
    del draft["signatures"]
    legs: Any = draft["legs"]
    account = to_hex(BOB.public_key)
    legs[0]["conditional"] = {"knownAccounts": {account: {"balance": {"gold": "0x1"}}}, "blockNumberMax": 9}
    foretold: Any = await served.result("seq_simulateBundle", {"transaction": draft})
    assert [(one["path"], one["actual"]) for one in foretold["failures"]] == [("$.legs[0].conditions[0]", "1000")]
    legs[0]["conditional"] = {"knownAccounts": {account: {f"kv/{number}": "1" for number in range(65)}}}
    error: Any = await served.error("seq_simulateBundle", {"transaction": draft})
    assert (error["code"], error["data"]["limit"]) == (-32005, "conditions")


async def test_check_of_many_operations_costs_more_of_the_rate(nursery: trio.Nursery) -> None:
    """A thousand of them run for 15 ms or more on the thread that votes."""
    served = await serve(nursery, InMemoryBackend(), RpcLimits(rate_per_second=0.01, rate_burst=300))
    small = make_transfer(served.node.genesis, 0)
    (leg,) = small.bundle.legs
    large = replace(small.bundle, legs=(replace(leg, operations=leg.operations * 64),) * 16)
    await check(served, small)
    item = SignedBundle(large, small.signatures).item_bytes
    error: Any = await served.error("seq_simulateBundle", {"transaction": {"item": to_hex(item)}})
    assert (error["code"], error["data"]["limit"]) == (-32005, "rate")
