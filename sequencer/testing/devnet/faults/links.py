"""Delay, throttle and block the bytes that a node sends to its peers, as Linux's netem does on an interface.

The faults apply below the stream multiplexer, so they affect consensus messages, gossip and heartbeats alike. They do
only what a network can do to TCP: bytes arrive late or the connection ends, but a stream never has a gap. A lost
segment stalls its connection until it is retransmitted. A partition holds data until it heals or the receiver's idle
timeout closes the connection. Handshakes and the RPC server are not affected.

A user's node applies no faults, so its peers apply them to the bytes that they receive from it.
"""

from __future__ import annotations

import math
import random
from collections import deque
from collections.abc import Callable
from functools import partial

import trio

from p2p.errors import ProtocolViolation
from p2p.noise_socket import MAX_UNSENT_BYTES, MessageSocket
from sequencer.testing.devnet.fault_types import NodeFaults

SEND_BUFFER_BYTES = 1 << 20
"""A connection that holds this much applies backpressure to its streams."""
MAX_HELD_WRITES = 4_096
"""The number of held writes at which a connection applies backpressure.

Control frames ignore backpressure, so twice as many close the connection.
"""
SEGMENT_BYTES = 1_460
RETRANSMISSION_SECONDS = 0.2
"""Linux's minimum retransmission timeout. It doubles each time that the same segment is lost."""
MAX_RETRANSMISSIONS = 8
SLICE_SECONDS = 0.02
"""Connections take turns of this length on an interface with limited bandwidth."""


class Interface:
    """The current faults of a node, and the bandwidth that its connections share."""

    def __init__(self, faults: NodeFaults, generator: random.Random | None = None) -> None:
        self.faults = faults
        self._random = generator or random.Random()
        self._changed = trio.Event()
        self._turn = trio.Lock()
        self.senders: dict[str, Interface] = {}
        """The interface of each user's node, by its peer ids."""
        self.update(faults)

    def update(self, faults: NodeFaults) -> None:
        """Replace the faults. The change also applies to data that is already held."""
        self.faults = faults
        self._changed.set()
        self._changed = trio.Event()
        for peer_ids, inbound in faults.inbound:
            sender = self.senders.get(min(peer_ids)) or Interface(inbound, self._random)
            sender.update(inbound)
            self.senders |= dict.fromkeys(peer_ids, sender)

    def wrap_socket(self, peer_id: str, socket: MessageSocket) -> MessageSocket:
        return _Link(self, peer_id, socket)

    def is_faulty(self, peer_id: str) -> bool:
        faults = self.faults
        return bool(
            faults.delay_seconds or faults.loss or faults.bytes_per_second or peer_id in faults.unreachable_peer_ids
        )

    def draw_retransmission_seconds(self, size: int) -> float:
        """Return the time until the last segment of a write of `size` bytes gets through."""
        worst = 0
        for _ in range(0, size, SEGMENT_BYTES):
            losses = 0
            while losses < MAX_RETRANSMISSIONS and self._random.random() < self.faults.loss:
                losses += 1
            worst = max(worst, losses)
        return RETRANSMISSION_SECONDS * (2.0**worst - 1)

    async def wait_until_due(self, peer_id: str, sent_at: float, retransmission_seconds: float) -> None:
        """Wait until the current faults allow a write to arrive."""
        while True:
            due = sent_at + self.faults.delay_seconds + (retransmission_seconds if self.faults.loss else 0)
            if peer_id in self.faults.unreachable_peer_ids:
                due = math.inf
            if due <= trio.current_time():
                return
            with trio.move_on_at(due):
                await self._changed.wait()

    async def acquire_bandwidth(self, size: int) -> int:
        """Wait for the time that it takes to transmit up to `size` bytes, and return their number."""
        if rate := self.faults.bytes_per_second:
            size = min(size, math.ceil(rate * SLICE_SECONDS))
            async with self._turn:
                await trio.sleep(size / rate)
        return size


class _Queue:
    """The writes that the faults of an interface hold back in one direction of a connection."""

    def __init__(self, peer_id: str) -> None:
        self._peer_id = peer_id
        self.writes: deque[tuple[Interface, float, float, bytearray]] = deque()
        """The interface, time, retransmission delay in seconds and remaining bytes of each held write."""
        self.size = 0
        self.waiter = trio.lowlevel.ParkingLot()

    @property
    def is_full(self) -> bool:
        return self.size >= SEND_BUFFER_BYTES or len(self.writes) >= MAX_HELD_WRITES

    def add(self, interface: Interface, data: bytes) -> None:
        self.writes.append(
            (interface, trio.current_time(), interface.draw_retransmission_seconds(len(data)), bytearray(data))
        )
        self.size += len(data)
        self.waiter.unpark()

    async def run(self, is_blocked: Callable[[], bool], deliver: Callable[[bytes], None]) -> None:
        """Deliver each write when it is due, in as many turns as the bandwidth requires."""
        while True:
            await trio.lowlevel.checkpoint()
            while not self.writes or is_blocked():
                await self.waiter.park()
            interface, sent_at, retransmission_seconds, data = self.writes[0]
            await interface.wait_until_due(self._peer_id, sent_at, retransmission_seconds)
            part = bytes(data[: await interface.acquire_bandwidth(len(data))])
            del data[: len(part)]
            self.size -= len(part)
            if not data:
                self.writes.popleft()
            deliver(part)


class _Link:
    """One connection's socket. Without faults, bytes pass straight through."""

    def __init__(self, interface: Interface, peer_id: str, socket: MessageSocket) -> None:
        self._interface = interface
        self._peer_id = peer_id
        self._socket = socket
        self._outbound = _Queue(peer_id)
        self._inbound = _Queue(peer_id)
        self._arrived: deque[bytes] = deque()
        """What has left the inbound queue, but has not been received."""
        self._reading = trio.CancelScope()

    @property
    def is_blocked(self) -> bool:
        return self._socket.is_blocked or self._outbound.is_full

    @property
    def buffered_bytes(self) -> int:
        return self._socket.buffered_bytes + self._outbound.size

    def send(self, plaintext: bytes) -> None:
        if not self._outbound.writes and not self._interface.is_faulty(self._peer_id):
            self._socket.send(plaintext)
        elif self._outbound.size > MAX_UNSENT_BYTES or len(self._outbound.writes) >= 2 * MAX_HELD_WRITES:
            raise ProtocolViolation("socket: the send buffer is full")
        else:
            self._outbound.add(self._interface, plaintext)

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

    async def wait_readable(self) -> None:
        if self._arrived:
            await trio.lowlevel.checkpoint()
        elif not self._inbound.writes:
            await self._socket.wait_readable()
        else:
            with trio.CancelScope() as self._reading:
                if self._inbound.is_full:
                    await trio.sleep_forever()
                await self._socket.wait_readable()

    def receive(self, on_plaintext: Callable[[bytes], None]) -> int:
        while self._arrived:
            on_plaintext(self._arrived.popleft())
        sender = self._interface.senders.get(self._peer_id)
        if sender is None or not (self._inbound.writes or sender.is_faulty(self._peer_id)):
            return self._socket.receive(on_plaintext)
        if self._inbound.is_full:
            return 0
        return self._socket.receive(partial(self._inbound.add, sender))

    def close(self) -> None:
        self._socket.close()
