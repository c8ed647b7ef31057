"""Connection management for the HTTP server, which protects the node from slow or numerous clients.

Hypercorn parses HTTP, but it does not limit the number of connections, it shields blocked writes from cancellation, and
its idle timer stops after a pipelined request or an HTTP/2 upgrade. `serve_rpc` therefore accepts connections through
`ConnectionManager`, which caps their number, allows only HTTP/1 and gives each connection its own deadline.
WebSockets bypass hypercorn after the request headers, which avoids its per-message queues and its compression.
"""

from __future__ import annotations

import logging
import math
from collections import OrderedDict
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TypeAlias, cast

import h11
import trio
from hypercorn.app_wrappers import ASGIWrapper
from hypercorn.config import Config
from hypercorn.protocol import ProtocolWrapper
from hypercorn.protocol.h11 import H2CProtocolRequiredError, H2ProtocolAssumedError, H11Protocol
from hypercorn.trio.tcp_server import TCPServer
from hypercorn.trio.worker_context import WorkerContext
from hypercorn.typing import ASGIFramework
from starlette.requests import Request
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from sequencer.rpc.limits import RpcLimits
from sequencer.rpc.metrics import RpcMetrics

_LOG = logging.getLogger(__name__)

EVENTS_PATH = "/events"
"""The only route whose response has no deadline."""
MAX_DISCARDED_BYTES = 64 << 20
"""How much of an unwanted request body is read so that the client can receive the response."""

ClientAddress: TypeAlias = tuple[str, int]


class WriteTimeoutStream:
    """A socket stream with a timeout on each write. It implements the methods that hypercorn's `TCPServer` uses."""

    def __init__(self, stream: trio.SocketStream, max_write_seconds: float) -> None:
        self._stream = stream
        self._max_write_seconds = max_write_seconds
        self.socket = stream.socket

    async def receive_some(self, max_bytes: int) -> bytes:
        return bytes(await self._stream.receive_some(max_bytes))

    async def send_all(self, data: bytes) -> None:
        """Send the data. On timeout, close the socket and raise `BrokenResourceError`."""
        with trio.move_on_after(self._max_write_seconds):
            await self._stream.send_all(data)
            return
        self.close()
        raise trio.BrokenResourceError("write timed out")

    async def send_eof(self) -> None:
        """Do nothing. Hypercorn closes the stream next, and two tasks may call this concurrently."""
        await trio.lowlevel.cancel_shielded_checkpoint()

    def close(self) -> None:
        """Close the socket immediately. A pending read raises `ClosedResourceError`."""
        self._stream.socket.close()

    async def aclose(self) -> None:
        self.close()
        await trio.lowlevel.cancel_shielded_checkpoint()


WebSocketHandler: TypeAlias = Callable[[Request, WriteTimeoutStream], Awaitable[None]]


class _UpgradingProtocol(H11Protocol):
    """Hands the connection to `on_websocket` on an upgrade request. Hypercorn does not read in the meantime."""

    on_websocket: Callable[[h11.Request], Awaitable[None]]

    async def _create_stream(self, request: h11.Request) -> None:
        upgrade = dict(request.headers).get(b"upgrade", b"")
        if request.method.upper() == b"GET" and b"websocket" in upgrade.lower():
            await self.on_websocket(request)
        else:
            await super()._create_stream(request)


class Http1Server(TCPServer):
    """Hypercorn's connection handler, without the protocol wrapper that would upgrade to HTTP/2."""

    on_websocket: Callable[[h11.Request], Awaitable[None]]

    @property  # type: ignore[override] # an H11Protocol takes the same calls as its wrapper
    def protocol(self) -> H11Protocol:
        return self._protocol

    @protocol.setter
    def protocol(self, wrapper: ProtocolWrapper) -> None:
        self._protocol = _UpgradingProtocol(
            self.app,
            self.config,
            self.context,
            wrapper.task_group,
            wrapper.state,
            wrapper.ssl,
            wrapper.client,
            wrapper.server,
            wrapper.send,
        )
        self._protocol.on_websocket = self.on_websocket


class HttpConnection:
    """An open connection and the cancel scope that enforces its deadline."""

    def __init__(self, stream: WriteTimeoutStream, seconds: float) -> None:
        self.stream = stream
        self.scope = trio.CancelScope()
        self.extend(seconds)

    def extend(self, seconds: float) -> None:
        """Move the deadline to `seconds` from now."""
        self.scope.deadline = trio.current_time() + seconds


class _LingeringExchange:
    """Wraps a request's ASGI callables to discard any unread body before the response ends.

    Hypercorn deadlocks if a response ends while its queue of body chunks is full. Many clients also read the response
    only after they have written the whole body.
    """

    def __init__(self, receive: Receive, send: Send, connection: HttpConnection, linger_seconds: float) -> None:
        self._receive = receive
        self._send = send
        self._connection = connection
        self._linger_seconds = linger_seconds
        self._has_more_body = True

    async def receive(self) -> Message:
        message = await self._receive()
        self._has_more_body = message.get("more_body", False)
        return message

    async def send(self, message: Message) -> None:
        if self._has_more_body and message["type"] == "http.response.body" and not message.get("more_body"):
            await self._send({**message, "more_body": True})
            self._connection.extend(self._linger_seconds)
            discarded = 0
            while self._has_more_body:
                discarded += len((await self.receive()).get("body", b""))
                if discarded > MAX_DISCARDED_BYTES:
                    self._connection.scope.cancel()
            message = {**message, "body": b""}
        await self._send(message)


