"""An authenticated connection, as `Host` passes it to its handler: a peer id and streams with a negotiated protocol."""

import math
from collections.abc import Callable
from typing import Final, Literal

import trio

from p2p.errors import ConnectionLost
from p2p.py_libp2p.handshake import select_protocol
from p2p.rate_limit import get_address_group
from p2p.yamux import CloseReason, Muxer, Stream

MAX_PENDING_STREAMS: Final = 2
"""The number of inbound streams that may wait for `accept_stream`."""


class PeerConnection:
    """One authenticated connection with a peer."""

    def __init__(self, peer_id: str, muxer: Muxer, ip: str, local_address: str = "") -> None:
        self.peer_id = peer_id
        self.ip = ip
        self.address = get_address_group(ip)
        """The key for the limits per address."""
        self.local_address = local_address
        """The multiaddress at which this node has accepted the connection. It is empty if this node has dialed."""
        self.refusal: Literal["full", "banned"] | None = None
        """Set if the connection stays open only so that the peer can learn why it was refused."""
        self.was_usable = False
        """Whether a session has opened both of its yamux streams."""
        self.last_active = -math.inf
        """The time of the peer's latest stream message or useful gossip. Pings do not count."""
        self.opened_at = trio.current_time()
        self.muxer = muxer
        self.is_outbound = muxer.is_initiator
        self.on_heartbeat: Callable[[float], None] = lambda seconds: None
        """Called after each heartbeat interval with its length, so that a session needs no timer of its own."""
        self._pending_streams_send, self._pending_streams = trio.open_memory_channel[Stream](MAX_PENDING_STREAMS)

    @property
    def is_closed(self) -> bool:
        return self.muxer.closed.is_set()

    async def wait_closed(self) -> None:
        await self.muxer.closed.wait()

    async def run(self) -> None:
        """Read from and write to the connection's socket until the connection ends."""
        with self._pending_streams_send:
            await self.muxer.run()

    def enqueue_stream(self, stream: Stream) -> bool:
        """Queue an inbound stream for `accept_stream`, or return False if the queue is full or closed."""
        try:
            self._pending_streams_send.send_nowait(stream)
        except trio.WouldBlock, trio.ClosedResourceError:
            return False
        return True

    async def accept_stream(self) -> Stream:
        """Wait for a stream with one of the host's protocols. Raises `ConnectionLost` if the connection ends first."""
        try:
            return await self._pending_streams.receive()
        except trio.EndOfChannel:
            raise ConnectionLost("accept: the connection is closed") from None

    async def open_stream(self, *protocols: str) -> Stream:
        """Open a stream with the first of `protocols` that the peer accepts. Raises `ConnectionLost` on failure."""
        stream = self.muxer.open_stream()
        stream.protocol = await select_protocol(stream, protocols)
        return stream

    def abort(self, explanation: str, reason: CloseReason = "connection_lost") -> None:
        """Close the socket immediately, discarding queued data. The host logs the first explanation."""
        self.muxer.abort(explanation, reason)
