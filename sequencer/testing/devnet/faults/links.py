"""Delay, throttle and block the bytes between a node and its peers, as Linux's netem does on an interface.

The faults apply below the stream multiplexer, so they affect consensus messages, gossip and heartbeats alike. They do
only what a network can do to TCP: bytes arrive late or the connection ends, but a stream never has a gap. A lost
segment stalls its connection until it is retransmitted. A partition holds data until it heals or the receiver's idle
timeout closes the connection. Handshakes and the RPC server are not affected.

Delays, losses and partitions affect what a node sends. A limit on its bandwidth applies separately to its *uplink* and
its *downlink*. A node reads its sockets only as fast as its downlink allows, so TCP holds the senders back. As on a
real link, a Noise message can be read only when its last byte has arrived.

A user's node applies no faults, so its peers apply them at their ends of its connections.
"""

import math
import random
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass

import trio

from p2p.errors import ConnectionLost, ProtocolViolation
from p2p.noise_socket import MAX_PLAINTEXT_BYTES, MAX_UNSENT_BYTES, READ_BYTES, MessageSocket
from sequencer.testing.devnet.fault_types import NodeFaults

SEND_BUFFER_BYTES = 1 << 20
"""A connection that holds this much applies backpressure to its streams."""
IN_FLIGHT_BYTES = 4 << 20
"""What a delayed connection holds in addition, so that a delay limits its rate no more than TCP's window would."""
MAX_HELD_WRITES = 4_096
"""The number of held writes at which a connection applies backpressure.

Control frames ignore backpressure, so twice as many close the connection.
"""
READ_AHEAD_BYTES = 2 * READ_BYTES
"""A connection reads this far ahead of a limited downlink, so that the downlink is not idle between two reads."""
SEGMENT_BYTES = 1_460
RETRANSMISSION_SECONDS = 0.2
"""Linux's minimum retransmission timeout. It doubles each time that the same segment is lost."""
MAX_RETRANSMISSIONS = 8
SLICE_SECONDS = 0.02
"""Connections take turns of this length on an interface with limited bandwidth."""


class _Bandwidth:
    """The uplink or the downlink of a node, which its connections share."""

    def __init__(self, bytes_per_second: int) -> None:
        self._bytes_per_second = bytes_per_second
        self._free_at = -math.inf
        self.slice_bytes = math.ceil(bytes_per_second * SLICE_SECONDS)

    def reserve(self, size: int) -> float:
        """Return the time at which `size` bytes will have been transmitted, after those of earlier calls."""
        # A transmission may start slightly in the past. Otherwise every timer that fires late would lower the rate.
        start = max(self._free_at, trio.current_time() - SLICE_SECONDS)
        self._free_at = start + size / self._bytes_per_second
        return self._free_at


class Interface:
    """The current faults of a node, and the bandwidth that its connections share."""

    def __init__(self, faults: NodeFaults, generator: random.Random | None = None) -> None:
        self.faults = NodeFaults()
        self.uplink: _Bandwidth | None = None
        self.downlink: _Bandwidth | None = None
        self.changed = trio.Event()
        """Set by the next `update`."""
        self._random = generator or random.Random()
        self.user_nodes: dict[str, Interface] = {}
        """The interface of each user's node, by its peer ids."""
        self.update(faults)

    def update(self, faults: NodeFaults) -> None:
        """Replace the faults. The change also applies to data that is already held."""
        rate = faults.bytes_per_second
        if rate != self.faults.bytes_per_second:
            self.uplink = _Bandwidth(rate) if rate else None
            self.downlink = _Bandwidth(rate) if rate else None
        self.faults = faults
        self.changed.set()
        self.changed = trio.Event()
        for peer_ids, user_faults in faults.user_nodes:
            user_node = self.user_nodes.get(min(peer_ids)) or Interface(user_faults, self._random)
            user_node.update(user_faults)
            self.user_nodes |= dict.fromkeys(peer_ids, user_node)

    def wrap_socket(self, peer_id: str, socket: MessageSocket) -> MessageSocket:
        return _Link(self, peer_id, socket)

    def draw_retransmission_seconds(self, size: int) -> float:
        """Return the time until the last segment of a write of `size` bytes gets through."""
        worst = 0
        for _ in range(0, size, SEGMENT_BYTES):
            losses = 0
            while losses < MAX_RETRANSMISSIONS and self._random.random() < self.faults.loss:
                losses += 1
            worst = max(worst, losses)
        return RETRANSMISSION_SECONDS * (2.0**worst - 1)


