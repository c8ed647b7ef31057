"""The Poseidon hash over the Goldilocks field. A field element is eight little-endian bytes, and a digest is four."""

import struct

from sequencer.protocol import native
from sequencer.protocol.primitives import Digest

FIELD_ORDER = 2**64 - 2**32 + 1


def pack(*elements: int) -> bytes:
    """Return the encoding of field elements."""
    return struct.pack(f"<{len(elements)}Q", *elements)


def is_canonical(data: bytes) -> bool:
    """Return whether `data` encodes field elements. Check this before hashing bytes that others supply."""
    return len(data) % 8 == 0 and all(element < FIELD_ORDER for (element,) in struct.iter_unpack("<Q", data))


def hash_elements(*parts: bytes) -> Digest:
    """Return the hash of the concatenated field elements, or raise `ValueError` if they are not canonical.

    The input is not padded, so each use must have a fixed length.
    """
    return native.extension.poseidon(b"".join(parts))
