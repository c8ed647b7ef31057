"""Ed25519 keys and signatures, and domain separation of hashes."""

import pytest

from sequencer.protocol.crypto.hashing import DIGEST_BYTES, Tag, hash_tagged
from sequencer.protocol.crypto.signatures import Ed25519Signer, is_valid_public_key, verify_ed25519

SIGNER = Ed25519Signer(bytes(range(32)))
MESSAGE = b"message"


def test_G3_signing_is_deterministic() -> None:
    assert SIGNER.sign(MESSAGE) == Ed25519Signer(bytes(range(32))).sign(MESSAGE)


@pytest.mark.parametrize("bit", [0, 255, 256, 511])
def test_G3_signature_with_a_flipped_bit_is_rejected(bit: int) -> None:
    signature = bytearray(SIGNER.sign(MESSAGE))
    signature[bit // 8] ^= 1 << bit % 8
    assert not verify_ed25519(SIGNER.public_key, MESSAGE, bytes(signature))


@pytest.mark.parametrize(("key_bytes", "signature_bytes"), [(31, 64), (33, 64), (32, 63), (32, 65), (0, 0)])
def test_G3_wrong_lengths_are_rejected_without_raising(key_bytes: int, signature_bytes: int) -> None:
    assert not verify_ed25519(bytes(key_bytes), MESSAGE, bytes(signature_bytes))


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


def test_G3_ordinary_key_is_valid_and_a_truncated_key_is_not() -> None:
    assert (is_valid_public_key(SIGNER.public_key), is_valid_public_key(SIGNER.public_key[:31])) == (True, False)


def test_G2_tags_are_distinct_and_8_bytes_long() -> None:
    assert {len(tag.value) for tag in Tag} == {8}
    assert len({tag.value for tag in Tag}) == len(Tag.__members__)


def test_same_input_hashes_differently_under_each_tag() -> None:
    digests = {hash_tagged(tag, b"same") for tag in Tag}
    assert len(digests) == len(Tag)
    assert {len(digest) for digest in digests} == {DIGEST_BYTES}
