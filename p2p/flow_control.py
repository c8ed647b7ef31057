"""Hold what waits for one stream, bounded, and hand it out in batches that the credit allows.

Control records (heartbeat, acknowledgement) take no credit and no place: there is at most one of
each, and the newest acknowledgement replaces an older one. Pure.

Bound the bytes that are under way on one connection, so that neither end can be flooded or dead-locked.

Each side may have sent `CREDIT_BYTES` of message records that the other has not yet acknowledged.
The bound is below what the sockets of both ends hold, so a writer under it always finishes,
and the receiver can hold an overstepping peer to it (hazards e and g). Pure.
"""

from __future__ import annotations

from collections import deque

from p2p.errors import ProtocolViolation
from p2p.framing import RecordType, encode_acknowledgement, encode_record, split_message
from p2p.protocols import CREDIT_BYTES, CREDIT_GRANT_BYTES


class SendCredit:
    """What we may still send."""

    def __init__(self, limit: int = CREDIT_BYTES) -> None:
        self._limit = limit
        self._sent = 0
        self._acknowledged = 0

    @property
    def available(self) -> int:
        """Bytes that may be sent now."""
        return self._limit - (self._sent - self._acknowledged)

    def on_sent(self, count: int) -> None:
        """Count bytes handed to the stream; the caller keeps `count <= available`."""
        self._sent += count

    def on_acknowledged(self, total: int) -> None:
        """Take the peer's running total; raises `ProtocolViolation` if it shrinks or exceeds what was sent."""
        if not self._acknowledged <= total <= self._sent:
            raise ProtocolViolation(f"acknowledgement: {total} lies outside {self._acknowledged}..{self._sent}")
        self._acknowledged = total


class ReceiveCredit:
    """What the peer may still send us."""

    def __init__(self, limit: int = CREDIT_BYTES, grant: int = CREDIT_GRANT_BYTES) -> None:
        self._limit = limit
        self._grant = grant
        self._received = 0
        self._consumed = 0
        self._acknowledged = 0

    def on_received(self, count: int) -> None:
        """Count bytes of message records; raises `ProtocolViolation` when the peer oversteps its credit."""
        self._received += count
        if self._received - self._acknowledged > self._limit:
            raise ProtocolViolation(f"credit: more than {self._limit} bytes are not acknowledged")

    def on_consumed(self, count: int) -> int | None:
        """Count bytes that need no memory here any more; return the total to acknowledge, if it is time."""
        self._consumed += count
        if self._consumed - self._acknowledged < self._grant:
            return None
        self._acknowledged = self._consumed
        return self._consumed


class SendQueue:
    """Messages and control records that wait for the writer of one stream."""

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
        """bytes of messages that wait, without headers and without the one that is being sent."""
        return self._queued_bytes

    @property
    def is_ready(self) -> bool:
        """Whether `take` would give anything."""
        return self._is_heartbeat_due or self._acknowledgement is not None or self._is_record_due()

    def push(self, payload: bytes) -> bool:
        """Queue a message; False when the bound would be exceeded, then nothing changed."""
        if self._queued_bytes + len(payload) > self._max_queue_bytes:
            return False
        self._messages.append(payload)
        self._queued_bytes += len(payload)
        return True

    def set_heartbeat_due(self) -> None:
        """Ask for a heartbeat in the next batch."""
        self._is_heartbeat_due = True

    def set_acknowledgement(self, total: int) -> None:
        """Ask for an acknowledgement of `total` in the next batch."""
        self._acknowledgement = total

    def drain(self) -> bytes:
        """Return all that may leave now as one batch, control first; its messages are charged to the credit."""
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
        """Cut the next message if none is being sent, and say whether its next record fits the credit."""
        if not self._records and self._messages:
            payload = self._messages.popleft()
            self._records = split_message(payload)
            self._queued_bytes -= len(payload)
        return bool(self._records) and len(self._records[0]) <= self.credit.available
