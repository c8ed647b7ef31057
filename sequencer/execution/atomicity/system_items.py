"""The table of the operations of system items (A27).

A system item is a bundle whose only leg has one operation on the sequencer's own state. The coordinator charges its fee
first and then decides it at its position, like any other bundle that has nothing to wait for.
"""

from sequencer.execution.atomicity.commit_rule import COMMIT, BundleOutcome
from sequencer.execution.atomicity.config import ExecutionConfig
from sequencer.execution.atomicity.runner import TentativeRun
from sequencer.execution.atomicity.state_quota import Growth, is_system_exit
from sequencer.execution.extensions.development.controller import Controller
from sequencer.execution.extensions.secured_rollups.supervisor import Supervisor
from sequencer.execution.extensions.staking.operations import make_stake_operations
from sequencer.protocol.items.assets import make_fee_balance_key
from sequencer.protocol.items.bundle import CONTROL, PAY, SET_EXIT, UPLOAD, Bundle
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.primitives import SYSTEM_NAMESPACE
from sequencer.protocol.results.claims import EXIT_PREFIX
from sequencer.protocol.state.journal import Journal
from sequencer.vm.builtin.context import (
    LegContext,
    Revert,
    Value,
    expect_count,
    parse_address,
    parse_amount,
)
from sequencer.vm.builtin.interpreter import BuiltinVM
from sequencer.vm.builtin.withdrawal import parse_payee
from sequencer.vm.interface import BlockContext


def pay(context: LegContext, arguments: tuple[Value, ...]) -> None:
    """`pay(to, amount)` transfers fee balance. The total supply fits in a u64, so the credit cannot overflow."""
    expect_count(arguments, 2)
    source = make_fee_balance_key(context.signer)
    target = make_fee_balance_key(parse_address(arguments, 0))
    amount = parse_amount(arguments, 1)
    balance = context.get_amount(source)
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
    """Succeed without writing. Uploads and controls run this, and take effect in `SystemOperations.conclude`."""


class SystemOperations:
    """Runs system items on the journal that also holds fees and sequence numbers.

    Most operations are ordinary ones, whose writes are paid for and can be reverted. The others have a *conclusion*,
    which follows the commit rule and keeps its effects even if it returns a reason to abort (A44, W8).
    """

    def __init__(
        self, system: Journal, config: ExecutionConfig, supervisor: Supervisor, controller: Controller | None
    ) -> None:
        self._conclusions = {UPLOAD: supervisor.apply_part, CONTROL: controller.admit if controller else None}
        operations = {PAY: pay, SET_EXIT: set_exit, **make_stake_operations(config.staking)}
        operations |= {**config.directory_operations, **dict.fromkeys(self._conclusions, _do_nothing)}
        self._vm = BuiltinVM(operations, {}, system.base)
        self._vm.journal = system

    def run(self, bundle: Bundle, block: BlockContext) -> TentativeRun:
        """Run the item's conditions and operation."""
        is_exit = is_system_exit(self._vm.journal, bundle)
        run = TentativeRun(bundle, {SYSTEM_NAMESPACE: self._vm}, block)
        # An emptied fee balance earns nothing, because a refund can restore it without being charged (A28).
        added = self._vm.journal.get_additions_since(run.savepoints[SYSTEM_NAMESPACE])
        run.growth[SYSTEM_NAMESPACE] = Growth(added, exits=added if is_exit else 0)
        return run

    def conclude(self, bundle: Bundle) -> BundleOutcome:
        """Apply the upload or control in a system item that has run, and return its outcome. Any other item commits."""
        conclude = self._conclusions.get(bundle.legs[0].operations[0].name)
        reason = conclude(bundle) if conclude else None
        return BundleOutcome(Status.ABORT, reason) if reason else COMMIT
