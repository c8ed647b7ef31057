"""A persistent 16-ary Merkle trie that stores the key-value state of one rollup.

A key's path is the hex digits of H(STATE_KEY ‖ key). A subtree with at most `MAX_BUCKET_ENTRIES` entries is a leaf,
called a bucket. A larger subtree is a branch with 16 children. The shape, and hence the root, depends only on the
contents. An update copies the affected paths and shares all other nodes with the previous version.

    bucket digest = H(STATE_BUCKET ‖ [[key, value], ...] sorted by key)
    branch digest = H(STATE_NODE ‖ 16 child digests)
    empty subtree = the zero digest

A bucket is stored as its encoding, and a branch as a plain tuple that includes its children's digests. An update thus
touches few objects, which matters because a large state misses the CPU cache, and the garbage collector tracks none.
"""

from __future__ import annotations

from binascii import hexlify
from bisect import bisect_left
from collections import deque
from collections.abc import Iterable, Iterator, Mapping
from itertools import chain, islice, takewhile
from typing import Any, TypeAlias

import msgspec

from sequencer.protocol.codec import encode
from sequencer.protocol.crypto.hashing import DIGEST_BYTES, ZERO_DIGEST, Tag, hash_prefixed
from sequencer.protocol.primitives import Digest, StateValue

MAX_BUCKET_ENTRIES = 8
"""A bucket with more entries splits into a branch, so grinding keys cannot produce a large bucket."""
BRANCH_WIDTH = 16
MAX_DEPTH = 64
"""The number of hex digits in a path. Buckets at this depth cannot split."""
BUCKETS_PER_SCAN_STEP = 128

StateEntry: TypeAlias = tuple[str, StateValue]
Writes: TypeAlias = Mapping[str, StateValue | None]
"""New values by key. None deletes the key."""
TreeNode: TypeAlias = bytes | tuple[Any, ...]
"""A bucket's encoded entries, or a branch's 16 child nodes followed by the concatenation of their digests."""
EMPTY = encode(())

_PathEntry: TypeAlias = tuple[bytes, StateEntry]
_Write: TypeAlias = tuple[bytes, str, StateValue | None]
"""(path, key, new value)."""

_BUCKET, _NODE, _KEY = bytes(Tag.STATE_BUCKET), bytes(Tag.STATE_NODE), bytes(Tag.STATE_KEY)
_HEX_VALUES = bytes.maketrans(b"0123456789abcdef", bytes(range(BRANCH_WIDTH)))
_DIGEST_SLICES = [slice(index * DIGEST_BYTES, (index + 1) * DIGEST_BYTES) for index in range(BRANCH_WIDTH)]
_BRANCH_MEMORY_BYTES = 750
_BUCKET_OVERHEAD_BYTES = 40

_split_bucket = msgspec.msgpack.Decoder(list[msgspec.Raw]).decode
_decode_bucket = msgspec.msgpack.Decoder(list[tuple[str, Any]]).decode


def compute_key_path(key: str) -> bytes:
    """Return the 64 child indexes that lead to `key`. A cache would be slower, because it misses the CPU's own."""
    return hexlify(hash_prefixed(_KEY, key.encode())).translate(_HEX_VALUES)


def compute_bucket_digest(entries: tuple[StateEntry, ...]) -> Digest:
    """Return the digest of a bucket whose entries are sorted by key."""
    return hash_prefixed(_BUCKET, encode(entries)) if entries else ZERO_DIGEST


def compute_branch_digest(child_digests: Iterable[Digest]) -> Digest:
    """Return the digest of a branch with these 16 children."""
    return hash_prefixed(_NODE, b"".join(child_digests))


