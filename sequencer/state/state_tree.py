"""A persistent 16-ary Merkle trie that stores the key-value state of one rollup.

A key's path is the hex digits of H(STATE_KEY ‖ key). A subtree with at most `MAX_BUCKET_ENTRIES` entries is a leaf,
called a bucket. A larger subtree is a branch with 16 children. The shape, and hence the root, depends only on the
contents. An update copies the affected paths and shares all other nodes with the previous version.

    bucket digest = H(STATE_BUCKET ‖ [[key, value], ...] sorted by key)
    branch digest = H(STATE_NODE ‖ 16 child digests)
    empty subtree = the zero digest

Nodes are plain tuples because CPython's garbage collector stops tracking tuples of untracked objects. With
pyrsistent's `PMap`, whose nodes it must keep visiting, execution was 20 times slower at 50,000 accounts.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Collection, Iterable, Mapping
from functools import lru_cache
from hashlib import sha256
from itertools import islice, takewhile
from typing import TypeAlias

from sequencer.codec import encode
from sequencer.crypto.hashing import ZERO_DIGEST, Tag, hash_tagged
from sequencer.types.primitives import Digest, StateValue

MAX_BUCKET_ENTRIES = 8
"""A bucket with more entries splits into a branch, so grinding keys cannot produce a large bucket."""
BRANCH_WIDTH = 16
MAX_DEPTH = 64
"""The number of hex digits in a path. Buckets at this depth cannot split."""
KEY_PATH_CACHE_SIZE = 16_384
"""Paths are cached because a transaction accesses the same few keys repeatedly."""

StateEntry: TypeAlias = tuple[str, StateValue]
Writes: TypeAlias = Mapping[str, StateValue | None]
"""New values by key. None deletes the key."""
TreeNode: TypeAlias = tuple[Digest, int, tuple["TreeNode", ...], tuple[StateEntry, ...]]
"""(digest, number of entries in the subtree, children, entries).

A branch has 16 children and no entries. A bucket has sorted entries and no children.
"""
EMPTY: TreeNode = (ZERO_DIGEST, 0, (), ())

_PathEntry: TypeAlias = tuple[str, StateEntry]
_Write: TypeAlias = tuple[str, str, StateValue | None]
"""(path, key, new value)."""

_BUCKET, _NODE = bytes(Tag.STATE_BUCKET), bytes(Tag.STATE_NODE)

DIGIT = {digit: value for value, digit in enumerate("0123456789abcdef")}


@lru_cache(maxsize=KEY_PATH_CACHE_SIZE)
def compute_key_path(key: str) -> str:
    """Return the 64 hex digits that lead to `key`."""
    return hash_tagged(Tag.STATE_KEY, key.encode()).hex()


def compute_bucket_digest(entries: tuple[StateEntry, ...]) -> Digest:
    """Return the digest of a bucket whose entries are sorted by key."""
    return sha256(_BUCKET + encode(entries)).digest() if entries else ZERO_DIGEST


def compute_branch_digest(child_digests: Iterable[Digest]) -> Digest:
    """Return the digest of a branch with these 16 children."""
    return sha256(_NODE + b"".join(child_digests)).digest()


class StateTree:
    """One immutable version of a state."""

    __slots__ = ("node",)

    def __init__(self, node: TreeNode = EMPTY) -> None:
        self.node = node

    @property
    def root(self) -> Digest:
        """The Merkle root, which commitments carry as the state root."""
        return self.node[0]

    def get(self, key: str) -> StateValue | None:
        """Return the value, or None if the key is absent."""
        _, _, children, entries = self.node
        path, depth = compute_key_path(key), 0
        while children:
            _, _, children, entries = children[DIGIT[path[depth]]]
            depth += 1
        for name, value in entries:
            if name == key:
                return value
        return None

    def get_entries(self) -> list[StateEntry]:
        """Return all entries in tree order: buckets by path, and each bucket's entries by key."""
        return _gather(self.node, [])

    def update(self, writes: Writes) -> StateTree:
        """Return a new version with `writes` applied. Only the affected paths are hashed again."""
        if not writes:
            return self
        return StateTree(_update(self.node, [(compute_key_path(key), key, value) for key, value in writes.items()], 0))


