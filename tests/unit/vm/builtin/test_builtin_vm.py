"""The writes, outputs and revert codes of the built-in operations."""

import pytest

from sequencer.protocol.primitives import StateValue
from sequencer.protocol.state.journal import Journal
from sequencer.protocol.state.state_tree import build_tree
from sequencer.vm.builtin.amm import compute_amount_out
from sequencer.vm.builtin.context import LegContext, Revert, Value
from sequencer.vm.registry import BUILTIN_VMS
from tests.support.core.execution import ALICE, BOB

USD_ALICE = f"balance/USD/{ALICE.hex()}"
USD_BOB = f"balance/USD/{BOB.hex()}"
U64 = 2**64 - 1


def make_context(*entries: tuple[str, StateValue]) -> LegContext:
    return LegContext(Journal(build_tree(entries)), ALICE, None, {})


def run(vm: str, operation: str, context: LegContext, *arguments: Value) -> None:
    BUILTIN_VMS[vm].operations[operation](context, arguments)


def get_code(vm: str, operation: str, context: LegContext, *arguments: Value) -> str:
    with pytest.raises(Revert) as caught:
        run(vm, operation, context, *arguments)
    return caught.value.code


def test_every_executing_vm_has_the_key_value_operations() -> None:
    assert all({"set", "delete", "add"} <= set(vm.operations) for vm in BUILTIN_VMS.values() if vm.operations)


@pytest.mark.parametrize(
    ("arguments", "code"),
    [
        (("USD", BOB, 11), "INSUFFICIENT"),
        (("ETH", BOB, 1), "INSUFFICIENT"),
        (("USD", BOB, 0), "BAD_ARGUMENT"),
        (("USD", BOB, "1"), "BAD_ARGUMENT"),
        (("USD", BOB), "BAD_ARGUMENT"),
        (("USD", BOB, 1, 1), "BAD_ARGUMENT"),
        (("USD", BOB[:31], 1), "BAD_ARGUMENT"),
        (("USD", BOB.hex(), 1), "BAD_ARGUMENT"),
        (("US/D", BOB, 1), "BAD_ARGUMENT"),
        (("", BOB, 1), "BAD_ARGUMENT"),
        ((b"USD", BOB, 1), "BAD_ARGUMENT"),
        ((7, BOB, 1), "BAD_ARGUMENT"),
    ],
)
def test_invalid_transfer_reverts_with_its_code(arguments: tuple[Value, ...], code: str) -> None:
    assert get_code("transfer", "transfer", make_context((USD_ALICE, 10)), *arguments) == code


def test_balance_that_holds_bytes_reverts() -> None:
    assert get_code("transfer", "transfer", make_context((USD_ALICE, b"x")), "USD", BOB, 1) == "NOT_AN_AMOUNT"


def test_burn_debits_the_signer_and_mint_credits_the_recipient() -> None:
    context = make_context((USD_ALICE, 10))
    run("transfer", "burn", context, "USD", 7)
    run("amm", "mint", context, "USD", BOB, 7)
    assert dict(context.journal.writes) == {USD_ALICE: 3, USD_BOB: 7}
    assert context.outputs == {"amount": 7}


@pytest.mark.parametrize(
    ("operation", "arguments", "code"),
    [
        ("burn", ("USD", 11), "INSUFFICIENT"),
        ("burn", ("USD", 0), "BAD_ARGUMENT"),
        ("burn", ("USD", BOB, 1), "BAD_ARGUMENT"),
        ("mint", ("USD", BOB, 0), "BAD_ARGUMENT"),
        ("mint", ("USD", BOB[1:], 1), "BAD_ARGUMENT"),
        ("mint", ("US-D", BOB, 1), "BAD_ARGUMENT"),
        ("mint", ("USD", 1), "BAD_ARGUMENT"),
        ("mint", ("ETH", BOB, 1), "OVERFLOW"),
        ("read_balance", ("USD",), "BAD_ARGUMENT"),
        ("read_balance", ("USD", "alice"), "BAD_ARGUMENT"),
    ],
)
def test_invalid_burn_mint_or_read_reverts_with_its_code(
    operation: str, arguments: tuple[Value, ...], code: str
) -> None:
    context = make_context((USD_ALICE, 10), (f"balance/ETH/{BOB.hex()}", U64))
    assert get_code("transfer", operation, context, *arguments) == code
    assert dict(context.journal.writes) == {}


