"""When a validator adds an executor certificate to its lane (A14)."""

from __future__ import annotations

from dataclasses import dataclass, field

from sequencer_spec.hashing import Tag, hash_tagged

HEIGHTS_PER_RANK = 2
SEEN_HEIGHTS = 8


@dataclass(frozen=True)
class Certificate:
    """An executor certificate that would take effect on the latest executed state (A14)."""

    id: bytes
    subject: bytes
    """H(RANK ‖ [rollup, height, part]), which certificates with different signers share."""
    deadline: int


@dataclass
class Includer:
    """What one validator knows about the executor certificates that the log lacks (A14)."""

    validators: int
    index: int
    epoch: int
    min_decide_within: int
    first_heights: dict[bytes, int] = field(default_factory=dict)
    """The executed height at which the validator first held each certificate."""
    seen_heights: dict[bytes, int] = field(default_factory=dict)
    """The executed height at which it first saw each subject in another validator's batch."""
    added: set[bytes] = field(default_factory=set)


def compute_rank(includer: Includer, subject: bytes) -> int:
    """Return the validator's rank, which decides when it adds an executor certificate to its lane (A14).

    The rank is its position in the ascending order of hashes, less the epoch, modulo the committee's size.
    """
    order = sorted(range(includer.validators), key=lambda index: hash_tagged(Tag.RANK, subject, index))
    return (order.index(includer.index) - includer.epoch) % includer.validators


def is_due(includer: Includer, certificate: Certificate, height: int) -> bool:
    """Return whether the validator adds an executor certificate to its lane at this height (A14).

    It does when the turn of its rank has come, or when the deadline is so near that all validators add it.
    """
    if certificate.deadline - height < includer.min_decide_within:
        return True
    rank = compute_rank(includer, certificate.subject)
    seen_height = includer.seen_heights.get(certificate.subject)
    if rank > 0 and seen_height is not None and height < seen_height + SEEN_HEIGHTS:
        return False
    return height >= includer.first_heights[certificate.id] + HEIGHTS_PER_RANK * rank


def add_certificates(includer: Includer, held: list[Certificate], height: int) -> list[Certificate]:
    """Return the executor certificates to add to the lane after executing `height`, at most one per subject (A14)."""
    chosen: dict[bytes, Certificate] = {}
    for certificate in held:
        includer.first_heights.setdefault(certificate.id, height)
        if certificate.id not in includer.added and is_due(includer, certificate, height):
            chosen.setdefault(certificate.subject, certificate)
    includer.added.update(certificate.id for certificate in chosen.values())
    return list(chosen.values())
