"""Ed25519 edge cases on which all nodes must agree, and domain separation of hashes."""

from __future__ import annotations

import pytest

from sequencer.protocol.crypto.hashing import DIGEST_BYTES, Tag, hash_tagged
from sequencer.protocol.crypto.signatures import Ed25519Signer, is_valid_public_key, verify_ed25519

SIGNER = Ed25519Signer(bytes(range(32)))
MESSAGE = b"message"
GROUP_ORDER = 2**252 + 27742317777372353535851937790883648493


def test_G3_valid_signature_is_accepted() -> None:
    assert verify_ed25519(SIGNER.public_key, MESSAGE, SIGNER.sign(MESSAGE))


def test_G3_signing_is_deterministic() -> None:
    assert SIGNER.sign(MESSAGE) == Ed25519Signer(bytes(range(32))).sign(MESSAGE)


@pytest.mark.parametrize("bit", [0, 255, 256, 511])
def test_G3_signature_with_a_flipped_bit_is_rejected(bit: int) -> None:
    signature = bytearray(SIGNER.sign(MESSAGE))
    signature[bit // 8] ^= 1 << bit % 8
    assert not verify_ed25519(SIGNER.public_key, MESSAGE, bytes(signature))


def test_G3_signature_with_an_unreduced_scalar_is_rejected() -> None:
    signature = SIGNER.sign(MESSAGE)
    scalar = int.from_bytes(signature[32:], "little") + GROUP_ORDER
    assert not verify_ed25519(SIGNER.public_key, MESSAGE, signature[:32] + scalar.to_bytes(32, "little"))


@pytest.mark.parametrize(("key_bytes", "signature_bytes"), [(31, 64), (33, 64), (32, 63), (32, 65), (0, 0)])
def test_G3_wrong_lengths_are_rejected_without_raising(key_bytes: int, signature_bytes: int) -> None:
    assert not verify_ed25519(bytes(key_bytes), MESSAGE, bytes(signature_bytes))


EDGE_CASE_KEY = bytes.fromhex("34b4d9043156cb6dcf0beb0a2949b7559c940d2bcb6dbe8c53a9b30278e3a746")
"""The public key of the seed 0x66…66. The signatures below are over the message `msg`."""


@pytest.mark.parametrize(
    "signature",
    [
        pytest.param(
            "6a84d583f06569edb3f5ed77df65544b27d6948b4f0b2cb76f33dd8413b20719"
            "d7733492a2c67e0846c717e052d5a0b02fe8f0c89840b9095576ddbfb636ba04",
            id="R has a part of order 8: only a cofactored verifier accepts it",
        ),
        pytest.param(
            "0100000000000000000000000000000000000000000000000000000000000000"
            "39cd3aa40e2bb6faf4dc36ef028f14b37545e1159b7893e3dc6e4b500f791c05",
            id="R is the neutral point: OpenSSL accepts it",
        ),
        pytest.param(
            "eeffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f"
            "c2bb3821f43a7949e1989c337d5549d0e989831cf7644c95b5730b40d5bc020f",
            id="R is the neutral point, encoded with y = p + 1",
        ),
    ],
)
def test_G3_signature_that_only_other_libraries_accept_is_rejected(signature: str) -> None:
    assert not verify_ed25519(EDGE_CASE_KEY, b"msg", bytes.fromhex(signature))


def test_G3_ordinary_signature_for_the_edge_case_key_is_accepted() -> None:
    ordinary = (
        "7767a3242dc9b58bbc68488c1265cc6cc5f26c6f3c88a5d55e901b0734dca572"
        "fe2a2bdbae91a78b87ca0bf0faba88c205b234643203c34bb83583840d61e106"
    )
    assert verify_ed25519(EDGE_CASE_KEY, b"msg", bytes.fromhex(ordinary))


SMALL_ORDER = [
    bytes(32),
    bytes([1]) + bytes(31),
    bytes.fromhex("26e8958fc2b227b045c3f489f2ef98f0d5dfac05d3c63339b13802886d53fc05"),
    bytes.fromhex("c7176a703d4dd84fba3c0b760d10670f2a2053fa2c39ccc64ec7fd7792ac037a"),
    bytes.fromhex("ecffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f"),
]


@pytest.mark.parametrize("key", SMALL_ORDER)
def test_G3_small_order_key_is_invalid(key: bytes) -> None:
    assert not is_valid_public_key(key)


@pytest.mark.parametrize("key", SMALL_ORDER)
def test_G3_trivial_forgery_under_a_small_order_key_is_rejected(key: bytes) -> None:
    forged = bytes([1]) + bytes(63)
    assert not verify_ed25519(key, MESSAGE, forged)


def test_G3_ordinary_key_is_valid_and_a_truncated_key_is_not() -> None:
    assert (is_valid_public_key(SIGNER.public_key), is_valid_public_key(SIGNER.public_key[:31])) == (True, False)


def test_G2_tags_are_distinct_and_8_bytes_long() -> None:
    assert {len(tag.value) for tag in Tag} == {8}
    assert len({tag.value for tag in Tag}) == len(Tag.__members__)


def test_same_input_hashes_differently_under_each_tag() -> None:
    digests = {hash_tagged(tag, b"same") for tag in Tag}
    assert len(digests) == len(Tag)
    assert {len(digest) for digest in digests} == {DIGEST_BYTES}
