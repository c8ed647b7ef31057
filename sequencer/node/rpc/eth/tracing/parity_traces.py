"""Parity's `trace_` methods. They list a transaction's calls, creations and self-destructs, here all called *calls*."""

from functools import partial
from typing import Any

import msgspec
from msgspec import Raw, Struct, field

from sequencer.api import ethereum_traces as api
from sequencer.api.encoding import encode_json, to_hex
from sequencer.api.errors import ErrorCode, RpcError
from sequencer.api.ethereum import MAX_CALL_AUTHORIZATIONS, HashParams
from sequencer.node.http.cpu_budget import cpu_checkpoint, run_metered_thread
from sequencer.node.rpc.eth.calls import open_state
from sequencer.node.rpc.eth.chain import EthChain, in_execution_slot, make_error, refuse_invalid, require
from sequencer.node.rpc.eth.tracing.recorder import (
    UNDONE,
    Recorder,
    TransactionTrace,
    encode,
    require_block,
    set_members,
    split_array,
    split_object,
)
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.ethereum import admission
from sequencer.protocol.ethereum.state import read_account
from sequencer.protocol.ethereum.transaction import (
    parse_transaction,
    recover_authorities,
    recover_sender,
)
from sequencer.protocol.parameters import MAX_ITEM_BYTES
from sequencer.vm.extensions.ethereum.execution import Execution, Tracer

MAX_FILTER_BLOCKS = 256
NO_VM_TRACE = "a vmTrace cannot represent a cross-chain call; list the opcodes with a debug_trace method instead"
_CALLS: api.TraceTypes = frozenset(["trace"])
_NO_TRACE: dict[str, object] = {"output": "0x", "stateDiff": None, "trace": [], "vmTrace": None}


class _Addresses(Struct, rename="camel"):
    """The addresses in the `action` or the `result` of a call."""

    sender: str | None = field(default=None, name="from")
    to: str | None = None
    address: str | None = None
    """The contract that was created or that destroyed itself."""
    refund_address: str | None = None


class _Call(Struct, rename="camel"):
    """The fields by which a client selects a call."""

    action: _Addresses
    trace_address: tuple[int, ...]
    result: _Addresses | None = None

    @property
    def sender(self) -> bytes:
        return bytes.fromhex((self.action.sender or self.action.address or "")[2:])

    @property
    def recipient(self) -> bytes:
        created = self.result.address if self.result else None
        return bytes.fromhex((self.action.to or self.action.refund_address or created or "")[2:])


_decode_call = msgspec.json.Decoder(_Call).decode


@in_execution_slot
async def list_transaction_calls(chain: EthChain, params: HashParams) -> Raw | None:
    """Return the calls of an included transaction, or None for any other hash."""
    trace = await Recorder(chain).trace_transaction(params.hash, _make_tracer(chain, _CALLS))
    if trace is None:
        return None
    return await run_metered_thread(lambda: encode(_list_calls([trace])))


@in_execution_slot
async def get_call(chain: EthChain, params: api.TraceGetParams) -> Raw | None:
    """Return one call of an included transaction, or None if there is no such transaction or call."""

    def find(trace: TransactionTrace) -> Raw | None:
        return next((call for call in _list_calls([trace]) if _decode_call(call).trace_address == params.indices), None)

    trace = await Recorder(chain).trace_transaction(params.hash, _make_tracer(chain, _CALLS))
    if trace is None:
        return None
    return await run_metered_thread(partial(find, trace))


@in_execution_slot
async def list_block_calls(chain: EthChain, params: api.TraceBlockParams) -> Raw | None:
    """Return the calls of all transactions in a block, or None for an unknown block."""
    if (block := await chain.get_block(params.block)) is None:
        return None
    traces = await Recorder(chain).trace_block(block, _make_tracer(chain, _CALLS))
    return await run_metered_thread(lambda: encode(_list_calls(traces)))


@in_execution_slot
async def filter_calls(chain: EthChain, params: api.TraceFilterParams) -> Raw:
    """Return the matching calls in a range of blocks. The size limit applies to each block, and to the result."""
    criteria = params.filter
    first = chain.resolve_number(criteria.from_block)
    last = chain.resolve_number(criteria.to_block)
    if first > last:
        raise DecodeError("$.filter.fromBlock", "must not be after toBlock")
    if last - first >= MAX_FILTER_BLOCKS:
        message = f"block range too large; trace_filter spans at most {MAX_FILTER_BLOCKS} blocks"
        raise RpcError(ErrorCode.LIMIT_EXCEEDED, message, {"limit": "block_range"})
    found = list[Raw]()
    result = Recorder(chain)
    skip = criteria.after or 0
    for number in range(first, last + 1):
        await cpu_checkpoint()
        if len(found) == criteria.count:
            break
        if calls := await _read_calls(chain, number):
            matches = await run_metered_thread(partial(_select_calls, calls, criteria))
            page = matches[skip:][: None if criteria.count is None else criteria.count - len(found)]
            result.count(sum(map(len, page)))
            found += page
            skip = max(0, skip - len(matches))
    return encode(found)


async def _read_calls(chain: EthChain, number: int) -> list[Raw]:
    """Return all calls in a block.

    A forked rollup also fetches all calls from its provider, because servers differ in how they filter them.
    """
    upstream = chain.upstream
    if upstream is not None and number < chain.first_local_number:
        calls = await upstream.provider.forward(upstream.pin, list[dict[str, Any]], "trace_block", hex(number))
        return [encode(call) for call in calls]
    traces = await Recorder(chain).trace_block(await require_block(chain, number), _make_tracer(chain, _CALLS))
    if traces:
        return await run_metered_thread(partial(_list_calls, traces))
    return []


