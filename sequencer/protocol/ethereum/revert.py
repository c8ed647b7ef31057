"""Decode the revert data of Solidity contracts into text for error messages and traces."""

from sequencer.protocol.ethereum.hashing import keccak

MAX_REASON_BYTES = 512
_ERROR = keccak(b"Error(string)")[:4]
_PANIC = keccak(b"Panic(uint256)")[:4]
_PANIC_REASONS = {
    0x00: "generic panic",
    0x01: "assert(false)",
    0x11: "arithmetic underflow or overflow",
    0x12: "division or modulo by zero",
    0x21: "enum overflow",
    0x22: "invalid encoded storage byte array accessed",
    0x31: "out-of-bounds array access; popping on an empty array",
    0x32: "out-of-bounds access of an array or bytesN",
    0x41: "out of memory",
    0x51: "uninitialized function",
}


def decode_revert_reason(data: bytes) -> str | None:
    """Return the reason in `Error(string)` or `Panic(uint256)` data, or None for a custom error or malformed data."""
    selector = data[:4]
    first = int.from_bytes(data[4:36])
    arguments = data[4:]
    if selector == _PANIC and len(arguments) == 32:
        return _PANIC_REASONS.get(first, f"unknown panic code: {first:#x}")
    if selector == _ERROR and first + 32 <= len(arguments):
        length = min(int.from_bytes(arguments[first : first + 32]), MAX_REASON_BYTES)
        return arguments[first + 32 : first + 32 + length].decode(errors="replace")
    return None


def describe_revert(data: bytes) -> str:
    """Return geth's message for a revert, such as "execution reverted: insufficient output"."""
    reason = decode_revert_reason(data)
    if reason is None:
        return "execution reverted"
    return f"execution reverted: {reason}"
