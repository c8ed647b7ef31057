"""The yamux stream multiplexer (https://github.com/hashicorp/yamux/blob/master/spec.md), over a `NoiseSocket`.

`Host` runs one `Muxer` per connection in place of py-libp2p's, which awaits about ten times per frame and does not
enforce windows. A frame is a 12-byte header, followed by a body if it carries data. A stream's window is the number of
bytes that its sender may still send. The receiver extends it as the application consumes data.
"""

import struct
import time
from collections import Counter, deque
from collections.abc import Callable
from typing import Final, Literal, TypeAlias

import trio

from p2p.errors import ConnectionLost, ProtocolViolation
from p2p.noise_socket import MAX_PLAINTEXT_BYTES, READ_BYTES, MessageSocket
from p2p.rate_limit import TokenBucket
from p2p.work_budget import Quota

HEADER: Final = struct.Struct("!BBHII")
"""Version, type, flags, stream id, and a value: the body length, the window increment or the id of a ping."""

# The types of frames.
DATA = 0
WINDOW_UPDATE = 1
PING = 2
GO_AWAY = 3

# The flags of a frame.
SYN = 1
ACK = 2
FIN = 4
RST = 8

INITIAL_WINDOW_BYTES: Final = 256 << 10
WINDOW_UPDATE_BYTES: Final = INITIAL_WINDOW_BYTES // 2
"""A receiver extends the window after consuming this many bytes."""
MAX_BODY_BYTES: Final = MAX_PLAINTEXT_BYTES - HEADER.size
"""The largest body that is sent, so that a frame fits into one Noise message. Peers may send larger ones."""
_MAX_PING_ID: Final = 2**32 - 1
MAX_STREAMS: Final = 16
MAX_READS_PER_TURN: Final = 16
"""Reads of one connection before other tasks run. They take about 2 ms in total."""

WORK_PER_SECOND: Final = 8_000
"""The read budget of a connection, which covers the frames that windows do not limit.

A frame, a Noise message and `_BYTES_PER_WORK` bytes each cost one unit, or a few microseconds.
"""
_BYTES_PER_WORK: Final = 32 << 10
"""Full frames can then carry 130 MB per second, which is more than four full lanes."""
_WORK_PER_STREAM: Final = 200
WAKEUP_SECONDS: Final = 0.000_1
"""The estimated CPU time for scheduling a task, which the task cannot measure itself."""
_STREAM_SECONDS: Final = 0.000_5
"""The estimated CPU time for libp2p's setup and teardown of a stream."""

CloseReason: TypeAlias = Literal["connection_lost", "violation", "silent", "evicted", "key_in_use"]
"""The category under which a host counts the end of a connection."""
STOPPING: Final = "this node is stopping"
"""The explanation for a connection whose task is cancelled."""
KEY_IN_USE_CODE: Final = 0x4001
"""The code in the GoAway frame with which a host refuses a second process that has the key of a connected peer."""
_KEY_IN_USE: Final = (
    "the peer is connected to another node with this node's key; stop one of them, or give it a new home"
)


