"""Hold a state as a 16-ary tree whose shape depends on its content alone: persistent map and root in one.

A key's place is the hex path of H(STATE_KEY ‖ key). A subtree with at most `MAX_BUCKET_ENTRIES`
entries is one bucket; any larger one is a branch of 16 children. So the root is the same for
every order of writes, small states have short proofs, and nobody can grind many keys
into one bucket. A write copies the path to its bucket, so every version can be kept.

bucket digest = H(STATE_BUCKET ‖ [[key, value], …] ascending by key)
branch digest = H(STATE_NODE ‖ 16 child digests)
An empty subtree has the zero digest, and so has an empty state.

Nodes are plain tuples of one form, not named ones: the garbage collector stops tracking plain tuples that
hold nothing tracked, so after some passes a large state costs it nothing. A map whose nodes
it must visit (pyrsistent's PMap) slows execution 20-fold at 50,000 accounts.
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
"""Entries of a bucket above the lowest level."""
BRANCH_WIDTH = 16
MAX_DEPTH = 64
"""Hex digits of a path; a bucket at this depth may hold any number of entries."""
KEY_PATH_CACHE_SIZE = 16_384
"""Paths of the keys used last: one transaction reads and writes the same few keys many times."""

StateEntry: TypeAlias = tuple[str, StateValue]
TreeNode: TypeAlias = tuple[Digest, int, tuple["TreeNode", ...], tuple[StateEntry, ...]]
"""digest, number of entries in the subtree, children, own entries.

A branch has 16 children and no entries of its own; a bucket has entries, ascending by key, and no children.
"""
EMPTY: TreeNode = (ZERO_DIGEST, 0, (), ())

_Placed: TypeAlias = tuple[str, StateEntry]
_Write: TypeAlias = tuple[str, str, StateValue | None]
"""path, key, new value (None removes)."""

_BUCKET, _NODE = bytes(Tag.STATE_BUCKET), bytes(Tag.STATE_NODE)

DIGIT = {digit: value for value, digit in enumerate("0123456789abcdef")}


@lru_cache(maxsize=KEY_PATH_CACHE_SIZE)
def compute_key_path(key: str) -> str:
    """Return the 64 hex digits that lead to `key`."""
    return hash_tagged(Tag.STATE_KEY, key.encode()).hex()


def compute_bucket_digest(entries: tuple[StateEntry, ...]) -> Digest:
    """Return the digest of a bucket with these entries, ascending by key; zero if there are none."""
    return sha256(_BUCKET + encode(entries)).digest() if entries else ZERO_DIGEST


def compute_branch_digest(child_digests: Iterable[Digest]) -> Digest:
    """Return the digest of a branch with these 16 children."""
    return sha256(_NODE + b"".join(child_digests)).digest()


class StateTree:
    """One immutable version of a state; versions share what did not change."""

    __slots__ = ("node",)

    def __init__(self, node: TreeNode = EMPTY) -> None:
        self.node = node

    @property
    def root(self) -> Digest:
        """What a commitment's row carries."""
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
        """Return every entry in the order of the key paths, which is the same on every node."""
        return _gather(self.node, [])

    def update(self, writes: Mapping[str, StateValue | None]) -> StateTree:
        """Return a version with `writes` applied; cost grows with their number, not with the state."""
        if not writes:
            return self
        return StateTree(_update(self.node, [(compute_key_path(key), key, value) for key, value in writes.items()], 0))


def build_tree(entries: Iterable[StateEntry]) -> StateTree:
    """Return the tree of a whole state; each key once."""
    return StateTree(_make_subtree([(compute_key_path(entry[0]), entry) for entry in entries], 0))


def compute_ordered_root(entries: Iterable[StateEntry]) -> Digest | None:
    """Return the root of entries in the order of `get_entries`, holding nine at a time; None if they come otherwise."""
    ordered = _OrderedEntries(entries)
    root = ordered.compute_digest("")
    return None if ordered.has_more else root


class _OrderedEntries:
    """The next few of many entries: as many as tell a bucket from a branch."""

    def __init__(self, entries: Iterable[StateEntry]) -> None:
        self._rest = iter(entries)
        self._next: deque[_Placed] = deque()

    @property
    def has_more(self) -> bool:
        """Tell whether entries are left that no subtree took."""
        return bool(self._next) or next(self._rest, None) is not None

    def compute_digest(self, prefix: str) -> Digest:
        """Return the digest of the subtree whose paths begin so; its entries come next."""
        for entry in islice(self._rest, MAX_BUCKET_ENTRIES + 1 - len(self._next)):
            self._next.append((compute_key_path(entry[0]), entry))
        own = [entry for _, entry in takewhile(lambda placed: placed[0].startswith(prefix), self._next)]
        if len(own) > MAX_BUCKET_ENTRIES and len(prefix) < MAX_DEPTH:
            return compute_branch_digest([self.compute_digest(prefix + digit) for digit in DIGIT])
        for _ in own:
            self._next.popleft()
        return compute_bucket_digest(tuple(own))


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


def _make_subtree(placed: list[_Placed], depth: int) -> TreeNode:
    if len(placed) <= MAX_BUCKET_ENTRIES or depth == MAX_DEPTH:
        return _make_bucket([entry for _, entry in placed])
    groups: list[list[_Placed]] = [[] for _ in range(BRANCH_WIDTH)]
    for path, entry in placed:
        groups[DIGIT[path[depth]]].append((path, entry))
    return _make_branch(tuple([_make_subtree(group, depth + 1) for group in groups]))


def _make_bucket(entries: Collection[StateEntry]) -> TreeNode:
    if not entries:
        return EMPTY
    ordered = tuple(sorted(entries))
    return (compute_bucket_digest(ordered), len(ordered), (), ordered)


def _make_branch(children: tuple[TreeNode, ...]) -> TreeNode:
    """Join 16 children; what has shrunk to a bucket's size becomes a bucket again."""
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
