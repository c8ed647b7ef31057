"""The routes: `POST /` (JSON-RPC), `GET /events`, `/health` and `/metrics`, and two WebSockets.

Every request passes the cross-site guard. Before a JSON-RPC body reaches the dispatcher, this module also enforces the
per-address rate limit and the limits on body size and concurrency.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import suppress

import h11
import trio
from prometheus_client import CONTENT_TYPE_PLAIN_0_0_4, generate_latest
from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.requests import ClientDisconnect, Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route
from wsproto import ConnectionType, WSConnection
from wsproto.events import AcceptConnection
from wsproto.utilities import RemoteProtocolError

from p2p.rate_limit import RateLimiter
from sequencer.api.errors import ErrorCode, RpcError
from sequencer.api.stream import BLOCKS_PATH, MAX_REQUEST_BYTES, SUBMIT_PATH, ErrorMessage
from sequencer.api.websocket import ByteStream, DisconnectedError, WebSocket
from sequencer.codec import encode
from sequencer.errors import DecodeError
from sequencer.rpc.backend import RpcBackend, UnavailableError
from sequencer.rpc.block_feed import BlockFeed
from sequencer.rpc.bulk_submission import BulkSubmission
from sequencer.rpc.connections import EVENTS_PATH
from sequencer.rpc.dispatch import RpcDispatcher, encode_error
from sequencer.rpc.events import EventStream, read_start_height
from sequencer.rpc.guard import HttpError, RequestGuard
from sequencer.rpc.limits import MAX_ADDRESSES, CapacityCounter, RpcLimits, Throttle
from sequencer.rpc.metrics import RpcMetrics
from sequencer.types.primitives import SYSTEM_NAMESPACE, RollupId

RouteHandler = Callable[[Request], Awaitable[Response]]


class RpcApplication:
    """The HTTP routes of one node."""

    def __init__(
        self,
        backend: RpcBackend,
        dispatcher: RpcDispatcher,
        guard: RequestGuard,
        limits: RpcLimits,
        metrics: RpcMetrics,
    ) -> None:
        self._backend = backend
        self._dispatcher = dispatcher
        self._guard = guard
        self._limits = limits
        self._rate_limiter = RateLimiter(limits.rate_per_second, limits.rate_burst, MAX_ADDRESSES)
        self._bodies = CapacityCounter(limits.body_budget_bytes)
        self._requests = CapacityCounter(limits.max_requests)
        self._streams = CapacityCounter(limits.max_streams)
        self._streams_by_address: Counter[str] = Counter()
        self._stream_limiter = RateLimiter(limits.stream_rate_per_second, limits.stream_rate_per_second, MAX_ADDRESSES)
        self._submission = BulkSubmission(backend, limits)
        self._feed = BlockFeed(backend)
        self._metrics = metrics
        metrics.streams.set_function(lambda: self._streams.used)
        self.asgi = Starlette(
            routes=[
                Route("/", self._guarded(self._handle_rpc), methods=["POST"]),
                Route(EVENTS_PATH, self._guarded(self._handle_events), methods=["GET"]),
                Route("/health", self._guarded(self._handle_health), methods=["GET"]),
                Route("/metrics", self._guarded(self._handle_metrics), methods=["GET"]),
            ],
            exception_handlers={HTTPException: self._handle_http_error},
        )

    def _guarded(self, handler: RouteHandler) -> RouteHandler:
        """Wrap a route handler so that the guard runs first and an `HttpError` becomes a response."""

        async def handle(request: Request) -> Response:
            try:
                self._guard.check(request)
                return await handler(request)
            except HttpError as error:
                return self._reject(error)
            except ClientDisconnect:
                return Response(status_code=400)

        return handle

    def _reject(self, error: HttpError) -> Response:
        self._metrics.rejected.labels(error.http_status).inc()
        # The body may still be unread, so the connection cannot be reused.
        headers = {"connection": "close"}
        if error.http_status == 429 and error.data is not None:
            headers["retry-after"] = str(error.data["retry_after_seconds"])
        return Response(encode_error(error), error.http_status, headers, "application/json")

    async def _handle_http_error(self, request: Request, error: Exception) -> Response:
        status = error.status_code if isinstance(error, HTTPException) else 500
        text = "unknown route or method; use POST / for JSON-RPC, or GET /events, /health or /metrics"
        text += ", or open a WebSocket to /submit or /blocks"
        return self._reject(HttpError(status, text))

    async def _handle_rpc(self, request: Request) -> Response:
        address = request.client.host if request.client else ""
        self._charge_http(address, 1)
        body = await self._read_body(request)
        self._charge_http(address, len(body) // 1024)
        if not self._requests.try_acquire():
            raise HttpError(503, "too many concurrent requests", ErrorCode.UNAVAILABLE, {"limit": "max_requests"})
        try:
            response = await self._dispatcher.handle(body, lambda units: self._charge(address, units))
        finally:
            self._requests.release()
        return Response(status_code=204) if response is None else Response(response, media_type="application/json")

    def _charge_http(self, address: str, units: int) -> None:
        """Charge for an HTTP request. Exceeding the rate limit rejects the whole request with status 429."""
        wait = self._rate_limiter.acquire(address, units, trio.current_time())
        if wait > 0:
            data: dict[str, object] = {"limit": "rate", "retry_after_seconds": math.ceil(wait)}
            raise HttpError(429, "too many requests from this address", ErrorCode.LIMIT_EXCEEDED, data)

    def _charge(self, address: str, units: int) -> None:
        """Charge for work within a call. Exceeding the rate limit fails only that call."""
        wait = self._rate_limiter.acquire(address, units, trio.current_time())
        if wait > 0:
            data = {"limit": "rate", "retry_after_seconds": math.ceil(wait)}
            raise RpcError(ErrorCode.LIMIT_EXCEEDED, f"rate limit exceeded; this call needs {units} more units", data)

    async def _read_body(self, request: Request) -> bytes:
        """Read the body, or raise `HttpError` if it exceeds the size, memory or time limit."""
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
        """Grow this request's share of the memory budget from `reserved` to `size` bytes, and return the new share."""
        if not self._bodies.try_acquire(size - reserved):
            raise HttpError(503, "too many large bodies at once", ErrorCode.UNAVAILABLE, {"limit": "body_budget_bytes"})
        return size

    async def _handle_events(self, request: Request) -> Response:
        address = request.client.host if request.client else ""
        self._charge_http(address, 1)
        if request.method == "HEAD":  # A response without a body has no backpressure and cannot detect a disconnect.
            raise HttpError(405, "the event stream does not support HEAD; use GET")
        start = read_start_height(request)
        self._acquire_stream(address)
        throttle = Throttle(self._stream_limiter, address)
        return EventStream(self._backend, throttle, start, lambda: self._release_stream(address))

    def _acquire_stream(self, address: str) -> None:
        if self._streams_by_address[address] >= self._limits.max_streams_per_address:
            message = "too many open streams from this address; close one first"
            raise HttpError(503, message, ErrorCode.UNAVAILABLE, {"limit": "max_streams_per_address"})
        if not self._streams.try_acquire():
            raise HttpError(503, "too many open streams", ErrorCode.UNAVAILABLE, {"limit": "max_streams"})
        self._streams_by_address[address] += 1

    def _release_stream(self, address: str) -> None:
        self._streams.release()
        self._streams_by_address -= Counter([address])  # This also removes an address that reaches zero.

    async def serve_websocket(self, request: Request, stream: ByteStream) -> None:
        """Respond to an upgrade request, and serve the WebSocket until it ends."""
        address = request.client.host if request.client else ""
        try:
            self._guard.check(request)
            self._charge_http(address, 1)
            socket = _read_handshake(request, stream)
            self._acquire_stream(address)
        except HttpError as error:
            await _send_response(stream, self._reject(error))
            return
        try:
            await socket.send_event(AcceptConnection())
            throttle = Throttle(self._stream_limiter, address)
            if request.scope["path"] == SUBMIT_PATH:
                await self._submission.serve(socket, throttle)
            else:
                start = max(read_start_height(request), 1)
                await self._feed.serve(socket, throttle, start, self._read_namespace(request))
        except* DisconnectedError:
            pass
        except* (RpcError, DecodeError, UnavailableError, trio.TooSlowError) as errors:
            failure = _to_rpc_error(errors.exceptions[0])
            self._metrics.errors.labels(int(failure.code)).inc()
            with suppress(DisconnectedError):
                await socket.send(encode(ErrorMessage(encode_error(failure).encode())))
        finally:
            self._release_stream(address)
        await socket.send_close()

    def _read_namespace(self, request: Request) -> RollupId:
        known = [str(SYSTEM_NAMESPACE), *(str(rollup.id) for rollup in self._backend.genesis.rollups)]
        namespace = request.query_params.get("namespace", known[0])
        if namespace not in known:
            raise DecodeError("$.namespace", "must be 0 or the id of a rollup; seq_rollups lists them")
        return int(namespace)

    async def _handle_health(self, request: Request) -> Response:
        """Return 200 if the node has a block and reports no alarm or halt. Otherwise return 503 with the reason."""
        try:
            with trio.fail_after(1):
                status = await self._backend.get_status()
        except (UnavailableError, trio.TooSlowError):
            return JSONResponse({"healthy": False, "reason": "the node is not responding"}, 503)
        reason = status.alarm or status.halt_reason or (None if status.height else "no block yet")
        return JSONResponse(
            {"healthy": reason is None, "reason": reason, "height": status.height}, 200 if reason is None else 503
        )

    async def _handle_metrics(self, request: Request) -> Response:
        return Response(generate_latest(self._metrics.registry), media_type=CONTENT_TYPE_PLAIN_0_0_4)


