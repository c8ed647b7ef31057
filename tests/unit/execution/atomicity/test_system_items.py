"""System items and the `pay` operation (A27)."""

from dataclasses import replace
from typing import Any

import pytest

from sequencer.execution.proofs import build_receipt
from sequencer.protocol.codec import U64_MAX
from sequencer.protocol.crypto.signatures import verify_ed25519
from sequencer.protocol.errors import VerificationError
from sequencer.protocol.items.bundle import Argument, HeightWindow, Leg, NonceIs, Operation, OutputReference
from sequencer.protocol.items.item import SYSTEM_ITEM_KIND, ItemKind
from sequencer.protocol.items.outcome import ItemResult, Rejection, Status
from sequencer.protocol.light import verify_receipt
from sequencer.protocol.parameters import Parameters
from sequencer.protocol.primitives import SYSTEM_NAMESPACE
from sequencer.protocol.results.proofs import Receipt
from sequencer.testing.simulation.reference import ReferenceInterpreter
from tests.support.core.execution import (
    ALICE,
    ALPHA,
    BOB,
    FEE_BALANCE,
    GENESIS,
    UNFUNDED_ACCOUNT,
    EngineHarness,
    make_leg,
    sign_certificate,
)

PRICED_GENESIS = replace(GENESIS, parameters=Parameters())


def pay(*arguments: Argument) -> Leg:
    return make_leg(SYSTEM_NAMESPACE, Operation("pay", arguments))


PAYMENT = pay(BOB, 1)


@pytest.mark.parametrize(
    ("leg", "code"),
    [
        (pay(ALICE, 5), ""),
        (pay(BOB, FEE_BALANCE), "INSUFFICIENT"),
        (pay(BOB, U64_MAX), "INSUFFICIENT"),
        (pay(BOB, 0), "BAD_ARGUMENT"),
        (pay(b"short", 1), "BAD_ARGUMENT"),
        (pay(), "BAD_ARGUMENT"),
        (make_leg(SYSTEM_NAMESPACE, Operation("mint", ("USD", ALICE, 1))), "UNKNOWN_OPERATION"),
        (make_leg(SYSTEM_NAMESPACE, Operation("mint", ())), "UNKNOWN_OPERATION"),
        (make_leg(SYSTEM_NAMESPACE, Operation("send", (ALPHA, "USD", ALICE, 1))), "UNKNOWN_OPERATION"),
        (replace(PAYMENT, conditions=(HeightWindow(5, 6),)), "@legs[0].conditions[0]"),
    ],
)
def test_A27_failed_or_self_payment_costs_only_the_predicted_fee(leg: Leg, code: str) -> None:
    harness = EngineHarness(PRICED_GENESIS)
    bundle = harness.make_bundle(leg)
    predicted = harness.engine.predictor.dry_run(bundle)
    block = harness.execute(bundle)
    (result,) = block.results
    assert code in result.reason
    assert result.status is (Status.ABORT if code else Status.COMMIT)
    assert (predicted.reason, predicted.fee) == (result.reason, result.fee)
    assert list(map(harness.engine.state.system.get_fee_balance, (ALICE, BOB))) == [
        FEE_BALANCE - result.fee,
        FEE_BALANCE,
    ]
    assert ReferenceInterpreter(PRICED_GENESIS).apply(block.header, [harness.check(bundle)]) == block.results


@pytest.mark.parametrize(
    ("changes", "path"),
    [
        ({"legs": (make_leg(ALPHA), PAYMENT)}, "legs"),
        ({"no_verdict": True}, "no_verdict"),
        ({"deps": (bytes(32),)}, "deps"),
        ({"payer": BOB}, "legs[0].signer"),
        ({"legs": (replace(PAYMENT, conditions=(NonceIs(ALICE, 0),)),)}, "legs[0].conditions"),
        ({"legs": (replace(PAYMENT, operations=()),)}, "legs[0].operations"),
        ({"legs": (replace(PAYMENT, access=()),)}, "legs[0].access"),
        ({"legs": (pay(BOB, OutputReference(0, "out")),)}, "legs[0].operations[0].arguments[1]"),
    ],
)
def test_A27_any_other_bundle_on_namespace_0_is_rejected(changes: dict[str, Any], path: str) -> None:
    harness = EngineHarness()
    _, checked = harness.check(replace(harness.make_bundle(PAYMENT), **changes))
    assert isinstance(checked, Rejection)
    assert checked.path == f"item.body.{path}"


@pytest.mark.parametrize("kind", [ItemKind.BUNDLE, SYSTEM_ITEM_KIND])
def test_A27_only_a_system_item_has_a_receipt_without_legs(kind: int) -> None:
    harness = EngineHarness()
    block = harness.execute(harness.make_bundle(PAYMENT), harness.make_bundle(make_leg(ALPHA)))
    system, ordinary = (build_receipt(block, (), sign_certificate(block.commitment), r.item_id) for r in block.results)
    assert verify_receipt(system, GENESIS, verify_ed25519).rollups == ()
    with pytest.raises(VerificationError):
        verify_receipt(replace(Receipt.from_bytes(ordinary), kind=kind, legs=()).to_bytes(), GENESIS, verify_ed25519)


def test_A27_payment_that_creates_an_account_pays_for_its_state() -> None:
    harness = EngineHarness(PRICED_GENESIS)
    reference = ReferenceInterpreter(PRICED_GENESIS)
    results: list[ItemResult] = []

    def execute(leg: Leg) -> None:
        bundle = harness.make_bundle(leg)
        predicted = harness.engine.predictor.dry_run(bundle)
        block = harness.execute(bundle)
        assert reference.apply(block.header, [harness.check(bundle)]) == block.results
        assert (predicted.reason, predicted.fee) == (block.results[0].reason, block.results[0].fee)
        results.extend(block.results)

    for to in (BOB, UNFUNDED_ACCOUNT, UNFUNDED_ACCOUNT):
        execute(pay(to, 100_000))
    assert results[1].fee > results[2].fee
    for to in (bytes(32), BOB):  # Nothing would be left to pay for a new account.
        execute(pay(to, harness.engine.state.system.get_fee_balance(ALICE) - results[2].fee))
    assert [result.status for result in results[3:]] == [Status.ABORT, Status.COMMIT]
    assert harness.engine.state.system.get_fee_balance(ALICE) == 0
