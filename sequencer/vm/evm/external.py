"""The `VM` with which executors run an external EVM rollup (A47).

Each committed bundle and each valid plain transaction is a block of its own. Sealing a block needs the state root, and
the engine must still be able to revert it, so this VM keeps the state tree after each block beside its journal.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import NamedTuple

from msgspec import structs

from sequencer.protocol.ethereum.block import EvmBlock
from sequencer.protocol.ethereum.block_inputs import BlockInputs
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.wrapper import read_wrapper
from sequencer.protocol.primitives import Digest, RollupId
from sequencer.protocol.state.journal import Journal
from sequencer.protocol.state.state_tree import StateTree, Writes
from sequencer.vm.evm.execution import Execution, run_to_end
from sequencer.vm.evm.legs import check_deadline, check_sender, make_receipt, run_legs, run_wrapper
from sequencer.vm.evm.vm import EvmVM
from sequencer.vm.interface import BlockContext, LegFailure, Outputs
from sequencer.vm.journal_vm import JournalVM


class SealedBlock(NamedTuple):
    """A block, with what calls and traces need."""

    block: EvmBlock
    state: StateTree
    inputs: BlockInputs


class _Version(NamedTuple):
    checkpoint: int
    state: StateTree
    block_count: int


class ExternalEvmVM(JournalVM):
    """Runs wrappers. A bundle's first leg on the rollup stands for all its legs there."""

    def __init__(self, rollup: RollupId, make_vm: Callable[[StateTree], EvmVM], state: StateTree) -> None:
        super().__init__(state)
        self.sealed: list[SealedBlock] = []
        """The blocks that this VM has sealed and not reverted."""
        self._rollup, self._make_vm = rollup, make_vm
        self._versions = [_Version(0, state, 0)]

    def execute_leg(
        self, bundle: Bundle, index: int, earlier_outputs: Sequence[Outputs | None], block: BlockContext
    ) -> Outputs | LegFailure:
        if any(leg.rollup == self._rollup for leg in bundle.legs[:index]):
            return {}
        wrapper = read_wrapper(bundle, (self._rollup,))
        transactions = [leg.transaction for leg in wrapper.legs if leg.rollup == self._rollup]
        if wrapper.is_plain:
            for transaction in transactions:
                self._run_plain(bundle.id, transaction, block)
            return {}
        vm, executions = self._make_vm(self._compute_state()), list[Execution]()
        vms = {self._rollup: vm}
        failure = check_deadline(wrapper, vms, block)
        if failure := failure or run_to_end(run_wrapper(wrapper, vms, block, executions)):
            return failure
        for transaction, execution in zip(transactions, executions, strict=True):
            run_to_end(vm.include(make_receipt(bundle.id, transaction, execution, True, execution.gas_used)))
        self._seal(vm, block, len(transactions))
        return {}

    def _run_plain(self, item_id: Digest, transaction: Transaction, block: BlockContext) -> None:
        """Give a transaction a block as an embedded rollup would, unless it is invalid."""
        vm, executions = self._make_vm(self._compute_state()), list[Execution]()
        if check_sender(vm, transaction):
            return
        failure = run_to_end(run_legs([(vm, transaction)], block, executions, None))
        if not executions:
            return
        gas = executions[0].gas_used
        if failure is not None and executions[0].error is None:  # It has sent a message, which nobody can take.
            vm.revert(0)
            vm.charge(transaction, gas := executions[0].gas_spent)
            vm.inputs.aborted[transaction.hash] = True
        run_to_end(vm.include(make_receipt(item_id, transaction, executions[0], failure is None, gas)))
        self._seal(vm, block, 1)

    def _seal(self, vm: EvmVM, block: BlockContext, transaction_count: int) -> None:
        self.apply_writes(vm.flush())
        vm.seal(block)
        self.apply_writes(vm.flush())
        vm.inputs.steps.extend(range(transaction_count))
        self.sealed.append(SealedBlock(structs.replace(vm.sealed[0], is_external=True), vm.snapshot(), vm.inputs))
        self._versions.append(_Version(self.checkpoint(), vm.snapshot(), len(self.sealed)))

    def _compute_state(self) -> StateTree:
        """Return the tree with all buffered writes, some of which speculation may have replayed."""
        checkpoint, state, _ = self._versions[-1]
        if checkpoint < self.checkpoint():
            state = state.update(self.get_writes_since(checkpoint))
            self._versions.append(_Version(self.checkpoint(), state, len(self.sealed)))
        return state

    def revert(self, checkpoint: int) -> None:
        super().revert(checkpoint)
        while self._versions[-1].checkpoint > checkpoint:
            self._versions.pop()
        del self.sealed[self._versions[-1].block_count :]

    def flush(self) -> Writes:
        writes, state = self._journal.writes, self._compute_state()
        self._journal, self._versions = Journal(state), [_Version(0, state, len(self.sealed))]
        return writes
