"""Recoverable secp256k1 signatures in the form that Solidity's `ecrecover` takes: r ‖ s ‖ v, with v 27 or 28."""

from __future__ import annotations

from coincurve import PrivateKey, PublicKey

from sequencer.ethereum.hashing import keccak

SIGNATURE_BYTES = 65
_HALF_CURVE_ORDER = 0x7FFFFFFFFFFFFFFFFFFFFFFFFFFFFFFF5D576E7357A4501DDFE92F46681B20A0


def sign_digest(private_key: bytes, digest: bytes) -> bytes:
    """Return the deterministic (RFC 6979) signature of a 32-byte digest."""
    signature = PrivateKey(private_key).sign_recoverable(digest, hasher=None)
    return signature[:64] + bytes((signature[64] + 27,))


def recover_public_key(digest: bytes, signature: bytes) -> PublicKey | None:
    """Return the key that signed `digest`, or None if the signature is malformed or malleated (EIP-2)."""
    if len(signature) != SIGNATURE_BYTES or signature[64] not in (27, 28):
        return None
    if int.from_bytes(signature[32:64]) > _HALF_CURVE_ORDER:
        return None
    try:
        return PublicKey.from_signature_and_message(signature[:64] + bytes((signature[64] - 27,)), digest, None)
    except ValueError:
        return None


def recover_address(digest: bytes, signature: bytes) -> bytes | None:
    """Like `recover_public_key`, but return the key's 20-byte address."""
    key = recover_public_key(digest, signature)
    return None if key is None else keccak(key.format(compressed=False)[1:])[12:]
