"""The commit rule, access sets, references and dependencies for bundles on embedded rollups."""

from __future__ import annotations

import pytest

from sequencer.execution.atomicity import decisions
from sequencer.protocol.items.bundle import AccessMode, AtLeast, Leg, Operation, OutputReference
from sequencer.protocol.items.outcome import MAX_REASON_BYTES, Status
from tests.support.core.execution import (
    ALICE,
    ALPHA,
    BALANCE,
    BETA,
    BOB,
    CAROL,
    GAMMA,
    EngineHarness,
    get_reason,
    get_root,
    make_leg,
    set_key,
    transfer,
)

FALSE = AtLeast("kv/absent", 1)
GOOD = make_leg(ALPHA, transfer(BOB, 5), set_key("kv/m"))
NO_ALPHA = make_leg(ALPHA, set_key("kv/m"), conditions=(FALSE,))
NO_GAMMA = make_leg(GAMMA, set_key("kv/m"), conditions=(FALSE,))
ALL = (ALPHA, BETA, GAMMA)


def get_markers(harness: EngineHarness) -> list[object]:
    return [harness.get(rollup, "kv/m") for rollup in ALL]


def test_A8_all_legs_take_effect_when_all_succeed() -> None:
    harness = EngineHarness()
    assert get_reason(harness, *(make_leg(rollup, set_key("kv/m")) for rollup in ALL)) == ""
    assert get_markers(harness) == [1, 1, 1]


@pytest.mark.parametrize("failing", range(3))
def test_A8_no_leg_takes_effect_when_one_fails(failing: int) -> None:
    harness = EngineHarness()
    before = harness.execute()
    legs = [make_leg(rollup, set_key("kv/m"), Operation("add", ("kv/n", 1))) for rollup in ALL]
    legs[failing] = make_leg(ALL[failing], set_key("kv/m"), Operation("explode", ()))
    after = harness.execute(harness.make_bundle(*legs))
    assert after.results[0].status is Status.ABORT
    assert get_markers(harness) == [None] * 3
    assert [get_root(after, rollup) for rollup in ALL] == [get_root(before, rollup) for rollup in ALL]


def test_A8_later_bundle_in_the_block_does_not_see_aborted_writes() -> None:
    harness = EngineHarness()
    aborted = harness.make_bundle(make_leg(ALPHA, transfer(BOB, BALANCE)), NO_GAMMA)
    follower = harness.make_bundle(make_leg(ALPHA, transfer(CAROL, BALANCE)))
    assert [result.reason for result in harness.execute(aborted, follower).results] == [
        "NO:gamma:TOO_LOW@legs[1].conditions[0]",
        "",
    ]
    assert (harness.get_balance(ALPHA, BOB), harness.get_balance(ALPHA, CAROL)) == (BALANCE, 2 * BALANCE)


def test_A8_transfer_changes_only_its_rollup_root_and_the_system_root() -> None:
    harness = EngineHarness()
    before = harness.execute()
    after = harness.execute(harness.make_bundle(make_leg(ALPHA, transfer(BOB, 1))))
    changed = [rollup for rollup in (0, *ALL) if get_root(before, rollup) != get_root(after, rollup)]
    assert changed == [0, ALPHA]


def test_A8_abort_reason_names_the_lowest_failing_rollup() -> None:
    assert get_reason(EngineHarness(), NO_GAMMA, NO_ALPHA) == "NO:alpha:TOO_LOW@legs[1].conditions[0]"


def test_A8_abort_reason_names_the_first_failure_on_that_rollup() -> None:
    second = make_leg(ALPHA, Operation("explode", ()))
    assert get_reason(EngineHarness(), NO_ALPHA, second) == "NO:alpha:TOO_LOW@legs[0].conditions[0]"


def test_A8_conditions_are_checked_before_operations() -> None:
    leg = make_leg(ALPHA, Operation("explode", ()), conditions=(FALSE,))
    assert get_reason(EngineHarness(), leg) == "NO:alpha:TOO_LOW@legs[0].conditions[0]"


def test_A8_leg_sees_the_writes_of_earlier_legs_only() -> None:
    first = make_leg(GAMMA, set_key("kv/a", 7))
    second = make_leg(GAMMA, set_key("kv/m"), conditions=(AtLeast("kv/a", 7),))
    assert get_reason(EngineHarness(), first, second) == ""
    assert get_reason(EngineHarness(), second, first) == "NO:gamma:TOO_LOW@legs[0].conditions[0]"


