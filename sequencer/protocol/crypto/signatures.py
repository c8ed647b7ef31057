"""Ed25519 signatures with libsodium's validation rules.

Ed25519 libraries disagree on edge cases, and nodes that disagreed on a signature would fork. The protocol therefore
fixes libsodium's rules (G3). The points A and R must be canonical and not of small order, the scalar S must be reduced,
and the cofactorless equation must hold. The simulator substitutes a faster scheme through `Signer` and `Verifier`.
"""

from __future__ import annotations

from typing import Protocol

from nacl import bindings
from nacl.exceptions import BadSignatureError

SCHEME = "ed25519-libsodium-1"
"""The name of these rules in the genesis."""

PUBLIC_KEY_BYTES = 32
SIGNATURE_BYTES = 64
SEED_BYTES = 32


class Signer(Protocol):
    """Signs messages deterministically with one key."""

    @property
    def public_key(self) -> bytes: ...

    def sign(self, message: bytes) -> bytes: ...


class Verifier(Protocol):
    """Returns whether a signature is valid. It never raises, even for malformed input."""

    def __call__(self, public_key: bytes, message: bytes, signature: bytes) -> bool: ...


class Ed25519Signer:
    """A `Signer` for a 32-byte RFC 8032 seed."""

    __slots__ = ("_public_key", "_secret_key")

    def __init__(self, seed: bytes) -> None:
        self._public_key, self._secret_key = bindings.crypto_sign_seed_keypair(seed)

    @property
    def public_key(self) -> bytes:
        """The 32-byte public key."""
        return self._public_key

    def sign(self, message: bytes) -> bytes:
        """Return the 64-byte signature of `message`."""
        return bindings.crypto_sign(message, self._secret_key)[:SIGNATURE_BYTES]


def verify_ed25519(public_key: bytes, message: bytes, signature: bytes) -> bool:
    """Return whether libsodium accepts the signature (G3). The call releases the GIL."""
    if len(public_key) != PUBLIC_KEY_BYTES or len(signature) != SIGNATURE_BYTES:
        return False
    try:
        bindings.crypto_sign_open(signature + message, public_key)
    except BadSignatureError:
        return False
    return True


def is_valid_public_key(public_key: bytes) -> bool:
    """Return whether the key is a canonical point of the prime-order subgroup, as genesis keys must be (G3)."""
    return len(public_key) == PUBLIC_KEY_BYTES and bool(bindings.crypto_core_ed25519_is_valid_point(public_key))
