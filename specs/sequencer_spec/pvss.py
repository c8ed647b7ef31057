"""Threshold encryption by publicly verifiable secret sharing on secp256k1 (encryption.md, H1 and H2).

The names follow the document. A point is its 33 compressed bytes, and shares are numbered from 0.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from hashlib import sha512

from coincurve import PublicKey
from nacl.bindings import crypto_aead_chacha20poly1305_ietf_decrypt, crypto_aead_chacha20poly1305_ietf_encrypt
from nacl.exceptions import CryptoError

from sequencer_spec.encoding import InvalidError, require
from sequencer_spec.ethereum import CURVE_ORDER as Q
from sequencer_spec.hashing import Tag, hash_tagged

G = bytes.fromhex("0279be667ef9dcbbac55a06295ce870b07029bfcdb2dce28d959f2815b16f81798")
SHARE_BYTES = 97


def is_point(data: bytes) -> bool:
    """Return whether the bytes are a compressed point. The point at infinity has no encoding."""
    try:
        return PublicKey(data).format() == data
    except ValueError:
        return False


def combine(*terms: tuple[int, bytes]) -> bytes:
    """Return the sum of scalar·point. Raise `InvalidError` for a zero scalar, an invalid point or an infinite sum."""
    require(all(scalar % Q for scalar, _ in terms), "a scalar must not be zero")
    try:
        products = [PublicKey(point).multiply((scalar % Q).to_bytes(32)) for scalar, point in terms]
        return PublicKey.combine_keys(products).format()
    except ValueError:
        raise InvalidError("every point must be on the curve and finite") from None


def hash_to_scalar(tag: Tag, *parts: bytes) -> int:
    """Return Hq(tag ‖ parts)."""
    return int.from_bytes(sha512(b"".join((tag.value, *parts))).digest()) % Q


def evaluate(polynomial: Sequence[int], index: int) -> int:
    """Return the polynomial's value for a share, which is that at index + 1. The constant comes first."""
    return sum(coefficient * pow(index + 1, degree, Q) for degree, coefficient in enumerate(polynomial)) % Q


def _read_scalar(data: bytes) -> int:
    require(int.from_bytes(data) < Q, "a scalar must be reduced")
    return int.from_bytes(data)


@dataclass(frozen=True)
class Recipients:
    """The public key of each share, and the number of shares that decrypt."""

    keys: tuple[bytes, ...]
    threshold: int

    @property
    def digest(self) -> bytes:
        return hash_tagged(Tag.RECIPIENTS, self.threshold.to_bytes(2), *self.keys)


@dataclass(frozen=True)
class Ciphertext:
    """The parts of a valid ciphertext that decryption needs."""

    recipients: Recipients
    label: bytes
    encrypted_shares: tuple[bytes, ...]
    body: bytes


def encrypt_body(plaintext: bytes, label: bytes, secret: bytes) -> bytes:
    """Return the body for the point `secret`, which is p(0)·G."""
    key = hash_tagged(Tag.PVSS_KEY, label, secret)
    return crypto_aead_chacha20poly1305_ietf_encrypt(plaintext, None, bytes(12), key)


def deal(p: Sequence[int], r: Sequence[int], body: bytes, label: bytes, recipients: Recipients) -> bytes:
    """Return the ciphertext that shares the polynomial p, with a proof that the polynomial r blinds (H1)."""
    shares = [combine((evaluate(p, i), key)) for i, key in enumerate(recipients.keys)]
    commitments = [combine((evaluate(r, i), key)) for i, key in enumerate(recipients.keys)]
    e = hash_to_scalar(Tag.PVSS_DEALING, label, recipients.digest, *shares, *commitments, body)
    z = [(e * p_j + r_j) % Q for p_j, r_j in zip(p, r, strict=True)]
    return b"".join((recipients.digest, *shares, *(scalar.to_bytes(32) for scalar in (e, *z)), body))


