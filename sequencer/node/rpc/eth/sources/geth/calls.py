"""`eth_call`, `eth_estimateGas`, `eth_createAccessList` and `debug_traceCall` on geth.

geth's own methods know only its final blocks, so the calls in the next block are built from simulations and traces.
"""

from functools import partial
from typing import Any, NamedTuple

import msgspec
from msgspec import Struct, structs

from sequencer.api import ethereum as api
from sequencer.api.encoding import from_json, to_hex
from sequencer.api.errors import ErrorCode, RevertError, RpcError, SimulationCode
from sequencer.api.ethereum_traces import CallTraceOptions, DebugCallParams, TraceOptions
from sequencer.node.extensions.execution_clients.geth.checkpoints import Json
from sequencer.node.extensions.execution_clients.geth.connection import format_call, format_header
from sequencer.node.http.limits import RpcLimits
from sequencer.node.rpc.eth.access_lists import MAX_ROUNDS, UNSTABLE_ERROR, extend_list
from sequencer.node.rpc.eth.calls import check_chain_id, read_call, search_gas
from sequencer.node.rpc.eth.chain import make_error, refuse_invalid, require
from sequencer.node.rpc.eth.objects import format_access_list
from sequencer.node.rpc.eth.sources.geth.next_block import CallResult, NextBlock, NextBlocks, SimulatedCallError
from sequencer.node.rpc.eth.sources.geth.port import GethPort
from sequencer.node.rpc.eth.sources.geth.traces import TIMEOUT, trace
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.ethereum import admission
from sequencer.protocol.ethereum.block import MIN_BASE_FEE
from sequencer.protocol.ethereum.revert import describe_revert
from sequencer.protocol.ethereum.transaction import Transaction, check_initcode, check_transaction
from sequencer.protocol.items.extensions.wrapper import MAX_WRAPPER_GAS
from sequencer.vm.extensions.ethereum.execution import PRECOMPILES

_ACCESSES = TraceOptions("prestateTracer", {"disableCode": True})
_TOP_CALL = {"tracer": "callTracer", "tracerConfig": {"onlyTopCall": True}, "timeout": TIMEOUT}


class _TopCall(Struct, rename="camel"):
    gas_used: api.Quantity
    output: api.Data = b""
    error: str = ""


class _PreparedCall(NamedTuple):
    """A checked call, and where it runs."""

    block: NextBlock
    transaction: Transaction
    overrides: Json
    block_overrides: Json

    async def run(self, gas: int | None = None) -> CallResult:
        call = format_call(structs.replace(self.transaction, gas=gas or self.transaction.gas))
        if self.block_overrides:
            return await self._run_as_trace(call)
        try:
            (result,) = await self.block.run([call], self.overrides)
        except RpcError as error:
            if isinstance(error.code, SimulationCode):  # Clients expect these codes only from `eth_simulateV1`.
                raise make_error(str(error)) from None
            raise
        return result

    async def _run_as_trace(self, call: Json) -> CallResult:
        """Run a call with block overrides on the state of the block's parent.

        A simulation cannot go back in time or skip many numbers, and geth's `eth_call` would hide the parent's hash.
        """
        options = _TOP_CALL | {"stateOverrides": self.overrides, "blockOverrides": self.describe_block()}
        traced = await self.block.port.call("debug_traceCall", [call, self.block.opened.parent_hash, options])
        frame = from_json(traced, _TopCall, "result")
        code = ErrorCode.EXECUTION_REVERTED if frame.error == "execution reverted" else ErrorCode.SERVER_ERROR
        error = SimulatedCallError(code, frame.error, frame.output) if frame.error else None
        # The trace does not show the gas before the refund, so a search for the limit starts from a lower bound.
        return CallResult(frame.output, frame.gas_used, max(frame.gas_used, self.transaction.min_gas), error=error)

    def describe_block(self) -> Json:
        """Return the block overrides with which a call on the parent's state sees this block."""
        return format_header(self.block.opened.make_header(self.block.timestamp)) | self.block_overrides

    async def succeeds(self, gas: int) -> bool:
        return (await self.run(gas)).error is None


