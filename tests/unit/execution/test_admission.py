"""An admitted bundle pays a fee and consumes its sequence number. A rejected item changes nothing."""

from __future__ import annotations

import pytest

from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.protocol.errors import LocalError
from sequencer.protocol.items.item import check_item
from sequencer.protocol.items.outcome import Status
from tests.support.core.execution import (
    ALICE,
    ALPHA,
    BOB,
    FEE_BALANCE,
    GAMMA,
    GENESIS,
    UNFUNDED_ACCOUNT,
    EngineHarness,
    get_root,
    make_genesis,
    make_leg,
    set_key,
    transfer,
    verify_token,
)

LEG = make_leg(ALPHA, transfer(BOB, 5))
FAILING = make_leg(ALPHA, transfer(BOB, 2**63))


def get_burned(harness: EngineHarness) -> int:
    return int(harness.get(0, "burned") or 0)


def test_A17_commit_and_abort_burn_the_same_fee() -> None:
    harness = EngineHarness()
    results = harness.execute(harness.make_bundle(LEG), harness.make_bundle(FAILING)).results
    assert [result.fee for result in results] == [1_001, 1_001]
    assert (harness.engine.get_fee_balance(ALICE), get_burned(harness)) == (FEE_BALANCE - 2_002, 2_002)


def test_A6_aborted_bundle_cannot_be_replayed() -> None:
    harness = EngineHarness()
    bundle = harness.make_bundle(FAILING)
    results = harness.execute(bundle, bundle).results
    assert [result.reason for result in results] == ["NO:alpha:INSUFFICIENT@legs[0].operations[0]", "SEQUENCE_USED"]
    assert harness.engine.get_sequence(ALICE, 0) == 1


def test_A6_each_channel_has_its_own_sequence() -> None:
    harness = EngineHarness()
    harness.execute(harness.make_bundle(LEG, channel=0), harness.make_bundle(LEG, channel=15))
    assert [harness.engine.get_sequence(ALICE, channel) for channel in (0, 1, 15)] == [1, 0, 1]


@pytest.mark.parametrize(
    ("sequence", "valid_from", "valid_until", "payer", "reason"),
    [
        (1, 0, 100, ALICE, "SEQUENCE_GAP"),
        (0, 3, 100, ALICE, "NOT_YET_VALID"),
        (0, 0, 0, ALICE, "EXPIRED"),
        (0, 0, 100, UNFUNDED_ACCOUNT, "UNFUNDED"),
        (1, 0, 0, UNFUNDED_ACCOUNT, "SEQUENCE_GAP"),
    ],
    ids=["gap", "not-yet-valid", "expired", "unfunded", "all-wrong"],
)
def test_A3_A4_inadmissible_bundle_reports_the_first_failed_check_and_changes_nothing(
    sequence: int, valid_from: int, valid_until: int, payer: bytes, reason: str
) -> None:
    harness = EngineHarness()
    before = harness.execute()
    bundle = harness.make_bundle(LEG, payer=payer, sequence=sequence, valid_from=valid_from, valid_until=valid_until)
    after = harness.execute(bundle)
    result = after.results[0]
    assert (result.status, result.reason, result.fee) == (Status.INADMISSIBLE, reason, 0)
    assert [get_root(after, entry.namespace) for entry in after.exec_entries] == [
        entry.state_root for entry in before.exec_entries
    ]
    assert after.outcomes == ()


def test_A4_validity_window_includes_both_ends() -> None:
    harness = EngineHarness()
    result = harness.execute(harness.make_bundle(LEG, valid_from=1, valid_until=1)).results[0]
    assert result.status is Status.COMMIT


def test_A4_undecodable_item_gets_an_id_and_a_reason() -> None:
    harness = EngineHarness()
    items = [(item, check_item(item, GENESIS.item_rules, verify_token)) for item in (b"", b"\xff" * 70_000, b"\x93")]
    block = harness.execute_items(items)
    assert [result.reason for result in block.results] == ["MALFORMED", "OVERSIZE", "MALFORMED"]
    assert len({result.item_id for result in block.results}) == 3


def test_A18_first_ordered_bundle_with_a_sequence_number_wins() -> None:
    harness = EngineHarness()
    cancel = harness.make_bundle(make_leg(GAMMA, set_key("kv/cancelled")), sequence=0)
    cancelled = harness.make_bundle(LEG, sequence=0)
    results = harness.execute(cancel, cancelled).results
    assert [result.reason for result in results] == ["", "SEQUENCE_USED"]


def test_A17_balance_one_below_the_fee_is_unfunded() -> None:
    harness = EngineHarness(make_genesis(fee_balance=2_002 + 1_000))
    results = harness.execute(*(harness.make_bundle(LEG) for _ in range(3))).results
    assert [result.reason for result in results] == ["", "", "UNFUNDED"]
    assert harness.engine.get_fee_balance(ALICE) == 1_000


def test_A3_mempool_check_accounts_for_queued_sequences_and_fees() -> None:
    harness = EngineHarness()
    second = harness.make_bundle(LEG, sequence=1)
    check = harness.engine.check_admission
    assert check(second, 1, 1, 1_001) is None
    rejections = [check(second, 1, 0, 0), check(second, 1, 2, 0), check(second, 1, 1, FEE_BALANCE - 1_000)]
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


def test_genesis_whose_fee_balances_overflow_u64_is_rejected() -> None:
    with pytest.raises(LocalError, match=r"genesis\.fee_balances"):
        ExecutionEngine(make_genesis(fee_balance=2**62))
