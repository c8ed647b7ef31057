"""`eth_call` and `eth_estimateGas`, which run an unsigned transaction on an immutable state."""

from __future__ import annotations

from msgspec import structs

from sequencer.api import ethereum as api
from sequencer.api.errors import RevertError
from sequencer.node.rpc.eth.chain import Chain, make_error
from sequencer.node.rpc.eth.scheduling import ExecutionSlots, run_sliced
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.ethereum import rlp
from sequencer.protocol.ethereum import state as layout
from sequencer.protocol.ethereum.block import MIN_BASE_FEE
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.revert import describe_revert
from sequencer.protocol.ethereum.transaction import (
    ADDRESS_BYTES,
    DYNAMIC_FEE,
    MAX_NONCE,
    SET_CODE,
    InvalidTransactionError,
    Transaction,
    check_transaction,
)
from sequencer.protocol.state.state_tree import StateTree
from sequencer.vm.evm.execution import REVERTED, Environment, Execution, Tracer
from sequencer.vm.evm.vm import EvmVM
from sequencer.vm.interface import BlockContext

CALL_STIPEND = 2_300
ESTIMATE_TOLERANCE = 0.015
"""The search for a gas limit stops within this fraction of the lowest one, as in geth."""


def read_call(call: api.CallObject, state: layout.State, base_fee: int, max_gas: int, path: str) -> Transaction:
    """Convert a call object, or raise `DecodeError`.

    The nonce defaults to the sender's, and the gas to `max_gas`. Without fee fields, the maximum fee is zero.
    """
    if call.input is not None and call.data not in (None, call.input):
        raise DecodeError(path, 'both "data" and "input" are set and not equal; use "input"')
    if call.gas_price is not None and (call.max_fee_per_gas, call.max_priority_fee_per_gas) != (None, None):
        raise DecodeError(path, "both gasPrice and (maxFeePerGas or maxPriorityFeePerGas) specified")
    if call.blob_versioned_hashes:
        raise DecodeError(path, "transaction type not supported; use type 0, 1, 2 or 4")
    sender, tip = call.sender or bytes(ADDRESS_BYTES), call.gas_price or call.max_priority_fee_per_gas or 0
    return Transaction(
        type=DYNAMIC_FEE if call.authorization_list is None else SET_CODE,
        chain_id=call.chain_id,
        sender=sender,
        nonce=layout.read_account(state, sender).nonce if call.nonce is None else call.nonce,
        max_priority_fee_per_gas=tip,
        max_fee_per_gas=call.gas_price or call.max_fee_per_gas or (base_fee + tip if tip else 0),
        gas=min(call.gas or max_gas, max_gas),
        to=call.to or b"",
        value=call.value or 0,
        data=call.input or call.data or b"",
        access_list=tuple((entry.address, entry.storage_keys) for entry in call.access_list or ()),
        authorizations=tuple(entry.recover() for entry in call.authorization_list or ()),
    )


def check_call(transaction: Transaction) -> None:
    """Raise `RpcError` if the transaction is invalid on every chain."""
    try:
        check_transaction(transaction)
    except InvalidTransactionError as error:
        raise make_error(str(error)) from None


def guess_gas_limit(transaction: Transaction, gas_spent: int) -> int:
    """Return a limit that usually suffices, given that a call forwards only 63/64 of the remaining gas (EIP-150)."""
    return gas_spent if gas_spent == transaction.min_gas else (gas_spent + CALL_STIPEND) * 64 // 63


