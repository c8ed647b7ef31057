"""Pad plaintexts, so that the sizes of ordinary transactions, queries and answers do not tell them apart."""

from sequencer.protocol.errors import VerificationError

_MIN_BYTES = 1_024
_MARKER = b"\x80"


def pad(data: bytes) -> bytes:
    """Append a marker, and zeros up to a power of two of at least 1,024 bytes."""
    size = max(_MIN_BYTES, 1 << len(data).bit_length())
    return (data + _MARKER).ljust(size, b"\0")


def unpad(padded: bytes) -> bytes:
    """Return the data from which `pad` makes exactly these bytes, or raise `VerificationError`."""
    data = padded.rstrip(b"\0").removesuffix(_MARKER)
    if pad(data) != padded:
        raise VerificationError("the padding is invalid", check="padding")
    return data