@pytest.mark.parametrize(
    ("operation", "arguments", "expected"),
    [
        ("require_at_least", (10, 4, 5), ("BELOW_MINIMUM", "a sum of at least 10", "9")),
        ("require_at_most", (10, 4, 7), ("ABOVE_MAXIMUM", "a sum of at most 10", "11")),
        ("require_at_most", (U64, U64, 1), ("ABOVE_MAXIMUM", f"a sum of at most {U64}", str(U64 + 1))),
        ("require_equal", (7, 8), ("VALUES_DIFFER", "7", "8")),
        ("require_at_least", (10,), ("BAD_ARGUMENT", "a bound and at least one value", "1 arguments")),
        ("require_at_most", (10, b"4"), ("BAD_ARGUMENT", "argument 1 is int", "bytes")),
        ("require_equal", (7, 7, 7), ("BAD_ARGUMENT", "2 arguments", "3")),
        ("read", ("kv/bytes",), ("NOT_AN_AMOUNT", "kv/bytes holds an amount", "bytes")),
        ("read", (1,), ("BAD_ARGUMENT", "argument 0 is str", "int")),
    ],
)
def test_failed_requirement_reports_expected_and_actual_values(
    operation: str, arguments: tuple[Value, ...], expected: tuple[str, str, str]
) -> None:
    with pytest.raises(Revert) as caught:
        run("transfer", operation, make_context(("kv/bytes", b"x")), *arguments)
    assert (caught.value.code, caught.value.expected, caught.value.actual) == expected


def make_pool(balance: int = 10_000) -> LegContext:
    pool: tuple[tuple[str, StateValue], ...] = (("pool/ETH-USD/ETH", 1_000), ("pool/ETH-USD/USD", 4_000_000))
    return make_context((USD_ALICE, balance), *pool)


@pytest.mark.parametrize(
    ("arguments", "code"),
    [
        (("USD", "ETH", 10_000, 3), "SLIPPAGE"),
        (("USD", "ETH", 1, 0), "SLIPPAGE"),
        (("USD", "ETH", 10_001, 0), "INSUFFICIENT"),
        (("USD", "DOT", 1, 0), "NO_POOL"),
        (("USD", "USD", 1, 0), "BAD_ARGUMENT"),
        (("USD", "ETH", 0, 0), "BAD_ARGUMENT"),
        (("USD", "ETH", 1, b"0"), "BAD_ARGUMENT"),
        (("USD", "ETH", 1), "BAD_ARGUMENT"),
        ((1, "ETH", 1, 0), "BAD_ARGUMENT"),
    ],
)
def test_invalid_swap_reverts_with_its_code(arguments: tuple[Value, ...], code: str) -> None:
    assert get_code("amm", "swap", make_pool(), *arguments) == code


@pytest.mark.parametrize("amount_in", [1, 333, 334, 10**6, U64])
@pytest.mark.parametrize("reserves", [(1, 1), (1, U64), (U64, 1), (U64, U64), (10**6, 3 * 10**9)])
def test_swap_never_lowers_the_product_of_the_reserves(reserves: tuple[int, int], amount_in: int) -> None:
    reserve_in, reserve_out = reserves
    out = compute_amount_out(reserve_in, reserve_out, amount_in)
    assert 0 <= out < reserve_out
    assert (reserve_in + amount_in) * (reserve_out - out) >= reserve_in * reserve_out


@pytest.mark.parametrize(
    ("operation", "arguments", "code"),
    [
        ("set", ("color", 1), "BAD_KEY"),
        ("set", ("kv/", 1), "BAD_KEY"),
        ("set", ("kv/" + "x" * 126, 1), "BAD_KEY"),
        ("set", ("kv/ö", 1), "BAD_KEY"),
        ("set", (USD_ALICE, 1), "BAD_KEY"),
        ("set", (b"kv/a", 1), "BAD_ARGUMENT"),
        ("set", ("kv/a", "text"), "BAD_ARGUMENT"),
        ("set", ("kv/a",), "BAD_ARGUMENT"),
        ("delete", (), "BAD_ARGUMENT"),
        ("add", ("kv/a", b"1"), "BAD_ARGUMENT"),
        ("add", ("kv/bytes", 1), "NOT_AN_AMOUNT"),
        ("add", ("kv/full", 1), "OVERFLOW"),
    ],
)
def test_invalid_key_value_operation_reverts_with_its_code(
    operation: str, arguments: tuple[Value, ...], code: str
) -> None:
    context = make_context(("kv/bytes", b"x"), ("kv/full", U64))
    assert get_code("key_value", operation, context, *arguments) == code
    assert dict(context.journal.writes) == {}
