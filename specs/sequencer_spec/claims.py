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
MAX_BUCKET_CLAIMS = 14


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

    def to_bytes(self) -> bytes:
        return bytes([self.kind]) + self.id + self.payee + self.amount.to_bytes(16)

    @property
    def node(self) -> SumNode:
        return SumNode(sha256(b"\0" + self.to_bytes()).digest(), self.amount)

    @property
    def position(self) -> str:
        return (sha256(self.payee).digest()[:10] + bytes([self.kind]) + self.id).hex()


@dataclass(frozen=True)
class ClaimProof:
    """A claim and the siblings on its way to the root."""

    claim: Claim
    path: Annotated[tuple[Sibling, ...], Range(0, 348)]

    @classmethod
    def build(cls, claims: Sequence[Claim], index: int, depth: int = 0) -> ClaimProof:
        claim, nodes = claims[index], _list_nodes(claims, depth)
        if len(claims) <= MAX_BUCKET_CLAIMS:
            return cls(claim, _list_siblings(nodes, index))
        children, digit = _divide(claims, depth), claim.position[depth]
        below = cls.build(children[digit], children[digit].index(claim), depth + 1)
        return cls(claim, below.path + _list_siblings(nodes, list(children).index(digit)))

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


def compute_sum_root(claims: Sequence[Claim], depth: int = 0) -> SumNode:
    """Return the top node of the page at `depth` that has these sorted claims."""
    return _join_all(_list_nodes(claims, depth))


def list_in_tree_order(claims: Sequence[Claim], depth: int = 0) -> list[Claim]:
    """Return the leaves from left to right."""
    if len(claims) <= MAX_BUCKET_CLAIMS:
        return list(claims)
    return [claim for child in _divide(claims, depth).values() for claim in list_in_tree_order(child, depth + 1)]


def encode_pages(claims: Sequence[Claim], path: str = "") -> tuple[SumNode, dict[str, bytes]]:
    """Return the top node of a page, and by path the encodings of that page and of those below it (S11)."""
    if len(claims) <= MAX_BUCKET_CLAIMS:
        return compute_sum_root(claims), {path: b"".join(claim.to_bytes() for claim in claims)}
    nodes, pages = [], {path: b"\0" + len(claims).to_bytes(8)}
    for digit, child in _divide(claims, len(path)).items():
        node, below = encode_pages(child, path + digit)
        nodes.append(node)
        pages |= below
        pages[path] += bytes([int(digit, 16)]) + node.digest + node.total.to_bytes(16)
    return _join_all(nodes), pages


def encode_asset_entry(asset: str, root: SumNode) -> bytes:
    """Return an element of the Merkle list under the claims root (S5)."""
    return root.digest + root.total.to_bytes(16) + asset.encode()


def _divide(claims: Sequence[Claim], depth: int) -> dict[str, list[Claim]]:
    """Return the children of a branch that are not empty, in order of digit."""
    children: dict[str, list[Claim]] = {}
    for claim in claims:
        children.setdefault(claim.position[depth], []).append(claim)
    return dict(sorted(children.items()))


def _list_nodes(claims: Sequence[Claim], depth: int) -> list[SumNode]:
    if len(claims) <= MAX_BUCKET_CLAIMS:
        return [claim.node for claim in claims]
    return [compute_sum_root(child, depth + 1) for child in _divide(claims, depth).values()]


def _list_siblings(nodes: Sequence[SumNode], index: int) -> tuple[Sibling, ...]:
    if len(nodes) == 1:
        return ()
    left, right = _split(nodes)
    if index < len(left):
        return (*_list_siblings(left, index), Sibling(*_join_all(right), False))
    return (*_list_siblings(right, index - len(left)), Sibling(*_join_all(left), True))


def _split(nodes: Sequence[SumNode]) -> tuple[Sequence[SumNode], Sequence[SumNode]]:
    """Split at the largest power of two below the length."""
    middle = 1 << (len(nodes) - 1).bit_length() - 1
    return nodes[:middle], nodes[middle:]


def _join_all(nodes: Sequence[SumNode]) -> SumNode:
    if len(nodes) <= 1:
        return nodes[0] if nodes else SumNode(ZERO_DIGEST, 0)
    return _join(*map(_join_all, _split(nodes)))


def _join(left: SumNode, right: SumNode) -> SumNode:
    data = b"\1" + left.digest + left.total.to_bytes(16) + right.digest + right.total.to_bytes(16)
    return SumNode(sha256(data).digest(), left.total + right.total)
