"""An executor reports the certificates that contradict its own results (A12b)."""

from dataclasses import replace

import pytest
from msgspec import structs

from sequencer.execution.atomicity.audit import MAX_REPEATED_DISPUTES
from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.items.attestation import Attestation, BundleVerdict
from sequencer.protocol.items.bundle import HeightWindow, Operation, OutputReference
from tests.support.core.execution import ALPHA, BALANCE, BOB, make_leg, transfer
from tests.support.core.external_rollups import (
    DELTA,
    EPSILON,
    NodePair,
    burn,
    certify,
    mint,
    negative_verdict,
    yes_verdict,
)


def assert_disputed(pair: NodePair, attestation: Attestation | BundleVerdict, is_frozen: bool) -> None:
    pair.executor.restart()
    assert [dispute.certificate for dispute in pair.executor.engine.state.audits.disputes] == [certify(attestation)]
    assert pair.executor.engine.state.is_frozen(DELTA) == is_frozen
    assert not pair.validator.engine.state.audits.disputes


def read_alarm(pair: NodePair) -> str:
    state = pair.executor.engine.state
    (dispute,) = state.audits.disputes
    return dispute.describe(state.amended_genesis)


def test_A12_alarm_names_the_failed_condition_even_after_a_restart() -> None:
    pair = NodePair()
    conditions = (HeightWindow(0, 100), HeightWindow(50, 60))
    bundle = pair.executor.bundle(structs.replace(make_leg(DELTA), conditions=conditions))
    pair.run(bundle, yes_verdict(bundle))
    pair.executor.restart()
    assert "legs[0].conditions[1] fails with OUTSIDE_HEIGHTS (expected " in read_alarm(pair)


def test_A12b_false_yes_keeps_its_signers_across_a_restart_before_the_commit() -> None:
    pair = NodePair()
    bundle = pair.executor.bundle(make_leg(DELTA, transfer(BOB, BALANCE + 1)), make_leg(EPSILON))
    pair.run(bundle, yes_verdict(bundle))
    pair.executor.restart()
    pair.run(yes_verdict(bundle, EPSILON))
    assert_disputed(pair, yes_verdict(bundle), is_frozen=True)


def test_A12b_false_yes_that_the_reserve_stops_is_disputed_without_a_freeze() -> None:
    pair = NodePair()
    bundle = pair.executor.bundle(make_leg(DELTA, burn(10**18)), make_leg(ALPHA, mint(10**18)))
    pair.run(bundle, yes_verdict(bundle))
    assert_disputed(pair, yes_verdict(bundle), is_frozen=False)


@pytest.mark.parametrize("amount", [1, BALANCE + 1])
def test_A12b_false_no_or_false_reason_is_disputed_without_a_freeze(amount: int) -> None:
    pair = NodePair()
    bundle = pair.executor.bundle(make_leg(DELTA, transfer(BOB, amount)))
    pair.run(bundle, negative_verdict(bundle))
    assert_disputed(pair, negative_verdict(bundle), is_frozen=False)
    assert pair.executor.get_balance(DELTA, BOB) == BALANCE


def test_A12b_false_outputs_are_disputed() -> None:
    pair = NodePair()
    copy = Operation("set", ("kv/copy", OutputReference(0, "amount")))
    bundle = pair.executor.bundle(make_leg(DELTA, transfer(BOB, 1)), make_leg(ALPHA, copy))
    verdict = yes_verdict(bundle, outputs=((0, "amount", 2),))
    pair.run(bundle, verdict)
    assert_disputed(pair, verdict, is_frozen=True)
    assert read_alarm(pair).endswith("the legs succeed with legs[0].amount = 1")


def test_A12b_false_roots_from_before_a_restart_are_disputed_and_true_ones_are_not() -> None:
    pair = NodePair()
    pair.run()
    pair.run(pair.attest_roots())
    forged = replace(pair.attest_roots(), receipt_root=ZERO_DIGEST)
    pair.executor.restart()
    pair.run(forged)
    assert_disputed(pair, forged, is_frozen=False)


def test_A12b_false_verdict_is_disputed_after_many_false_roots() -> None:
    pair = NodePair()
    pair.run()
    for _ in range(MAX_REPEATED_DISPUTES):
        pair.run(replace(pair.attest_roots(), receipt_root=ZERO_DIGEST))
    bundle = pair.executor.bundle(make_leg(DELTA, burn(10**18)), make_leg(ALPHA, mint(10**18)))
    pair.run(bundle, yes_verdict(bundle))
    assert pair.executor.engine.state.audits.disputes[MAX_REPEATED_DISPUTES].certificate == certify(yes_verdict(bundle))


def test_A12b_repeated_disputes_are_bounded_but_the_freezing_one_is_kept() -> None:
    pair = NodePair()
    for remaining in reversed(range(2 * MAX_REPEATED_DISPUTES)):
        amount = 10**18 if remaining else BALANCE + 1  # Only the last burn fits into the reserve.
        bundle = pair.executor.bundle(make_leg(DELTA, burn(amount)), make_leg(ALPHA, mint(amount)))
        pair.run(bundle, yes_verdict(bundle))
    assert len(pair.executor.engine.state.audits.disputes) == MAX_REPEATED_DISPUTES + 1
