"""Exchange messages with one peer on one channel, for the lifetime of one connection.

Each side sends on a stream that it opened. A session runs three tasks: a writer that batches queued records, a reader
that reassembles messages, and a keepalive that detects dead peers. Received messages wait in an inbox, bounded by flow
control, until `Peer` consumes them at the channel's rate limit.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

import trio

from p2p.connection import Connection, ConnectionLost, Stream
from p2p.errors import ProtocolViolation
from p2p.flow_control import ReceiveCredit, SendQueue
from p2p.framing import HEADER_BYTES, MessageAssembler, RecordReader, RecordType, decode_acknowledgement
from p2p.protocols import LIMITS, MAX_CONTROL_RECORDS, PARTIAL_MESSAGE_SECONDS, SESSION_BURST_SECONDS, ChannelName
from p2p.rate_limit import TokenBucket

STREAM_SECONDS: Final = 10.0
"""The timeout for opening both streams."""


@dataclass(frozen=True, slots=True)
class Keepalive:
    """The heartbeat interval, and the idle time after which the peer is considered dead."""

    heartbeat_seconds: float
    silence_seconds: float


class Session:
    """A framed, flow-controlled message channel. It is usable while both of its streams are open."""

    def __init__(
        self,
        connection: Connection,
        channel: ChannelName,
        protocol: str,
        keepalive: Keepalive,
        counters: Counter[str],
    ) -> None:
        self.connection = connection
        self.channel = channel
        self.is_usable = False
        self.was_usable = False
        self.ended = trio.Event()
        self._protocol = protocol
        self._keepalive = keepalive
        self._counters = counters
        self._limits = LIMITS[channel]
        self._outgoing = SendQueue(self._limits.max_queue_bytes)
        self._writer_wakeup = trio.Event()
        self._records = RecordReader()
        self._assembler = MessageAssembler(self._limits.max_message_bytes)
        self._credit = ReceiveCredit()
        self._bucket = TokenBucket(1, SESSION_BURST_SECONDS)  # One token is one second at the channel's full rate.
        self._inbox: deque[tuple[bytes, int]] = deque()
        self._arrived = trio.Event()
        self._has_received = True
        self._message_count = 0
        self._control_count = 0

    def send(self, payload: bytes) -> bool:
        """Queue a message, or return False if the queue is full or the session is not usable."""
        if not self.is_usable:
            return False
        if not self._outgoing.push(payload):
            self._counters[f"{self.channel}_queue_full"] += 1
            if self._limits.is_closed_when_full:
                self.abort()
            return False
        self._writer_wakeup.set()
        return True

    async def receive(self) -> tuple[bytes, int]:
        """Return the next message once the rate limit allows, with the byte count to pass to `release` afterwards."""
        while not self._inbox:
            self._arrived = trio.Event()
            await self._arrived.wait()
        message, count = self._inbox.popleft()
        now = trio.current_time()
        self._bucket.charge(self._limits.get_cost_seconds(len(message)), now)
        delay = self._bucket.get_delay(now)
        if delay:
            self._counters[f"{self.channel}_throttled"] += 1
            await trio.sleep(delay)
        return message, count

    def release(self, count: int) -> None:
        """Return `count` bytes of flow-control credit to the peer."""
        total = self._credit.on_consumed(count)
        if total is not None:
            self._outgoing.set_acknowledgement(total)
            self._writer_wakeup.set()

    def abort(self) -> None:
        """Close the session and its connection immediately."""
        self.is_usable = False
        self.connection.abort()

    async def run(self, on_usable: Callable[[], None], *, is_passive: bool) -> None:
        """Run until the connection ends, calling `on_usable` once both streams are open.

        With `is_passive`, wait indefinitely for the peer to open its stream first. A peer that only gossips never does.
        """
        try:
            outgoing, incoming = await self._open_streams(is_passive)
            self.is_usable = self.was_usable = True
            on_usable()
            await self._run_streams(outgoing, incoming)
        except* ProtocolViolation:
            self._counters[f"{self.channel}_violation"] += 1
        except* ConnectionLost:
            self._counters[f"{self.channel}_connection_lost"] += 1
        finally:
            self.abort()
            self.ended.set()

    async def _open_streams(self, is_passive: bool) -> tuple[Stream, Stream]:
        incoming = await self.connection.accept_stream() if is_passive else None
        with trio.move_on_after(STREAM_SECONDS):
            outgoing = await self.connection.open_stream(self._protocol)
            return outgoing, incoming or await self.connection.accept_stream()
        raise ConnectionLost("open: timed out waiting for the peer's stream")

    async def _run_streams(self, outgoing: Stream, incoming: Stream) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._write, outgoing)
            nursery.start_soon(self._read, incoming)
            await self._run_keepalive()
            nursery.cancel_scope.cancel()

    async def _write(self, stream: Stream) -> None:
        while True:
            while not self._outgoing.is_ready:
                self._writer_wakeup = trio.Event()
                await self._writer_wakeup.wait()
            await stream.write(self._outgoing.drain())

    async def _read(self, stream: Stream) -> None:
        while True:
            data = await stream.read()
            self._has_received = True
            for kind, body in self._records.feed(data):
                self._on_record(kind, body)

    def _on_record(self, kind: RecordType, body: bytes) -> None:
        if kind in (RecordType.PIECE, RecordType.LAST):
            self._on_message_record(kind, body)
            return
        self._control_count += 1
        if self._control_count > MAX_CONTROL_RECORDS:
            raise ProtocolViolation(f"control: more than {MAX_CONTROL_RECORDS} records in one heartbeat interval")
        if kind is RecordType.ACKNOWLEDGE:
            self._outgoing.credit.on_acknowledged(decode_acknowledgement(body))
            self._writer_wakeup.set()

    def _on_message_record(self, kind: RecordType, body: bytes) -> None:
        count = HEADER_BYTES + len(body)
        self._credit.on_received(count)
        message = self._assembler.add(kind, body)
        if message is None:
            # Release fragments at once, or a message larger than the window could never complete.
            self.release(count)
            return
        self._message_count += 1
        self._inbox.append((message, count))
        self._arrived.set()

    async def _run_keepalive(self) -> None:
        """Send heartbeats until the peer goes silent. Raises `ProtocolViolation` if a message stays incomplete.

        Timeouts count intervals rather than seconds, so a pause of this process is not blamed on the peer.
        """
        heartbeat = self._keepalive.heartbeat_seconds
        silent_intervals, partial_intervals, count = 0, 0, self._message_count
        while silent_intervals * heartbeat < self._keepalive.silence_seconds:
            if partial_intervals * heartbeat >= PARTIAL_MESSAGE_SECONDS:
                raise ProtocolViolation(f"message: incomplete after {PARTIAL_MESSAGE_SECONDS} s")
            self._outgoing.set_heartbeat_due()
            self._writer_wakeup.set()
            await trio.sleep(heartbeat)
            silent_intervals = 0 if self._has_received else silent_intervals + 1
            self._has_received = False
            self._control_count = 0
            # While the inbox is not empty, the peer may simply lack the credit to finish its message.
            is_partial = not self._inbox and (self._records.is_partial or self._assembler.is_partial)
            partial_intervals = partial_intervals + 1 if is_partial and self._message_count == count else 0
            count = self._message_count
        self._counters[f"{self.channel}_silent"] += 1
