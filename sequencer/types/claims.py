"""Claims on an asset, and proofs of their inclusion in a Merkle sum tree (specs/solvency.md).

Each closing block assigns the whole supply of every asset to claims. The encodings have fixed widths and use untagged
SHA-256, because the settlement contract on the L1 verifies the same paths for ether.
"""

from __future__ import annotations

import enum
from hashlib import sha256
from typing import Annotated, NamedTuple, TypeAlias

from msgspec import Meta

from sequencer.codec import U64, U64_MAX, WireStruct
from sequencer.crypto.hashing import Tag, hash_tagged
from sequencer.crypto.merkle import MAX_PATH_LENGTH
from sequencer.types.l1 import L1Address
from sequencer.types.primitives import Digest, RollupId

ETHER = "eth"
"""The asset that the settlement contract holds. It is counted in gwei."""
NO_PAYEE = bytes(20)
"""The payee of a claim for which neither an exit address nor a recovery address exists."""

Asset: TypeAlias = Annotated[str, Meta(pattern=r"\A[A-Za-z0-9]{1,16}\Z")]


class ClaimKind(enum.IntEnum):
    """What a claim stands for. The contract pays withdrawals at any time, and the other kinds only after a freeze."""

    WITHDRAWAL = 1
    """Everything that has ever been withdrawn to one payee from one rollup."""
    BALANCE = 2
    """An account's balance."""
    IN_TRANSIT = 3
    """A cross-rollup message or a deposit that has not reached its recipient."""
    REMAINDER = 4
    """The part of a rollup's reserve that no other claim covers."""


class SumNode(NamedTuple):
    """A node of a sum tree: its digest, and the total amount of the claims below it."""

    digest: Digest
    total: U64


class Claim(WireStruct, frozen=True):
    """A leaf of a sum tree."""

    kind: ClaimKind
    id: Digest
    """Identifies the owner of the amount. See `compute_claim_id`."""
    payee: L1Address
    """The L1 address that the contract pays."""
    amount: U64

    def to_bytes(self) -> bytes:
        """Return the 69 bytes `kind ‖ id ‖ payee ‖ amount`."""
        return self.kind.to_bytes(1) + self.id + self.payee + self.amount.to_bytes(16)

    @classmethod
    def from_bytes(cls, data: bytes) -> Claim:
        """Invert `to_bytes`."""
        return cls(ClaimKind(data[0]), data[1:33], data[33:53], int.from_bytes(data[53:]))

    @property
    def node(self) -> SumNode:
        """The claim as a leaf."""
        return SumNode(sha256(b"\0" + self.to_bytes()).digest(), self.amount)


class Sibling(NamedTuple):
    """One step of the path from a leaf to the root."""

    digest: Digest
    total: U64
    is_left: bool


class ClaimProof(WireStruct, frozen=True):
    """A claim and its path, which are the arguments of the contract's `withdraw` and `exit`."""

    claim: Claim
    path: Annotated[tuple[Sibling, ...], Meta(max_length=MAX_PATH_LENGTH)]

    def compute_root(self) -> SumNode | None:
        """Return the root that the path implies, or None if a sum exceeds a u64, which no asset's supply does."""
        node = self.claim.node
        for digest, total, is_left in self.path:
            if node.total + total > U64_MAX:
                return None
            sibling = SumNode(digest, total)
            node = join_nodes(sibling, node) if is_left else join_nodes(node, sibling)
        return node


def join_nodes(left: SumNode, right: SumNode) -> SumNode:
    """Return the parent of two nodes. Its digest covers both sums, so that neither can be understated."""
    data = b"\1" + left.digest + left.total.to_bytes(16) + right.digest + right.total.to_bytes(16)
    return SumNode(sha256(data).digest(), left.total + right.total)


def compute_claim_id(namespace: RollupId, key: str) -> Digest:
    """Return the id of the claim that a key of a rollup or of the system state gives rise to."""
    return hash_tagged(Tag.CLAIM, namespace.to_bytes(4), key.encode())
