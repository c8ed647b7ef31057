"""Accept connections for hypercorn, at most so many, none of them slow for long.

Hypercorn speaks HTTP; this keeps the table of connections and their time. What it leaves open
is closed here: the number of connections; a write to a client that does not read (hypercorn
shields it from cancellation); HTTP/2, and requests sent ahead, after which it watches no idle
time. So its own idle timer is off, and every connection has a deadline here.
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
"""The only route whose answer may last."""

ClientAddress: TypeAlias = tuple[str, int]


class WriteTimeoutStream:
    """A socket stream whose writes end in time; what hypercorn's `TCPServer` asks of a stream."""

    def __init__(self, stream: trio.SocketStream, max_write_seconds: float) -> None:
        self._stream = stream
        self._max_write_seconds = max_write_seconds
        self.socket = stream.socket

    async def receive_some(self, max_bytes: int) -> bytes:
        """Return what came, empty at the end."""
        return bytes(await self._stream.receive_some(max_bytes))

    async def send_all(self, data: bytes) -> None:
        """Send all, or close and raise `BrokenResourceError` when the client does not read in time."""
        with trio.move_on_after(self._max_write_seconds):
            await self._stream.send_all(data)
            return
        self.close()
        raise trio.BrokenResourceError("client does not read")

    async def send_eof(self) -> None:
        """Do nothing: hypercorn closes right after, and two tasks may get here at once."""
        await trio.lowlevel.cancel_shielded_checkpoint()

    def close(self) -> None:
        """Close at once; a pending read ends with `ClosedResourceError`."""
        self._stream.socket.close()

    async def aclose(self) -> None:
        """Close."""
        self.close()
        await trio.lowlevel.cancel_shielded_checkpoint()


class Http1Server(TCPServer):
    """Hypercorn's connection without its switch to HTTP/2, which knows no idle limit."""

    @property  # type: ignore[override] # an H11Protocol takes the same calls as its wrapper
    def protocol(self) -> H11Protocol:
        """What reads the bytes: HTTP/1.1, whatever the client asks for."""
        return self._protocol

    @protocol.setter
    def protocol(self, wrapper: ProtocolWrapper) -> None:
        self._protocol = cast(H11Protocol, wrapper.protocol)


class HttpConnection:
    """One open connection: its socket, and the time at which it ends unless something happens."""

    def __init__(self, stream: WriteTimeoutStream, seconds: float) -> None:
        self.stream = stream
        self.scope = trio.CancelScope()
        self.extend(seconds)

    def extend(self, seconds: float) -> None:
        """Let it live for so long from now."""
        self.scope.deadline = trio.current_time() + seconds


class ConnectionManager:
    """The open connections, those that were idle longest first."""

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
        """Accept and serve until cancelled; then every connection is closed."""
        await trio.serve_listeners(self._handle, listeners)

    async def _handle(self, raw: trio.SocketStream) -> None:
        stream = WriteTimeoutStream(raw, self._limits.max_write_seconds)
        client = _get_client(raw)
        if client is None or not self._make_room():
            stream.close()
            return
        connection = self._idle[client] = HttpConnection(stream, self._limits.max_idle_seconds)
        try:
            with connection.scope:
                await self._speak_http1(stream)
        except Exception:  # noqa: BLE001 # edge of one connection: counted and closed; the others go on
            self._metrics.connections_broken.inc()
            _LOG.debug("connection ended by an error in the HTTP library", exc_info=True)
        finally:
            self._idle.pop(client, None)
            self._busy.pop(client, None)
            stream.close()

    async def _speak_http1(self, stream: WriteTimeoutStream) -> None:
        try:
            await Http1Server(self._app, self._config, self._context, {}, stream)  # type: ignore[arg-type] # duck-typed
        except* (H2CProtocolRequiredError, H2ProtocolAssumedError):
            self._metrics.connections_dropped.inc()

    def _make_room(self) -> bool:
        """End the connection that was idle longest if the table is full; tell whether there is room."""
        if len(self) < self._limits.max_connections:
            return True
        self._metrics.connections_dropped.inc()
        if not self._idle:
            return False
        _, oldest = self._idle.popitem(last=False)
        oldest.scope.cancel()
        return True

    async def _track(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Run the application; its connection is not idle meanwhile."""
        client = scope["client"]
        connection = self._idle.pop(client, None)
        if connection is None:  # dropped in this very moment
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
        """Return the most that a request may take: its body, its answer, writing it; a stream has no end."""
        if scope.get("path") == EVENTS_PATH:
            return math.inf
        return 2 * self._limits.max_request_seconds + 2 * self._limits.max_write_seconds


def make_config(limits: RpcLimits) -> Config:
    """Return hypercorn's settings: quiet, no server header, no timer of its own."""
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
    """Return who is at the other end, as hypercorn names it in the scope; None if they left already."""
    try:
        address = stream.socket.getpeername()
    except OSError:
        return None
    return (str(address[0]), int(address[1]))