@dataclass(frozen=True, slots=True)
class _Write:
    """The plaintext of one Noise message that is in transit."""

    data: bytes
    sent_at: float
    retransmission_seconds: float


class _Queue:
    """The writes that faults hold back in one direction of a connection."""

    def __init__(self, interface: Interface, peer_id: str, *, is_outbound: bool) -> None:
        self._interface = interface
        self._peer_id = peer_id
        self._is_outbound = is_outbound
        self.writes: deque[_Write] = deque()
        self.size = 0
        self._transmitted_bytes = 0
        """The part of the oldest write that has already used the bandwidth."""
        self.waiter = trio.lowlevel.ParkingLot()

    @property
    def _sender(self) -> Interface | None:
        """The sender's interface, or None if the sender is a peer that applies its own faults."""
        return self._interface if self._is_outbound else self._interface.user_nodes.get(self._peer_id)

    @property
    def _receiver(self) -> Interface | None:
        """The receiver's interface, or None if the receiver is a peer that applies its own faults."""
        return self._interface.user_nodes.get(self._peer_id) if self._is_outbound else self._interface

    @property
    def is_needed(self) -> bool:
        """Whether a new write must pass through this queue, because of a fault or to stay behind earlier writes."""
        if self.writes or self._list_bandwidths():
            return True
        sender = self._sender
        return sender is not None and bool(sender.faults.loss or sender.faults.get_delay_seconds(self._peer_id))

    @property
    def is_full(self) -> bool:
        delay = 0 if self._sender is None else self._sender.faults.get_delay_seconds(self._peer_id)
        is_in_flight = 0 < delay < math.inf and not self._list_bandwidths()
        capacity = SEND_BUFFER_BYTES + (IN_FLIGHT_BYTES if is_in_flight else 0)
        return self.size >= capacity or len(self.writes) >= MAX_HELD_WRITES

    @property
    def is_overfull(self) -> bool:
        """Whether frames that ignore backpressure have filled the queue far beyond its capacity."""
        return self.size > MAX_UNSENT_BYTES + IN_FLIGHT_BYTES or len(self.writes) >= 2 * MAX_HELD_WRITES

    def add(self, data: bytes) -> None:
        sender = self._sender
        for start in range(0, len(data), MAX_PLAINTEXT_BYTES):
            message = data[start : start + MAX_PLAINTEXT_BYTES]
            retransmission_seconds = 0.0 if sender is None else sender.draw_retransmission_seconds(len(message))
            self.writes.append(_Write(message, trio.current_time(), retransmission_seconds))
        self.size += len(data)
        self.waiter.unpark()

    def count_due_bytes(self, limit: int) -> int:
        """Count the bytes that wait only for bandwidth, up to `limit`."""
        now = trio.current_time()
        count = -self._transmitted_bytes
        for write in self.writes:
            if count >= limit or self._get_due_time(write) > now:
                break
            count += len(write.data)
        return max(0, min(count, limit))

    async def run(self, is_blocked: Callable[[], bool], deliver: Callable[[bytes], None]) -> None:
        """Deliver each write when it is due and the bandwidth has sufficed for all of it."""
        while True:
            await trio.lowlevel.checkpoint()
            while not self.writes or is_blocked():
                await self.waiter.park()
            while (due := self._get_due_time(self.writes[0])) > trio.current_time():
                with trio.move_on_at(due):
                    await self._interface.changed.wait()
            await self._transmit_slice()
            while self.writes and len(self.writes[0].data) <= self._transmitted_bytes:
                data = self.writes.popleft().data
                self._transmitted_bytes -= len(data)
                self.size -= len(data)
                deliver(data)

    async def _transmit_slice(self) -> None:
        """Use one turn of the bandwidth. It may cover many writes, so that small ones get a fair share."""
        bandwidths = self._list_bandwidths()
        slice_bytes = min([SEND_BUFFER_BYTES, *(bandwidth.slice_bytes for bandwidth in bandwidths)])
        size = self.count_due_bytes(slice_bytes)
        if bandwidths:
            await trio.sleep_until(max(bandwidth.reserve(size) for bandwidth in bandwidths))
        self._transmitted_bytes += size

    def _list_bandwidths(self) -> list[_Bandwidth]:
        """Return those of the sender's uplink and the receiver's downlink that are limited."""
        uplink = None if self._sender is None else self._sender.uplink
        downlink = None if self._receiver is None else self._receiver.downlink
        return [bandwidth for bandwidth in (uplink, downlink) if bandwidth is not None]

    def _get_due_time(self, write: _Write) -> float:
        """Return when the current faults would let a write arrive if the bandwidth were unlimited."""
        if self._sender is None:
            return write.sent_at
        faults = self._sender.faults
        retransmission_seconds = write.retransmission_seconds if faults.loss else 0
        return write.sent_at + faults.get_delay_seconds(self._peer_id) + retransmission_seconds


