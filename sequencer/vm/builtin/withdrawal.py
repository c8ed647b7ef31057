"""The operation that withdraws ether from a built-in rollup to the L1 (B6)."""

from sequencer.protocol.items.assets import ETHER, make_withdrawn_key
from sequencer.protocol.items.bundle import WITHDRAW
from sequencer.protocol.results.claims import NO_PAYEE
from sequencer.vm.builtin.context import LegContext, Revert, Value, expect_count, parse_amount, parse_argument
from sequencer.vm.builtin.transfer import debit


def withdraw(context: LegContext, arguments: tuple[Value, ...]) -> None:
    """`withdraw(payee, amount)` moves the signer's gwei to the total withdrawn to `payee`, and outputs `amount`."""
    expect_count(arguments, 2)
    key = make_withdrawn_key(parse_payee(arguments, 0))
    amount = parse_amount(arguments, 1)
    debit(context, ETHER, amount)
    context.set(key, context.get_amount(key) + amount)
    context.outputs["amount"] = amount


def refuse_withdrawal(context: LegContext, arguments: tuple[Value, ...]) -> None:
    """Fail the leg. This operation replaces `withdraw` on a rollup whose withdrawals the L1 could never pay."""
    context.fail("NO_BRIDGE", "an embedded or secured rollup in a network with an L1", "another rollup, or no L1")
    withdraw(context, arguments)  # Only access tracing gets here, so a leg's keys are the same on every rollup (A7).


def parse_payee(arguments: tuple[Value, ...], index: int) -> bytes:
    """Return an L1 address other than zero."""
    payee = parse_argument(arguments, index, bytes)
    if len(payee) != len(NO_PAYEE) or payee == NO_PAYEE:
        raise Revert("BAD_ARGUMENT", "a non-zero L1 address of 20 bytes", f"{len(payee)} bytes, 0x{payee[:20].hex()}")
    return payee


OPERATIONS = {WITHDRAW: withdraw}
