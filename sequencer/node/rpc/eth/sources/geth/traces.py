"""Run geth's built-in tracers for a user, within limits of time and size.

geth would also run any script that is given as a tracer, so only known names pass.
"""

from collections.abc import Awaitable, Callable
from typing import Any

from sequencer.api.errors import ErrorCode, RpcError
from sequencer.api.ethereum_traces import TraceOptions
from sequencer.node.http.limits import RpcLimits
from sequencer.node.rpc.eth.objects import Json
from sequencer.node.rpc.eth.tracing.debug_traces import TRACERS
from sequencer.protocol.errors import DecodeError

TIMEOUT = "5s"
"""The time that geth may take to trace one transaction."""
_CALL_TRACERS = "callTracer", "flatCallTracer"
_TOO_LARGE = "the trace is too large (rpc.limits.max_trace_bytes); trace one transaction, or use another tracer"
_SIZE_TRACER = """{
    size: 0,
    add: function (data) { if ((this.size += 128 + 2 * data.length) > %d) throw "%s"; },
    enter: function (frame) { this.add(frame.getInput()); },
    exit: function (frame) { this.add(frame.getOutput()); },
    fault: function () {},
    result: function () { return this.size; }
}"""
"""Estimates the length of a call trace without keeping it, and stops at a limit."""


async def trace(send: Callable[[Json], Awaitable[Any]], options: TraceOptions | None, limits: RpcLimits) -> Any:
    """Return the result of `send`, which calls one of geth's `debug_trace` methods with the options that it is given.

    Raises:
        DecodeError: The options do not name one of the `TRACERS`.
        RpcError: The trace would exceed `limits.max_trace_bytes`.
    """
    if options is None or options.tracer not in TRACERS:
        raise DecodeError("$.options.tracer", f"must be one of {', '.join(TRACERS)} on a geth rollup")
    if options.tracer in _CALL_TRACERS and not await _is_within(send, limits.max_trace_bytes):
        raise RpcError(ErrorCode.LIMIT_EXCEEDED, _TOO_LARGE, {"limit": "max_trace_bytes"})
    return await send({"tracer": options.tracer, "tracerConfig": options.tracer_config or {}, "timeout": TIMEOUT})


async def _is_within(send: Callable[[Json], Awaitable[Any]], max_bytes: int) -> bool:
    """Return whether a call trace is small enough. It has each call's input, so 100 gas can add a megabyte."""
    try:
        measured = await send({"tracer": _SIZE_TRACER % (max_bytes, _TOO_LARGE), "timeout": TIMEOUT})
    except RpcError as error:
        if _TOO_LARGE in str(error):
            return False
        raise
    sizes = [entry.get("result") for entry in measured] if isinstance(measured, list) else [measured or 0]
    return None not in sizes and sum(sizes) <= max_bytes
