"""The tree that commits to a state, and proofs of its keys (encoding.md, "State tree")."""

from collections.abc import Mapping
from dataclasses import dataclass
from functools import lru_cache
from hashlib import sha256
from typing import Annotated

from sequencer_spec.encoding import MAX_ARRAY_LENGTH, U16, Range, encode, is_ascending, require
from sequencer_spec.hashing import ZERO_DIGEST, Tag, hash_tagged
from sequencer_spec.types.primitives import Digest, StateKey, StateValue, StoredValue

MAX_BUCKET_ENTRIES = 8
MAX_DEPTH = 64
BRANCH_CHILDREN = 16


def compute_state_root(state: Mapping[str, StateValue], depth: int = 0) -> Digest:
    """Return the digest of the subtree at `depth` that holds these entries ("State tree")."""
    return _hash_subtree(tuple(state.items()), depth) if state else ZERO_DIGEST


@lru_cache(1 << 10)  # Most subtrees stay the same from one block to the next.
def _hash_subtree(entries: tuple[tuple[str, StateValue], ...], depth: int) -> Digest:
    """Return the digest of a subtree that is not empty, as a bucket or as a branch ("State tree")."""
    state = dict(entries)
    if _is_bucket(state, depth):
        return _hash_bucket(tuple(sorted(state.items())))
    digests = [compute_state_root(child, depth + 1) for child in split_branch(state, depth)]
    return hash_tagged(Tag.STATE_NODE, *digests)


def list_preimages(state: Mapping[str, StateValue], depth: int = 0) -> list[bytes]:
    """Return the hash input of each node of a subtree, from its root on, as a step's witness holds them (W9b)."""
    if not state:
        return []
    if _is_bucket(state, depth):
        return [Tag.STATE_BUCKET.value + encode(sorted(state.items()))]

    branch = Tag.STATE_NODE.value
    descendants = []
    for child in split_branch(state, depth):
        preimages = list_preimages(child, depth + 1)
        branch += sha256(preimages[0]).digest() if preimages else ZERO_DIGEST
        descendants += preimages
    return [branch, *descendants]


@lru_cache(1 << 14)
def get_digit(key: str, depth: int) -> int:
    """Return the child that the key's path selects at `depth` ("State tree")."""
    path = hash_tagged(Tag.STATE_KEY, key.encode()).hex()
    return int(path[depth], base=16)


def _is_bucket(state: Mapping[str, StateValue], depth: int) -> bool:
    """Return whether a subtree is a bucket, because it has few entries or the greatest depth ("State tree")."""
    return len(state) <= MAX_BUCKET_ENTRIES or depth == MAX_DEPTH


def _hash_bucket(entries: tuple[tuple[str, StateValue], ...]) -> Digest:
    """Return the digest of a bucket with these sorted entries, or the zero digest if it has none ("State tree")."""
    return hash_tagged(Tag.STATE_BUCKET, encode(entries)) if entries else ZERO_DIGEST


def split_branch(state: Mapping[str, StateValue], depth: int) -> list[dict[str, StateValue]]:
    """Divide a branch's entries among its children by the digit of their paths at `depth` ("State tree")."""
    children: list[dict[str, StateValue]] = [{} for _ in range(BRANCH_CHILDREN)]
    for key, value in state.items():
        children[get_digit(key, depth)][key] = value
    return children


@dataclass(frozen=True)
class TreeProof:
    """The bucket at the end of a key's path, and the other children of each branch above it ("State tree")."""

    entries: Annotated[tuple[tuple[StateKey, StoredValue], ...], Range(0, MAX_ARRAY_LENGTH)]
    levels: Annotated[tuple[tuple[U16, tuple[Digest, ...]], ...], Range(0, MAX_DEPTH)]

    @classmethod
    def build(cls, state: Mapping[str, StateValue], key: str) -> TreeProof:
        """Return the proof of the key's value or absence ("State tree")."""
        levels: list[tuple[int, tuple[Digest, ...]]] = []
        depth = 0
        while not _is_bucket(state, depth):
            children = split_branch(state, depth)
            own_digit = get_digit(key, depth)
            other_digits = [digit for digit, child in enumerate(children) if child and digit != own_digit]

            bitmap = sum(1 << digit for digit in other_digits)
            digests = tuple(compute_state_root(children[digit], depth + 1) for digit in other_digits)
            levels.append((bitmap, digests))

            state = children[own_digit]
            depth += 1
        return cls(tuple(sorted(state.items())), tuple(levels))

    def get_value(self, key: str) -> StateValue | None:
        """Return the value that the proof's bucket lists for the key, or None if it is absent ("State tree")."""
        return dict(self.entries).get(key)

    def compute_root(self, key: str) -> Digest:
        """Return the state root to which the proof leads, or raise `InvalidError` ("State tree")."""
        require(is_ascending(key for key, _ in self.entries), "the bucket's keys must be strictly ascending")
        require(_is_bucket(dict(self.entries), len(self.levels)), "the bucket has too many entries")

        node = _hash_bucket(self.entries)
        for depth in reversed(range(len(self.levels))):
            bitmap, digests = self.levels[depth]
            own_digit = get_digit(key, depth)
            other_digits = [digit for digit in range(BRANCH_CHILDREN) if bitmap & (1 << digit)]
            require(own_digit not in other_digits, "a bitmap must not include the key's own child")
            require(len(digests) == len(other_digits), "each bit needs one digest")
            require(ZERO_DIGEST not in digests, "a listed child must not be empty")

            children = [ZERO_DIGEST] * BRANCH_CHILDREN
            children[own_digit] = node
            for digit, digest in zip(other_digits, digests, strict=True):
                children[digit] = digest
            node = hash_tagged(Tag.STATE_NODE, *children)
        return node