def build_tree(entries: Iterable[StateEntry]) -> StateTree:
    """Build a tree from entries with distinct keys."""
    return StateTree(_make_subtree([(compute_key_path(entry[0]), entry) for entry in entries], 0))


def compute_ordered_root(entries: Iterable[StateEntry]) -> Digest | None:
    """Compute the root of a stream of entries in constant memory.

    The entries must be in the order of `get_entries`. Any other order gives None or a different root.
    """
    ordered = _OrderedEntries(entries)
    root = ordered.compute_digest("")
    return None if ordered.has_more else root


class _OrderedEntries:
    """A stream of entries with just enough lookahead to distinguish a bucket from a branch."""

    def __init__(self, entries: Iterable[StateEntry]) -> None:
        self._rest = iter(entries)
        self._lookahead: deque[_PathEntry] = deque()

    @property
    def has_more(self) -> bool:
        """Whether any entries have not been consumed."""
        return bool(self._lookahead) or next(self._rest, None) is not None

    def compute_digest(self, prefix: str) -> Digest:
        """Consume the entries whose paths start with `prefix` and return the digest of their subtree."""
        for entry in islice(self._rest, MAX_BUCKET_ENTRIES + 1 - len(self._lookahead)):
            self._lookahead.append((compute_key_path(entry[0]), entry))
        matching = [entry for _, entry in takewhile(lambda with_path: with_path[0].startswith(prefix), self._lookahead)]
        if len(matching) > MAX_BUCKET_ENTRIES and len(prefix) < MAX_DEPTH:
            return compute_branch_digest([self.compute_digest(prefix + digit) for digit in DIGIT])
        for _ in matching:
            self._lookahead.popleft()
        return compute_bucket_digest(tuple(matching))


def _update(node: TreeNode, writes: list[_Write], depth: int) -> TreeNode:
    _, _, children, entries = node
    if children:
        return _make_branch(_update_children(children, writes, depth))
    merged = dict(entries)
    for _, key, value in writes:
        if value is None:
            merged.pop(key, None)
        else:
            merged[key] = value
    if len(merged) <= MAX_BUCKET_ENTRIES:
        return _make_bucket(merged.items())
    return _make_subtree([(compute_key_path(entry[0]), entry) for entry in merged.items()], depth)


def _update_children(children: tuple[TreeNode, ...], writes: list[_Write], depth: int) -> tuple[TreeNode, ...]:
    groups: defaultdict[str, list[_Write]] = defaultdict(list)
    for write in writes:
        groups[write[0][depth]].append(write)
    updated = list(children)
    for digit, group in groups.items():
        updated[DIGIT[digit]] = _update(children[DIGIT[digit]], group, depth + 1)
    return tuple(updated)


def _make_subtree(with_path: list[_PathEntry], depth: int) -> TreeNode:
    if len(with_path) <= MAX_BUCKET_ENTRIES or depth == MAX_DEPTH:
        return _make_bucket([entry for _, entry in with_path])
    groups: list[list[_PathEntry]] = [[] for _ in range(BRANCH_WIDTH)]
    for path, entry in with_path:
        groups[DIGIT[path[depth]]].append((path, entry))
    return _make_branch(tuple([_make_subtree(group, depth + 1) for group in groups]))


def _make_bucket(entries: Collection[StateEntry]) -> TreeNode:
    if not entries:
        return EMPTY
    ordered = tuple(sorted(entries))
    return (compute_bucket_digest(ordered), len(ordered), (), ordered)


def _make_branch(children: tuple[TreeNode, ...]) -> TreeNode:
    """Join 16 children, or collapse them into one bucket if deletions have left few enough entries."""
    count = sum([child[1] for child in children])
    if count <= MAX_BUCKET_ENTRIES:
        return _make_bucket([entry for child in children for entry in _gather(child, [])])
    return (compute_branch_digest([child[0] for child in children]), count, children, ())


def _gather(node: TreeNode, found: list[StateEntry]) -> list[StateEntry]:
    """Append every entry of the subtree to `found` and return it."""
    _, _, children, entries = node
    found.extend(entries)
    for child in children:
        if child is not EMPTY:
            _gather(child, found)
    return found
