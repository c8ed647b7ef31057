"""Route HTTP requests: POST / (JSON-RPC), GET /events, /health and /metrics; bound each."""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable

import trio
from prometheus_client import CONTENT_TYPE_PLAIN_0_0_4, generate_latest
from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.requests import ClientDisconnect, Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

from p2p.rate_limit import RateLimiter
from sequencer.api.errors import ErrorCode, RpcError
from sequencer.api.results import StatusResponse
from sequencer.rpc.backend import RpcBackend, UnavailableError
from sequencer.rpc.connections import EVENTS_PATH
from sequencer.rpc.dispatch import RpcDispatcher, encode_error
from sequencer.rpc.events import EventStream, read_start_height
from sequencer.rpc.guard import HttpError, RequestGuard
from sequencer.rpc.limits import MAX_ADDRESSES, CapacityCounter, RpcLimits
from sequencer.rpc.metrics import RpcMetrics

RouteHandler = Callable[[Request], Awaitable[Response]]

STALE_BLOCKS = 1
"""`/health` says 503 below this height."""


class RpcApplication:
    """The HTTP routes of one node."""

    def __init__(
        self,
        queries: RpcBackend,
        dispatcher: RpcDispatcher,
        guard: RequestGuard,
        limits: RpcLimits,
        metrics: RpcMetrics,
    ) -> None:
        self._queries = queries
        self._dispatcher = dispatcher
        self._guard = guard
        self._limits = limits
        self._rates = RateLimiter(limits.rate_per_second, limits.rate_burst, MAX_ADDRESSES)
        self._bodies = CapacityCounter(limits.body_budget_bytes)
        self._requests = CapacityCounter(limits.max_requests)
        self._streams = CapacityCounter(limits.max_streams)
        self._metrics = metrics
        metrics.streams.set_function(lambda: self._streams.used)
        self.asgi = Starlette(
            routes=[
                Route("/", self._guarded(self._answer_rpc), methods=["POST"]),
                Route(EVENTS_PATH, self._guarded(self._answer_events), methods=["GET"]),
                Route("/health", self._guarded(self._answer_health), methods=["GET"]),
                Route("/metrics", self._guarded(self._answer_metrics), methods=["GET"]),
            ],
            exception_handlers={HTTPException: self._answer_http_error},
        )

    def _guarded(self, endpoint: RouteHandler) -> RouteHandler:
        """Return the endpoint behind the guard, with its refusals as answers."""

        async def answer(request: Request) -> Response:
            try:
                self._guard.check(request)
                return await endpoint(request)
            except HttpError as error:
                return self._refuse(error)
            except ClientDisconnect:
                return Response(status_code=400)

        return answer

    def _refuse(self, error: HttpError) -> Response:
        self._metrics.rejected.labels(error.http_status).inc()
        # The body may not have been read: the connection cannot serve another request.
        headers = {"connection": "close"}
        if error.http_status == 429 and error.data is not None:
            headers["retry-after"] = str(error.data["retry_after_seconds"])
        return Response(encode_error(error), error.http_status, headers, "application/json")

    async def _answer_http_error(self, request: Request, error: Exception) -> Response:
        status = error.status_code if isinstance(error, HTTPException) else 500
        text = "POST / takes JSON-RPC; GET /events, /health and /metrics exist"
        return self._refuse(HttpError(status, text))

    async def _answer_rpc(self, request: Request) -> Response:
        address = request.client.host if request.client else ""
        self._charge_http(address, 1)
        body = await self._read_body(request)
        self._charge_http(address, len(body) // 1024)
        if not self._requests.try_acquire():
            raise HttpError(
                503, "too many requests are being answered", ErrorCode.UNAVAILABLE, {"limit": "max_requests"}
            )
        try:
            answer = await self._dispatcher.handle(body, lambda units: self._charge(address, units))
        finally:
            self._requests.release()
        return Response(status_code=204) if answer is None else Response(answer, media_type="application/json")

    def _charge_http(self, address: str, units: int) -> None:
        """Refuse a request of an address that has no unit left, before its body is read or parsed."""
        wait = self._rates.acquire(address, units, trio.current_time())
        if wait > 0:
            data: dict[str, object] = {"limit": "rate", "retry_after_seconds": math.ceil(wait)}
            raise HttpError(429, "too many requests from this address", ErrorCode.LIMIT_EXCEEDED, data)

    def _charge(self, address: str, units: int) -> None:
        wait = self._rates.acquire(address, units, trio.current_time())
        if wait > 0:
            data = {"limit": "rate", "retry_after_seconds": math.ceil(wait)}
            raise RpcError(ErrorCode.LIMIT_EXCEEDED, f"rate limit: {units} units are not granted now", data)

    async def _read_body(self, request: Request) -> bytes:
        """Return the body within its bounds of size, memory and time; raises `RefusedError`."""
        chunks: list[bytes] = []
        size = reserved = 0
        try:
            with trio.fail_after(self._limits.max_request_seconds):
                is_last = False
                while not is_last:
                    chunk, is_last = await _receive(request)
                    size += len(chunk)
                    if size > self._limits.max_body_bytes:
                        raise HttpError(413, f"the body has more than {self._limits.max_body_bytes} bytes")
                    if size > max(self._limits.large_body_bytes, reserved):
                        reserved = self._reserve(size, reserved)
                    chunks.append(chunk)
        except trio.TooSlowError:
            raise HttpError(408, f"the body took more than {self._limits.max_request_seconds:g} s") from None
        finally:
            self._bodies.release(reserved)
        return b"".join(chunks)

    def _reserve(self, size: int, reserved: int) -> int:
        """Take the share for a body that has grown to `size`; returns what is reserved now."""
        if not self._bodies.try_acquire(size - reserved):
            raise HttpError(503, "too many large bodies at once", ErrorCode.UNAVAILABLE, {"limit": "body_budget_bytes"})
        return size

    async def _answer_events(self, request: Request) -> Response:
        self._charge_http(request.client.host if request.client else "", 1)
        if request.method == "HEAD":  # without a body nothing would slow the stream down, or show that its client left
            raise HttpError(405, "the event stream has no end to be told of")
        start = read_start_height(request)
        if not self._streams.try_acquire():
            raise HttpError(503, "too many event streams", ErrorCode.UNAVAILABLE, {"limit": "max_streams"})
        return EventStream(self._queries, start, self._streams.release)

    async def _answer_health(self, request: Request) -> Response:
        """Answer 200 while the node follows the chain, 503 with the reason otherwise."""
        try:
            with trio.fail_after(1):
                status = await self._queries.get_status()
        except (UnavailableError, trio.TooSlowError):
            return JSONResponse({"healthy": False, "reason": "the node does not answer"}, 503)
        reason = _find_illness(status)
        return JSONResponse(
            {"healthy": reason is None, "reason": reason, "height": status.height}, 200 if reason is None else 503
        )

    async def _answer_metrics(self, request: Request) -> Response:
        return Response(generate_latest(self._metrics.registry), media_type=CONTENT_TYPE_PLAIN_0_0_4)


async def _receive(request: Request) -> tuple[bytes, bool]:
    """Return the next piece of the body, and whether it is the last."""
    message = await request.receive()
    if message["type"] != "http.request":
        raise ClientDisconnect
    return bytes(message.get("body", b"")), not message.get("more_body", False)


def _find_illness(status: StatusResponse) -> str | None:
    return status.alarm or status.halt_reason or (None if status.height >= STALE_BLOCKS else "no block yet")
