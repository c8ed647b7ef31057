"""The tree that commits to a state, and proofs of its keys (objects.md, "State tree")."""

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


def compute_state_root(state: Mapping[str, StateValue], depth: int = 0) -> Digest:
    """Return the digest of the subtree at `depth` that holds these entries."""
    return _hash_subtree(tuple(state.items()), depth) if state else ZERO_DIGEST


@lru_cache(1 << 10)  # Most subtrees stay the same from one block to the next.
def _hash_subtree(entries: tuple[tuple[str, StateValue], ...], depth: int) -> Digest:
    state = dict(entries)
    if _is_bucket(state, depth):
        return _hash_bucket(tuple(sorted(state.items())))
    return hash_tagged(Tag.STATE_NODE, *(compute_state_root(child, depth + 1) for child in _split(state, depth)))


def list_preimages(state: Mapping[str, StateValue], depth: int = 0) -> list[bytes]:
    """Return the hash input of each node of the subtree, starting with its root (W9)."""
    if _is_bucket(state, depth):
        return [Tag.STATE_BUCKET.value + encode(sorted(state.items()))] if state else []
    children = [list_preimages(child, depth + 1) for child in _split(state, depth)]
    digests = (sha256(nodes[0]).digest() if nodes else ZERO_DIGEST for nodes in children)
    return [Tag.STATE_NODE.value + b"".join(digests), *(node for nodes in children for node in nodes)]


@lru_cache(1 << 14)
def get_digit(key: str, depth: int) -> int:
    """Return the child that the key's path selects at `depth`."""
    return int(hash_tagged(Tag.STATE_KEY, key.encode()).hex()[depth], 16)


def _is_bucket(state: Mapping[str, StateValue], depth: int) -> bool:
    return len(state) <= MAX_BUCKET_ENTRIES or depth == MAX_DEPTH


def _hash_bucket(entries: tuple[tuple[str, StateValue], ...]) -> Digest:
    return hash_tagged(Tag.STATE_BUCKET, encode(entries)) if entries else ZERO_DIGEST


def _split(state: Mapping[str, StateValue], depth: int) -> list[dict[str, StateValue]]:
    children: list[dict[str, StateValue]] = [{} for _ in range(16)]
    for key, value in state.items():
        children[get_digit(key, depth)][key] = value
    return children


@dataclass(frozen=True)
class TreeProof:
    """The bucket at the end of a key's path, and the other children of each branch from the root down."""

    entries: Annotated[tuple[tuple[StateKey, StoredValue], ...], Range(0, MAX_ARRAY_LENGTH)]
    levels: Annotated[tuple[tuple[U16, tuple[Digest, ...]], ...], Range(0, MAX_DEPTH)]

    @classmethod
    def build(cls, state: Mapping[str, StateValue], key: str) -> "TreeProof":
        """Return the proof of the key's value or absence."""
        levels: list[tuple[int, tuple[Digest, ...]]] = []
        while not _is_bucket(state, depth := len(levels)):
            children, own = _split(state, depth), get_digit(key, depth)
            others = [digit for digit in range(16) if children[digit] and digit != own]
            digests = tuple(compute_state_root(children[digit], depth + 1) for digit in others)
            levels.append((sum(1 << digit for digit in others), digests))
            state = children[own]
        return cls(tuple(sorted(state.items())), tuple(levels))

    def get_value(self, key: str) -> StateValue | None:
        """Return the value that the proof claims for the key, or None if it claims that the key is absent."""
        return dict(self.entries).get(key)

    def compute_root(self, key: str) -> Digest:
        """Return the state root to which the proof leads, or raise `InvalidError`."""
        require(is_ascending(key for key, _ in self.entries), "the bucket's keys must be strictly ascending")
        require(_is_bucket(dict(self.entries), len(self.levels)), "the bucket has too many entries")
        node = _hash_bucket(self.entries)
        for depth, (bitmap, digests) in reversed(list(enumerate(self.levels))):
            others, own = [digit for digit in range(16) if bitmap >> digit & 1], get_digit(key, depth)
            require(own not in others, "a bitmap must not include the key's own child")
            require(len(digests) == len(others) and ZERO_DIGEST not in digests, "each bit needs one non-zero digest")
            children = {own: node, **dict(zip(others, digests, strict=True))}
            node = hash_tagged(Tag.STATE_NODE, *(children.get(digit, ZERO_DIGEST) for digit in range(16)))
        return node