class StateTree:
    """One immutable version of a state."""

    __slots__ = ("node", "replaced_bytes", "root")

    def __init__(self, node: TreeNode = EMPTY, root: Digest = ZERO_DIGEST, replaced_bytes: int = 0) -> None:
        self.node = node
        self.root = root
        """The Merkle root, which commitments carry as the state root."""
        self.replaced_bytes = replaced_bytes
        """The memory of all nodes that updates have replaced so far. Its growth is the cost of retaining versions."""

    def get(self, key: str) -> StateValue | None:
        """Return the value, or None if the key is absent."""
        node: Any = self.node
        for index in compute_key_path(key):
            if type(node) is bytes:
                break
            node = node[index]
        value: StateValue
        for name, value in _decode_bucket(node):
            if name == key:
                return value
        return None

    def get_path(self, key: str) -> tuple[list[list[Digest]], tuple[StateEntry, ...]]:
        """Return the child digests of each branch from the root to the key's bucket, and that bucket's entries."""
        node, indexes, branches = self.node, iter(compute_key_path(key)), []
        while isinstance(node, tuple):
            branches.append([node[-1][part] for part in _DIGEST_SLICES])
            node = node[next(indexes)]
        return branches, tuple(_decode_bucket(node))

    def get_entries(self) -> list[StateEntry]:
        """Return all entries in tree order: buckets by path, and each bucket's entries by key."""
        return _gather(self.node)

    def scan(self, prefixes: tuple[str, ...]) -> Iterator[tuple[int, list[StateEntry]]]:
        """Walk the tree in short steps. Yield the number of entries visited, and those whose key has a prefix."""
        stack = [self.node]
        while stack:
            buckets: list[bytes] = []
            while stack and len(buckets) < BUCKETS_PER_SCAN_STEP:
                if isinstance(node := stack.pop(), tuple):
                    stack += node[:-1]
                elif node is not EMPTY:
                    buckets.append(node)
            entries = list(chain.from_iterable(map(_decode_bucket, buckets)))
            yield len(entries), [entry for entry in entries if entry[0].startswith(prefixes)]

    def iterate_encoded_entries(self) -> Iterator[msgspec.Raw]:
        """Yield the encoding of each entry in tree order."""
        return chain.from_iterable(map(_split_bucket, _list_buckets((self.node,), [])))

    def estimate_entry_count(self) -> int:
        """Extrapolate the number of entries from the subtree of one 256th of the paths."""
        node, scale = self.node, 1
        while isinstance(node, tuple) and scale < BRANCH_WIDTH**2:
            node, scale = node[0], scale * BRANCH_WIDTH
        return scale * len(_gather(node))

    def update(self, writes: Writes) -> StateTree:
        """Return a new version with `writes` applied. Each affected node is copied and hashed once."""
        if not writes:
            return self
        with_path = [(compute_key_path(key), key, value) for key, value in writes.items()]
        if isinstance(self.node, bytes):
            node, root, replaced_bytes = _update_bucket(self.node, with_path, 0)
        else:
            node, root, replaced_bytes = _update_branch(self.node, with_path, 0, None in writes.values())
        return StateTree(node, root, self.replaced_bytes + replaced_bytes)


def build_tree(entries: Iterable[StateEntry]) -> StateTree:
    """Build a tree from entries with distinct keys."""
    return StateTree(*_build_subtree(entries, 0))


def iterate_changes(old: StateTree, new: StateTree) -> Iterator[tuple[str, StateValue | None]]:
    """Yield the writes that turn `old` into `new`. Nodes that the two versions share are skipped."""
    pairs = [(old.node, new.node)]
    while pairs:
        before, after = pairs.pop()
        if isinstance(before, tuple) and isinstance(after, tuple):
            pairs += [pair for pair in zip(before[:-1], after[:-1], strict=True) if pair[0] is not pair[1]]
        elif before is not after:
            removed = dict(_gather(before))
            for bucket in _list_buckets((after,), []):
                yield from ((key, value) for key, value in _decode_bucket(bucket) if removed.pop(key, None) != value)
            yield from ((key, None) for key in removed)


def compute_ordered_root(entries: Iterable[StateEntry]) -> Digest | None:
    """Compute the root of a stream of entries in constant memory.

    The entries must be in the order of `get_entries`. Any other order gives None or a different root.
    """
    ordered = _OrderedEntries(entries)
    root = ordered.compute_digest(b"")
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

    def compute_digest(self, prefix: bytes) -> Digest:
        """Consume the entries whose paths start with `prefix` and return the digest of their subtree."""
        for entry in islice(self._rest, MAX_BUCKET_ENTRIES + 1 - len(self._lookahead)):
            self._lookahead.append((compute_key_path(entry[0]), entry))
        matching = [entry for _, entry in takewhile(lambda with_path: with_path[0].startswith(prefix), self._lookahead)]
        if len(matching) > MAX_BUCKET_ENTRIES and len(prefix) < MAX_DEPTH:
            return compute_branch_digest(
                [self.compute_digest(prefix + bytes([index])) for index in range(BRANCH_WIDTH)]
            )
        for _ in matching:
            self._lookahead.popleft()
        return compute_bucket_digest(tuple(matching))


