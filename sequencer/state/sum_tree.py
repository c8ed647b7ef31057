"""A binary Merkle sum tree over the claims on one asset (specs/solvency.md)."""

from __future__ import annotations

from collections.abc import Iterable
from hashlib import sha256

from sequencer.crypto.hashing import ZERO_DIGEST
from sequencer.types.claims import Claim, ClaimProof, Sibling, SumNode

CLAIM_BYTES = 69
_NODE_BYTES = 48


class SumTree:
    """A fully materialized tree. An unpaired last node moves up unchanged, and the empty tree has a zero root."""

    __slots__ = ("_levels", "leaves")

    def __init__(self, leaves: bytes) -> None:
        """Hash `leaves`, the concatenated encodings of the claims."""
        self.leaves = leaves
        # A node is kept as `digest ‖ sum`, so that two adjacent nodes are the preimage of their parent.
        claims = (leaves[start : start + CLAIM_BYTES] for start in range(0, len(leaves), CLAIM_BYTES))
        level = b"".join([sha256(b"\0" + claim).digest() + claim[53:] for claim in claims])
        self._levels = [level]
        while len(level) > _NODE_BYTES:
            level = _hash_level(level)
            self._levels.append(level)

    @classmethod
    def from_claims(cls, claims: Iterable[Claim]) -> SumTree:
        """Return the tree over `claims`, in the given order."""
        return cls(b"".join(claim.to_bytes() for claim in claims))

    def __len__(self) -> int:
        return len(self.leaves) // CLAIM_BYTES

    @property
    def root(self) -> SumNode:
        """The top node."""
        return _read_node(self._levels[-1], 0) if self.leaves else SumNode(ZERO_DIGEST, 0)

    def prove(self, index: int) -> ClaimProof:
        """Return the claim at `index` with its path."""
        claim, path = Claim.from_bytes(self.leaves[index * CLAIM_BYTES : (index + 1) * CLAIM_BYTES]), []
        for level in self._levels[:-1]:
            if (index ^ 1) * _NODE_BYTES < len(level):
                path.append(Sibling(*_read_node(level, index ^ 1), is_left=bool(index & 1)))
            index >>= 1
        return ClaimProof(claim, tuple(path))


def _read_node(level: bytes, index: int) -> SumNode:
    node = level[index * _NODE_BYTES : (index + 1) * _NODE_BYTES]
    return SumNode(node[:32], int.from_bytes(node[32:]))


def _hash_level(level: bytes) -> bytes:
    paired, to_int = len(level) - len(level) % 96, int.from_bytes
    pairs = (level[start : start + 96] for start in range(0, paired, 96))
    parents = [sha256(b"\1" + pair).digest() + (to_int(pair[32:48]) + to_int(pair[80:])).to_bytes(16) for pair in pairs]
    return b"".join(parents) + level[paired:]
