"""Run a transaction on py-evm in slices. This implements the `Interpreter` protocol.

py-evm cannot suspend a call, so the transaction runs in a greenlet that switches back whenever it has consumed
`GAS_PER_SLICE`. This is deterministic and needs no thread.
"""

from __future__ import annotations

from typing import Any

from eth import exceptions
from eth.vm.forks.cancun.transaction_context import CancunTransactionContext
from eth.vm.message import Message
from greenlet import getcurrent, greenlet

from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.protocol.state.journal import Journal
from sequencer.vm.evm.execution import (
    GAS_PER_SLICE,
    REVERTED,
    Environment,
    Execution,
    Sliced,
    TransientStorage,
)
from sequencer.vm.evm.pyevm.computation import Computation
from sequencer.vm.evm.pyevm.precompiles import PrecompileDisabled
from sequencer.vm.evm.pyevm.state import TransactionState

MAX_REFUND_QUOTIENT = 5
_ERRORS: dict[type, str] = {
    exceptions.Revert: REVERTED,
    exceptions.OutOfGas: "out of gas",
    exceptions.InsufficientStack: "stack underflow",
    exceptions.FullStack: "stack limit reached 1024 (1023)",
    exceptions.InvalidJumpDestination: "invalid jump destination",
    exceptions.InvalidInstruction: "invalid opcode",
    exceptions.WriteProtection: "write protection",
    exceptions.OutOfBoundsRead: "return data out of bounds",
    exceptions.ContractCreationCollision: "contract address collision",
    exceptions.ReservedBytesInCode: "invalid code: must not begin with 0xef",
    PrecompileDisabled: "precompile disabled or input too large; see the genesis parameter evm_slow_precompiles",
}


def execute_transaction(
    journal: Journal, environment: Environment, transaction: Transaction, transient: TransientStorage
) -> Sliced[Execution]:
    """Apply a transaction to the journal. A Python error propagates, because a revert would hide a divergence."""
    task = greenlet(_apply)
    result: Execution = task.switch(TransactionState(journal, environment, transient, _pause), transaction)
    while not task.dead:
        yield
        task.parent = getcurrent()
        result = task.switch()
    return result


def _pause() -> None:
    caller = getcurrent().parent
    assert caller is not None
    caller.switch()


def _apply(state: Any, transaction: Transaction) -> Execution:
    environment = state.environment
    price = transaction.get_gas_price(environment.base_fee)
    state.delta_balance(transaction.sender, -transaction.gas * price)
    state.increment_nonce(transaction.sender)
    computation = _call(state, transaction, price)
    spent = transaction.gas - computation.get_gas_remaining()
    used = spent - min(computation.get_gas_refund(), spent // MAX_REFUND_QUOTIENT)
    state.delta_balance(transaction.sender, (transaction.gas - used) * price)
    if price > environment.base_fee:
        state.delta_balance(environment.coinbase, used * (price - environment.base_fee))
    for address in dict.fromkeys(state.destroyed):
        state.delete_account(address)
    error = _ERRORS.get(type(computation.error), "exceptional halt") if computation.is_error else None
    return Execution(error, computation.output, spent, used, tuple(state.logs))


def _call(state: Any, transaction: Transaction, price: int) -> Any:
    created = transaction.created_address
    message = Message(
        gas=transaction.gas - transaction.intrinsic_gas,
        to=transaction.to,
        sender=transaction.sender,
        value=transaction.value,
        data=b"" if created else transaction.data,
        code=transaction.data if created else state.get_code(transaction.to),
        create_address=created,
    )
    for address, keys in ((transaction.sender, ()), (message.storage_address, ()), *transaction.access_list):
        state.mark_address_warm(address)
        for key in keys:
            state.mark_storage_warm(address, int.from_bytes(key))
    state.next_pause = message.gas - GAS_PER_SLICE
    context = CancunTransactionContext(gas_price=price, origin=transaction.sender)
    if created is None:
        return Computation.apply_message(state, message, context)
    if not state.has_code_or_nonce(created):
        return Computation.apply_create_message(state, message, context)
    computation = Computation(state, message, context)
    computation.error = exceptions.ContractCreationCollision()
    return computation