def test_A8_longest_abort_reason_fits_the_size_limit() -> None:
    assert len(f"NO:{'n' * 32}:UNKNOWN_OPERATION@legs[15].operations[63]") <= MAX_REASON_BYTES
    assert len("DEP:" + "00" * 32) <= MAX_REASON_BYTES


def test_A7_undeclared_write_reverts() -> None:
    access = ((f"balance/USD/{ALICE.hex()}", AccessMode.WRITE),)
    leg = make_leg(ALPHA, transfer(BOB, 1), access=access)
    assert get_reason(EngineHarness(), leg) == "NO:alpha:ACCESS@legs[0].operations[0]"


def test_A7_write_to_a_key_declared_for_reading_reverts() -> None:
    leg = make_leg(GAMMA, set_key("kv/a"), access=(("kv/a", AccessMode.READ),))
    assert get_reason(EngineHarness(), leg) == "NO:gamma:ACCESS@legs[0].operations[0]"


def test_A7_access_to_declared_keys_succeeds() -> None:
    keys = sorted(f"balance/USD/{account.hex()}" for account in (ALICE, BOB))
    leg = make_leg(ALPHA, transfer(BOB, 1), access=tuple((key, AccessMode.WRITE) for key in keys))
    assert get_reason(EngineHarness(), leg) == ""


def test_A7_empty_access_set_allows_no_keys() -> None:
    assert (
        get_reason(EngineHarness(), make_leg(GAMMA, set_key("kv/a"), access=()))
        == "NO:gamma:ACCESS@legs[0].operations[0]"
    )


def test_A15_reference_resolves_to_the_output_of_an_earlier_leg() -> None:
    swap = make_leg(BETA, Operation("swap", ("USD", "ETH", 1_000, 1)))
    use = make_leg(GAMMA, Operation("set", ("kv/out", OutputReference(0, "out"))))
    harness = EngineHarness()
    assert get_reason(harness, swap, use) == ""
    assert harness.get(GAMMA, "kv/out") == 996


def test_A15_reference_to_a_missing_output_reverts() -> None:
    use = make_leg(GAMMA, Operation("set", ("kv/out", OutputReference(0, "out"))))
    assert get_reason(EngineHarness(), GOOD, use) == "NO:gamma:NO_OUTPUT@legs[1].operations[0]"


def test_A15_reference_to_a_failed_leg_reports_the_producer() -> None:
    """The consumer's rollup has the lower id, but its legs are skipped and give no verdict."""
    producer = make_leg(GAMMA, Operation("add", ("kv/n", 1)), conditions=(FALSE,))
    consumer = make_leg(ALPHA, Operation("set", ("kv/m", OutputReference(0, "value"))), Operation("explode", ()))
    later = make_leg(ALPHA, Operation("explode", ()))
    assert get_reason(EngineHarness(), producer, consumer, later) == "NO:gamma:TOO_LOW@legs[0].conditions[0]"


def test_A15_last_export_of_a_name_wins() -> None:
    producer = make_leg(GAMMA, Operation("add", ("kv/a", 3)), Operation("add", ("kv/b", 4)))
    use = make_leg(ALPHA, Operation("set", ("kv/m", OutputReference(0, "value"))))
    harness = EngineHarness()
    get_reason(harness, producer, use)
    assert harness.get(ALPHA, "kv/m") == 4


def test_A15_transfer_can_take_its_amount_from_another_rollup() -> None:
    swap = make_leg(BETA, Operation("swap", ("USD", "ETH", 1_000, 1)))
    pay = make_leg(ALPHA, Operation("transfer", ("ETH", BOB, OutputReference(0, "out"))))
    harness = EngineHarness()
    assert get_reason(harness, swap, pay) == ""
    assert harness.get_balance(ALPHA, BOB, "ETH") == BALANCE + 996


def make_sum_guard(minimum: int) -> tuple[Leg, ...]:
    """Return legs that read Alice's USD on alpha and beta and require a minimum sum on gamma."""
    readers = [make_leg(rollup, Operation("read_balance", ("USD", ALICE))) for rollup in (ALPHA, BETA)]
    arguments = (minimum, OutputReference(0, "balance"), OutputReference(1, "balance"))
    return (*readers, make_leg(GAMMA, Operation("require_at_least", arguments), set_key("kv/m")))


def test_A15_satisfied_cross_rollup_condition_commits() -> None:
    harness = EngineHarness()
    assert get_reason(harness, *make_sum_guard(2 * BALANCE)) == ""
    assert harness.get(GAMMA, "kv/m") == 1


