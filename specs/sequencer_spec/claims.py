"""Claims and their Merkle sum trees (solvency.md, S1 and S4)."""

from __future__ import annotations

import enum
from collections.abc import Sequence
from dataclasses import dataclass
from hashlib import sha256
from typing import Annotated, NamedTuple

from sequencer_spec.encoding import U64, U64_MAX, Range, require
from sequencer_spec.hashing import ZERO_DIGEST, Tag, hash_tagged
from sequencer_spec.types.primitives import Digest, RollupId

ETHER = "eth"
NO_PAYEE = bytes(20)


class ClaimKind(enum.IntEnum):
    """What a claim stands for."""

    WITHDRAWAL = 1
    BALANCE = 2
    IN_TRANSIT = 3
    REMAINDER = 4


class SumNode(NamedTuple):
    """A digest and the sum of the amounts below it."""

    digest: Digest
    total: U64


class Sibling(NamedTuple):
    """One step of a path."""

    digest: Digest
    total: U64
    is_left: bool


@dataclass(frozen=True, order=True)
class Claim:
    """A leaf. The order of claims is that of their encodings."""

    kind: ClaimKind
    id: Digest
    payee: Annotated[bytes, Range(20, 20)]
    amount: U64

    @property
    def node(self) -> SumNode:
        return SumNode(
            sha256(bytes([0, self.kind]) + self.id + self.payee + self.amount.to_bytes(16)).digest(), self.amount
        )


@dataclass(frozen=True)
class ClaimProof:
    """A claim and the siblings on its way to the root."""

    claim: Claim
    path: Annotated[tuple[Sibling, ...], Range(0, 40)]

    @classmethod
    def build(cls, claims: Sequence[Claim], index: int) -> ClaimProof:
        if len(claims) == 1:
            return cls(claims[0], ())
        left, right = _split(claims)
        is_right = index >= len(left)
        below = cls.build(right, index - len(left)) if is_right else cls.build(left, index)
        return cls(below.claim, (*below.path, Sibling(*compute_sum_root(left if is_right else right), is_right)))

    def compute_root(self) -> SumNode:
        """Return the root, or raise `InvalidError` if a sum is not a u64."""
        node = self.claim.node
        for digest, total, is_left in self.path:
            node = _join(SumNode(digest, total), node) if is_left else _join(node, SumNode(digest, total))
            require(node.total <= U64_MAX, "a sum is a u64")
        return node


def compute_claim_id(namespace: RollupId, key: str) -> Digest:
    """Return the id of the claim that arises from a key."""
    return hash_tagged(Tag.CLAIM, namespace.to_bytes(4), key.encode())


def compute_sum_root(claims: Sequence[Claim]) -> SumNode:
    """Return the top node of the tree over the claims."""
    if len(claims) <= 1:
        return claims[0].node if claims else SumNode(ZERO_DIGEST, 0)
    return _join(*map(compute_sum_root, _split(claims)))


def encode_asset_entry(asset: str, root: SumNode) -> bytes:
    """Return an element of the Merkle list under the claims root (S5)."""
    return root.digest + root.total.to_bytes(16) + asset.encode()


def _split(claims: Sequence[Claim]) -> tuple[Sequence[Claim], Sequence[Claim]]:
    """Split at the largest power of two below the length."""
    middle = 1 << (len(claims) - 1).bit_length() - 1
    return claims[:middle], claims[middle:]


def _join(left: SumNode, right: SumNode) -> SumNode:
    data = b"\1" + left.digest + left.total.to_bytes(16) + right.digest + right.total.to_bytes(16)
    return SumNode(sha256(data).digest(), left.total + right.total)