class GethCalls:
    """Runs users' unsigned transactions on one rollup."""

    def __init__(self, chain_id: int, port: GethPort, next_blocks: NextBlocks, limits: RpcLimits) -> None:
        self._chain_id = chain_id
        self._port = port
        self._next_blocks = next_blocks
        self._limits = limits

    async def call(self, params: api.CallParams) -> Any:
        """Return the output of a call in the given block, or in the next one if that is `pending`."""
        if params.block != "pending":
            await self._next_blocks.wait_for_min_height()
            call = self._format_for_final_block(params.transaction, self._limits.max_call_gas)
            overrides = [_format_overrides(params.overrides), _format_block_overrides(params.block_overrides)]
            return await self._port.call("eth_call", [call, format_block_id(params.block), *overrides])
        block = await self._next_blocks.open()
        # The committed transactions may have used the other half.
        prepared = await self._prepare(params, block, min(self._limits.max_call_gas, block.opened.gas_limit // 2))
        result = await prepared.run()
        _raise_failure(result)
        return result.return_data

    async def estimate_gas(self, params: api.CallParams) -> str:
        """Return a gas limit with which the transaction succeeds in the block after the given one."""
        prepared = await self._prepare(params, await self._next_blocks.open_after(params.block))
        transaction = prepared.transaction
        result = await prepared.run()
        if result.error and "out of gas" in result.error.message:
            raise make_error(f"gas required exceeds allowance ({transaction.gas})")
        _raise_failure(result)
        gas = await search_gas(prepared.succeeds, transaction, result.max_used_gas)
        # Contracts such as Uniswap's pairs use more gas in the first transaction of a second.
        later = prepared._replace(block=await prepared.block.delay())
        if not await later.succeeds(gas) and (result := await later.run()).error is None:
            gas = max(gas, await search_gas(later.succeeds, transaction, result.max_used_gas))
        return hex(gas)

    async def create_access_list(self, params: api.CallParams) -> Json:
        """Return the access list of a transaction in the next block, and the gas that it uses with that list."""
        prepared = await self._prepare_on_final_block(params)
        for _ in range(MAX_ROUNDS):
            prestate = await self._trace_prepared(prepared, _ACCESSES)
            access_list = extend_list(
                prepared.transaction, msgspec.json.encode(prestate), prepared.block.opened.coinbase
            )
            if access_list == prepared.transaction.access_list:
                result = await prepared.run()
                error = {} if result.error is None else {"error": result.error.message.partition(":")[0]}
                return {"accessList": format_access_list(access_list), "gasUsed": hex(result.gas_used), **error}
            prepared = prepared._replace(transaction=structs.replace(prepared.transaction, access_list=access_list))
            with refuse_invalid():
                check_transaction(prepared.transaction)
        raise make_error(UNSTABLE_ERROR)

    async def trace_call(self, params: DebugCallParams) -> Any:
        """Trace a call in the given block, or in the next one if that is `pending`."""
        options = params.options or CallTraceOptions()
        if options.tx_index is not None:
            raise DecodeError("$.options.txIndex", "is not supported; trace the call after a whole block")
        if params.block == "pending":
            call_params = api.CallParams(
                params.transaction, "pending", options.state_overrides, options.block_overrides
            )
            return await self._trace_prepared(await self._prepare_on_final_block(call_params), options)
        # The block is fixed, so that the trace cannot differ from the run that has measured it.
        block = format_block_id(params.block)
        if block == "latest":
            block = await self._port.call("eth_blockNumber", [])
        call = self._format_for_final_block(params.transaction, MAX_WRAPPER_GAS)
        overrides = _format_overrides(options.state_overrides)
        return await self._trace([call, block], options, overrides, _format_block_overrides(options.block_overrides))

    async def _trace_prepared(self, prepared: _PreparedCall, options: TraceOptions) -> Any:
        subject = [format_call(prepared.transaction), prepared.block.opened.parent_hash]
        return await self._trace(subject, options, prepared.overrides, prepared.describe_block())

    async def _trace(self, subject: list[Any], options: TraceOptions, overrides: Json, block_overrides: Json) -> Any:
        async def send(tracer: Json) -> Any:
            changes = {"stateOverrides": overrides, "blockOverrides": block_overrides}
            return await self._port.call("debug_traceCall", [*subject, tracer | changes])

        return await trace(send, options, self._limits)

    def _read(self, call: api.CallObject, base_fee: int, max_gas: int) -> Transaction:
        if call.authorization_list is not None:
            raise make_error("transaction type not supported on a geth rollup; use type 0, 1 or 2")
        transaction = read_call(call, {}, base_fee, max_gas, "$.transaction")
        check_chain_id(transaction, self._chain_id)
        with refuse_invalid():
            check_initcode(transaction)
            check_transaction(structs.replace(transaction, gas=min(transaction.gas, MAX_WRAPPER_GAS)))
        return transaction

    def _format_for_final_block(self, call: api.CallObject, max_gas: int) -> Json:
        return format_call(self._read(call, MIN_BASE_FEE, max_gas))

    async def _prepare_on_final_block(self, params: api.CallParams) -> _PreparedCall:
        block = await self._next_blocks.open_after(params.block)
        return await self._prepare(params, await self._next_blocks.wait_for_import(block))

    async def _prepare(self, params: api.CallParams, block: NextBlock, max_gas: int = MAX_WRAPPER_GAS) -> _PreparedCall:
        """Check a call, and lower its gas limit to what the sender can pay for."""
        overrides = _format_overrides(params.overrides)
        block_overrides = _format_block_overrides(params.block_overrides)
        if block_overrides:
            block = await self._next_blocks.wait_for_import(block)
        elif overrides:
            block = await self._next_blocks.wait_for_start(block)
        base_fee = int(block_overrides.get("baseFeePerGas") or hex(await block.get_base_fee()), 16)
        transaction = self._read(params.transaction, base_fee, max_gas)
        account = await block.read_account(transaction.sender)
        gas = transaction.gas
        if fee := transaction.max_fee_per_gas:
            require(admission.check_fee(fee, base_fee))
            balance = int(overrides.get(to_hex(transaction.sender), {}).get("balance", hex(account.balance)), 16)
            require(admission.check_funds(transaction.sender, balance, transaction.min_gas * fee + transaction.value))
            gas = min(gas, (balance - transaction.value) // fee)
        transaction = structs.replace(transaction, gas=gas, nonce=account.nonce)
        return _PreparedCall(block, transaction, overrides, block_overrides)


def _raise_failure(result: CallResult) -> None:
    if result.error is None:
        return
    if result.error.code == ErrorCode.EXECUTION_REVERTED:
        raise RevertError(describe_revert(result.error.data), result.error.data)
    raise make_error(result.error.message)


def format_block_id(block: api.BlockId | None) -> str:
    """Return geth's name for a block. All of its blocks are final, and it has no pending one."""
    if isinstance(block, bytes):
        return to_hex(block)
    if isinstance(block, int):
        return hex(block)
    return "0x0" if block == "earliest" else "latest"


def _format_fields(fields: Json) -> Json:
    present = {name: value for name, value in fields.items() if value is not None}
    return {name: hex(value) if isinstance(value, int) else value for name, value in present.items()}


def _format_storage(slots: dict[str, int] | None) -> Json | None:
    if slots is None:
        return None
    read_slot = partial(api.read_quantity, path="$.overrides")
    return {to_hex(read_slot(slot).to_bytes(32)): value.to_bytes(32) for slot, value in slots.items()}


def _format_overrides(overrides: api.Overrides | None) -> Json:
    formatted = {}
    for address, account in (overrides or {}).items():
        if account.code is None and api.read_address(address, "$.overrides") in PRECOMPILES:
            raise DecodeError(f"$.overrides.{address}", "would disable this precompile on geth; remove it or add code")
        fields = {
            "balance": account.balance,
            "nonce": account.nonce,
            "code": account.code,
            "state": _format_storage(account.state),
            "stateDiff": _format_storage(account.state_diff),
        }
        formatted[to_hex(api.read_address(address, "$.overrides"))] = _format_fields(fields)
    return formatted


def _format_block_overrides(overrides: api.BlockOverrides | None) -> Json:
    if overrides is None:
        return {}
    fields = {
        "number": overrides.number,
        "time": overrides.time,
        "gasLimit": overrides.gas_limit,
        "baseFeePerGas": overrides.get_base_fee(),
        "feeRecipient": overrides.get_fee_recipient(),
        "prevRandao": overrides.get_randomness(),
    }
    return _format_fields(fields)
