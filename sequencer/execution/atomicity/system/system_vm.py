"""The VM of namespace 0, which runs the operations of system items (A27).

A system item is a bundle whose only leg has one operation on the sequencer's own state. The coordinator charges its fee
first and then decides it at its position, like any other bundle that has nothing to wait for.
"""

from __future__ import annotations

from collections.abc import Container

from sequencer.execution.atomicity.system.stake_operations import make_stake_operations
from sequencer.execution.staking.unbonding import StakingRules
from sequencer.protocol.items.assets import make_fee_balance_key
from sequencer.protocol.items.bundle import CONTROL, PAY, SET_EXIT, UPLOAD
from sequencer.protocol.results.claims import EXIT_PREFIX
from sequencer.protocol.state.journal import Journal
from sequencer.vm.builtin.context import (
    LegContext,
    OperationTable,
    Revert,
    Value,
    expect_count,
    parse_address,
    parse_amount,
)
from sequencer.vm.builtin.interpreter import BuiltinVM
from sequencer.vm.builtin.withdrawal import parse_payee


def pay(context: LegContext, arguments: tuple[Value, ...]) -> None:
    """`pay(to, amount)` transfers fee balance. The total supply fits in a u64, so the credit cannot overflow."""
    expect_count(arguments, 2)
    source, target = make_fee_balance_key(context.signer), make_fee_balance_key(parse_address(arguments, 0))
    amount, balance = parse_amount(arguments, 1), context.get_amount(source)
    if balance < amount:
        raise Revert("INSUFFICIENT", f"a fee balance of at least {amount} after the fee", str(balance))
    if target != source:  # Emptying and refilling one balance would count as state growth.
        context.set(source, balance - amount)
        context.set(target, context.get_amount(target) + amount)


def set_exit(context: LegContext, arguments: tuple[Value, ...]) -> None:
    """`set_exit(payee)` names the L1 address that the signer's claims are paid to after a freeze (S7)."""
    expect_count(arguments, 1)
    context.set(EXIT_PREFIX + context.signer.hex(), parse_payee(arguments, 0))


def _do_nothing(context: LegContext, arguments: tuple[Value, ...]) -> None:
    """The coordinator applies a test control or a part of an upload itself, once its fee is paid (A44, W8)."""


class SystemVM(BuiltinVM):
    """Runs system operations on the journal in which the coordinator also records fees and sequence numbers."""

    def __init__(self, system: Journal, staking: StakingRules, directory_operations: OperationTable) -> None:
        operations = {PAY: pay, SET_EXIT: set_exit, CONTROL: _do_nothing, UPLOAD: _do_nothing}
        super().__init__({**operations, **make_stake_operations(staking), **directory_operations}, {}, system.base)
        self._journal = system

    def get_growth_since(self, checkpoint: int, keys: Container[str] | None = None) -> int:
        """Ignore an emptied fee balance, because a refund can restore it without being charged (A28)."""
        return sum(growth for growth in self._journal.list_growth_since(checkpoint, keys) if growth > 0)
