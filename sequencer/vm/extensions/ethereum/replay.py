"""Run the transactions of sealed blocks again, so that they can be traced.

Chains that called each other at a height are replayed together, in the order of the log. Even a transaction that makes
no such call can depend on what an earlier one has written from another chain.
"""

from collections import deque
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from sequencer.protocol.errors import InvariantViolation
from sequencer.protocol.ethereum.block import IncludedTransaction
from sequencer.protocol.ethereum.block_inputs import BlockInputs
from sequencer.protocol.ethereum.cross_chain import SystemTransaction
from sequencer.protocol.ethereum.transaction import Transaction, decode_transaction
from sequencer.vm.extensions.ethereum.execution import Environment, Execution, Sliced, Tracer
from sequencer.vm.extensions.ethereum.mailbox import Mailbox
from sequencer.vm.extensions.ethereum.vm import EvmVM


class ReplayedChain(NamedTuple):
    """One chain's part of a height. A chain that sealed no block has neither transactions nor inputs."""

    vm: EvmVM
    """The VM of the replay, which starts with the state before the height."""
    environment: Environment
    transactions: Sequence[IncludedTransaction]
    inputs: BlockInputs


class ReplayedLeg(NamedTuple):
    """A transaction of a block, other than a system transaction."""

    chain: ReplayedChain
    included: IncludedTransaction


class _Deposit(NamedTuple):
    chain: ReplayedChain
    target: bytes
    wei: int


class HeightReplay:
    """A height that is being replayed on some chains. The legs of its bundles on other chains do not run."""

    def __init__(self, chains: Sequence[ReplayedChain]) -> None:
        self._chains = {chain.environment.chain_id: chain for chain in chains}
        actions = (pair for chain in chains for pair in zip(chain.inputs.steps, _list_actions(chain), strict=True))
        self._actions = deque(action for _, action in sorted(actions, key=lambda pair: pair[0]))
        self._savepoints: dict[EvmVM, int] = {}
        """The states before the current bundle, if it aborted."""
        self._charges: list[tuple[EvmVM, Transaction, int]] = []
        """The legs of that bundle so far, and their gas."""
        self._apply_deposits()

    @property
    def next_leg(self) -> ReplayedLeg | None:
        """The transaction that `run_next` applies, or None at the end."""
        if self._actions and isinstance(self._actions[0], ReplayedLeg):
            return self._actions[0]
        return None

    def run_next(self, tracer: Tracer | None = None) -> Sliced[Execution | None]:
        """Apply the next transaction. Return None for a leg that never ran, because its bundle had already aborted.

        Raises:
            InvariantViolation: The gas differs from that in the receipt.
            LocalError: The tracer's options are invalid, or the trace exceeds its limit.
        """
        leg = self._actions.popleft()
        assert isinstance(leg, ReplayedLeg)
        (vm, _, _, inputs), included = leg
        transaction = decode_transaction(included.raw, included.sender)
        execution = None
        is_aborted = transaction.hash in inputs.aborted
        if is_aborted and not self._charges:
            self._savepoints = {chain.vm: chain.vm.journal.savepoint() for chain in self._chains.values()}
        if not is_aborted or inputs.aborted[transaction.hash]:
            execution = yield from self._execute(leg, transaction, tracer)
            if (gas := execution.gas_spent if is_aborted else execution.gas_used) != included.gas_used:
                raise InvariantViolation(f"0x{transaction.hash.hex()} replays with {gas} gas, not {included.gas_used}")
        if is_aborted:
            self._charges.append((vm, transaction, included.gas_used))
            if self.next_leg is None or self.next_leg.included.item_id != included.item_id:
                self._abort()
        self._apply_deposits()
        return execution

    def preview_next(self, tracer: Tracer) -> Sliced[Execution | None]:
        """Return what `run_next` would return, and change nothing."""
        leg = self.next_leg
        assert leg is not None
        if not leg.chain.inputs.aborted.get(leg.included.hash, True):
            return None
        savepoints = {chain.vm: chain.vm.journal.savepoint() for chain in self._chains.values()}
        try:
            return (yield from self._execute(leg, decode_transaction(leg.included.raw, leg.included.sender), tracer))
        finally:
            for vm, savepoint in savepoints.items():
                vm.journal.revert(savepoint)

    def _execute(self, leg: ReplayedLeg, transaction: Transaction, tracer: Tracer | None) -> Sliced[Execution]:
        vm, environment, _, inputs = leg.chain
        if transaction.hash in inputs.advanced:
            vm.pay_advance(transaction)
        transient = Mailbox(inputs.messages.get(transaction.hash)).make_transient_storage()
        return vm.execute_transaction(transaction, environment, transient, tracer, self._find_chain)

    def _find_chain(self, chain_id: int) -> tuple[EvmVM, Environment] | None:
        chain = self._chains.get(chain_id)
        return None if chain is None else (chain.vm, chain.environment)

    def _apply_deposits(self) -> None:
        while self._actions and isinstance(deposit := self._actions[0], _Deposit):
            deposit.chain.vm.deposit(deposit.target, deposit.wei)
            self._actions.popleft()

    def _abort(self) -> None:
        for vm, savepoint in self._savepoints.items():
            vm.journal.revert(savepoint)
        for vm, transaction, gas in self._charges:
            vm.charge(transaction, gas)
        self._charges.clear()


def _list_actions(chain: ReplayedChain) -> Iterator[ReplayedLeg | _Deposit]:
    for index in range(len(chain.transactions) + 1):
        yield from (_Deposit(chain, *deposit) for deposit in chain.inputs.deposits.get(index, ()))
        if index < len(chain.transactions) and SystemTransaction.parse(chain.transactions[index].raw) is None:
            yield ReplayedLeg(chain, chain.transactions[index])