def _update_branch(
    branch: tuple[Any, ...], writes: list[_Write], depth: int, may_collapse: bool
) -> tuple[TreeNode, Digest, int]:
    """Return the new subtree, its digest and the memory of the nodes that it replaces."""
    groups: dict[int, list[_Write]] = {}
    for write in writes:
        index = write[0][depth]
        if index in groups:
            groups[index].append(write)
        else:
            groups[index] = [write]
    copy, digests, replaced_bytes = list(branch), bytearray(branch[-1]), _BRANCH_MEMORY_BYTES
    for index, group in groups.items():
        child = branch[index]
        if type(child) is bytes:
            copy[index], digest, size = _update_bucket(child, group, depth + 1)
        else:
            copy[index], digest, size = _update_branch(child, group, depth + 1, may_collapse)
        digests[_DIGEST_SLICES[index]] = digest
        replaced_bytes += size
    if may_collapse and _fits_in_bucket(copy[:-1]):
        return *_make_bucket(sorted(_gather(tuple(copy)))), replaced_bytes
    copy[-1] = bytes(digests)
    return tuple(copy), hash_prefixed(_NODE, copy[-1]), replaced_bytes


def _update_bucket(bucket: bytes, writes: list[_Write], depth: int) -> tuple[TreeNode, Digest, int]:
    """Like `_update_branch`. A bucket that grows too large becomes a branch."""
    entries = _decode_bucket(bucket)
    for _, key, value in writes:
        position = bisect_left(entries, (key,))
        if position < len(entries) and entries[position][0] == key:
            del entries[position]
        if value is not None:
            entries.insert(position, (key, value))
    node, digest = _make_bucket(entries) if len(entries) <= MAX_BUCKET_ENTRIES else _build_subtree(entries, depth)
    return node, digest, _BUCKET_OVERHEAD_BYTES + len(bucket)


def _fits_in_bucket(nodes: list[TreeNode]) -> bool:
    count = 0
    for node in nodes:
        if isinstance(node, tuple) or (count := count + len(_decode_bucket(node))) > MAX_BUCKET_ENTRIES:
            return False
    return True


def _build_subtree(entries: Iterable[StateEntry], depth: int) -> tuple[TreeNode, Digest]:
    return _make_subtree([(compute_key_path(entry[0]), entry) for entry in entries], depth)


def _make_subtree(with_path: list[_PathEntry], depth: int) -> tuple[TreeNode, Digest]:
    if len(with_path) <= MAX_BUCKET_ENTRIES or depth == MAX_DEPTH:
        return _make_bucket(sorted([entry for _, entry in with_path]))
    groups: list[list[_PathEntry]] = [[] for _ in range(BRANCH_WIDTH)]
    for each in with_path:
        groups[each[0][depth]].append(each)
    subtrees = [_make_subtree(group, depth + 1) if group else (EMPTY, ZERO_DIGEST) for group in groups]
    children, digests = zip(*subtrees, strict=True)
    return (*children, b"".join(digests)), compute_branch_digest(digests)


def _make_bucket(entries: list[StateEntry]) -> tuple[TreeNode, Digest]:
    """Encode and hash entries that are sorted by key."""
    if not entries:
        return EMPTY, ZERO_DIGEST
    # The slice has an allocation of its exact size, whereas the encoder's result can have spare capacity.
    bucket = (b"\0" + encode(entries))[1:]
    return bucket, hash_prefixed(_BUCKET, bucket)


def _gather(node: TreeNode) -> list[StateEntry]:
    return [entry for bucket in _list_buckets((node,), []) for entry in _decode_bucket(bucket)]


def _list_buckets(nodes: Iterable[TreeNode], found: list[bytes]) -> list[bytes]:
    """Append the non-empty buckets of the subtrees to `found` and return it."""
    for node in nodes:
        if isinstance(node, tuple):
            _list_buckets(node[:-1], found)
        elif node is not EMPTY:
            found.append(node)
    return found
