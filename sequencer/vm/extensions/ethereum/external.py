"""The `VM` with which executors run an external EVM rollup (A47).

Each committed bundle and each valid plain transaction is a block of its own, and so is a deposit on a secured rollup.
"""

from collections.abc import Callable, Sequence
from functools import partial

from msgspec import structs

from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.extensions.wrapper import Wrapper
from sequencer.protocol.primitives import Digest, RollupId
from sequencer.protocol.state.state_tree import StateTree
from sequencer.vm.extensions.ethereum.execution import Execution, Sliced, run_to_end
from sequencer.vm.extensions.ethereum.legs import (
    check_deadline,
    check_sender,
    check_validity,
    make_receipt,
    run_legs,
    run_wrapper,
)
from sequencer.vm.extensions.ethereum.vm import EvmVM
from sequencer.vm.extensions.ethereum.wrapper_cache import WrapperCache
from sequencer.vm.interface import BlockContext, LegFailure, Outputs
from sequencer.vm.journal_vm import JournalVM
from sequencer.vm.run_cache import RunCache
from sequencer.vm.versioned_journal import SealedBlock, VersionedJournal


class ExternalEvmVM(JournalVM):
    """Executes an external EVM rollup. All of a bundle's legs on the rollup run when the first one is executed."""

    def __init__(
        self,
        rollup: RollupId,
        make_vm: Callable[[StateTree], EvmVM],
        wrappers: WrapperCache,
        runs: RunCache[LegFailure | None],
        state: StateTree,
    ) -> None:
        self.journal: VersionedJournal = VersionedJournal(state)
        self._rollup = rollup
        self._make_vm = make_vm
        self._wrappers = wrappers
        self._runs = runs

    def execute_leg(
        self, bundle: Bundle, index: int, earlier_outputs: Sequence[Outputs | None], block: BlockContext
    ) -> Outputs | LegFailure:
        if any(leg.rollup == self._rollup for leg in bundle.legs[:index]):
            return {}
        return self._runs.apply(self.journal, (bundle.id, block), partial(self._run, bundle, block)) or {}

    def skip(self, bundle: Bundle, block: BlockContext) -> bool:
        """Adopt the state after a bundle's cached run without repeating its writes, and return whether that worked.

        This replaces the journal, so it is only for a scratch VM.
        """
        if self.journal.writes:
            return False
        state = self._runs.get_state_after(self.journal.base, (bundle.id, block))
        if state is not None:
            self.journal = VersionedJournal(state)
        return state is not None

    def _run(self, bundle: Bundle, block: BlockContext) -> LegFailure | None:
        wrapper = self._wrappers.read(bundle)
        if not wrapper.is_plain:
            return run_to_end(self.run_bundle(bundle.id, wrapper, block))
        for leg in wrapper.legs:
            run_to_end(self.run_plain(bundle.id, leg.transaction, block))
        return None

    def run_bundle(self, item_id: Digest, wrapper: Wrapper, block: BlockContext) -> Sliced[LegFailure | None]:
        """Run a bundle's legs on this rollup as one new block, or return a failure and change nothing."""
        if failure := check_validity(wrapper, self._rollup):
            return failure
        transactions = [leg.transaction for leg in wrapper.legs if leg.rollup == self._rollup]
        vm = self._make_vm(self.journal.compute_state())
        executions = list[Execution]()
        vms = {self._rollup: vm}
        if failure := check_deadline(wrapper, vms, block) or (yield from run_wrapper(wrapper, vms, block, executions)):
            return failure
        for transaction, execution in zip(transactions, executions, strict=True):
            yield from vm.include(make_receipt(item_id, transaction, execution, True, execution.gas_used))
        yield None
        self._seal(vm, block, len(transactions))
        return None

    def run_plain(self, item_id: Digest, transaction: Transaction, block: BlockContext) -> Sliced[str | None]:
        """Run a single transaction as one new block, or return why it is invalid and change nothing."""
        vm = self._make_vm(self.journal.compute_state())
        executions = list[Execution]()
        if problem := check_sender(vm, transaction):
            return problem[1]
        failure = yield from run_legs([(vm, transaction)], block, executions, None)
        if failure is not None and not executions:
            return failure.actual
        gas = executions[0].gas_used
        if failure is not None and executions[0].error is None:  # It has sent a message, which nobody can take.
            vm.journal.revert(0)
            vm.charge(transaction, gas := executions[0].gas_spent)
            vm.inputs.aborted[transaction.hash] = True
        yield from vm.include(make_receipt(item_id, transaction, executions[0], failure is None, gas))
        yield None
        self._seal(vm, block, 1)
        return None

    def deposit(self, address: bytes, wei: int) -> None:
        """Credit ether from the L1 in a block that has its parent's timestamp (W14)."""
        vm = self._make_vm(self.journal.compute_state())
        vm.deposit(address, wei)
        self._seal(vm, BlockContext(0, 0), 1)

    def _seal(self, vm: EvmVM, block: BlockContext, content_count: int) -> None:
        self._adopt_changes(vm)
        vm.seal(block)
        self._adopt_changes(vm)
        vm.inputs.steps.extend(range(content_count))
        sealed = structs.replace(vm.sealed[0], is_external=True)
        self.journal.add_block(SealedBlock(sealed, vm.journal.base, vm.inputs, vm.console.outputs))

    def _adopt_changes(self, vm: EvmVM) -> None:
        """Copy the buffered writes of a VM that has started on this journal's state, and flush them there."""
        self.journal.apply_changes(vm.journal.list_changes_since(0))
        vm.journal.flush()