class CallState:
    """The state after a block, on which unsigned transactions run. Their writes stay in `vm`."""

    def __init__(self, chain: Chain, state: StateTree, overrides: api.Overrides | None, is_next_block: bool) -> None:
        """With `is_next_block`, transactions see the next block instead of the one that led to the state."""
        self.vm, self._chain_id, head = chain.make_vm(state), chain.rollup.chain_id, layout.read_head(state)
        for address, override in (overrides or {}).items():
            _apply_override(self.vm, address, override)
        if is_next_block:  # Contracts such as Uniswap's pairs use more gas once the timestamp has advanced.
            self._environment = self.vm.get_environment(BlockContext(0, 1_000 * (head.timestamp + 1)))
        else:
            self._environment = Environment.from_header(self._chain_id, head)
        # Wallets derive their fees from the latest block. If the next one asks for more, their transactions only wait.
        self._min_fee = MIN_BASE_FEE if is_next_block else head.base_fee_per_gas

    def read(self, call: api.CallObject, max_gas: int, path: str = "$.transaction") -> Transaction:
        """Convert and check a call object, and lower its gas limit to what the sender can pay for."""
        transaction = read_call(call, self.vm.state, self._environment.base_fee, max_gas, path)
        self.check(transaction, transaction.min_gas)
        fee, account = transaction.max_fee_per_gas, layout.read_account(self.vm.state, transaction.sender)
        affordable = (account.balance - transaction.value) // fee if fee else transaction.gas
        return structs.replace(transaction, gas=min(transaction.gas, affordable))

    def check(self, transaction: Transaction, gas: int) -> None:
        """Raise `RpcError` unless the transaction is valid and can pay for `gas`. Without fees, it is free."""
        if transaction.chain_id not in (None, self._chain_id):
            raise make_error(f"chainId does not match node's (have={transaction.chain_id}, want={self._chain_id})")
        check_call(transaction)
        fee, balance = transaction.max_fee_per_gas, layout.read_account(self.vm.state, transaction.sender).balance
        if 0 < fee < self._min_fee:
            fees = f"maxFeePerGas: {fee}, baseFee: {self._environment.base_fee}"
            raise make_error(f"max fee per gas less than block base fee: {fees}")
        if balance < (cost := gas * fee + transaction.value):
            funds = f"address 0x{transaction.sender.hex()} have {balance} want {cost}"
            raise make_error(f"insufficient funds for gas * price + value: {funds}")

    async def run(self, transaction: Transaction, tracer: Tracer | None = None) -> Execution:
        """Apply a checked transaction."""
        return await run_sliced(self.vm.execute_transaction(transaction, self._environment, {}, tracer))

    async def try_gas(self, transaction: Transaction, gas: int) -> Execution:
        """Run a checked transaction with this gas limit, and undo it."""
        checkpoint = self.vm.checkpoint()
        execution = await self.run(structs.replace(transaction, gas=gas))
        self.vm.revert(checkpoint)
        return execution


async def open_state(chain: Chain, block: api.BlockId | None, overrides: api.Overrides | None = None) -> CallState:
    """Return the state on which `eth_call` runs. A call sees the given block, or the next one if it is `pending`."""
    return CallState(chain, await chain.get_state(block), overrides, is_next_block=block == "pending")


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
    """Return a transaction's output."""
    async with slots.hold():
        state = await open_state(chain, params.block, params.overrides)
        execution = await state.run(state.read(params.transaction, chain.limits.max_call_gas))
    _raise_failure(execution)
    return execution.output


async def estimate_gas(slots: ExecutionSlots, chain: Chain, params: api.CallParams) -> str:
    """Return a gas limit with which the transaction succeeds in the block after the given one."""
    async with slots.hold():
        state = CallState(chain, await chain.get_state(params.block), params.overrides, is_next_block=True)
        transaction = state.read(params.transaction, chain.genesis.parameters.evm_max_item_gas)
        execution = await state.try_gas(transaction, enough := transaction.gas)
        if execution.error == "out of gas":
            raise make_error(f"gas required exceeds allowance ({enough})")
        _raise_failure(execution)
        too_low, guess = execution.gas_spent - 1, guess_gas_limit(transaction, execution.gas_spent)
        while enough - too_low > ESTIMATE_TOLERANCE * enough:
            guess = min(guess, (too_low + enough) // 2)
            if (await state.try_gas(transaction, guess)).error is None:
                enough = guess
            else:
                too_low, guess = guess, 2 * guess
        return hex(enough)
