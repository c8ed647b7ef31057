"""Delay, throttle and block the bytes that a node sends to its peers, as Linux's netem does on an interface.

The faults apply below the stream multiplexer, so they affect consensus messages, gossip and heartbeats alike. They do
only what a network can do to TCP: bytes arrive late or the connection ends, but a stream never has a gap. A lost
segment stalls its connection until it is retransmitted. A partition holds data until it heals or the receiver's idle
timeout closes the connection. Handshakes and the RPC server are not affected.
"""

from __future__ import annotations

import math
import random
from collections import deque
from collections.abc import Callable

import trio

from p2p.errors import ProtocolViolation
from p2p.noise_socket import MAX_UNSENT_BYTES, MessageSocket
from sequencer.testing.devnet.fault_types import NodeFaults

SEND_BUFFER_BYTES = 1 << 20
"""A connection that holds this much applies backpressure to its streams."""
MAX_HELD_WRITES = 4_096
"""The same for the number of writes. Control frames ignore backpressure, so twice as many close the connection."""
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

    def update(self, faults: NodeFaults) -> None:
        """Replace the faults. The change also applies to data that is already held."""
        self.faults = faults
        self._changed.set()
        self._changed = trio.Event()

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


class _Link:
    """One connection's socket. Without faults, writes pass straight through."""

    def __init__(self, interface: Interface, peer_id: str, socket: MessageSocket) -> None:
        self._interface = interface
        self._peer_id = peer_id
        self._socket = socket
        self._held: deque[tuple[float, float, bytearray]] = deque()
        """The time of each write, its retransmission delay in seconds, and its unsent bytes."""
        self._held_bytes = 0
        self._writer = trio.lowlevel.ParkingLot()

    @property
    def is_blocked(self) -> bool:
        return self._socket.is_blocked or self._held_bytes >= SEND_BUFFER_BYTES or len(self._held) >= MAX_HELD_WRITES

    @property
    def buffered_bytes(self) -> int:
        return self._socket.buffered_bytes + self._held_bytes

    def send(self, plaintext: bytes) -> None:
        if not self._held and not self._interface.is_faulty(self._peer_id):
            self._socket.send(plaintext)
            return
        if self._held_bytes > MAX_UNSENT_BYTES or len(self._held) >= 2 * MAX_HELD_WRITES:
            raise ProtocolViolation("socket: the send buffer is full")
        retransmission_seconds = self._interface.draw_retransmission_seconds(len(plaintext))
        self._held.append((trio.current_time(), retransmission_seconds, bytearray(plaintext)))
        self._held_bytes += len(plaintext)
        self._writer.unpark()

    async def run_writer(self, on_unblocked: Callable[[], None]) -> None:
        def on_socket_unblocked() -> None:
            self._writer.unpark()
            on_unblocked()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._socket.run_writer, on_socket_unblocked)
            while True:
                await trio.lowlevel.checkpoint()
                while not self._held or self._socket.is_blocked:
                    await self._writer.park()
                await self._release()
                on_unblocked()

    async def _release(self) -> None:
        """Send the oldest write, or as much of it as one turn allows."""
        sent_at, retransmission_seconds, data = self._held[0]
        await self._interface.wait_until_due(self._peer_id, sent_at, retransmission_seconds)
        size = await self._interface.acquire_bandwidth(len(data))
        self._socket.send(bytes(data[:size]))
        del data[:size]
        self._held_bytes -= size
        if not data:
            self._held.popleft()

    async def wait_readable(self) -> None:
        await self._socket.wait_readable()

    def receive(self, on_plaintext: Callable[[bytes], None]) -> int:
        return self._socket.receive(on_plaintext)

    def close(self) -> None:
        self._socket.close()
