"""Keccak-256, the hash function of Ethereum."""

from __future__ import annotations

from Crypto.Hash.keccak import Keccak_Hash


def keccak(data: bytes) -> bytes:
    """Return the 32-byte Keccak-256 hash, which differs from SHA3-256 in its padding."""
    return Keccak_Hash(data, 32, False).digest()
