"""Run the transactions of a sealed block again, so that they can be traced."""

from __future__ import annotations

from sequencer.protocol.errors import InvariantViolation
from sequencer.protocol.ethereum.block import EvmBlock
from sequencer.protocol.ethereum.block_inputs import BlockInputs
from sequencer.protocol.ethereum.transaction import Transaction, decode_transaction
from sequencer.vm.evm.execution import Environment, Execution, Sliced, Tracer
from sequencer.vm.evm.mailbox import Mailbox
from sequencer.vm.evm.vm import EvmVM


class Replay:
    """A block that is being replayed on one rollup. The other legs of its bundles do not run."""

    def __init__(self, vm: EvmVM, block: EvmBlock, inputs: BlockInputs) -> None:
        """Start before the first transaction. `vm` must have the state of the block's parent."""
        self._vm = vm
        self._transactions = block.transactions
        self._inputs = inputs
        self._environment = Environment.from_header(vm.rollup.chain_id, block.header)
        self._index = 0
        self._checkpoint = 0
        """The state before the current bundle."""
        self._charges: list[tuple[Transaction, int]] = []
        """The legs of the current bundle so far and their gas, if it aborted."""

    def run_next(self, tracer: Tracer | None = None) -> Sliced[Execution | None]:
        """Apply the next transaction. Return None for a leg that never ran, because its bundle had already aborted.

        Raises:
            InvariantViolation: The gas differs from that in the receipt.
            LocalError: The tracer's options are invalid, or the trace exceeds its limit.
        """
        for address, wei in self._inputs.deposits.get(self._index, ()):
            self._vm.deposit(address, wei)
        included, execution = self._transactions[self._index], None
        transaction = decode_transaction(included.raw, included.sender)
        is_aborted = transaction.hash in self._inputs.aborted
        if not self._charges:
            self._checkpoint = self._vm.checkpoint()
        if not is_aborted or self._inputs.aborted[transaction.hash]:
            transient = Mailbox(self._inputs.messages.get(transaction.hash)).make_transient_storage()
            execution = yield from self._vm.execute_transaction(transaction, self._environment, transient, tracer)
            if (gas := execution.gas_spent if is_aborted else execution.gas_used) != included.gas_used:
                raise InvariantViolation(f"0x{transaction.hash.hex()} replays with {gas} gas, not {included.gas_used}")
        self._index += 1
        if is_aborted:
            self._charges.append((transaction, included.gas_used))
            if self._index == len(self._transactions) or self._transactions[self._index].item_id != included.item_id:
                self._abort()
        return execution

    def _abort(self) -> None:
        self._vm.revert(self._checkpoint)
        for transaction, gas in self._charges:
            self._vm.charge(transaction, gas)
        self._charges.clear()