class ConnectionManager:
    """Serves an ASGI application on a bounded number of connections. When full, it evicts the longest idle one."""

    def __init__(self, app: ASGIApp, on_websocket: WebSocketHandler, limits: RpcLimits, metrics: RpcMetrics) -> None:
        self._app = ASGIWrapper(cast(ASGIFramework, self._track))
        self._inner = app
        self._on_websocket = on_websocket
        self._limits = limits
        self._config = make_config(limits)
        self._context = WorkerContext(None)
        self._idle: OrderedDict[ClientAddress, HttpConnection] = OrderedDict()
        self._busy: dict[ClientAddress, HttpConnection] = {}
        self._metrics = metrics
        metrics.connections.set_function(self.__len__)

    def __len__(self) -> int:
        return len(self._idle) + len(self._busy)

    async def serve(self, listeners: list[trio.SocketListener]) -> None:
        """Accept and serve connections until cancelled."""
        await trio.serve_listeners(self._handle, listeners)

    async def _handle(self, raw: trio.SocketStream) -> None:
        stream = WriteTimeoutStream(raw, self._limits.max_write_seconds)
        client = _get_client(raw)
        if client is None or not self._ensure_capacity():
            stream.close()
            return
        connection = self._idle[client] = HttpConnection(stream, self._limits.max_idle_seconds)
        try:
            with connection.scope:
                await self._serve_http1(stream, client)
        except Exception:  # noqa: BLE001 # One connection must not stop the server.
            self._metrics.connections_broken.inc()
            _LOG.debug("connection ended by an error in the HTTP library", exc_info=True)
        finally:
            self._idle.pop(client, None)
            self._busy.pop(client, None)
            stream.close()

    async def _serve_http1(self, stream: WriteTimeoutStream, client: ClientAddress) -> None:
        server = Http1Server(self._app, self._config, self._context, {}, stream)  # type: ignore[arg-type] # duck-typed
        server.on_websocket = partial(self._upgrade, client)
        try:
            await server
        except* (H2CProtocolRequiredError, H2ProtocolAssumedError):
            self._metrics.connections_dropped.inc()

    async def _upgrade(self, client: ClientAddress, request: h11.Request) -> None:
        """Serve a WebSocket and then end the connection."""
        connection = self._idle.pop(client, None) or self._busy.get(client)
        if connection is None:  # The connection has just been evicted.
            return
        self._busy[client] = connection
        connection.extend(math.inf)
        path, _, query = request.target.partition(b"?")
        scope = {
            "type": "http",
            "method": "GET",
            "http_version": request.http_version.decode(),
            "path": path.decode("latin-1"),
            "query_string": query,
            "headers": list(request.headers),
            "client": client,
        }
        await self._on_websocket(Request(scope), connection.stream)
        connection.scope.cancel()

    def _ensure_capacity(self) -> bool:
        """Evict the longest idle connection if necessary, and return whether a new connection fits."""
        if len(self) < self._limits.max_connections:
            return True
        self._metrics.connections_dropped.inc()
        if not self._idle:
            return False
        _, oldest = self._idle.popitem(last=False)
        oldest.scope.cancel()
        return True

    async def _track(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Run the application for one request, and mark the connection as busy in the meantime."""
        client = scope["client"]
        connection = self._idle.pop(client, None)
        if connection is None:  # The connection has just been evicted.
            return
        self._busy[client] = connection
        connection.extend(self._get_busy_seconds(scope))
        exchange = _LingeringExchange(receive, send, connection, self._limits.max_request_seconds)
        try:
            await self._inner(scope, exchange.receive, exchange.send)
        finally:
            connection.extend(self._limits.max_idle_seconds)
            if self._busy.pop(client, None) is not None:
                self._idle[client] = connection

    def _get_busy_seconds(self, scope: Scope) -> float:
        """Return the time allowed to read the body, handle it, and write the response headers and body."""
        if scope.get("path") == EVENTS_PATH:
            return math.inf
        return 2 * self._limits.max_request_seconds + 2 * self._limits.max_write_seconds


def make_config(limits: RpcLimits) -> Config:
    """Return hypercorn's configuration, with its logging, server header and idle timer disabled."""
    config = Config()
    config.accesslog = None
    config.errorlog = None
    config.include_server_header = False
    config.keep_alive_timeout = math.inf
    config.keep_alive_max_requests = 1_000_000
    config.h11_max_incomplete_size = limits.max_header_bytes
    config.max_app_queue_size = 2
    config.wsgi_max_body_size = limits.max_body_bytes
    return config


def _get_client(stream: trio.SocketStream) -> ClientAddress | None:
    """Return the remote address as it appears in the ASGI scope, or None if the client has disconnected."""
    try:
        address = stream.socket.getpeername()
    except OSError:
        return None
    return (str(address[0]), int(address[1]))
