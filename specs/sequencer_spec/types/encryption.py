"""The shares of a committee, and the public fields of an encrypted bundle (encryption.md, H3-H5 and H7)."""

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
MIN_PADDED_BYTES = 512
PADDING_START = b"\x80"


@dataclass(frozen=True)
class ValidatorShares:
    """All decryption shares of one validator for one block (H7)."""

    validator: Annotated[int, Range(0, MAX_COMMITTEE_SIZE - 1)]
    shares: Annotated[bytes, Range(0, SHARE_BYTES * MAX_SHARES)]


@dataclass(frozen=True)
class ShareAllocation:
    """The recipients of a committee, and the validator that holds each share (H3)."""

    recipients: Recipients
    holders: tuple[ValidatorIndex, ...]

    def list_indices(self, validator: ValidatorIndex) -> list[int]:
        """Return the numbers of the shares that are allocated to a validator (H3)."""
        return [index for index, holder in enumerate(self.holders) if holder == validator]


def allocate_shares(committee: Committee) -> ShareAllocation | None:
    """Allocate decryption shares by voting power, or return None if a validator lacks an encryption key (H3)."""
    validators = committee.validators
    if not all(is_point(validator.encryption_key) for validator in validators):
        return None

    powers = [validator.power for validator in validators]
    for scale in count(committee.size):
        counts = [floor(Fraction(scale * power, committee.total_power) + Fraction(1, 3)) for power in powers]
        faulty_shares = _bound_faulty_shares(powers, counts, committee.fault_power)
        if 2 * faulty_shares < sum(counts):
            break

    holders = []
    for index, share_count in enumerate(counts):
        holders += [index] * share_count
    keys = tuple(validators[holder].encryption_key for holder in holders)
    return ShareAllocation(Recipients(keys, threshold=len(holders) - faulty_shares), tuple(holders))


def _bound_faulty_shares(powers: Sequence[int], counts: Sequence[int], budget: int) -> int:
    """Return a bound on the shares that validators with a total power of `budget` can hold (H3, step 2)."""
    rates = [Fraction(share_count, power) for share_count, power in zip(counts, powers, strict=True)]

    shares = Fraction(0)
    for shares_per_unit, power in sorted(zip(rates, powers, strict=True), reverse=True):
        taken = min(power, budget)
        shares += shares_per_unit * taken
        budget -= taken
    return floor(shares)


def get_declared_gas(encrypted: Bundle) -> int:
    """Return the declared gas of an encrypted bundle, which is the argument of `decrypt` (H4)."""
    (gas,) = encrypted.legs[0].operations[0].arguments
    assert isinstance(gas, int)
    return gas


def compute_label(encrypted: Bundle) -> Digest:
    """Return the label of the bundle's ciphertexts (H4)."""
    public_fields = (
        encrypted.payer,
        encrypted.nonce_key,
        encrypted.sequence,
        encrypted.valid_from,
        encrypted.valid_until,
        get_declared_gas(encrypted),
    )
    return hash_tagged(Tag.ENCRYPTION_LABEL, encrypted.network_id, encode(public_fields))


def compute_payer_marker(encrypted: Bundle) -> Digest:
    """Return the storage key that binds an Ethereum transaction to the encrypted bundle (H5)."""
    payer_fields = (encrypted.payer, encrypted.nonce_key, encrypted.sequence)
    return hash_tagged(Tag.PAYER_MARKER, encrypted.network_id, encode(payer_fields))


def pad(item: bytes) -> bytes:
    """Pad a plaintext to a message whose length is a power of two and at least 512 (H5)."""
    size = MIN_PADDED_BYTES
    while size <= len(item):
        size *= 2
    return (item + PADDING_START).ljust(size, b"\0")


def unpad(message: bytes) -> bytes | None:
    """Return the plaintext in a decrypted message, or None if the padding is invalid (H5)."""
    item, separator, zeros = message.rpartition(PADDING_START)
    return item if separator and not any(zeros) else None
