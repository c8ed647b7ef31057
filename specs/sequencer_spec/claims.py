"""Claims and their Merkle sum trees (claims.md, S1 and S4)."""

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
SUM_BYTES = 16
LEAF_PREFIX = b"\0"
PARENT_PREFIX = b"\1"
BRANCH_PAGE_PREFIX = b"\0"
POSITION_PAYEE_BYTES = 10


class ClaimKind(enum.IntEnum):
    """What a claim stands for (S1)."""

    WITHDRAWAL = 1
    BALANCE = 2
    IN_TRANSIT = 3
    REMAINDER = 4


class SumNode(NamedTuple):
    """A node of a sum tree: a digest and the sum of the amounts below it (S4)."""

    digest: Digest
    sum: U64


class Sibling(NamedTuple):
    """The other child of a node on the path from a claim to the root of its sum tree (S4)."""

    digest: Digest
    total: U64
    """The sum of that child."""
    is_left: bool


@dataclass(frozen=True, order=True)
class Claim:
    """An amount that the network owes to a payee (S1). Claims are ordered like their encodings."""

    kind: ClaimKind
    id: Digest
    payee: Annotated[bytes, Range(20, 20)]
    amount: U64

    def to_bytes(self) -> bytes:
        """Return the claim's encoding, whose fields have fixed widths (S1)."""
        return bytes([self.kind]) + self.id + self.payee + self.amount.to_bytes(SUM_BYTES)

    @property
    def node(self) -> SumNode:
        """The claim's leaf in the sum tree (S4)."""
        return SumNode(sha256(LEAF_PREFIX + self.to_bytes()).digest(), self.amount)

    @property
    def position(self) -> str:
        """The hex digits by which the branches of the sum tree divide the claims (S4)."""
        payee_hash = sha256(self.payee).digest()[:POSITION_PAYEE_BYTES]
        return (payee_hash + bytes([self.kind]) + self.id).hex()


@dataclass(frozen=True)
class ClaimProof:
    """A claim and the siblings on its way to the root (S4)."""

    claim: Claim
    path: Annotated[tuple[Sibling, ...], Range(0, 348)]

    @classmethod
    def build(cls, claims: Sequence[Claim], index: int, depth: int = 0) -> ClaimProof:
        """Return the proof of `claims[index]` in the sum tree of these sorted claims at `depth` (S4)."""
        claim = claims[index]
        nodes = _list_nodes(claims, depth)
        if len(claims) <= MAX_BUCKET_CLAIMS:
            return cls(claim, _list_siblings(nodes, index))

        children = _divide_by_digit(claims, depth)
        digit = claim.position[depth]
        below = cls.build(children[digit], children[digit].index(claim), depth + 1)
        return cls(claim, below.path + _list_siblings(nodes, list(children).index(digit)))

    def compute_root(self) -> SumNode:
        """Return the root of the sum tree to which the proof leads, or raise `InvalidError` on an overflow (S4)."""
        node = self.claim.node
        for digest, sibling_sum, is_left in self.path:
            sibling = SumNode(digest, sibling_sum)
            node = join_nodes(sibling, node) if is_left else join_nodes(node, sibling)
            require(node.sum <= U64_MAX, "a sum is a u64")
        return node


def compute_claim_id(namespace: RollupId, key: str) -> Digest:
    """Return the id of the claim that arises from a key (S1)."""
    return hash_tagged(Tag.CLAIM, namespace.to_bytes(4), key.encode())


def compute_sum_root(claims: Sequence[Claim], depth: int = 0) -> SumNode:
    """Return the root of the sum tree's bucket or branch at `depth` that has these sorted claims (S4)."""
    return _join_all(_list_nodes(claims, depth))


def list_in_tree_order(claims: Sequence[Claim], depth: int = 0) -> list[Claim]:
    """Return sorted claims in the order of the sum tree's leaves, from left to right (S4)."""
    if len(claims) <= MAX_BUCKET_CLAIMS:
        return list(claims)

    ordered = []
    for child in _divide_by_digit(claims, depth).values():
        ordered += list_in_tree_order(child, depth + 1)
    return ordered


def encode_pages(claims: Sequence[Claim], path: str = "") -> tuple[SumNode, dict[str, bytes]]:
    """Return the top node of a page of the claim index, and by path the encodings of it and all below it (S11)."""
    if len(claims) <= MAX_BUCKET_CLAIMS:
        return compute_sum_root(claims), {path: b"".join(claim.to_bytes() for claim in claims)}

    nodes = []
    pages = {path: BRANCH_PAGE_PREFIX + len(claims).to_bytes(8)}
    for digit, child in _divide_by_digit(claims, len(path)).items():
        node, below = encode_pages(child, path + digit)
        nodes.append(node)
        pages |= below
        pages[path] += bytes([int(digit, base=16)]) + _encode_node(node)
    return _join_all(nodes), pages


def encode_asset_entry(asset: str, root: SumNode) -> bytes:
    """Return an element of the Merkle list under the claims root (S5)."""
    return _encode_node(root) + asset.encode()


def _encode_node(node: SumNode) -> bytes:
    """Return the digest and the sum of a node as its parent in the sum tree hashes them (S4)."""
    return node.digest + node.sum.to_bytes(SUM_BYTES)


def _divide_by_digit(claims: Sequence[Claim], depth: int) -> dict[str, list[Claim]]:
    """Divide a branch's claims by the next digit of their positions, and return the parts in order of digit (S4)."""
    children: dict[str, list[Claim]] = {}
    for claim in claims:
        children.setdefault(claim.position[depth], []).append(claim)
    return dict(sorted(children.items()))


def _list_nodes(claims: Sequence[Claim], depth: int) -> list[SumNode]:
    """Return the nodes that a sum tree joins: the leaves of a bucket, or the roots of a branch's parts (S4)."""
    if len(claims) <= MAX_BUCKET_CLAIMS:
        return [claim.node for claim in claims]
    return [compute_sum_root(child, depth + 1) for child in _divide_by_digit(claims, depth).values()]


def _list_siblings(nodes: Sequence[SumNode], index: int) -> tuple[Sibling, ...]:
    """Return the siblings of `nodes[index]` within one bucket or branch of the sum tree, from the bottom up (S4)."""
    if len(nodes) == 1:
        return ()
    left, right = _split_between_children(nodes)
    if index < len(left):
        return (*_list_siblings(left, index), Sibling(*_join_all(right), is_left=False))
    return (*_list_siblings(right, index - len(left)), Sibling(*_join_all(left), is_left=True))


def _split_between_children(nodes: Sequence[SumNode]) -> tuple[Sequence[SumNode], Sequence[SumNode]]:
    """Divide nodes between the two children of their root in the sum tree (S4).

    An unpaired last node moves up unchanged, so the left child has the largest power of two below their number.
    """
    middle = 1
    while 2 * middle < len(nodes):
        middle *= 2
    return nodes[:middle], nodes[middle:]


def _join_all(nodes: Sequence[SumNode]) -> SumNode:
    """Return the root of the binary sum tree over these nodes (S4)."""
    if not nodes:
        return SumNode(ZERO_DIGEST, 0)
    if len(nodes) == 1:
        return nodes[0]
    left, right = _split_between_children(nodes)
    return join_nodes(_join_all(left), _join_all(right))


def join_nodes(left: SumNode, right: SumNode) -> SumNode:
    """Return the parent of two adjacent nodes of a sum tree, whose digest covers both of their sums (S4)."""
    data = PARENT_PREFIX + _encode_node(left) + _encode_node(right)
    return SumNode(sha256(data).digest(), left.sum + right.sum)
