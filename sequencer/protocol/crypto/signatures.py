"""Ed25519 signatures with libsodium's validation rules.

Ed25519 libraries disagree on edge cases, and nodes that disagreed on a signature would diverge. The protocol therefore
fixes libsodium's rules (G3). The points A and R must be canonical and not of small order, the scalar S must be reduced,
and the cofactorless equation must hold. The simulator substitutes a faster scheme through `Signer` and `Verifier`.
"""

from collections.abc import Callable, Sequence
from typing import Protocol, TypeAlias

from nacl import bindings
from nacl.exceptions import BadSignatureError

from sequencer.protocol import native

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


SignedMessage: TypeAlias = tuple[bytes, bytes, bytes]
"""The arguments of a `Verifier`."""
BatchVerifier: TypeAlias = Callable[[Sequence[SignedMessage]], list[bool]]
"""Returns what a `Verifier` returns for each of the signatures."""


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


def verify_with_libsodium(public_key: bytes, message: bytes, signature: bytes) -> bool:
    """Return whether libsodium accepts the signature (G3). Its CPU time is the unit V of the benchmarks."""
    if len(public_key) != PUBLIC_KEY_BYTES or len(signature) != SIGNATURE_BYTES:
        return False
    try:
        bindings.crypto_sign_open(signature + message, public_key)
    except BadSignatureError:
        return False
    return True


def verify_batch_with_libsodium(cases: Sequence[SignedMessage]) -> list[bool]:
    """Return whether each of several Ed25519 signatures is valid, without the native extension."""
    return [verify_with_libsodium(*case) for case in cases]


verify_ed25519: Verifier = native.extension.verify_ed25519 if native.IS_LOADED else verify_with_libsodium
"""Return whether an Ed25519 signature is valid. The result is the same with and without the native extension."""
verify_ed25519_batch: BatchVerifier = (
    native.extension.verify_ed25519_batch if native.IS_LOADED else verify_batch_with_libsodium
)
"""Verify each signature individually (G3). The native extension releases the GIL once for all of them."""


def is_valid_public_key(public_key: bytes) -> bool:
    """Return whether the key is a canonical point of the prime-order subgroup, as genesis keys must be (G3)."""
    return len(public_key) == PUBLIC_KEY_BYTES and bool(bindings.crypto_core_ed25519_is_valid_point(public_key))
