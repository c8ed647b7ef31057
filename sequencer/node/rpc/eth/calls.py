"""`eth_call` and `eth_estimateGas`, which run an unsigned transaction on an immutable state.

The EVM shares a thread with consensus. It therefore runs in slices, and the client's CPU budget applies between them.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing
from typing import TypeVar
from weakref import WeakValueDictionary

import trio
from msgspec import structs

from sequencer.api import ethereum as api
from sequencer.api.errors import RevertError
from sequencer.node.http.cpu_budget import cpu_checkpoint, get_client
from sequencer.node.rpc.eth.chain import Chain, make_error
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.ethereum import rlp
from sequencer.protocol.ethereum import state as layout
from sequencer.protocol.ethereum.block import MIN_BASE_FEE
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.revert import describe_revert
from sequencer.protocol.ethereum.transaction import (
    ADDRESS_BYTES,
    MAX_NONCE,
    InvalidTransactionError,
    Transaction,
    check_transaction,
)
from sequencer.protocol.state.state_tree import StateTree
from sequencer.vm.evm.execution import REVERTED, Execution, Sliced
from sequencer.vm.evm.vm import EvmVM, make_evm_factory
from sequencer.vm.interface import BlockContext

MAX_EXECUTIONS = 32
MAX_EXECUTIONS_PER_ADDRESS = 4
"""Each running transaction holds its memory and call stack. Further calls wait."""
CALL_STIPEND = 2_300
ESTIMATE_TOLERANCE = 0.015
"""The search for a gas limit stops within this fraction of the lowest one, as in geth."""
_T = TypeVar("_T")
MAX_ITEM_GAS = 1 << 24  # TODO: use the genesis parameter, and a separate cap for calls.


class ExecutionSlots:
    """Limits the calls that run at once, so that one address cannot take all slots while it waits for its budget."""

    def __init__(self) -> None:
        self._all = trio.Semaphore(MAX_EXECUTIONS)
        self._by_client: WeakValueDictionary[str, trio.Semaphore] = WeakValueDictionary()

    @asynccontextmanager
    async def hold(self) -> AsyncIterator[None]:
        async with self._by_client.setdefault(get_client(), trio.Semaphore(MAX_EXECUTIONS_PER_ADDRESS)), self._all:
            yield


async def run_sliced(computation: Sliced[_T]) -> _T:
    """Run a computation, letting other tasks run before each slice. Cancellation abandons it."""
    with closing(computation):
        while True:
            await cpu_checkpoint()
            try:
                next(computation)
            except StopIteration as stop:
                result: _T = stop.value
                return result


def read_call(call: api.CallObject, state: layout.State, default_fee: int, path: str) -> Transaction:
    """Convert a call object, or raise `DecodeError`. The nonce defaults to the sender's and the gas to the maximum."""
    if call.input is not None and call.data not in (None, call.input):
        raise DecodeError(path, 'both "data" and "input" are set and not equal; use "input"')
    if call.gas_price is not None and (call.max_fee_per_gas, call.max_priority_fee_per_gas) != (None, None):
        raise DecodeError(path, "both gasPrice and (maxFeePerGas or maxPriorityFeePerGas) specified")
    if call.blob_versioned_hashes or call.authorization_list:
        raise DecodeError(path, "transaction type not supported; use type 0, 1 or 2")
    sender, tip = call.sender or bytes(ADDRESS_BYTES), call.gas_price or call.max_priority_fee_per_gas or 0
    return Transaction(
        chain_id=call.chain_id,
        sender=sender,
        nonce=layout.read_account(state, sender).nonce if call.nonce is None else call.nonce,
        max_priority_fee_per_gas=tip,
        max_fee_per_gas=call.gas_price or call.max_fee_per_gas or (MIN_BASE_FEE + tip if tip else default_fee),
        gas=min(call.gas or MAX_ITEM_GAS, MAX_ITEM_GAS),
        to=call.to or b"",
        value=call.value or 0,
        data=call.input or call.data or b"",
        access_list=tuple((entry.address, entry.storage_keys) for entry in call.access_list or ()),
    )


def check_call(transaction: Transaction) -> None:
    """Raise `RpcError` if the transaction is invalid on every chain."""
    try:
        check_transaction(transaction)
    except InvalidTransactionError as error:
        raise make_error(str(error)) from None


def add_call_margin(gas_spent: int) -> int:
    """Return a limit that usually suffices, given that a call forwards only 63/64 of the remaining gas (EIP-150)."""
    return (gas_spent + CALL_STIPEND) * 64 // 63


