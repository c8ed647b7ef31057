"""The Poseidon hash of Plonky2: twelve Goldilocks elements, the S-box x⁷, 8 full rounds and 22 partial ones (Z2)."""

import struct
from collections.abc import Iterator, Sequence
from functools import lru_cache
from itertools import count, islice

ORDER = 2**64 - 2**32 + 1
WIDTH = 12
RATE = 8
ROUNDS = 30
HALF_FULL_ROUNDS = 4
"""This many rounds at the start, and as many at the end, apply the S-box to every element."""
SBOX_EXPONENT = 7
DIGEST_ELEMENTS = 4
CIRCULANT = (17, 15, 41, 16, 2, 28, 13, 13, 39, 18, 34, 20)
"""The first row of the circulant part of the mixing matrix."""
FIRST_DIAGONAL = 8
"""This is added to the first entry of the mixing matrix."""

PCG_MULTIPLIER = 6364136223846793005
PCG_INCREMENT = 11634580027462260723
CHACHA_KEY_WORDS = 8
CHACHA_DOUBLE_ROUNDS = 4
CHACHA_COLUMNS = ((0, 4, 8, 12), (1, 5, 9, 13), (2, 6, 10, 14), (3, 7, 11, 15))
CHACHA_DIAGONALS = ((0, 5, 10, 15), (1, 6, 11, 12), (2, 7, 8, 13), (3, 4, 9, 14))


def _rotate_right(word: int, bits: int) -> int:
    """Rotate a 32-bit word to the right, as the generators of Poseidon's round constants do (Z2)."""
    return ((word >> bits) | (word << (32 - bits))) % 2**32


def _derive_key() -> list[int]:
    """Return the ChaCha key for Poseidon's round constants, which PCG32 makes from the seed 0 (Z2)."""
    key = []
    seed = 0
    for _ in range(CHACHA_KEY_WORDS):
        seed = (seed * PCG_MULTIPLIER + PCG_INCREMENT) % 2**64
        shifted = ((seed >> 18) ^ seed) >> 27
        key.append(_rotate_right(shifted % 2**32, bits=seed >> 59))
    return key


def _apply_quarter_round(state: list[int], indices: tuple[int, int, int, int]) -> None:
    """Mix four words of ChaCha's state in place (RFC 8439, section 2.1)."""
    first, second, third, fourth = indices
    for target, addend, rotated, left_bits in (
        (first, second, fourth, 16),
        (third, fourth, second, 12),
        (first, second, fourth, 8),
        (third, fourth, second, 7),
    ):
        state[target] = (state[target] + state[addend]) % 2**32
        state[rotated] = _rotate_right(state[rotated] ^ state[target], 32 - left_bits)


def _generate_words() -> Iterator[int]:
    """Yield the 64-bit output of ChaCha8 from which Poseidon's round constants are sampled (Z2)."""
    key = _derive_key()
    for counter in count():
        start = [*struct.unpack("<4I", b"expand 32-byte k"), *key, counter, 0, 0, 0]
        state = list(start)
        for _ in range(CHACHA_DOUBLE_ROUNDS):
            for indices in (*CHACHA_COLUMNS, *CHACHA_DIAGONALS):
                _apply_quarter_round(state, indices)

        block = [(mixed + initial) % 2**32 for mixed, initial in zip(state, start, strict=True)]
        yield from struct.unpack("<8Q", struct.pack("<16I", *block))


def _sample_elements() -> Iterator[int]:
    """Yield uniform field elements in the way in which Plonky2 samples Poseidon's round constants (Z2)."""
    for word in _generate_words():
        element, remainder = divmod(word * ORDER, 2**64)
        if remainder < ORDER:
            yield element


ROUND_CONSTANTS = tuple(islice(_sample_elements(), WIDTH * ROUNDS))


def permute(state: Sequence[int]) -> list[int]:
    """Return the Poseidon permutation of twelve elements (Z2)."""
    elements = list(state)
    for round_number in range(ROUNDS):
        for index in range(WIDTH):
            elements[index] += ROUND_CONSTANTS[WIDTH * round_number + index]

        is_partial = HALF_FULL_ROUNDS <= round_number < ROUNDS - HALF_FULL_ROUNDS
        sbox_count = 1 if is_partial else WIDTH
        for index in range(sbox_count):
            elements[index] = pow(elements[index], SBOX_EXPONENT, ORDER)

        elements = _mix(elements)
    return elements


def _mix(elements: list[int]) -> list[int]:
    """Multiply twelve elements by Poseidon's mixing matrix (Z2)."""
    mixed = []
    for row in range(WIDTH):
        mixed.append(sum(CIRCULANT[offset] * elements[(row + offset) % WIDTH] for offset in range(WIDTH)))
    mixed[0] += FIRST_DIAGONAL * elements[0]
    return [value % ORDER for value in mixed]


@lru_cache(maxsize=65_536)
def hash_elements(*elements: int) -> tuple[int, ...]:
    """Return the Poseidon hash P (Z2). Each block of input overwrites the start of the state, without padding."""
    state = [0] * WIDTH
    for start in range(0, len(elements), RATE):
        block = elements[start : start + RATE]
        state = permute([*block, *state[len(block) :]])
    return tuple(state[:DIGEST_ELEMENTS])


def to_bytes(elements: Sequence[int]) -> bytes:
    """Encode field elements, such as a validity rollup's root, as eight little-endian bytes each (Z2)."""
    return b"".join(element.to_bytes(8, "little") for element in elements)


def from_bytes(data: bytes) -> tuple[int, ...]:
    """Decode field elements, such as a validity rollup's root, from eight little-endian bytes each (Z2)."""
    return tuple(element for (element,) in struct.iter_unpack("<Q", data))