def _read_handshake(request: Request, stream: ByteStream) -> WebSocket:
    """Return a WebSocket that is ready to be accepted, or raise `HttpError`."""
    if request.scope["path"] not in (SUBMIT_PATH, BLOCKS_PATH):
        raise HttpError(404, f"unknown WebSocket route; use {SUBMIT_PATH} or {BLOCKS_PATH}")
    protocol = WSConnection(ConnectionType.SERVER)
    try:
        protocol.initiate_upgrade_connection(request.headers.raw, request.scope["path"])
    except (RemoteProtocolError, UnicodeError) as error:
        raise HttpError(400, f"invalid WebSocket handshake: {error}") from None
    next(protocol.events())  # This event only repeats the request.
    return WebSocket(stream, protocol, MAX_REQUEST_BYTES)


async def _send_response(stream: ByteStream, response: Response) -> None:
    head = h11.Connection(h11.SERVER).send(h11.Response(status_code=response.status_code, headers=response.raw_headers))
    await stream.send_all(head + response.body)


def _to_rpc_error(error: Exception) -> RpcError:
    if isinstance(error, RpcError):
        return error
    if isinstance(error, DecodeError):
        return RpcError(ErrorCode.INVALID_PARAMS, str(error), {"path": error.path, "detail": error.reason})
    return RpcError(ErrorCode.UNAVAILABLE, str(error) or "timed out; reconnect and resend unanswered requests")


async def _receive(request: Request) -> tuple[bytes, bool]:
    """Return the next chunk of the body and whether it is the last."""
    message = await request.receive()
    if message["type"] != "http.request":
        raise ClientDisconnect
    return bytes(message.get("body", b"")), not message.get("more_body", False)
