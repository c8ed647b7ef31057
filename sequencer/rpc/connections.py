"""Connection management for the HTTP server, which protects the node from slow or numerous clients.

Hypercorn parses HTTP, but it does not limit the number of connections, it shields blocked writes from cancellation, and
its idle timer stops after a pipelined request or an HTTP/2 upgrade. `serve_rpc` therefore accepts connections through
`ConnectionManager`, which caps their number, allows only HTTP/1 and gives each connection its own deadline.
"""

from __future__ import annotations

import logging
import math
from collections import OrderedDict
from typing import TypeAlias, cast

import trio
from hypercorn.app_wrappers import ASGIWrapper
from hypercorn.config import Config
from hypercorn.protocol import ProtocolWrapper
from hypercorn.protocol.h11 import H2CProtocolRequiredError, H2ProtocolAssumedError, H11Protocol
from hypercorn.trio.tcp_server import TCPServer
from hypercorn.trio.worker_context import WorkerContext
from hypercorn.typing import ASGIFramework
from starlette.types import ASGIApp, Receive, Scope, Send

from sequencer.rpc.limits import RpcLimits
from sequencer.rpc.metrics import RpcMetrics

_LOG = logging.getLogger(__name__)

EVENTS_PATH = "/events"
"""The only route whose response has no deadline."""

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


class Http1Server(TCPServer):
    """Hypercorn's connection handler, without the protocol wrapper that would upgrade to HTTP/2."""

    @property  # type: ignore[override] # an H11Protocol takes the same calls as its wrapper
    def protocol(self) -> H11Protocol:
        return self._protocol

    @protocol.setter
    def protocol(self, wrapper: ProtocolWrapper) -> None:
        self._protocol = cast(H11Protocol, wrapper.protocol)


class HttpConnection:
    """An open connection and the cancel scope that enforces its deadline."""

    def __init__(self, stream: WriteTimeoutStream, seconds: float) -> None:
        self.stream = stream
        self.scope = trio.CancelScope()
        self.extend(seconds)

    def extend(self, seconds: float) -> None:
        """Move the deadline to `seconds` from now."""
        self.scope.deadline = trio.current_time() + seconds


class ConnectionManager:
    """Serves an ASGI application on a bounded number of connections. When full, it evicts the longest idle one."""

    def __init__(self, app: ASGIApp, limits: RpcLimits, metrics: RpcMetrics) -> None:
        self._app = ASGIWrapper(cast(ASGIFramework, self._track))
        self._inner = app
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
                await self._serve_http1(stream)
        except Exception:  # noqa: BLE001 # One connection must not stop the server.
            self._metrics.connections_broken.inc()
            _LOG.debug("connection ended by an error in the HTTP library", exc_info=True)
        finally:
            self._idle.pop(client, None)
            self._busy.pop(client, None)
            stream.close()

    async def _serve_http1(self, stream: WriteTimeoutStream) -> None:
        try:
            await Http1Server(self._app, self._config, self._context, {}, stream)  # type: ignore[arg-type] # duck-typed
        except* (H2CProtocolRequiredError, H2ProtocolAssumedError):
            self._metrics.connections_dropped.inc()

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
        try:
            await self._inner(scope, receive, send)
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