@in_execution_slot
async def replay_transaction(chain: EthChain, params: api.ReplayTransactionParams) -> Raw:
    """Return the requested parts of an included transaction's trace."""
    trace = await Recorder(chain).trace_transaction(params.hash, _make_tracer(chain, params.types))
    if trace is None:
        raise make_error(f"transaction {to_hex(params.hash)} not found")
    return await run_metered_thread(lambda: _format_replay(trace, params.types))


@in_execution_slot
async def replay_block(chain: EthChain, params: api.ReplayBlockParams) -> Raw | None:
    """Return the requested parts of the trace of each transaction in a block, or None for an unknown block."""
    if (block := await chain.get_block(params.block)) is None:
        return None
    traces = await Recorder(chain).trace_block(block, _make_tracer(chain, params.types))
    return await run_metered_thread(lambda: encode([_format_replay(trace, params.types) for trace in traces]))


@in_execution_slot
async def trace_call(chain: EthChain, params: api.TraceCallParams) -> Raw:
    """Return the trace of what `eth_call` would run."""
    state = await open_state(chain, params.block, params.overrides)
    transaction = state.read(params.transaction, chain.limits.max_call_gas)
    execution = await Recorder(chain).trace_call(state, transaction, _make_tracer(chain, params.types))
    return _format_call(execution, params.types)


@in_execution_slot
async def trace_calls(chain: EthChain, params: api.TraceCallsParams) -> Raw:
    """Return the traces of calls that build on each other."""
    state = await open_state(chain, params.block)
    recorder = Recorder(chain)
    traces = []
    for index, (call, types) in enumerate(params.calls):
        transaction = state.read(call, chain.limits.max_call_gas, f"$.calls[{index}][0]")
        execution = await recorder.trace_call(state, transaction, _make_tracer(chain, types))
        traces.append(_format_call(execution, types))
    return encode(traces)


@in_execution_slot
async def trace_raw_transaction(chain: EthChain, params: api.TraceRawParams) -> Raw:
    """Return the trace of a signed transaction, which by default runs in the next block, without sending it."""
    if len(params.data) > MAX_ITEM_BYTES:
        raise make_error(f"oversized data: transaction size {len(params.data)}, limit {MAX_ITEM_BYTES}")
    with refuse_invalid():
        transaction = recover_sender(parse_transaction(params.data))
    require(admission.check_gas_cap(transaction.gas, chain.limits.max_call_gas))
    if (count := len(transaction.authorizations)) > MAX_CALL_AUTHORIZATIONS:
        raise make_error(f"too many authorizations to trace (limit: {MAX_CALL_AUTHORIZATIONS}, tx: {count})")
    transaction = recover_authorities(transaction)
    state = await open_state(chain, "pending" if params.block is None else params.block)
    require(admission.check_nonce(transaction.nonce, read_account(state.vm.state, transaction.sender).nonce))
    state.check(transaction, transaction.gas)
    execution = await Recorder(chain).trace_call(state, transaction, _make_tracer(chain, params.types))
    return _format_call(execution, params.types)


def locate_calls(trace: TransactionTrace, calls: bytes | Raw) -> list[Raw]:
    """Return each element of a JSON array of calls with the position of its transaction."""
    position = {
        "blockHash": to_hex(trace.block.hash),
        "blockNumber": trace.block.header.number,
        "transactionHash": trace.hash,
        "transactionPosition": trace.position,
    }
    return [set_members(call, position) for call in _split_calls(trace, calls)]


def _make_tracer(chain: EthChain, types: api.TraceTypes) -> Tracer:
    return Tracer(True, encode_json(sorted(types)), chain.limits.max_trace_bytes)


def _mark_undone(calls: bytes | Raw) -> list[Raw]:
    """Return the elements of a JSON array of calls, with the error of an aborted bundle in the outermost one."""
    parts = split_array(calls)
    return [set_members(call, {"error": UNDONE}) for call in parts[:1]] + parts[1:]


def _split_calls(trace: TransactionTrace, calls: bytes | Raw) -> list[Raw]:
    return _mark_undone(calls) if trace.is_undone else split_array(calls)


def _check_types(types: api.TraceTypes, has_crossed: bool) -> None:
    if has_crossed and "vmTrace" in types:
        raise make_error(NO_VM_TRACE)


def _format_call(execution: Execution, types: api.TraceTypes) -> Raw:
    _check_types(types, bool(execution.called_chains))
    return Raw(execution.trace)


def _list_calls(traces: list[TransactionTrace]) -> list[Raw]:
    return [call for trace in traces if trace.json for call in locate_calls(trace, split_object(trace.json)["trace"])]


def _select_calls(calls: list[Raw], criteria: api.TraceCriteria) -> list[Raw]:
    def is_match(call: _Call) -> bool:
        pairs = (call.sender, criteria.from_address), (call.recipient, criteria.to_address)
        results = [address in wanted for address, wanted in pairs if wanted]
        if results and criteria.mode == "union":
            return any(results)
        return all(results)

    return [call for call in calls if is_match(_decode_call(call))]


def _format_replay(trace: TransactionTrace, types: api.TraceTypes) -> Raw:
    _check_types(types, trace.has_crossed)
    if trace.json is None:
        return encode(_NO_TRACE | {"transactionHash": trace.hash})
    parts = split_object(trace.json)
    return encode({**parts, "trace": _split_calls(trace, parts["trace"]), "transactionHash": trace.hash})