def test_A15_violated_cross_rollup_condition_aborts_and_reports_the_sum() -> None:
    harness = EngineHarness()
    reason = get_reason(harness, *make_sum_guard(2 * BALANCE + 1))
    assert reason == "NO:gamma:BELOW_MINIMUM@legs[2].operations[0]"
    (failure,) = harness.engine.get_failures(harness.blocks[-1].results[0].item_id)
    assert (failure.expected, failure.actual) == (f"a sum of at least {2 * BALANCE + 1}", str(2 * BALANCE))


def test_A20_burn_and_mint_move_a_swap_output_to_another_rollup() -> None:
    swap = make_leg(BETA, Operation("swap", ("USD", "ETH", 1_000, 1)))
    burn = make_leg(BETA, Operation("burn", ("ETH", OutputReference(0, "out"))))
    mint = make_leg(ALPHA, Operation("mint", ("ETH", BOB, OutputReference(0, "out"))))
    harness = EngineHarness()
    assert get_reason(harness, swap, burn, mint) == ""
    assert harness.get_balance(BETA, ALICE, "ETH") == BALANCE
    assert harness.get_balance(ALPHA, BOB, "ETH") == BALANCE + 996


def test_A16_dep_committed_in_the_same_or_an_earlier_block_is_satisfied() -> None:
    harness = EngineHarness()
    first = harness.make_bundle(GOOD)
    second = harness.make_bundle(GOOD, deps=(first.id,))
    third = harness.make_bundle(GOOD, deps=(first.id, second.id))
    harness.execute(first, second)
    assert [result.reason for result in harness.execute(third).results] == [""]
    assert harness.blocks[0].results[1].reason == ""


def test_A16_aborted_later_or_unknown_dep_aborts_the_bundle() -> None:
    harness = EngineHarness()
    aborted = harness.make_bundle(NO_ALPHA)
    after_aborted = harness.make_bundle(GOOD, deps=(aborted.id,))
    later = harness.make_bundle(GOOD, payer=BOB)
    before_later = harness.make_bundle(GOOD, deps=(later.id,))
    unknown = harness.make_bundle(GOOD, deps=(bytes(32),))
    results = harness.execute(aborted, after_aborted, before_later, later, unknown).results
    assert [result.reason for result in results] == [
        "NO:alpha:TOO_LOW@legs[0].conditions[0]",
        f"DEP:{aborted.id.hex()}",
        f"DEP:{later.id.hex()}",
        "",
        f"DEP:{bytes(32).hex()}",
    ]


def test_A16_no_verdict_takes_precedence_over_a_failed_dep() -> None:
    harness = EngineHarness()
    bundle = harness.make_bundle(NO_ALPHA, deps=(bytes(32),))
    assert harness.execute(bundle).results[0].reason == "NO:alpha:TOO_LOW@legs[0].conditions[0]"


@pytest.mark.parametrize(("heights_between", "is_known"), [(1_023, True), (1_024, False)])
def test_A16_dep_expires_after_1024_heights(heights_between: int, is_known: bool) -> None:
    harness = EngineHarness()
    first = harness.make_bundle(GOOD)
    harness.execute(first)
    harness.execute_empty(heights_between)
    reason = harness.execute(harness.make_bundle(GOOD, deps=(first.id,))).results[0].reason
    assert reason == ("" if is_known else f"DEP:{first.id.hex()}")


@pytest.mark.parametrize(("outcomes_between", "is_known"), [(2, True), (3, False)])
def test_A16_dep_expires_after_many_outcomes_at_later_heights(
    outcomes_between: int, is_known: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(decisions, "DEPENDENCY_OUTCOMES", 3)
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


@pytest.mark.parametrize(
    ("name", "arguments", "code"),
    [
        ("explode", (OutputReference(0, "missing"),), "UNKNOWN_OPERATION"),
        ("set", (OutputReference(0, "missing"),), "NO_OUTPUT"),
        ("set", ("outside",), "BAD_ARGUMENT"),
        ("set", ("outside", "text"), "BAD_KEY"),
        ("send", (BETA, "not an asset", BOB, 1), "BAD_DESTINATION"),
        ("swap", ("USD", "ETH", BALANCE + 1, 2**63), "SLIPPAGE"),
    ],
)
def test_A8_operation_with_two_errors_reports_the_one_that_the_spec_lists_first(
    name: str, arguments: tuple[int | str | bytes | OutputReference, ...], code: str
) -> None:
    leg = make_leg(BETA, Operation(name, arguments))
    assert get_reason(EngineHarness(), GOOD, leg) == f"NO:beta:{code}@legs[1].operations[0]"