class Stream:
    """A bidirectional byte stream.

    libp2p's protocols use `read` and `write`. A session avoids waiting: it sends with `enqueue` and `Muxer.flush`, and
    receives by inspecting `unread` from its `on_data` callback.
    """

    def __init__(self, muxer: Muxer, stream_id: int) -> None:
        self.muxer = muxer
        self.id = stream_id
        self.protocol = ""
        """The protocol id that the peer has accepted for an outbound stream."""
        self.unread = bytearray()
        """Received data, bounded by the window. Only `consume` may remove it."""
        self.on_data: Callable[[], None] | None = None
        self.queued_bytes = 0
        self.is_closed = False
        self.ended = trio.Event()
        """Set once no further data can arrive."""
        self._queue: deque[bytes | memoryview] = deque()
        self._send_window = INITIAL_WINDOW_BYTES
        self._receive_window = INITIAL_WINDOW_BYTES
        self._consumed = 0
        self._written = 0
        self._confirmations: deque[tuple[int, trio.Event]] = deque()
        """The values of `_written` at which to send a ping, each with the event that its answer sets."""
        self._waiters = trio.lowlevel.ParkingLot()

    @property
    def buffered_bytes(self) -> int:
        """The data that is held in memory, in both directions. A message stays whole until all of it has been sent."""
        size = len(self.unread) + self.queued_bytes
        if self._queue and isinstance(rest := self._queue[0], memoryview):
            size += memoryview(rest.obj).nbytes - rest.nbytes
        return size

    def enqueue(self, data: bytes) -> None:
        """Queue data for the next flush without copying it. The caller must bound `queued_bytes`."""
        if data and not self.is_closed:
            self._queue.append(data)
            self.queued_bytes += len(data)

    def request_confirmation(self) -> trio.Event:
        """Return an event that is set once the peer has received the data that is now queued, which must not be empty.

        The caller must bound the number of events that are not set.
        """
        confirmed = trio.Event()
        self._confirmations.append((self._written + self.queued_bytes, confirmed))
        return confirmed

    def consume(self, count: int, skip: int = 0) -> bytes:
        """Remove up to `count` unread bytes, and return them without the first `skip`."""
        data = bytes(memoryview(self.unread)[skip:count])
        del self.unread[:count]
        self._consumed += skip + len(data)
        if self._consumed >= WINDOW_UPDATE_BYTES:
            self.extend_window(self._consumed)
            self._consumed = 0
        return data

    def extend_window(self, count: int) -> None:
        """Allow the peer to send `count` more bytes."""
        self._receive_window += count
        self.muxer._queue_control(WINDOW_UPDATE, 0, self.id, count)
        self.muxer.flush()

    async def read(self, max_bytes: int) -> bytes:
        """Wait for data and return up to `max_bytes` of it. Raises `ConnectionLost` at the end of the stream."""
        await self.wait_for_bytes(min(max_bytes, 1))
        return self.consume(max_bytes)

    async def wait_for_bytes(self, count: int) -> None:
        """Wait until `count` bytes are unread. Raises `ConnectionLost` if the stream ends first."""
        while len(self.unread) < count:
            if self.ended.is_set():
                raise ConnectionLost("read: end of stream")
            await self._waiters.park()

    async def write(self, data: bytes) -> None:
        """Send `data` contiguously and wait until the queue is empty. Raises `ConnectionLost` if the stream closes."""
        self.enqueue(data)
        self.muxer.flush()
        await trio.lowlevel.checkpoint()
        while self.queued_bytes:
            await self._waiters.park()
        if self.is_closed:
            raise ConnectionLost("write: the stream is closed")

    def close(self, *, reset: bool = False) -> None:
        """Stop reading and writing. The peer sees a reset if that is requested or queued data is lost."""
        if not self.is_closed:
            self.muxer._queue_control(WINDOW_UPDATE, RST if reset or self.queued_bytes else FIN, self.id, 0)
            self._discard()
            self.muxer.flush()

    def _pop_frame(self) -> list[bytes | memoryview]:
        """Return the parts of one data frame, with as much queued data as the window allows, and its pings."""
        size = min(self.queued_bytes, self._send_window, MAX_BODY_BYTES)
        missing = size
        parts: list[bytes | memoryview] = [HEADER.pack(0, DATA, 0, self.id, size)]
        while missing:
            part = self._queue.popleft()
            if len(part) > missing:
                view = memoryview(part)
                self._queue.appendleft(view[missing:])
                part = view[:missing]
            parts.append(part)
            missing -= len(part)
        self._send_window -= size
        self.queued_bytes -= size
        self._written += size
        while self._confirmations and self._confirmations[0][0] <= self._written:
            _, confirmed = self._confirmations.popleft()
            parts.append(HEADER.pack(0, PING, SYN, 0, self.muxer._register_ping(confirmed)))
        if self._waiters and not self.queued_bytes:
            self._waiters.unpark_all()
        return parts

    def _on_body(self, data: memoryview) -> None:
        self.unread += data
        if self.on_data is None:
            self._waiters.unpark_all()
        else:
            self.on_data()

    def _end(self) -> None:
        self.ended.set()
        self._waiters.unpark_all()

    def _discard(self) -> None:
        del self.muxer._streams[self.id]
        self.is_closed = True
        self.unread.clear()
        self._queue.clear()
        self.queued_bytes = 0
        self._end()


