"""Go through one long encoding value by value, so that a stranger's bytes take no more memory than their number.

`codec.decode` makes objects of the whole first, which may take 30 times the room. What is read here is not
known to be canonical, nor to end where it should: who compares hashes of it finds both.
"""

from __future__ import annotations

import msgpack

from sequencer.codec import decode_untyped
from sequencer.errors import DecodeError

MAX_BUFFER_BYTES = 1 << 20
"""No single text or byte string is longer; so many bytes are looked at in one piece."""

MAX_SCALAR_BYTES = 64
"""Encoding of a number, a digest or a short name."""

_ARRAY_HEADS = frozenset([*range(0x90, 0xA0), 0xDC, 0xDD])
"""First byte of an array in msgpack."""


class _Source:
    """What the unpacker takes for a file."""

    __slots__ = ("_data", "_place")

    def __init__(self, data: bytes) -> None:
        self._data = data
        self._place = 0

    def read(self, size: int) -> bytes:
        """Return the next bytes, at most `size`."""
        self._place += size
        return self._data[self._place - size : self._place]


class ValueStream:
    """Stands before one value at a time; all methods raise `DecodeError` for what they cannot read."""

    __slots__ = ("_data", "_path", "_unpacker")

    def __init__(self, data: bytes, path: str) -> None:
        self._data = data
        self._path = path
        self._unpacker = msgpack.Unpacker(_Source(data), max_buffer_size=MAX_BUFFER_BYTES)

    @property
    def is_at_array(self) -> bool:
        """Tell whether the next value is an array."""
        place = self._unpacker.tell()
        return place < len(self._data) and self._data[place] in _ARRAY_HEADS

    @property
    def remaining(self) -> bytes:
        """What was not read yet."""
        return self._data[self._unpacker.tell() :]

    def enter_array(self, largest: int) -> int:
        """Go into the next value, an array; return how many elements come, at most `largest`."""
        try:
            count: int = self._unpacker.read_array_header()
        except (ValueError, msgpack.exceptions.UnpackException) as error:
            raise self._make_error(f"is no array: {error or type(error).__name__}") from None
        if count > largest:
            raise self._make_error(f"has an array of {count} elements, at most {largest} are allowed")
        return count

    def read_raw(self, largest: int) -> bytes:
        """Return the encoding of the next value, at most `largest` bytes; nothing is made of it."""
        start = self._unpacker.tell()
        try:
            self._unpacker.skip()
        except (ValueError, msgpack.exceptions.UnpackException) as error:
            raise self._make_error(f"is not msgpack: {error or type(error).__name__}") from None
        end = self._unpacker.tell()
        if end - start > largest:
            raise self._make_error(f"has a value of {end - start} bytes, at most {largest} are allowed")
        return self._data[start:end]

    def read(self, largest: int) -> object:
        """Return the next value, whose encoding has at most `largest` bytes."""
        return decode_untyped(self.read_raw(largest), self._path)

    def _make_error(self, reason: str) -> DecodeError:
        return DecodeError(f"{self._path}@{self._unpacker.tell()}", reason)
