"""geth's `debug_trace` methods."""

from msgspec import Raw

from sequencer.api import ethereum_traces as api
from sequencer.api.encoding import encode_json, to_hex
from sequencer.node.http.cpu_budget import run_metered_thread
from sequencer.node.rpc.eth.calls import open_state
from sequencer.node.rpc.eth.chain import EthChain, in_execution_slot, make_error
from sequencer.node.rpc.eth.tracing.chain_view import ALL_CHAINS
from sequencer.node.rpc.eth.tracing.parity_traces import locate_calls
from sequencer.node.rpc.eth.tracing.recorder import (
    NOT_RUN,
    UNDONE,
    Recorder,
    TransactionTrace,
    encode,
    require_block,
    set_members,
    split_object,
)
from sequencer.protocol.errors import DecodeError
from sequencer.vm.extensions.ethereum.execution import Tracer

TRACERS = ("callTracer", "prestateTracer", "flatCallTracer", "4byteTracer", "noopTracer")
"""The tracers that clients may name. The engine has further tracers, but cannot bound the size of what they record."""


@in_execution_slot
async def trace_transaction(chain: EthChain, params: api.DebugTransactionParams) -> Raw:
    """Return the trace of an included transaction."""
    options = params.options or api.TraceOptions()
    trace = await Recorder(chain).trace_transaction(params.hash, _make_tracer(chain, options))
    if trace is None:
        raise make_error(f"transaction {to_hex(params.hash)} not found")
    if trace.json is None:
        raise make_error(NOT_RUN)
    return await run_metered_thread(lambda: _format(trace, options))


@in_execution_slot
async def trace_block(chain: EthChain, params: api.DebugBlockParams) -> Raw:
    """Return the hash of each transaction in a block, with its trace or the reason why it has none."""
    options = params.options or api.TraceOptions()

    def describe(trace: TransactionTrace) -> object:
        outcome = {"error": NOT_RUN} if trace.json is None else {"result": _format(trace, options)}
        return {"txHash": trace.hash, **outcome}

    tracer = _make_tracer(chain, options)
    traces = await Recorder(chain).trace_block(await require_block(chain, params.block), tracer)
    return await run_metered_thread(lambda: encode(list(map(describe, traces))))


@in_execution_slot
async def trace_call(chain: EthChain, params: api.DebugCallParams) -> Raw:
    """Return the trace of what `eth_call` would run."""
    options = params.options or api.CallTraceOptions()
    if options.tx_index is not None:
        raise DecodeError("$.options.txIndex", "is not supported; omit it")
    state = await open_state(chain, params.block, options.state_overrides, options.block_overrides)
    transaction = state.read(params.transaction, chain.limits.max_call_gas)
    execution = await Recorder(chain).trace_call(state, transaction, _make_tracer(chain, options))
    return await run_metered_thread(lambda: _drop_reverted_logs(execution.trace, options))


def _make_tracer(chain: EthChain, options: api.TraceOptions) -> Tracer:
    if options.tracer and options.tracer not in TRACERS:
        raise DecodeError("$.options.tracer", f"must be one of {', '.join(TRACERS)}, or be omitted to list opcodes")
    all_chains = (options.tracer_config or {}).get(ALL_CHAINS, False)
    if all_chains is not False and (all_chains is not True or options.tracer != "callTracer"):
        raise DecodeError(f"$.options.tracerConfig.{ALL_CHAINS}", "must be a boolean, and needs the callTracer")
    common = api.TraceOptions(*(getattr(options, name) for name in api.TraceOptions.__struct_fields__))
    return Tracer(False, encode_json(common), chain.limits.max_trace_bytes)


def _format(trace: TransactionTrace, options: api.TraceOptions) -> Raw:
    """Complete a trace with the transaction's position and whether its bundle aborted, which the EVM cannot know."""
    assert trace.json is not None
    if options.tracer == "flatCallTracer":
        return encode(locate_calls(trace, trace.json))
    if trace.is_undone:
        return _mark_undone(trace.json, options)
    return _drop_reverted_logs(trace.json, options)


def _drop_reverted_logs(json: bytes, options: api.TraceOptions) -> Raw:
    """Remove the logs of an outermost call that has failed. The engine removes only those of inner calls."""
    if options.tracer != "callTracer" or not (options.tracer_config or {}).get("withLog"):
        return Raw(json)
    members = split_object(json)
    if "error" in members:
        members.pop("logs", None)
    return encode(members)


def _mark_undone(json: bytes, options: api.TraceOptions) -> Raw:
    if options.tracer == "callTracer":
        return set_members(json, {"error": UNDONE})
    if options.tracer:
        return Raw(json)
    return set_members(json, {"failed": True})
