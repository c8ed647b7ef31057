"""Split a session's messages into length-prefixed records and reassemble them, without I/O.

A record is a 1-byte type, a 3-byte big-endian length and a body. A message is zero or more PIECE records followed by a
LAST record. Control records may be interleaved with the pieces, so a large message cannot delay a heartbeat.
"""

from __future__ import annotations

import enum
import struct
from collections import deque
from typing import Final

from p2p.errors import ProtocolViolation
from p2p.protocols import MAX_RECORD_BYTES

HEADER_BYTES: Final = 4
MAX_BODY_BYTES: Final = MAX_RECORD_BYTES - HEADER_BYTES
_HEADER: Final = struct.Struct("!I")
_TOTAL: Final = struct.Struct("!Q")


class RecordType(enum.IntEnum):
    """The first byte of a record."""

    HEARTBEAT = 0
    """An empty keepalive record."""
    ACKNOWLEDGE = 1
    """A u64 with the total size of the PIECE and LAST records consumed so far, including their headers."""
    PIECE = 2
    """A message fragment, with more to follow."""
    LAST = 3
    """The final fragment of a message."""


_BODY_BYTES: Final[dict[int, tuple[int, int]]] = {
    RecordType.HEARTBEAT: (0, 0),
    RecordType.ACKNOWLEDGE: (_TOTAL.size, _TOTAL.size),
    RecordType.PIECE: (1, MAX_BODY_BYTES),
    RecordType.LAST: (0, MAX_BODY_BYTES),
}
"""The minimum and maximum body size of each record type."""


def encode_record(kind: RecordType, body: bytes | memoryview = b"") -> bytes:
    """Prefix `body` with its type and length."""
    return b"".join((_HEADER.pack(kind << 24 | len(body)), body))


def encode_acknowledgement(total: int) -> bytes:
    """Return the record that acknowledges `total` bytes since the start of the stream."""
    return encode_record(RecordType.ACKNOWLEDGE, _TOTAL.pack(total))


def decode_acknowledgement(body: bytes) -> int:
    """Return the cumulative byte count in the body of an ACKNOWLEDGE record."""
    total: int = _TOTAL.unpack(body)[0]
    return total


def split_message(payload: bytes) -> deque[bytes]:
    """Return the records of one message, in order."""
    view, records = memoryview(payload), deque[bytes]()
    while len(view) > MAX_BODY_BYTES:
        records.append(encode_record(RecordType.PIECE, view[:MAX_BODY_BYTES]))
        view = view[MAX_BODY_BYTES:]
    records.append(encode_record(RecordType.LAST, view))
    return records


class RecordReader:
    """An incremental record parser. It buffers at most one incomplete record."""

    def __init__(self) -> None:
        self._buffer = bytearray()

    @property
    def is_partial(self) -> bool:
        """Whether an incomplete record is buffered."""
        return bool(self._buffer)

    def feed(self, data: bytes) -> list[tuple[RecordType, bytes]]:
        """Return the type and body of each record that `data` completes.

        Raises:
            ProtocolViolation: A header has an unknown type or an invalid length. This is detected before the body
                arrives.
        """
        buffer, position, records = self._buffer, 0, []
        buffer += data
        while len(buffer) - position >= HEADER_BYTES:
            kind, length = _read_header(buffer, position)
            end = position + HEADER_BYTES + length
            if len(buffer) < end:
                break
            records.append((kind, bytes(buffer[position + HEADER_BYTES : end])))
            position = end
        del buffer[:position]
        return records


def _read_header(buffer: bytearray, position: int) -> tuple[RecordType, int]:
    word: int = _HEADER.unpack_from(buffer, position)[0]
    kind, length = word >> 24, word & 0xFFFFFF
    if kind not in _BODY_BYTES:
        raise ProtocolViolation(f"record: unknown type {kind}")
    low, high = _BODY_BYTES[kind]
    if not low <= length <= high:
        raise ProtocolViolation(f"record: length {length} is outside {low}..{high} for type {kind}")
    return RecordType(kind), length


class MessageAssembler:
    """Reassembles messages from PIECE and LAST records."""

    def __init__(self, max_message_bytes: int) -> None:
        self._max_message_bytes = max_message_bytes
        self._pieces = bytearray()
        self._is_open = False

    @property
    def is_partial(self) -> bool:
        """Whether an incomplete message is buffered."""
        return self._is_open

    def add(self, kind: RecordType, body: bytes) -> bytes | None:
        """Add a fragment and return the message if it is complete. Raises `ProtocolViolation` if it is too long."""
        if len(self._pieces) + len(body) > self._max_message_bytes:
            raise ProtocolViolation(f"message: longer than {self._max_message_bytes} bytes")
        if kind is RecordType.PIECE:
            self._pieces += body
            self._is_open = True
            return None
        if not self._is_open:
            return body
        message = bytes(self._pieces) + body
        self._pieces.clear()
        self._is_open = False
        return message
