"""Recoverable secp256k1 signatures in the form that Solidity's `ecrecover` takes: r ‖ s ‖ v, with v 27 or 28."""

from __future__ import annotations

from coincurve import PrivateKey, PublicKey

from sequencer.protocol.ethereum.hashing import keccak

SIGNATURE_BYTES = 65
V_OFFSET = 27
_CURVE_ORDER = 0xFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFEBAAEDCE6AF48A03BBFD25E8CD0364141


def is_canonical(r: int, s: int) -> bool:
    """Return whether both values are in range. EIP-2 forbids the upper half of s, which anyone could substitute."""
    return 0 < r < _CURVE_ORDER and 0 < s <= _CURVE_ORDER // 2


def to_address(key: PublicKey) -> bytes:
    """Return the 20-byte address of a public key."""
    return keccak(key.format(compressed=False)[1:])[12:]


def sign_digest(private_key: bytes, digest: bytes) -> bytes:
    """Return the deterministic (RFC 6979) signature of a 32-byte digest."""
    signature = PrivateKey(private_key).sign_recoverable(digest, hasher=None)
    return signature[:64] + bytes((signature[64] + V_OFFSET,))


def recover_public_key(digest: bytes, signature: bytes) -> PublicKey | None:
    """Return the key that signed `digest`, or None if the signature is malformed or malleated (EIP-2)."""
    if len(signature) != SIGNATURE_BYTES or signature[64] - V_OFFSET not in (0, 1):
        return None
    if not is_canonical(int.from_bytes(signature[:32]), int.from_bytes(signature[32:64])):
        return None
    try:
        return PublicKey.from_signature_and_message(signature[:64] + bytes((signature[64] - V_OFFSET,)), digest, None)
    except ValueError:
        return None


def recover_address(digest: bytes, signature: bytes) -> bytes | None:
    """Like `recover_public_key`, but return the key's 20-byte address."""
    key = recover_public_key(digest, signature)
    return None if key is None else to_address(key)
