"""A binary Merkle sum tree over the claims on one asset (S4).

An unpaired last node moves up unchanged, so each run of `SUBTREE_LEAVES` leaves forms a subtree. Given the roots of
these subtrees, a path costs a few hundred hashes, however many claims there are.

A node is kept as the 48 bytes `digest ‖ sum`, so that two adjacent nodes are the preimage of their parent.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from hashlib import sha256

from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.results.claims import CLAIM_BYTES, Claim, ClaimProof, Sibling, SumNode

SUBTREE_LEAVES = 256
_SUBTREE_BYTES = SUBTREE_LEAVES * CLAIM_BYTES
_NODE_BYTES = 48


class SumTree:
    """The tree over a list of claims. The empty tree has the zero digest and the sum 0."""

    __slots__ = ("_leaves", "_top_levels")

    def __init__(self, leaves: bytes, subtree_roots: bytes | None = None) -> None:
        """`leaves` are the concatenated encodings of the claims. `subtree_roots` spares hashing them."""
        self._leaves = leaves
        self._top_levels = _build_levels(b"".join(hash_subtrees(leaves)) if subtree_roots is None else subtree_roots)

    @classmethod
    def from_claims(cls, claims: Iterable[Claim]) -> SumTree:
        """Return the tree over `claims`, in the given order."""
        return cls(b"".join(claim.to_bytes() for claim in claims))

    def __len__(self) -> int:
        return len(self._leaves) // CLAIM_BYTES

    @property
    def root(self) -> SumNode:
        """The top node."""
        return _read_node(self._top_levels[-1], 0) if self._leaves else SumNode(ZERO_DIGEST, 0)

    def prove(self, index: int) -> ClaimProof:
        """Return the claim at `index` with its path."""
        subtree, offset = divmod(index, SUBTREE_LEAVES)
        levels = _build_subtree(self._leaves, subtree * _SUBTREE_BYTES)
        claim = Claim.from_bytes(self._leaves[index * CLAIM_BYTES : (index + 1) * CLAIM_BYTES])
        return ClaimProof(claim, (*_list_siblings(levels, offset), *_list_siblings(self._top_levels, subtree)))


def hash_subtrees(leaves: bytes) -> Iterator[bytes]:
    """Yield the root of each subtree in turn."""
    return (_build_subtree(leaves, start)[-1] for start in range(0, len(leaves), _SUBTREE_BYTES))


def _build_subtree(leaves: bytes, start: int) -> list[bytes]:
    claims = (
        leaves[at : at + CLAIM_BYTES] for at in range(start, min(start + _SUBTREE_BYTES, len(leaves)), CLAIM_BYTES)
    )
    return _build_levels(b"".join([sha256(b"\0" + claim).digest() + claim[-16:] for claim in claims]))


def _build_levels(level: bytes) -> list[bytes]:
    """Return `level` and all levels above it."""
    levels, to_int, width = [level], int.from_bytes, 2 * _NODE_BYTES
    while len(level) > _NODE_BYTES:
        paired = len(level) - len(level) % width
        pairs = (level[start : start + width] for start in range(0, paired, width))
        nodes = [
            sha256(b"\1" + pair).digest() + (to_int(pair[32:48]) + to_int(pair[80:])).to_bytes(16) for pair in pairs
        ]
        level = b"".join(nodes) + level[paired:]
        levels.append(level)
    return levels


def _list_siblings(levels: list[bytes], index: int) -> Iterator[Sibling]:
    for level in levels[:-1]:
        if (index ^ 1) * _NODE_BYTES < len(level):
            yield Sibling(*_read_node(level, index ^ 1), is_left=bool(index & 1))
        index >>= 1


def _read_node(level: bytes, index: int) -> SumNode:
    node = level[index * _NODE_BYTES : (index + 1) * _NODE_BYTES]
    return SumNode(node[:32], int.from_bytes(node[32:]))
