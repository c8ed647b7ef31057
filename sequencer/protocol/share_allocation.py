"""Assign the shares of an encrypted bundle to validators by voting power (H3).

One share per unit of power would make ciphertexts as large as the stake. The powers are therefore rounded to a few
shares each, as in Swiper (Tonkikh and Freitas, PODC 2024). Faulty validators never hold a threshold of the shares, and
the correct ones always do. With equal powers, every validator has one share and the threshold is a quorum.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from fractions import Fraction
from functools import lru_cache
from itertools import accumulate, pairwise
from typing import Annotated

from msgspec import Meta

from sequencer.protocol.codec import WireStruct
from sequencer.protocol.committee import Committee
from sequencer.protocol.crypto.pvss import SHARE_BYTES, Recipients, is_valid_point
from sequencer.protocol.parameters import MAX_COMMITTEE_SIZE

MAX_SHARES = 7 * MAX_COMMITTEE_SIZE // 3
"""The rounding succeeds at a scale of at most 2n, and adds at most a third of a share per validator."""
MAX_SHARES_PER_BLOCK = 256
"""The budget of decryption shares for one block.

Large committees admit fewer encrypted bundles per block, but always one (H6).
"""
MAX_BLOCK_SHARE_BYTES = SHARE_BYTES * max(MAX_SHARES, MAX_SHARES_PER_BLOCK)
"""The size of all validators' decryption shares for one block."""


class ValidatorShares(WireStruct, frozen=True):
    """All decryption shares of one validator for one block (H7)."""

    validator: Annotated[int, Meta(ge=0, lt=MAX_COMMITTEE_SIZE)]
    shares: Annotated[bytes, Meta(max_length=MAX_BLOCK_SHARE_BYTES)]
    """Ordered by the position of the ciphertext in the block, and then by the index of the share."""


@dataclass(frozen=True, slots=True)
class ShareAllocation:
    """The assignment of decryption shares to the members of one committee."""

    recipients: Recipients
    indices: tuple[range, ...]
    """The shares of each validator. A validator with little power may have none."""


@lru_cache(maxsize=4)
def allocate_shares(committee: Committee) -> ShareAllocation | None:
    """Divide the decryption shares among a committee by power. Return None if a member lacks a valid encryption key."""
    validators = committee.validators
    if not all(is_valid_point(validator.encryption_key) for validator in validators):
        return None
    counts, threshold = round_powers([validator.power for validator in validators], committee.fault_power)
    keys = tuple(
        validator.encryption_key for validator, count in zip(validators, counts, strict=True) for _ in range(count)
    )
    indices = tuple(range(start, stop) for start, stop in pairwise(accumulate(counts, initial=0)))
    return ShareAllocation(Recipients(keys, threshold), indices)


def round_powers(powers: Sequence[int], fault_power: int) -> tuple[list[int], int]:
    """Return the number of shares of each validator, and the threshold."""
    total_power = sum(powers)
    scale = len(powers)
    while True:
        counts = [(3 * scale * power + total_power) // (3 * total_power) for power in powers]
        faulty = _bound_faulty_shares(powers, counts, fault_power)
        if 2 * faulty < sum(counts):
            return counts, sum(counts) - faulty
        scale += 1


def _bound_faulty_shares(powers: Sequence[int], counts: Sequence[int], fault_power: int) -> int:
    """Bound the shares of any validators with at most `fault_power` by solving the fractional knapsack problem."""
    shares = 0
    room = fault_power
    for power, count in sorted(zip(powers, counts, strict=True), key=lambda share: -Fraction(share[1], share[0])):
        if power > room:
            return shares + count * room // power
        shares = shares + count
        room = room - power
    return shares