class Muxer:
    """The streams of one connection. A socket failure or a protocol violation closes all of them."""

    def __init__(self, socket: MessageSocket, is_initiator: bool, received: bytes = b"") -> None:
        """Multiplex streams over `socket` and own it. `received` is plaintext that the handshake has read ahead."""
        self.is_initiator = is_initiator
        self.close_reason: CloseReason | None = None
        self.explanation = ""
        """Why the connection has ended or is about to end, in words for an operator."""
        self.closed = trio.Event()
        self.quota = Quota()
        """Limits the CPU seconds that are spent on reading from an untrusted peer."""
        self.counters: Counter[str] = Counter()
        """Where the muxer counts its pauses. A host replaces this with its own counters."""
        self._socket = socket
        self._scope = trio.CancelScope()
        self._streams: dict[int, Stream] = {}
        self._next_id = 1 if is_initiator else 2
        self._inbound_send, self._inbound = trio.open_memory_channel[Stream](MAX_STREAMS)
        self._control: list[bytes | memoryview] = []
        self._unparsed = received
        # The frame that is being received. Its body may span many Noise messages.
        self._frame_stream: Stream | None = None
        self._frame_flags = 0
        self._frame_missing = 0
        self._budget = TokenBucket(WORK_PER_SECOND, WORK_PER_SECOND)
        self._work = 0
        self._has_sent = True
        self._has_received = True
        self._silent_intervals = 0
        self._last_ping_id = 0
        self._pings: dict[int, trio.Event] = {}
        """The calls of `ping` that wait, by id. Heartbeats have the id 0."""

    @property
    def is_untrusted(self) -> bool:
        return self.quota.budget is not None

    @property
    def buffered_bytes(self) -> int:
        """The data that is held in memory for this connection, in both directions."""
        return self._socket.buffered_bytes + sum(stream.buffered_bytes for stream in self._streams.values())

    def wrap_socket(self, wrap: Callable[[MessageSocket], MessageSocket]) -> None:
        """Replace the socket with `wrap(socket)`. Call this before `run`."""
        self._socket = wrap(self._socket)

    def open_stream(self) -> Stream:
        """Open a stream, which the next flush announces. Raises `ConnectionLost` if the connection is closed."""
        if self.close_reason:
            raise ConnectionLost("open: the connection is closed")
        stream = Stream(self, self._next_id)
        self._streams[stream.id] = stream
        self._next_id += 2
        self._queue_control(WINDOW_UPDATE, SYN, stream.id, 0)
        return stream

    async def accept_stream(self) -> Stream:
        """Wait for the peer to open a stream. Raises `ConnectionLost` if the connection ends first."""
        try:
            return await self._inbound.receive()
        except trio.EndOfChannel:
            raise ConnectionLost("accept: the connection is closed") from None

    def flush(self) -> None:
        """Write the control frames, and queued data until the windows or the socket are full. Streams take turns."""
        while not self.close_reason:
            parts = self._control
            self._control = []
            for stream in self._streams.values():
                if stream.queued_bytes and stream._send_window and not self._socket.is_blocked:
                    parts += stream._pop_frame()
            if not parts:
                return
            self._has_sent = True
            try:
                self._socket.send(b"".join(parts))
            except ProtocolViolation as error:
                self.abort(str(error), "violation")
            except ConnectionLost as error:
                self.abort(str(error))

    def keep_alive(self, max_silent_intervals: int) -> None:
        """End a heartbeat interval: close if the peer has been silent too long, and ping if a direction was idle.

        Counting intervals rather than seconds means that a pause of this process is not blamed on the peer.
        """
        is_active = self._has_sent and self._has_received
        self._silent_intervals = 0 if self._has_received else self._silent_intervals + 1
        self._has_sent = False
        self._has_received = False
        if self._silent_intervals >= max_silent_intervals:
            self.abort(f"the peer has sent nothing for {max_silent_intervals} keepalive intervals", "silent")
        elif not is_active:
            self._queue_control(PING, SYN, 0, 0)
            self.flush()

    async def ping(self) -> bool:
        """Wait until the peer answers a new ping, and return True. Return False if the connection ends first."""
        if self.close_reason:
            return False
        answered = trio.Event()
        ping_id = self._register_ping(answered)
        try:
            self._queue_control(PING, SYN, 0, ping_id)
            self.flush()
            await answered.wait()
        finally:
            self._pings.pop(ping_id, None)
        return not self.close_reason

    def _register_ping(self, answered: trio.Event) -> int:
        """Return the id for a new ping whose answer sets `answered`. Heartbeats have the id 0."""
        self._last_ping_id = self._last_ping_id % _MAX_PING_ID + 1
        self._pings[self._last_ping_id] = answered
        return self._last_ping_id

    def go_away(self, code: int) -> None:
        """Tell the peer why the connection is about to close."""
        self._queue_control(GO_AWAY, 0, 0, code)
        self.flush()

    def explain(self, explanation: str) -> None:
        """Record why the connection is about to end. The first explanation stays, since later ones are consequences."""
        if not self.explanation:
            self.explanation = explanation

    def abort(self, explanation: str, reason: CloseReason = "connection_lost") -> None:
        """Close the socket immediately, discarding queued data. Only the first call has an effect."""
        if self.close_reason:
            return
        self.explain(explanation)
        self.close_reason = reason
        self._scope.cancel()
        self._socket.close()
        self._inbound_send.close()
        for stream in tuple(self._streams.values()):
            stream._discard()
        for answered in self._pings.values():
            answered.set()
        self.closed.set()

    async def run(self) -> None:
        """Receive frames and complete partial writes until the connection ends."""
        try:
            with self._scope:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self._socket.run_writer, self.flush)
                    await self._read()
        except* ProtocolViolation as violations:
            self.abort(str(violations.exceptions[0]), "violation")
        except* ConnectionLost as losses:
            self.abort(str(losses.exceptions[0]))
        finally:
            self.abort(STOPPING)

    async def _read(self) -> None:
        self._on_plaintext(b"")
        while True:
            if not self.is_untrusted:
                delay = self._receive(MAX_READS_PER_TURN)
            else:
                if self.quota.get_delay():
                    self.counters["reads_over_cpu_share"] += 1
                await self.quota.wait()
                started = time.thread_time()
                delay = self._receive(1)
                self.quota.charge(time.thread_time() - started + WAKEUP_SECONDS)
            if delay:
                self.counters["reads_throttled"] += 1
                await trio.sleep(delay)
            await self._socket.wait_readable()

    def _receive(self, max_reads: int) -> float:
        """Process the available input, and return the seconds for which the connection's own budget pauses reading."""
        now = trio.current_time()
        for _ in range(max_reads):
            count = self._socket.receive(self._on_plaintext)
            self._budget.charge(self._work + count / _BYTES_PER_WORK, now)
            self._work = 0
            delay = self._budget.get_delay(now)
            if delay or count < READ_BYTES:
                break
        self.flush()
        return delay

    def _on_plaintext(self, plaintext: bytes) -> None:
        self._has_received = True
        self._work += 1
        data = memoryview(self._unparsed + plaintext)
        while data and not self.close_reason:
            if not self._frame_missing:
                if len(data) < HEADER.size:
                    break
                self._on_header(*HEADER.unpack_from(data))
                data = data[HEADER.size :]
            body = data[: self._frame_missing]
            data = data[self._frame_missing :]
            self._frame_missing -= len(body)
            stream = self._frame_stream
            if stream is not None and not stream.ended.is_set():
                if body:
                    stream._on_body(body)
                if self._frame_flags & FIN and not self._frame_missing:
                    stream._end()
        self._unparsed = bytes(data)

    def _on_header(self, version: int, kind: int, flags: int, stream_id: int, value: int) -> None:
        self._work += 1
        self._frame_stream = None
        self._frame_flags = flags
        self._frame_missing = value if kind == DATA else 0
        if version != 0 or kind > GO_AWAY:
            raise ProtocolViolation(f"frame: unknown version {version} or type {kind}")
        if kind == GO_AWAY:
            if value == KEY_IN_USE_CODE:
                self.abort(_KEY_IN_USE, "key_in_use")
            raise ConnectionLost(f"read: the peer has closed the connection with code {value}")
        if kind == PING:
            if flags & SYN:
                self._queue_control(PING, ACK, 0, value)
            elif value in self._pings:
                self._pings.pop(value).set()
            return
        if flags & SYN:
            self._accept(stream_id)
        stream = self._streams.get(stream_id)
        self._frame_stream = stream
        if stream is None:
            return  # The frame was in flight when this side closed the stream.
        if flags & RST:
            stream._discard()
        elif kind == WINDOW_UPDATE:
            stream._send_window += value
        elif value > stream._receive_window:
            raise ProtocolViolation(f"frame: {value} bytes exceed the window of {stream._receive_window}")
        else:
            stream._receive_window -= value

    def _accept(self, stream_id: int) -> None:
        if not stream_id or stream_id % 2 == self._next_id % 2 or stream_id in self._streams:
            raise ProtocolViolation(f"stream: the peer may not open id {stream_id}")
        if max(len(self._streams), self._inbound.statistics().current_buffer_used) >= MAX_STREAMS:
            raise ProtocolViolation(f"stream: more than {MAX_STREAMS} are open")
        self._work += _WORK_PER_STREAM
        self.quota.charge(_STREAM_SECONDS)
        stream = Stream(self, stream_id)
        self._streams[stream_id] = stream
        self._queue_control(WINDOW_UPDATE, ACK, stream_id, 0)
        self._inbound_send.send_nowait(stream)

    def _queue_control(self, kind: int, flags: int, stream_id: int, value: int) -> None:
        self._control.append(HEADER.pack(0, kind, flags, stream_id, value))
