"""Membership and absence proofs for a `StateTree`.

A proof consists of the whole bucket (leaf) at the end of the key's path and the sibling digests of each branch above
it. The verifier derives the path from the key's hash, so a bucket without the key proves that the key is absent.
"""

from collections.abc import Sequence
from itertools import pairwise
from typing import Annotated

from msgspec import Meta

from sequencer.protocol.codec import MAX_ARRAY_LENGTH, U16, WireStruct
from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.errors import DecodeError, VerificationError
from sequencer.protocol.primitives import Digest, StateKey, StateValue, StoredValue
from sequencer.protocol.state.state_tree import (
    BRANCH_WIDTH,
    MAX_BUCKET_ENTRIES,
    MAX_DEPTH,
    StateTree,
    compute_branch_digest,
    compute_bucket_digest,
    compute_key_path,
)


class TreeLevel(WireStruct, frozen=True):
    """The siblings at one branch. Bit i of `bitmap` is set if child i is non-empty and not on the key's path."""

    bitmap: U16
    digests: Annotated[tuple[Digest, ...], Meta(max_length=BRANCH_WIDTH - 1)]
    """One per set bit, in order of child index."""

    def validate(self) -> None:
        if self.bitmap.bit_count() != len(self.digests):
            raise DecodeError("digests", "must have one element per set bit of the bitmap")
        if ZERO_DIGEST in self.digests:
            raise DecodeError("digests", "must not include an empty sibling")


class TreeProof(WireStruct, frozen=True):
    """The bucket in which a key belongs and the Merkle path to it."""

    entries: Annotated[tuple[tuple[StateKey, StoredValue], ...], Meta(max_length=MAX_ARRAY_LENGTH)]
    """All entries of the bucket, sorted by key."""
    levels: Annotated[tuple[TreeLevel, ...], Meta(max_length=MAX_DEPTH)]
    """Ordered from the root towards the leaf."""

    def validate(self) -> None:
        if any(left[0] >= right[0] for left, right in pairwise(self.entries)):
            raise DecodeError("entries", "must be strictly ascending by key")

    def get_value(self, key: str) -> StateValue | None:
        """Return the key's value according to the proof, or None if it is absent."""
        return next((value for name, value in self.entries if name == key), None)

    def compute_root(self, key: str) -> Digest:
        """Return the root that the proof leads to along the key's path, or raise `VerificationError` if malformed."""
        path = compute_key_path(key)
        depth = len(self.levels)
        if len(self.entries) > MAX_BUCKET_ENTRIES and depth < MAX_DEPTH:
            raise VerificationError("state proof: the bucket is too large for its depth", check="state.bucket")
        digest = compute_bucket_digest(self.entries)
        for level, digit in zip(reversed(self.levels), reversed(path[:depth]), strict=True):
            digest = _compute_parent_digest(level, digit, digest)
        return digest


def prove(tree: StateTree, key: str) -> TreeProof:
    """Return a proof of the key's value or absence."""
    branches, entries = tree.get_path(key)
    return TreeProof(entries, tuple(map(_make_level, branches, compute_key_path(key), strict=False)))


def _make_level(digests: Sequence[Digest], child_index: int) -> TreeLevel:
    present = [index for index, digest in enumerate(digests) if index != child_index and digest != ZERO_DIGEST]
    return TreeLevel(sum(1 << index for index in present), tuple(digests[index] for index in present))


def _compute_parent_digest(level: TreeLevel, child_index: int, digest: Digest) -> Digest:
    if level.bitmap >> child_index & 1:
        raise VerificationError("state proof: a sibling lies on the key's own path", check="state.sibling")
    siblings = iter(level.digests)
    children = [next(siblings) if level.bitmap >> index & 1 else ZERO_DIGEST for index in range(BRANCH_WIDTH)]
    children[child_index] = digest
    return compute_branch_digest(children)