class _Link:
    """One connection's socket. Without faults, bytes pass straight through."""

    def __init__(self, interface: Interface, peer_id: str, socket: MessageSocket) -> None:
        self._socket = socket
        self._outbound = _Queue(interface, peer_id, is_outbound=True)
        self._inbound = _Queue(interface, peer_id, is_outbound=False)
        self._arrived: deque[bytes] = deque()
        """What has left the inbound queue, but has not been received."""
        self._reading = trio.CancelScope()
        self._read_error: ConnectionLost | None = None
        """The end of the connection, which must not overtake the inbound queue."""

    @property
    def is_blocked(self) -> bool:
        return self._socket.is_blocked or self._outbound.is_full

    @property
    def buffered_bytes(self) -> int:
        return self._socket.buffered_bytes + self._outbound.size

    def send(self, plaintext: bytes) -> None:
        if not self._outbound.is_needed:
            self._socket.send(plaintext)
        elif self._outbound.is_overfull:
            raise ProtocolViolation("socket: the send buffer is full")
        else:
            self._outbound.add(plaintext)

    async def run_writer(self, on_unblocked: Callable[[], None]) -> None:
        def on_socket_unblocked() -> None:
            self._outbound.waiter.unpark()
            on_unblocked()

        def send(data: bytes) -> None:
            self._socket.send(data)
            on_unblocked()

        def arrive(data: bytes) -> None:
            self._arrived.append(data)
            self._reading.cancel()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._socket.run_writer, on_socket_unblocked)
            nursery.start_soon(self._inbound.run, lambda: False, arrive)
            await self._outbound.run(lambda: self._socket.is_blocked, send)

    def _may_read(self) -> bool:
        """Return whether to read the socket. What the downlink cannot carry soon stays there, and blocks the sender."""
        if self._read_error is not None or self._inbound.is_full:
            return False
        return self._inbound.count_due_bytes(READ_AHEAD_BYTES) < READ_AHEAD_BYTES

    async def wait_readable(self) -> None:
        if self._arrived:
            await trio.lowlevel.checkpoint()
        elif not self._inbound.writes:
            await self._socket.wait_readable()
        else:
            with trio.CancelScope() as self._reading:
                if not self._may_read():
                    await trio.sleep_forever()
                await self._socket.wait_readable()

    def receive(self, on_plaintext: Callable[[bytes], None]) -> int:
        while self._arrived:
            on_plaintext(self._arrived.popleft())
        if self._read_error is not None and not self._inbound.writes:
            raise self._read_error
        if not self._inbound.is_needed:
            return self._socket.receive(on_plaintext)
        if not self._may_read():
            return 0
        try:
            return self._socket.receive(self._inbound.add)
        except ConnectionLost as error:
            if not self._inbound.writes:
                raise
            self._read_error = error
            return 0

    def close(self) -> None:
        self._socket.close()
