"""Admission and the commit rule on embedded rollups, in the cases that the conformance vectors do not cover."""

import pytest

from sequencer.execution.atomicity import decision_records
from sequencer.protocol.items.bundle import Leg, Operation, OutputReference
from sequencer.protocol.items.item import check_item
from sequencer.protocol.items.outcome import MAX_REASON_BYTES, Status
from tests.support.core.execution import (
    ALICE,
    ALPHA,
    BALANCE,
    BETA,
    BOB,
    CAROL,
    FEE_BALANCE,
    GAMMA,
    GENESIS,
    EngineHarness,
    get_reason,
    make_leg,
    set_key,
    transfer,
    verify_token,
)

GOOD = make_leg(ALPHA, transfer(BOB, 5), set_key("kv/m"))
LEG = make_leg(ALPHA, transfer(BOB, 5))


def test_A8_longest_abort_reason_fits_the_size_limit() -> None:
    assert len(f"NO:{'n' * 32}:UNKNOWN_OPERATION@legs[15].operations[63]") <= MAX_REASON_BYTES
    assert len("DEP:" + "00" * 32) <= MAX_REASON_BYTES


def test_A7_empty_access_set_allows_no_keys() -> None:
    assert (
        get_reason(EngineHarness(), make_leg(GAMMA, set_key("kv/a"), access=()))
        == "NO:gamma:ACCESS@legs[0].operations[0]"
    )


def make_sum_guard(minimum: int) -> tuple[Leg, ...]:
    """Return legs that read Alice's USD on alpha and beta and require a minimum sum on gamma."""
    readers = [make_leg(rollup, Operation("read_balance", ("USD", ALICE))) for rollup in (ALPHA, BETA)]
    arguments = (minimum, OutputReference(0, "balance"), OutputReference(1, "balance"))
    return (*readers, make_leg(GAMMA, Operation("require_at_least", arguments), set_key("kv/m")))


def test_A15_violated_cross_rollup_condition_aborts_and_reports_the_sum() -> None:
    harness = EngineHarness()
    reason = get_reason(harness, *make_sum_guard(2 * BALANCE + 1))
    assert reason == "NO:gamma:BELOW_MINIMUM@legs[2].operations[0]"
    (failure,) = harness.engine.state.items.explanations.get_failures(harness.blocks[-1].results[0].item_id)
    assert (failure.expected, failure.actual) == (f"a sum of at least {2 * BALANCE + 1}", str(2 * BALANCE))


@pytest.mark.parametrize(("outcomes_between", "is_known"), [(2, True), (3, False)])
def test_A16_dep_expires_after_many_outcomes_at_later_heights(
    outcomes_between: int, is_known: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(decision_records, "DEPENDENCY_OUTCOMES", 3)
    harness = EngineHarness()
    first = [harness.make_bundle(GOOD) for _ in range(5)]
    harness.execute(*first)
    harness.execute(*[harness.make_bundle(GOOD) for _ in range(outcomes_between)])
    block = harness.execute(*[harness.make_bundle(GOOD, deps=(each.id,)) for each in first])
    assert {result.status for result in block.results} == {Status.COMMIT if is_known else Status.ABORT}


def test_leg_spends_the_funds_of_its_signer_rather_than_the_payer() -> None:
    harness = EngineHarness()
    leg = Leg(ALPHA, BOB, (), (transfer(CAROL, 3),), None)
    assert get_reason(harness, leg) == ""
    assert (harness.get_balance(ALPHA, ALICE), harness.get_balance(ALPHA, BOB)) == (BALANCE, BALANCE - 3)


def test_A4_undecodable_item_gets_an_id_and_a_reason() -> None:
    harness = EngineHarness()
    items = [(item, check_item(item, GENESIS.item_rules, verify_token)) for item in (b"", b"\xff" * 70_000, b"\x93")]
    block = harness.execute_items(items)
    assert [result.reason for result in block.results] == ["MALFORMED", "OVERSIZE", "MALFORMED"]
    assert len({result.item_id for result in block.results}) == 3


def test_A3d_mempool_check_accounts_for_queued_sequences_and_fees() -> None:
    harness = EngineHarness()
    second = harness.make_bundle(LEG, sequence=1)
    check = harness.engine.admission.check_admission
    assert check(second, 1, 1, 1_001) is None
    rejections = [check(second, 1, 0, 0), check(second, 1, 2, 0), check(second, 1, 1, FEE_BALANCE - 999)]
    assert [rejection and rejection.reason for rejection in rejections] == [
        "SEQUENCE_GAP",
        "SEQUENCE_USED",
        "UNFUNDED",
    ]
    assert [rejection and rejection.path for rejection in rejections] == [
        "item.body.sequence",
        "item.body.sequence",
        "item.body.payer",
    ]
