"""Signatures, the bytes that they cover, and signer bitmaps (encoding.md, "Signatures")."""

import enum
from collections.abc import Iterable
from functools import lru_cache

from nacl.bindings import crypto_core_ed25519_is_valid_point
from nacl.exceptions import BadSignatureError
from nacl.signing import SigningKey, VerifyKey

from sequencer_spec.encoding import DecodeError, require
from sequencer_spec.hashing import ZERO_DIGEST

SCHEME = "ed25519-libsodium-1"


class SignatureKind(enum.IntEnum):
    """The purpose of a protocol signature (G2)."""

    PROPOSAL = 1
    NOTARIZE = 2
    NULLIFY = 3
    FINALIZE = 4
    BATCH_HEADER = 5
    COMMITMENT = 6
    EXECUTOR = 7
    INBOX_RANGE = 8
    LINK_REPORT = 9


EQUIVOCATIONS = {
    1: (SignatureKind.NOTARIZE, SignatureKind.NOTARIZE),
    2: (SignatureKind.FINALIZE, SignatureKind.FINALIZE),
    3: (SignatureKind.NULLIFY, SignatureKind.FINALIZE),
    4: (SignatureKind.PROPOSAL, SignatureKind.PROPOSAL),
    5: (SignatureKind.BATCH_HEADER, SignatureKind.BATCH_HEADER),
    6: (SignatureKind.COMMITMENT, SignatureKind.COMMITMENT),
}
"""The kinds of the two signatures of an equivocation, by the number of the rule."""


def check_digest_order(rule: int, first: tuple[bytes, bytes], second: tuple[bytes, bytes]) -> None:
    """Check that an equivocation's two pairs of digest and signature have their canonical order ("Evidence")."""
    first_kind, _ = EQUIVOCATIONS[rule]
    first_digest, _ = first
    second_digest, _ = second
    if first_kind == SignatureKind.NULLIFY:
        require(first_digest == ZERO_DIGEST, "a nullify vote has the zero digest")
    else:
        require(first_digest < second_digest, "the first digest must be less than the second")


@lru_cache(maxsize=4_096)
def get_public_key(seed: bytes) -> bytes:
    """Return the public key of a 32-byte seed (RFC 8032)."""
    return bytes(SigningKey(seed).verify_key)


def sign(seed: bytes, message: bytes) -> bytes:
    """Return the deterministic Ed25519 signature of a message (RFC 8032)."""
    return SigningKey(seed).sign(message).signature


@lru_cache(maxsize=4_096)
def verify(public_key: bytes, message: bytes, signature: bytes) -> bool:
    """Return whether libsodium accepts the signature (G3)."""
    try:
        VerifyKey(public_key).verify(message, signature)
    except BadSignatureError, ValueError:
        return False
    return True


@lru_cache(maxsize=4_096)
def is_valid_public_key(public_key: bytes) -> bool:
    """Return whether the key canonically encodes a point of prime order, as those in a genesis must (G3)."""
    return crypto_core_ed25519_is_valid_point(public_key)


def compute_signing_bytes(genesis_hash: bytes, epoch: int, kind: int, number: int, digest: bytes) -> bytes:
    """Return the 85 bytes that a validator or executor signs (G2)."""
    return b"SSQ1" + genesis_hash + epoch.to_bytes(8) + kind.to_bytes(1) + number.to_bytes(8) + digest


def compute_client_signing_bytes(bundle_id: bytes) -> bytes:
    """Return the 36 bytes that the signers of a bundle sign (A1)."""
    return b"SSQT" + bundle_id


def encode_signers(signers: Iterable[int]) -> bytes:
    """Return the shortest bitmap in which bit i is set for each signer i ("Signer bitmaps")."""
    bits = sum(1 << signer for signer in set(signers))
    return bits.to_bytes((bits.bit_length() + 7) // 8, "little")


def decode_signers(bitmap: bytes) -> tuple[int, ...]:
    """Return the signers of a bitmap in ascending order, or raise `DecodeError` ("Signer bitmaps")."""
    require(not bitmap.endswith(b"\0"), "a bitmap must not end with a zero byte", DecodeError)
    bits = int.from_bytes(bitmap, "little")
    return tuple(signer for signer in range(bits.bit_length()) if bits & (1 << signer))
