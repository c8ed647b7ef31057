"""Fit TCP sockets to libp2p: room for the whole credit, and few large reads instead of many small ones.

Wrap one libp2p connection and its streams, so that all failures look the same and a close never waits.

Promises: every failure of a stream is `ConnectionLost`; `abort` closes the socket at once, even
when a write is stuck behind a frozen peer (libp2p's own close would wait for that write).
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
"""Streams of our protocol that a peer may open on one connection before we take them."""
MAX_STREAMS: Final = 64
"""Streams of one connection; libp2p itself sets no bound for streams that a peer opens."""
MAX_UNREAD_BYTES: Final = 4 << 20
"""Bytes of one connection that nobody has read; libp2p itself does not hold a peer to its window."""
NEGOTIATION_SECONDS: Final = 10
"""Time for the peer to agree on a stream's protocol."""
CLOSE_SECONDS: Final = 2.0
"""Time for libp2p to forget a connection whose socket is already closed."""

_STREAM_FAILURES: Final = (
    BaseLibp2pError,
    OSError,
    EOFError,
    ValueError,  # also text of a peer that is no UTF-8
    trio.BrokenResourceError,
    trio.ClosedResourceError,
    trio.EndOfChannel,
)


class ConnectionLost(NetworkError):
    """The connection is gone, or the peer does not speak our protocol."""


class Stream:
    """One libp2p stream, used in one direction only."""

    def __init__(self, stream: NetStream) -> None:
        self._stream = stream

    async def read(self) -> bytes:
        """Return the next bytes, at least one."""
        try:
            data = await self._stream.read(READ_BYTES)
        except _STREAM_FAILURES as error:
            raise ConnectionLost(f"read: {error}") from error
        if not data:
            raise ConnectionLost("read: end of stream")
        return data

    async def write(self, data: bytes) -> None:
        """Write all of `data` in pieces that each fill one noise message; never cancel it but to close."""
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
        """Who the peer proved to be."""
        self.is_outbound = is_outbound
        """Whether this side made the connection."""
        self._host = host
        self._conn = conn
        self._socket = socket
        self._pending_streams_send, self._pending_streams = trio.open_memory_channel[NetStream](MAX_PENDING_STREAMS)

    @property
    def is_closed(self) -> bool:
        """Whether libp2p has begun to close it."""
        return self._conn.event_closed.is_set()

    async def wait_closed(self) -> None:
        """Return when the connection is gone."""
        await self._conn.event_closed.wait()

    @property
    def is_overloaded(self) -> bool:
        """Whether the peer has more streams or unread bytes here than any honest one. # hazard g"""
        muxed = self._conn.muxed_conn
        if not isinstance(muxed, Yamux):
            return True
        unread = sum(len(buffer) for buffer in muxed.stream_buffers.values())
        return len(muxed.streams) > MAX_STREAMS or unread > MAX_UNREAD_BYTES

    def wraps(self, conn: object) -> bool:
        """Whether this wraps the given libp2p connection."""
        return conn is self._conn

    def enqueue_stream(self, stream: NetStream) -> bool:
        """Take a stream that the peer opened; False when too many wait."""
        try:
            self._pending_streams_send.send_nowait(stream)
        except trio.WouldBlock:
            return False
        return True

    async def accept_stream(self) -> Stream:
        """Return the next stream that the peer opened; raises `ConnectionLost`."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._cancel_when_closed, nursery.cancel_scope)
            stream = await self._pending_streams.receive()
            nursery.cancel_scope.cancel()
            return Stream(stream)
        raise ConnectionLost("accept: connection closed")

    async def open_stream(self, protocol: str) -> Stream:
        """Open a stream to the peer; raises `ConnectionLost`."""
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
        """Close the socket now; what is queued is lost. May be called again."""
        self._socket.socket.close()

    async def close(self) -> None:
        """Abort and let libp2p forget the connection."""
        self.abort()
        with trio.CancelScope(shield=True), trio.move_on_after(CLOSE_SECONDS):
            await self._conn.close()

    async def _cancel_when_closed(self, scope: trio.CancelScope) -> None:
        await self.wait_closed()
        scope.cancel()


SOCKET_BUFFER_BYTES: Final = 512 << 10
"""Send buffer asked for, above `CREDIT_BYTES`: what credit allows fits without the reader's help. # hazard e"""
SOCKET_READ_BYTES: Final = 128 << 10
"""Bytes that one read of a socket asks for."""


def tune_socket(stream: trio.SocketStream) -> trio.SocketStream:
    """Let the socket take the whole credit without the reader's help; returns the same stream. # hazard e"""
    with contextlib.suppress(AttributeError, OSError):  # macOS refuses options once the peer is gone: reading will tell
        stream.socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, SOCKET_BUFFER_BYTES)
        # trio asks for 16 KiB, at which a writer waits whatever the buffer; 0 is the system's default, no such bound.
        stream.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NOTSENT_LOWAT, 0)
    return stream


class _BufferedTcpStream(TrioTCPStream):
    """Read the socket in large pieces: libp2p asks for two bytes, then for a few, then for one."""

    def __init__(self, stream: trio.SocketStream) -> None:
        super().__init__(stream)
        self._data = b""
        self._position = 0

    async def read(self, n: int | None = None) -> bytes:
        if self._position >= len(self._data):
            self._data, self._position = await super().read(SOCKET_READ_BYTES), 0
        end = len(self._data) if n is None else self._position + n
        found = self._data[self._position : end]
        self._position += len(found)
        return found


def wrap_socket(stream: trio.SocketStream, is_initiator: bool) -> RawConnection:
    """Return the socket as libp2p's handshake wants it."""
    return RawConnection(_BufferedTcpStream(stream), is_initiator)
