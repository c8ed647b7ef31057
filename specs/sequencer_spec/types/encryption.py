"""The shares of a committee, and the public fields of an encrypted bundle (encryption.md, H3-H5 and H7)."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from fractions import Fraction
from itertools import count
from math import floor
from typing import Annotated

from sequencer_spec.encoding import Range, encode
from sequencer_spec.hashing import Tag, hash_tagged
from sequencer_spec.pvss import SHARE_BYTES, Recipients, is_point
from sequencer_spec.types.bundle import Bundle
from sequencer_spec.types.committee import Committee
from sequencer_spec.types.primitives import MAX_COMMITTEE_SIZE, Digest, ValidatorIndex

MAX_SHARES = 298


@dataclass(frozen=True)
class ValidatorShares:
    """All decryption shares of one validator for one block (H7)."""

    validator: Annotated[int, Range(0, MAX_COMMITTEE_SIZE - 1)]
    shares: Annotated[bytes, Range(0, SHARE_BYTES * MAX_SHARES)]


@dataclass(frozen=True)
class ShareAllocation:
    """The recipients of a committee, and the validator that holds each share."""

    recipients: Recipients
    holders: tuple[ValidatorIndex, ...]

    def list_indices(self, validator: ValidatorIndex) -> list[int]:
        return [index for index, holder in enumerate(self.holders) if holder == validator]


def allocate_shares(committee: Committee) -> ShareAllocation | None:
    """Return the allocation, or None if a validator lacks a valid encryption key (H3)."""
    validators = committee.validators
    if not all(is_point(each.encryption_key) for each in validators):
        return None
    powers = [each.power for each in validators]
    for scale in count(committee.size):
        counts = [floor(Fraction(scale * power, committee.total_power) + Fraction(1, 3)) for power in powers]
        faulty = _bound_faulty_shares(powers, counts, committee.fault_power)
        if 2 * faulty < sum(counts):
            break
    holders = tuple(validator for validator, shares in enumerate(counts) for _ in range(shares))
    keys = tuple(validators[holder].encryption_key for holder in holders)
    return ShareAllocation(Recipients(keys, len(holders) - faulty), holders)


def _bound_faulty_shares(powers: Sequence[int], counts: Sequence[int], budget: int) -> int:
    """Spend the budget on power in descending order of shares per unit, and round the shares bought down."""
    bought = Fraction(0)
    for rate, power in sorted(zip(map(Fraction, counts, powers), powers, strict=True), reverse=True):
        bought, budget = bought + rate * min(power, budget), max(0, budget - power)
    return floor(bought)


def get_declared_gas(encrypted: Bundle) -> int:
    """Return the argument of `decrypt`."""
    (gas,) = encrypted.legs[0].operations[0].arguments
    assert isinstance(gas, int)
    return gas


def compute_label(encrypted: Bundle) -> Digest:
    """Return the label of the bundle's ciphertexts (H4)."""
    slot, window = (
        (encrypted.payer, encrypted.nonce_key, encrypted.sequence),
        (encrypted.valid_from, encrypted.valid_until),
    )
    return hash_tagged(
        Tag.ENCRYPTION_LABEL, encrypted.network_id, encode((*slot, *window, get_declared_gas(encrypted)))
    )


def compute_payer_marker(encrypted: Bundle) -> Digest:
    """Return the storage key that binds an Ethereum transaction to the encrypted bundle (H5)."""
    slot = (encrypted.payer, encrypted.nonce_key, encrypted.sequence)
    return hash_tagged(Tag.PAYER_MARKER, encrypted.network_id, encode(slot))


def pad(item: bytes) -> bytes:
    """Return the message for an item, whose length is a power of two and at least 512 (H5)."""
    size = 512
    while size <= len(item):
        size *= 2
    return item + b"\x80" + bytes(size - len(item) - 1)


def unpad(message: bytes) -> bytes | None:
    """Return the item in a message, or None if the padding is invalid (H5)."""
    item, separator, zeros = message.rpartition(b"\x80")
    return item if separator and not any(zeros) else None
