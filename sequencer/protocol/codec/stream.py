"""Incremental reading of a large MessagePack value, used to check untrusted snapshots in bounded memory.

Decoding a value all at once can take 30 times its encoded size. The stream does not check that array headers and raw
values are canonical or that the input ends with the value, so the caller must do that.
"""

import msgpack

from sequencer.protocol.codec import decode_untyped
from sequencer.protocol.errors import DecodeError

MAX_BUFFER_BYTES = 1 << 20
"""The size of the read buffer, which limits the length of a single string."""

MAX_SCALAR_BYTES = 64
"""Fits an encoded integer, digest or short name."""

_ARRAY_PREFIXES = frozenset([*range(0x90, 0xA0), 0xDC, 0xDD])
"""The bytes with which a MessagePack array can start."""


class _BytesReader:
    """A minimal `io.BytesIO`, because the deterministic core may not import `io`."""

    def __init__(self, data: bytes) -> None:
        self._data = data
        self._offset = 0

    def read(self, size: int) -> bytes:
        self._offset += size
        return self._data[self._offset - size : self._offset]


class ValueStream:
    """A cursor over encoded values. Its methods raise `DecodeError` if the input is malformed or exceeds a limit."""

    __slots__ = ("_data", "_path", "_unpacker")

    def __init__(self, data: bytes, path: str) -> None:
        self._data = data
        self._path = path
        self._unpacker = msgpack.Unpacker(_BytesReader(data), max_buffer_size=MAX_BUFFER_BYTES)

    @property
    def is_at_array(self) -> bool:
        """Whether the next value is an array."""
        offset = self._unpacker.tell()
        return offset < len(self._data) and self._data[offset] in _ARRAY_PREFIXES

    @property
    def remaining(self) -> bytes:
        """The unread input."""
        return self._data[self._unpacker.tell() :]

    def enter_array(self, limit: int) -> int:
        """Consume an array header and return the number of elements, which must be at most `limit`."""
        try:
            count: int = self._unpacker.read_array_header()
        except (ValueError, msgpack.exceptions.UnpackException) as error:
            raise self._make_error(f"is not an array: {str(error) or type(error).__name__}") from None
        if count > limit:
            raise self._make_error(f"has an array of {count} elements, at most {limit} are allowed")
        return count

    def read_raw(self, limit: int) -> bytes:
        """Return the next value's encoding, which must have at most `limit` bytes, without decoding it."""
        start = self._unpacker.tell()
        try:
            self._unpacker.skip()
        except (ValueError, msgpack.exceptions.UnpackException) as error:
            raise self._make_error(f"is not valid MessagePack: {str(error) or type(error).__name__}") from None
        end = self._unpacker.tell()
        if end - start > limit:
            raise self._make_error(f"has a value of {end - start} bytes, at most {limit} are allowed")
        return self._data[start:end]

    def read(self, limit: int) -> object:
        """Decode the next value, whose encoding must have at most `limit` bytes."""
        return decode_untyped(self.read_raw(limit), self._path)

    def _make_error(self, reason: str) -> DecodeError:
        return DecodeError(f"{self._path}@{self._unpacker.tell()}", reason)