class _Call:
    """A validated transaction that can be run repeatedly on the same state."""

    def __init__(self, chain: Chain, state: StateTree, params: api.CallParams, is_in_next_block: bool) -> None:
        vm = make_evm_factory(chain.rollup, chain.genesis)(state)
        assert isinstance(vm, EvmVM)
        self._vm = vm
        for address, override in (params.overrides or {}).items():
            _apply_override(vm, address, override)
        if params.transaction.chain_id not in (None, chain.rollup.chain_id):
            have, want = params.transaction.chain_id, chain.rollup.chain_id
            raise make_error(f"chainId does not match node's (have={have}, want={want})")
        self.transaction = self._fit_to_balance(read_call(params.transaction, vm.state, 0, "$.transaction"))
        # Contracts such as Uniswap's pairs use more gas once the timestamp has advanced.
        head = layout.read_head(state)
        self._environment = vm.get_environment(BlockContext(0, 0))._replace(
            number=head.number + is_in_next_block,
            timestamp=head.timestamp + is_in_next_block,
            base_fee=MIN_BASE_FEE
            if self.transaction.max_fee_per_gas
            else 0,  # As in geth, a call without fees is free.
        )

    def _fit_to_balance(self, transaction: Transaction) -> Transaction:
        """Check the transaction, and lower its gas limit to what the sender can pay for."""
        check_call(transaction)
        fee, account = transaction.max_fee_per_gas, layout.read_account(self._vm.state, transaction.sender)
        if 0 < fee < MIN_BASE_FEE:
            raise make_error(f"max fee per gas less than block base fee: maxFeePerGas: {fee}, baseFee: {MIN_BASE_FEE}")
        if account.balance < (cost := transaction.intrinsic_gas * fee + transaction.value):
            funds = f"address 0x{transaction.sender.hex()} have {account.balance} want {cost}"
            raise make_error(f"insufficient funds for gas * price + value: {funds}")
        affordable = (account.balance - transaction.value) // fee if fee else transaction.gas
        return structs.replace(transaction, gas=min(transaction.gas, affordable))

    async def run(self, gas: int) -> Execution:
        checkpoint, transaction = self._vm.checkpoint(), structs.replace(self.transaction, gas=gas)
        execution = await run_sliced(self._vm.execute_transaction(transaction, self._environment, {}))
        self._vm.revert(checkpoint)
        return execution


def _apply_override(vm: EvmVM, key: str, override: api.AccountOverride) -> None:
    path = f"$.overrides.{key[:42]}"
    address = api.read_address(key, path)
    account = layout.read_account(vm.state, address)
    if override.balance is not None:
        # The VM relies on the supply of ether to keep every sum of balances within 256 bits.
        account = account._replace(balance=min(override.balance, api.WORD_MAX >> 16))
    if override.nonce is not None:
        account = account._replace(nonce=min(override.nonce, MAX_NONCE))
    if override.code is not None:
        account = account._replace(code_hash=keccak(override.code))
        vm.apply_writes(dict(layout.list_code_entries(account.code_hash, override.code)))
    vm.apply_writes({layout.make_account_key(address): account.to_bytes()})
    for slot, value in (override.state_diff or {}).items():
        storage_key = layout.make_storage_key(address, api.read_quantity(slot, f"{path}.stateDiff"))
        vm.apply_writes({storage_key: rlp.encode_integer(value)})


def _raise_failure(execution: Execution) -> None:
    if execution.error == REVERTED:
        raise RevertError(describe_revert(execution.output), execution.output)
    if execution.error is not None:
        raise make_error(execution.error)


async def call(slots: ExecutionSlots, chain: Chain, params: api.CallParams) -> bytes:
    """Return a transaction's output. It sees the number and timestamp of the given block, or of the next if pending."""
    async with slots.hold():
        prepared = _Call(chain, await chain.get_state(params.block), params, params.block == "pending")
        execution = await prepared.run(prepared.transaction.gas)
    _raise_failure(execution)
    return execution.output


async def estimate_gas(slots: ExecutionSlots, chain: Chain, params: api.CallParams) -> str:
    """Return a gas limit with which the transaction succeeds in the block after the given one."""
    async with slots.hold():
        prepared = _Call(chain, await chain.get_state(params.block), params, is_in_next_block=True)
        enough = prepared.transaction.gas
        execution = await prepared.run(enough)
        if execution.error == "out of gas":
            raise make_error(f"gas required exceeds allowance ({enough})")
        _raise_failure(execution)
        if execution.gas_spent == prepared.transaction.intrinsic_gas:
            return hex(execution.gas_spent)
        too_low, guess = execution.gas_spent - 1, add_call_margin(execution.gas_spent)
        while enough - too_low > ESTIMATE_TOLERANCE * enough:
            guess = min(guess, (too_low + enough) // 2)
            if (await prepared.run(guess)).error is None:
                enough = guess
            else:
                too_low, guess = guess, 2 * guess
        return hex(enough)
