"""Credit-based flow control for a session, without I/O.

A sender may have at most `CREDIT_BYTES` of unacknowledged message records in flight. The receiver sends cumulative
acknowledgements as the application consumes them. This bounds the receiver's memory, which py-libp2p's yamux does not.
The window also fits into the socket buffer, so writes do not block. Heartbeats and acknowledgements need no credit.
"""

from __future__ import annotations

from collections import deque

from p2p.errors import ProtocolViolation
from p2p.framing import RecordType, encode_acknowledgement, encode_record, split_message
from p2p.protocols import CREDIT_BYTES, CREDIT_GRANT_BYTES


class SendCredit:
    """The sender's view of the window."""

    def __init__(self, limit: int = CREDIT_BYTES) -> None:
        self._limit = limit
        self._sent = 0
        self._acknowledged = 0

    @property
    def available(self) -> int:
        """Bytes that may be sent now."""
        return self._limit - (self._sent - self._acknowledged)

    def on_sent(self, count: int) -> None:
        """Record sent bytes. `count` must not exceed `available`."""
        self._sent += count

    def on_acknowledged(self, total: int) -> None:
        """Record a cumulative acknowledgement. Raises `ProtocolViolation` if it decreases or covers unsent bytes."""
        if not self._acknowledged <= total <= self._sent:
            raise ProtocolViolation(f"acknowledgement: {total} is outside {self._acknowledged}..{self._sent}")
        self._acknowledged = total


class ReceiveCredit:
    """The receiver's view of the window. It acknowledges in steps of at least `grant` bytes."""

    def __init__(self, limit: int = CREDIT_BYTES, grant: int = CREDIT_GRANT_BYTES) -> None:
        self._limit = limit
        self._grant = grant
        self._received = 0
        self._consumed = 0
        self._acknowledged = 0

    def on_received(self, count: int) -> None:
        """Record received bytes. Raises `ProtocolViolation` if the peer has exceeded its credit."""
        self._received += count
        if self._received - self._acknowledged > self._limit:
            raise ProtocolViolation(f"credit: more than {self._limit} bytes are not acknowledged")

    def on_consumed(self, count: int) -> int | None:
        """Record consumed bytes, and return the cumulative total if an acknowledgement is due."""
        self._consumed += count
        if self._consumed - self._acknowledged < self._grant:
            return None
        self._acknowledged = self._consumed
        return self._consumed


class SendQueue:
    """A bounded queue of outgoing messages, plus at most one pending heartbeat and one acknowledgement."""

    def __init__(self, max_queue_bytes: int) -> None:
        self.credit = SendCredit()
        self._max_queue_bytes = max_queue_bytes
        self._queued_bytes = 0
        self._messages: deque[bytes] = deque()
        self._records: deque[bytes] = deque()
        self._is_heartbeat_due = False
        self._acknowledgement: int | None = None

    @property
    def queued_bytes(self) -> int:
        """The payload bytes in the queue, excluding the message that is being sent."""
        return self._queued_bytes

    @property
    def is_ready(self) -> bool:
        """Whether `drain` would return any data."""
        return self._is_heartbeat_due or self._acknowledgement is not None or self._is_record_due()

    def push(self, payload: bytes) -> bool:
        """Queue a message, or return False if it does not fit."""
        if self._queued_bytes + len(payload) > self._max_queue_bytes:
            return False
        self._messages.append(payload)
        self._queued_bytes += len(payload)
        return True

    def set_heartbeat_due(self) -> None:
        self._is_heartbeat_due = True

    def set_acknowledgement(self, total: int) -> None:
        """Schedule an acknowledgement of `total` bytes, replacing any unsent one."""
        self._acknowledgement = total

    def drain(self) -> bytes:
        """Remove and return the control records, followed by as many message records as the credit allows."""
        batch = []
        if self._acknowledgement is not None:
            batch.append(encode_acknowledgement(self._acknowledgement))
            self._acknowledgement = None
        if self._is_heartbeat_due:
            batch.append(encode_record(RecordType.HEARTBEAT))
            self._is_heartbeat_due = False
        while self._is_record_due():
            record = self._records.popleft()
            self.credit.on_sent(len(record))
            batch.append(record)
        return b"".join(batch)

    def _is_record_due(self) -> bool:
        """Return whether the next record fits the credit, splitting the next message into records if necessary."""
        if not self._records and self._messages:
            payload = self._messages.popleft()
            self._records = split_message(payload)
            self._queued_bytes -= len(payload)
        return bool(self._records) and len(self._records[0]) <= self.credit.available
