"""Each kind of condition is evaluated at the bundle's position and fails with its own code."""

from __future__ import annotations

import pytest

from sequencer.protocol.items.bundle import (
    AccessMode,
    AtLeast,
    Condition,
    Equals,
    HeightWindow,
    InRange,
    NonceIs,
    TimeWindow,
)
from tests.support.core.execution import (
    ALICE,
    ALPHA,
    BALANCE,
    BOB,
    GAMMA,
    EngineHarness,
    get_reason,
    make_leg,
    set_key,
    transfer,
)

USD_ALICE = f"balance/USD/{ALICE.hex()}"
FIRST_TIME_MS = 1_000_040


@pytest.mark.parametrize(
    "condition",
    [
        Equals(USD_ALICE, BALANCE),
        Equals("kv/absent", None),
        AtLeast(USD_ALICE, BALANCE),
        AtLeast("kv/absent", 0),
        InRange(USD_ALICE, BALANCE, BALANCE),
        InRange("kv/absent", 0, 0),
        NonceIs(ALICE, 0),
        HeightWindow(1, 1),
        TimeWindow(FIRST_TIME_MS, FIRST_TIME_MS),
    ],
)
def test_A5_A10_true_condition_lets_the_bundle_commit(condition: Condition) -> None:
    assert get_reason(EngineHarness(), make_leg(ALPHA, set_key("kv/m"), conditions=(condition,))) == ""


@pytest.mark.parametrize(
    ("condition", "code"),
    [
        (Equals(USD_ALICE, BALANCE + 1), "NOT_EQUAL"),
        (Equals(USD_ALICE, b"x"), "NOT_EQUAL"),
        (Equals(USD_ALICE, None), "NOT_EQUAL"),
        (Equals("kv/absent", 1), "NOT_EQUAL"),
        (AtLeast(USD_ALICE, BALANCE + 1), "TOO_LOW"),
        (InRange(USD_ALICE, 0, BALANCE - 1), "OUT_OF_RANGE"),
        (InRange(USD_ALICE, BALANCE + 1, 2**64 - 1), "OUT_OF_RANGE"),
        (InRange(USD_ALICE, 2, 1), "OUT_OF_RANGE"),
        (NonceIs(ALICE, 1), "WRONG_NONCE"),
        (NonceIs(BOB, 0), "NOT_SIGNER"),
        (HeightWindow(2, 9), "OUTSIDE_HEIGHTS"),
        (HeightWindow(0, 0), "OUTSIDE_HEIGHTS"),
        (TimeWindow(0, FIRST_TIME_MS - 1), "OUTSIDE_TIMES"),
        (TimeWindow(FIRST_TIME_MS + 1, 2**63), "OUTSIDE_TIMES"),
    ],
)
def test_A5_A10_false_condition_aborts_with_its_code_and_path(condition: Condition, code: str) -> None:
    leg = make_leg(ALPHA, set_key("kv/m"), conditions=(Equals("kv/m", None), condition))
    harness = EngineHarness()
    assert get_reason(harness, leg) == f"NO:alpha:{code}@legs[0].conditions[1]"
    assert harness.get(ALPHA, "kv/m") is None


def test_amount_condition_on_bytes_reverts() -> None:
    harness = EngineHarness()
    harness.execute(harness.make_bundle(make_leg(GAMMA, set_key("kv/b", b"x"))))
    leg = make_leg(GAMMA, conditions=(AtLeast("kv/b", 0),))
    assert get_reason(harness, leg) == "NO:gamma:NOT_AN_AMOUNT@legs[0].conditions[0]"


def test_A7_condition_on_an_undeclared_key_reverts() -> None:
    leg = make_leg(GAMMA, conditions=(Equals("kv/b", None),), access=(("kv/a", AccessMode.WRITE),))
    assert get_reason(EngineHarness(), leg) == "NO:gamma:ACCESS@legs[0].conditions[0]"


def test_A6_A7_nonce_condition_needs_write_access() -> None:
    leg = make_leg(GAMMA, conditions=(NonceIs(ALICE, 0),), access=((f"nonce/{ALICE.hex()}", AccessMode.READ),))
    assert get_reason(EngineHarness(), leg) == "NO:gamma:ACCESS@legs[0].conditions[0]"


def test_A6_nonce_is_consumed_on_commit_only() -> None:
    harness = EngineHarness()
    false = make_leg(GAMMA, conditions=(NonceIs(ALICE, 0), AtLeast("kv/absent", 1)))
    true = make_leg(GAMMA, conditions=(NonceIs(ALICE, 0),))
    harness.execute(harness.make_bundle(false))
    after_abort = harness.get(GAMMA, f"nonce/{ALICE.hex()}")
    harness.execute(harness.make_bundle(true))
    assert (after_abort, harness.get(GAMMA, f"nonce/{ALICE.hex()}")) == (None, 1)
    assert harness.engine.get_sequence(ALICE, 0) == 2


def test_A6_later_leg_sees_the_incremented_nonce() -> None:
    legs = [make_leg(GAMMA, conditions=(NonceIs(ALICE, nonce),)) for nonce in (0, 1)]
    harness = EngineHarness()
    assert get_reason(harness, *legs) == ""
    assert harness.get(GAMMA, f"nonce/{ALICE.hex()}") == 2


def test_A8_condition_sees_earlier_items_of_its_block() -> None:
    harness = EngineHarness()
    spend = harness.make_bundle(make_leg(ALPHA, transfer(BOB, 1)))
    strict = harness.make_bundle(make_leg(ALPHA, conditions=(Equals(USD_ALICE, BALANCE),)))
    assert harness.execute(spend, strict).results[1].reason == "NO:alpha:NOT_EQUAL@legs[0].conditions[0]"


def test_explanation_truncates_long_values() -> None:
    harness = EngineHarness()
    bundle = harness.make_bundle(make_leg(GAMMA, conditions=(Equals("kv/a", b"x" * 1_024),)))
    harness.execute(bundle)
    (failure,) = harness.engine.get_failures(bundle.id)
    assert (failure.expected, failure.actual) == ("0x" + "78" * 32 + "…", "null")
