"""Wrap py-libp2p's connections, streams and sockets for use by `Host` and `Session`.

The wrappers report every stream failure as `ConnectionLost`. They also retain the TCP socket so that it can be closed
directly, because libp2p's own close waits forever behind a write to a frozen peer.
"""

from __future__ import annotations

import contextlib
import socket
from typing import Final

import trio
from libp2p.custom_types import TProtocol
from libp2p.exceptions import BaseLibp2pError
from libp2p.host.basic_host import BasicHost
from libp2p.io.trio import TrioTCPStream
from libp2p.network.connection.raw_connection import RawConnection
from libp2p.network.connection.swarm_connection import SwarmConn
from libp2p.network.stream.net_stream import NetStream
from libp2p.protocol_muxer.multiselect_communicator import MultiselectCommunicator
from libp2p.stream_muxer.yamux.yamux import Yamux

from p2p.errors import NetworkError
from p2p.protocols import MAX_RECORD_BYTES, READ_BYTES

MAX_PENDING_STREAMS: Final = 2
"""The number of inbound streams that may wait for `accept_stream`."""
MAX_STREAMS: Final = 64
"""Streams per connection. libp2p does not limit the streams that a peer opens."""
MAX_UNREAD_BYTES: Final = 4 << 20
"""Buffered bytes per connection. libp2p does not enforce the yamux receive window."""
NEGOTIATION_SECONDS: Final = 10
CLOSE_SECONDS: Final = 2.0
SOCKET_BUFFER_BYTES: Final = 512 << 10
"""The send buffer size. It must exceed the flow-control window, `CREDIT_BYTES`."""
SOCKET_READ_BYTES: Final = 128 << 10

_STREAM_FAILURES: Final = (
    BaseLibp2pError,
    OSError,
    EOFError,
    ValueError,  # Includes invalid UTF-8 from the peer.
    trio.BrokenResourceError,
    trio.ClosedResourceError,
    trio.EndOfChannel,
)


class ConnectionLost(NetworkError):
    """The connection has ended, or the peer does not support the protocol."""


class Stream:
    """One libp2p stream, used in one direction only."""

    def __init__(self, stream: NetStream) -> None:
        self._stream = stream

    async def read(self) -> bytes:
        """Wait for and return at least one byte."""
        try:
            data = await self._stream.read(READ_BYTES)
        except _STREAM_FAILURES as error:
            raise ConnectionLost(f"read: {error}") from error
        if not data:
            raise ConnectionLost("read: end of stream")
        return data

    async def write(self, data: bytes) -> None:
        """Write all of `data`. Cancelling this corrupts the encrypted stream, so the connection must then be closed."""
        view = memoryview(data)
        try:
            for start in range(0, len(view), MAX_RECORD_BYTES):
                await self._stream.write(bytes(view[start : start + MAX_RECORD_BYTES]))
        except _STREAM_FAILURES as error:
            raise ConnectionLost(f"write: {error}") from error


class Connection:
    """One authenticated connection with a peer."""

    def __init__(self, host: BasicHost, conn: SwarmConn, socket: trio.SocketStream, is_outbound: bool) -> None:
        self.peer_id = str(conn.muxed_conn.peer_id)
        self.is_outbound = is_outbound
        self._host = host
        self._conn = conn
        self._socket = socket
        self._pending_streams_send, self._pending_streams = trio.open_memory_channel[NetStream](MAX_PENDING_STREAMS)

    @property
    def is_closed(self) -> bool:
        return self._conn.event_closed.is_set()

    async def wait_closed(self) -> None:
        await self._conn.event_closed.wait()

    @property
    def is_overloaded(self) -> bool:
        """Whether the peer has exceeded the limit on streams or on unread bytes."""
        muxed = self._conn.muxed_conn
        if not isinstance(muxed, Yamux):
            return True
        unread = sum(len(buffer) for buffer in muxed.stream_buffers.values())
        return len(muxed.streams) > MAX_STREAMS or unread > MAX_UNREAD_BYTES

    def wraps(self, conn: object) -> bool:
        return conn is self._conn

    def enqueue_stream(self, stream: NetStream) -> bool:
        """Queue an inbound stream for `accept_stream`, or return False if the queue is full."""
        try:
            self._pending_streams_send.send_nowait(stream)
        except trio.WouldBlock:
            return False
        return True

    async def accept_stream(self) -> Stream:
        """Wait for the peer to open a stream. Raises `ConnectionLost` if the connection ends first."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._cancel_when_closed, nursery.cancel_scope)
            stream = await self._pending_streams.receive()
            nursery.cancel_scope.cancel()
            return Stream(stream)
        raise ConnectionLost("accept: connection closed")

    async def open_stream(self, protocol: str) -> Stream:
        """Open a stream and negotiate `protocol`. Raises `ConnectionLost` on failure."""
        try:
            stream = await self._conn.new_stream()
            communicator = MultiselectCommunicator(stream)
            client = self._host.multiselect_client
            await client.select_one_of([TProtocol(protocol)], communicator, NEGOTIATION_SECONDS)
        except _STREAM_FAILURES as error:
            raise ConnectionLost(f"open {protocol}: {error}") from error
        stream.set_protocol(TProtocol(protocol))
        return Stream(stream)

    def abort(self) -> None:
        """Close the socket immediately, discarding queued data. This is idempotent."""
        self._socket.socket.close()

    async def close(self) -> None:
        """Abort the connection and release libp2p's state for it."""
        self.abort()
        with trio.CancelScope(shield=True), trio.move_on_after(CLOSE_SECONDS):
            await self._conn.close()

    async def _cancel_when_closed(self, scope: trio.CancelScope) -> None:
        await self.wait_closed()
        scope.cancel()


def tune_socket(stream: trio.SocketStream) -> trio.SocketStream:
    """Let the socket buffer a full flow-control window, and return the same stream.

    py-libp2p's yamux reader waits for its writer. If writes could block, two peers sending bulk data would deadlock.
    """
    # macOS rejects socket options once the peer has disconnected. The next read reports the disconnect.
    with contextlib.suppress(AttributeError, OSError):
        stream.socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, SOCKET_BUFFER_BYTES)
        # trio sets this to 16 KiB, which blocks writers regardless of the buffer size. 0 restores the default.
        stream.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NOTSENT_LOWAT, 0)
    return stream


class _BufferedTcpStream(TrioTCPStream):
    """Buffers socket reads, because libp2p reads only a few bytes at a time."""

    def __init__(self, stream: trio.SocketStream) -> None:
        super().__init__(stream)
        self._data = b""
        self._position = 0

    async def read(self, n: int | None = None) -> bytes:
        if self._position >= len(self._data):
            self._data, self._position = await super().read(SOCKET_READ_BYTES), 0
        end = len(self._data) if n is None else self._position + n
        chunk = self._data[self._position : end]
        self._position += len(chunk)
        return chunk


def wrap_socket(stream: trio.SocketStream, is_initiator: bool) -> RawConnection:
    """Adapt a trio socket for libp2p's handshake."""
    return RawConnection(_BufferedTcpStream(stream), is_initiator)
