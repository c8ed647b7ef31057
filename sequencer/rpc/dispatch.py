"""JSON-RPC 2.0 dispatch for single calls, batches and notifications.

The HTTP application passes each request body to `RpcDispatcher.handle`. The dispatcher decodes the parameters, runs
the method's handler under a deadline, and maps exceptions to JSON-RPC error codes.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from typing import Any, Generic, Literal

import msgspec
import trio

from sequencer.api.encoding import StrictStruct, encode_json, from_json, parse_json
from sequencer.api.erc7796 import ConditionLimitError
from sequencer.api.errors import ErrorCode, RpcError
from sequencer.api.methods import Method, ParamsT, ResultT
from sequencer.errors import DecodeError, InvariantViolation, LocalError
from sequencer.rpc.backend import HeightNotRetainedError, NotExecutedError, RpcBackend, UnavailableError
from sequencer.rpc.limits import RpcLimits
from sequencer.rpc.metrics import RpcMetrics

_LOG = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class CallContext:
    """The first argument of every handler."""

    backend: RpcBackend
    limits: RpcLimits
    charge: Callable[[int], None]
    """Deducts units from the client's rate limit, or raises `RpcError` with `LIMIT_EXCEEDED`."""


@dataclass(frozen=True)
class Handler(Generic[ParamsT, ResultT]):
    """A method and the function that implements it."""

    method: Method[ParamsT, ResultT]
    run: Callable[[CallContext, ParamsT], Awaitable[ResultT]]


class _Request(StrictStruct, frozen=True):
    jsonrpc: Literal["2.0"]
    method: str
    params: Any = msgspec.field(default_factory=dict)
    id: Any = None


class RpcDispatcher:
    """Runs handlers by method name, and records their latency and errors."""

    def __init__(
        self, backend: RpcBackend, handlers: Mapping[str, Handler[Any, Any]], limits: RpcLimits, metrics: RpcMetrics
    ) -> None:
        self._backend = backend
        self._handlers = handlers
        self._limits = limits
        self._metrics = metrics
        self._is_violated = trio.Event()
        self._violation = InvariantViolation("none")

    async def watch_invariants(self) -> None:
        """Wait for a handler to raise `InvariantViolation`, then raise it in this task so that the node stops."""
        await self._is_violated.wait()
        raise self._violation

    async def handle(self, body: bytes, charge: Callable[[int], None]) -> str | None:
        """Return the response body, or None if there were only notifications. A batch shares one deadline."""
        try:
            request = parse_json(body)
        except DecodeError as error:
            return self._reject(RpcError(ErrorCode.PARSE_ERROR, str(error)))
        call = CallContext(self._backend, self._limits, charge)
        deadline = trio.current_time() + self._limits.max_request_seconds
        if isinstance(request, list):
            return await self._handle_batch(request, call, deadline)
        return await self._handle_one(request, call, deadline)

    async def _handle_batch(self, requests: list[object], call: CallContext, deadline: float) -> str | None:
        if not 1 <= len(requests) <= self._limits.max_batch_calls:
            message = f"a batch must have 1..{self._limits.max_batch_calls} calls, not {len(requests)}"
            return self._reject(RpcError(ErrorCode.INVALID_REQUEST, message))
        responses: list[str] = []
        size = 0
        for request in requests:
            response = await self._handle_one(request, call, deadline, size)
            if response is not None:
                responses.append(response)
                size += len(response)
        return f"[{','.join(responses)}]" if responses else None

    async def _handle_one(self, request: object, call: CallContext, deadline: float, used_bytes: int = 0) -> str | None:
        request_id: object = None
        is_notification = False
        try:
            request_id, is_notification = _read_id(request)
            if used_bytes > self._limits.max_response_bytes:
                message = "the batch response is too large; send this call separately"
                raise RpcError(ErrorCode.LIMIT_EXCEEDED, message, {"limit": "max_response_bytes"})
            call.charge(1)
            result = await self._run(_read_request(request), call, deadline)
        except RpcError as error:
            return None if is_notification else self._reject(error, request_id)
        return None if is_notification else encode_json({"jsonrpc": "2.0", "id": request_id, "result": result})

    async def _run(self, request: _Request, call: CallContext, deadline: float) -> object:
        handler = self._handlers.get(request.method)
        if handler is None:
            raise RpcError(ErrorCode.METHOD_NOT_FOUND, f"unknown method {request.method[:64]!r}")
        try:
            with self._metrics.call_seconds.labels(request.method).time(), trio.fail_at(deadline):
                return await handler.run(call, handler.method.read_params(request.params))
        except ConditionLimitError as error:
            raise RpcError(ErrorCode.LIMIT_EXCEEDED, str(error), {"limit": "conditions", "path": error.path}) from None
        except DecodeError as error:
            raise RpcError(ErrorCode.INVALID_PARAMS, str(error), {"path": error.path, "detail": error.reason}) from None
        except NotExecutedError as error:
            data = {"reason": "not_executed", "rollup": error.rollup, "executors": error.executors}
            raise RpcError(ErrorCode.NOT_EXECUTED, str(error), data) from None
        except HeightNotRetainedError as error:
            raise RpcError(ErrorCode.NOT_FOUND, str(error), {"reason": "pruned"}) from None
        except UnavailableError as error:
            raise RpcError(ErrorCode.UNAVAILABLE, str(error)) from None
        except trio.TooSlowError:
            message = f"timed out after {self._limits.max_request_seconds:g} s; a submission may still be accepted"
            raise RpcError(ErrorCode.UNAVAILABLE, message) from None
        except RpcError:
            raise
        except InvariantViolation as error:
            self._violation = error
            self._is_violated.set()
            raise RpcError(ErrorCode.INTERNAL_ERROR, "the node is stopping after an invariant violation") from error
        except LocalError as error:
            raise RpcError(ErrorCode.INVALID_PARAMS, str(error)) from None
        except Exception as error:
            _LOG.exception("%s failed", request.method)  # A bug in one handler must not stop the server.
            raise RpcError(ErrorCode.INTERNAL_ERROR, f"internal error ({type(error).__name__})") from error

    def _reject(self, error: RpcError, request_id: object = None) -> str:
        self._metrics.errors.labels(int(error.code)).inc()
        return encode_error(error, request_id)


def encode_error(error: RpcError, request_id: object = None) -> str:
    """Return the text of a JSON-RPC error response."""
    fields: dict[str, object] = {"code": error.code, "message": str(error)}
    if error.data is not None:
        fields["data"] = dict(error.data)
    return encode_json({"jsonrpc": "2.0", "id": request_id, "error": fields})


def _read_id(request: object) -> tuple[object, bool]:
    """Return the id and whether the request is a notification. The id is read first so that errors can carry it."""
    if not isinstance(request, dict):
        raise RpcError(ErrorCode.INVALID_REQUEST, "a request must be an object")
    if "id" not in request:
        return None, request.get("jsonrpc") == "2.0" and "method" in request
    request_id = request["id"]
    is_text = type(request_id) is str and len(request_id) <= 128
    is_number = type(request_id) is int and abs(request_id) < 2**64
    if not (is_text or is_number or request_id is None):
        message = "request.id: must be a string of at most 128 characters, an integer below 2^64, or null"
        raise RpcError(ErrorCode.INVALID_REQUEST, message)
    return request_id, False


def _read_request(request: object) -> _Request:
    try:
        return from_json(request, _Request, "request")
    except DecodeError as error:
        raise RpcError(ErrorCode.INVALID_REQUEST, str(error), {"path": error.path}) from None
