"""The Poseidon hash of Plonky2: twelve Goldilocks elements, the S-box x⁷, 8 full rounds and 22 partial ones (Z2)."""

import struct
from collections.abc import Iterator, Sequence
from functools import lru_cache
from itertools import count, islice

ORDER = 2**64 - 2**32 + 1
WIDTH, RATE, ROUNDS = 12, 8, 30
CIRCULANT = (17, 15, 41, 16, 2, 28, 13, 13, 39, 18, 34, 20)
"""The first row of the mixing matrix, to whose first entry 8 is added."""


def _rotate_right(word: int, bits: int) -> int:
    return (word >> bits | word << 32 - bits) % 2**32


def _generate_words() -> Iterator[int]:
    """Yield the 64-bit output of ChaCha8, under the key that PCG32 makes from the seed 0."""
    key, seed = [], 0
    for _ in range(8):
        seed = (seed * 6364136223846793005 + 11634580027462260723) % 2**64
        key.append(_rotate_right((seed >> 18 ^ seed) >> 27 & 0xFFFFFFFF, seed >> 59))
    columns = [(i, 4 + i, 8 + i, 12 + i) for i in range(4)]
    diagonals = [(i, 4 + (i + 1) % 4, 8 + (i + 2) % 4, 12 + (i + 3) % 4) for i in range(4)]
    for counter in count():
        start = [*struct.unpack("<4I", b"expand 32-byte k"), *key, counter, 0, 0, 0]
        state = list(start)
        for a, b, c, d in (columns + diagonals) * 4:
            for x, y, z, bits in ((a, b, d, 16), (c, d, b, 12), (a, b, d, 8), (c, d, b, 7)):
                state[x] = (state[x] + state[y]) % 2**32
                state[z] = _rotate_right(state[z] ^ state[x], 32 - bits)
        yield from struct.unpack(
            "<8Q", struct.pack("<16I", *((x + y) % 2**32 for x, y in zip(state, start, strict=True)))
        )


_SAMPLES = (divmod(word * ORDER, 2**64) for word in _generate_words())
ROUND_CONSTANTS = tuple(islice((high for high, low in _SAMPLES if low < ORDER), WIDTH * ROUNDS))
"""Plonky2 samples its constants uniformly from that stream."""


def permute(state: Sequence[int]) -> list[int]:
    """Return the permutation of twelve elements."""
    for number in range(ROUNDS):
        added = [value + ROUND_CONSTANTS[WIDTH * number + i] for i, value in enumerate(state)]
        is_full = not 4 <= number < ROUNDS - 4
        powers = [pow(value, 7, ORDER) if is_full or i == 0 else value for i, value in enumerate(added)]
        mixed = [sum(CIRCULANT[i] * powers[(row + i) % WIDTH] for i in range(WIDTH)) for row in range(WIDTH)]
        state = [(mixed[0] + 8 * powers[0]) % ORDER, *(value % ORDER for value in mixed[1:])]
    return list(state)


@lru_cache(maxsize=65_536)
def hash_elements(*elements: int) -> tuple[int, ...]:
    """Return the digest of four elements. Each block of input overwrites the start of the state, without padding."""
    state = [0] * WIDTH
    for start in range(0, len(elements), RATE):
        block = elements[start : start + RATE]
        state = permute([*block, *state[len(block) :]])
    return tuple(state[:4])


def to_bytes(elements: Sequence[int]) -> bytes:
    """Return each element as eight little-endian bytes."""
    return b"".join(element.to_bytes(8, "little") for element in elements)


def from_bytes(data: bytes) -> tuple[int, ...]:
    """Reverse `to_bytes`."""
    return tuple(element for (element,) in struct.iter_unpack("<Q", data))
