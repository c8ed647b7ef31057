"""Prove what a key holds, or that it holds nothing, under the root of a state tree.

A proof is the bucket at the end of the key's path and, for each branch above it, the digests
of the 15 siblings: a bitmap of those that are not zero, then these. The verifier derives
the path from the key, so a proof cannot lead elsewhere.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise
from typing import Annotated

from msgspec import Meta

from sequencer.codec import MAX_ARRAY_LENGTH, U16, WireStruct
from sequencer.crypto.hashing import ZERO_DIGEST
from sequencer.errors import DecodeError, VerificationError
from sequencer.state.state_tree import (
    BRANCH_WIDTH,
    DIGIT,
    MAX_BUCKET_ENTRIES,
    MAX_DEPTH,
    StateTree,
    compute_branch_digest,
    compute_bucket_digest,
    compute_key_path,
)
from sequencer.types.bundle import StateKey, StoredValue
from sequencer.types.primitives import Digest, StateValue


class TreeLevel(WireStruct, frozen=True):
    """The siblings at one branch: `bitmap` bit i is set iff child i is a sibling that is not empty."""

    bitmap: U16
    digests: Annotated[tuple[Digest, ...], Meta(max_length=BRANCH_WIDTH - 1)]
    """One per set bit, ascending."""

    def validate(self) -> None:
        if self.bitmap.bit_count() != len(self.digests):
            raise DecodeError("digests", "must have one element per set bit of the bitmap")
        if ZERO_DIGEST in self.digests:
            raise DecodeError("digests", "must not include an empty sibling")


class TreeProof(WireStruct, frozen=True):
    """The bucket that decides about a key, and the way from it up to the root."""

    entries: Annotated[tuple[tuple[StateKey, StoredValue], ...], Meta(max_length=MAX_ARRAY_LENGTH)]
    """The whole bucket, ascending by key; the key itself is in it iff it is present."""
    levels: Annotated[tuple[TreeLevel, ...], Meta(max_length=MAX_DEPTH)]
    """From the root down."""

    def validate(self) -> None:
        if any(left[0] >= right[0] for left, right in pairwise(self.entries)):
            raise DecodeError("entries", "must be strictly ascending by key")

    def get_value(self, key: str) -> StateValue | None:
        """Return what the proof says that `key` holds; None is absence."""
        return next((value for name, value in self.entries if name == key), None)

    def compute_root(self, key: str) -> Digest:
        """Return the root under which this proof decides about `key`; raises `VerificationError` if none can."""
        path, depth = compute_key_path(key), len(self.levels)
        if len(self.entries) > MAX_BUCKET_ENTRIES and depth < MAX_DEPTH:
            raise VerificationError("state proof: the bucket is too large for its depth")
        digest = compute_bucket_digest(self.entries)
        for level, digit in zip(reversed(self.levels), reversed(path[:depth]), strict=True):
            digest = _climb(level, DIGIT[digit], digest)
        return digest


def prove(tree: StateTree, key: str) -> TreeProof:
    """Return the proof of what `key` holds in `tree`, present or absent."""
    path, (_, _, children, entries) = compute_key_path(key), tree.node
    levels: list[TreeLevel] = []
    while children:
        index = DIGIT[path[len(levels)]]
        levels.append(_make_level([child[0] for child in children], index))
        _, _, children, entries = children[index]
    return TreeProof(entries, tuple(levels))


def _make_level(digests: Sequence[Digest], own: int) -> TreeLevel:
    present = [index for index, digest in enumerate(digests) if index != own and digest != ZERO_DIGEST]
    return TreeLevel(sum(1 << index for index in present), tuple(digests[index] for index in present))


def _climb(level: TreeLevel, own: int, digest: Digest) -> Digest:
    if level.bitmap >> own & 1:
        raise VerificationError("state proof: a sibling stands in the key's own place")
    siblings = iter(level.digests)
    children = [next(siblings) if level.bitmap >> index & 1 else ZERO_DIGEST for index in range(BRANCH_WIDTH)]
    children[own] = digest
    return compute_branch_digest(children)