def encrypt(plaintext: bytes, label: bytes, recipients: Recipients, seed: bytes) -> bytes:
    """Return a ciphertext whose polynomials are derived from 32 secret random bytes (H1)."""
    t, entropy = recipients.threshold, hash_tagged(Tag.PVSS_NONCE, seed, label, recipients.digest, plaintext)
    coefficients = [hash_to_scalar(Tag.PVSS_NONCE, entropy, j.to_bytes(2)) for j in range(2 * t)]
    p, r = coefficients[:t], coefficients[t:]
    return deal(p, r, encrypt_body(plaintext, label, combine((p[0], G))), label, recipients)


def verify_ciphertext(data: bytes, label: bytes, recipients: Recipients) -> Ciphertext:
    """Return the parsed ciphertext, or raise `InvalidError` (H1)."""
    n, t = len(recipients.keys), recipients.threshold
    require(len(data) >= 64 + 33 * n + 32 * t, "the ciphertext must have all its fields")
    require(data[:32] == recipients.digest, "the ciphertext must be for these recipients")
    shares, rest = tuple(data[32 + 33 * i :][:33] for i in range(n)), data[32 + 33 * n :]
    e, *z = (_read_scalar(rest[32 * j :][:32]) for j in range(t + 1))
    body = rest[32 * (t + 1) :]
    commitments = [combine((evaluate(z, i), key), (-e, shares[i])) for i, key in enumerate(recipients.keys)]
    expected = hash_to_scalar(Tag.PVSS_DEALING, label, recipients.digest, *shares, *commitments, body)
    require(e == expected, "the sender's proof must be valid")
    return Ciphertext(recipients, label, shares, body)


def make_statement(ciphertext: Ciphertext, index: int, share: bytes) -> bytes:
    """Return what the proof of a decryption share is about (H2)."""
    key, encrypted = ciphertext.recipients.keys[index], ciphertext.encrypted_shares[index]
    return ciphertext.label + index.to_bytes(2) + key + encrypted + share


def create_share(ciphertext: Ciphertext, index: int, secret_key: bytes) -> bytes:
    """Return a decryption share with its proof (H2)."""
    x = int.from_bytes(secret_key)
    share = combine((pow(x, -1, Q), ciphertext.encrypted_shares[index]))
    statement = make_statement(ciphertext, index, share)
    k = hash_to_scalar(Tag.PVSS_NONCE, secret_key, statement)
    c = hash_to_scalar(Tag.PVSS_SHARE, statement, combine((k, G)), combine((k, share)))
    return share + c.to_bytes(32) + ((k + c * x) % Q).to_bytes(32)


def is_valid_share(ciphertext: Ciphertext, index: int, data: bytes) -> bool:
    """Return whether the bytes are this decryption share (H2)."""
    try:
        require(len(data) == SHARE_BYTES, "a share must have 97 bytes")
        share, c, s = data[:33], _read_scalar(data[33:65]), _read_scalar(data[65:])
        first = combine((s, G), (-c, ciphertext.recipients.keys[index]))
        second = combine((s, share), (-c, ciphertext.encrypted_shares[index]))
    except InvalidError:
        return False
    return c == hash_to_scalar(Tag.PVSS_SHARE, make_statement(ciphertext, index, share), first, second)


def decrypt(ciphertext: Ciphertext, shares: Mapping[int, bytes]) -> bytes | None:
    """Return the message from at least a threshold of valid shares, or None if the ciphertext has none (H2)."""
    terms = []
    for i, share in shares.items():
        numerator = denominator = 1
        for j in shares.keys() - {i}:
            numerator, denominator = numerator * (j + 1), denominator * (j - i)
        terms.append((numerator * pow(denominator, -1, Q), share[:33]))
    try:
        key = hash_tagged(Tag.PVSS_KEY, ciphertext.label, combine(*terms))
        require(len(ciphertext.body) >= 16, "the body must have a tag")
        return crypto_aead_chacha20poly1305_ietf_decrypt(ciphertext.body, None, bytes(12), key)
    except (InvalidError, CryptoError):
        return None
