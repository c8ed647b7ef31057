"""The tree nodes of the states that are too large to be part of a snapshot file (R1, R2i, L7).

A record's key is a node's namespace, path and digest, and its value is the digest's preimage. Versions of a state thus
share their unchanged nodes, and saving one never alters another. One more record lists the roots of all versions.

Saving first lists the root and then writes the nodes, parents before children. Pruning works in the opposite order.
Whatever a crash leaves behind is therefore reachable from a listed root, and is deleted by the next pruning.

For example, version B of a state differs from the newest saved version A in the value of one key. Saving B writes only
the nodes on the path from the root to that key. Once neither a snapshot nor a tree in memory uses A, pruning walks both
trees together, skips the subtrees with equal digests, and deletes A's nodes on that path.
"""

import errno
import os
import threading
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from hashlib import sha256
from itertools import islice
from struct import Struct
from weakref import WeakSet

from sequencer.node.limits import get_limit
from sequencer.node.store.database import Database, Record
from sequencer.protocol.chain.snapshot import MAX_STATE_NODES_BYTES
from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.errors import DamagedStateError, StoreError
from sequencer.protocol.host.effects import StoreStateNodes
from sequencer.protocol.primitives import Digest, Height, RollupId
from sequencer.protocol.state.state_tree import (
    DIGITS,
    EMPTY,
    StateTree,
    TreeNode,
    decode_node,
    encode_node,
    iterate_new_nodes,
    list_child_digests,
)
from sequencer.protocol.state.storage import MAX_INLINE_STATE_BYTES, NodeId, StateList, StateRoot

STATE_DIRECTORY = "state"
DEFAULT_CACHE_BYTES = 32 << 20
RECORDS_PER_WRITE = 256
"""The number of records in one database write, which then holds the GIL for about a millisecond."""
REMEDY = (
    "check the disk, move the directories state and snapshots out of the home, and start the node again; "
    "it then replays its blocks from the genesis or from the export of the last upgrade, "
    "or fetches the state from peers if it lacks any of them, for which an executor needs executor.peers"
)
_ENVIRONMENT_ERRORS = (errno.ENOSPC, errno.EDQUOT, errno.EACCES, errno.EROFS, errno.EMFILE, errno.ENOMEM)
"""The failures that discarding the database would not cure."""
_CACHE_ENTRY_BYTES = 250
"""The average memory of a cached node in addition to its preimage."""
ROOTS_KEY = b"roots"
_ROOT = Struct(">I32s")


class StateStore:
    """Stores versions of large state trees in a database, and caches their nodes. Implements `StateStorage`.

    Any thread may read. Calls to `save`, `set_newest` and `prune` must not overlap.
    """

    def __init__(
        self, database: Database, cache_bytes: int = DEFAULT_CACHE_BYTES, max_inline_bytes: int = MAX_INLINE_STATE_BYTES
    ) -> None:
        self.max_inline_bytes = max_inline_bytes
        self.saved_bytes = 0
        """The size of all nodes that `save` has written."""
        self._database = database
        self._failure: str | None = None
        self._young: dict[Digest, TreeNode] = {}
        self._old: dict[Digest, TreeNode] = {}
        """The two generations of the cache. When the young one is full, it replaces the old one."""
        self._young_bytes = 0
        self._generation_bytes = cache_bytes // 2
        self._newest: dict[RollupId, StateTree] = {}
        self._newest_by_root: dict[StateRoot, StateTree] = {}
        """The newest snapshot's current states, and all of its states including the baseline."""
        self._newest_height = 0
        self._lock = threading.Lock()
        """Guards the list of roots and the two sets below."""
        self._versions: WeakSet[_Version] = WeakSet()
        """The versions from which some tree in this process may still load nodes."""
        self._imports: WeakSet[_Import] = WeakSet()
        self._import_count = 0

    def open(self, namespace: RollupId, root: Digest) -> StateTree:
        version = _Version(self, namespace, root)
        with self._lock:
            self._versions.add(version)
        return StateTree(version.load(b"", root), root, 0, version)

    def unload(self, namespace: RollupId, state: StateTree) -> StateTree:
        saved = self._newest_by_root.get((namespace, state.root)) or self._newest.get(namespace)
        if saved is None or saved.source is state.source:
            return state
        return state.unload(saved)

    def open_partial(self, namespace: RollupId) -> _Import:
        started = _Import(self, namespace)
        with self._lock:
            self._imports.add(started)
            self._import_count += 1
        return started

    def check(self) -> None:
        if self._failure is not None:
            raise DamagedStateError(self._failure, check="state.damaged")

    def load(self, namespace: RollupId, path: bytes, digest: Digest) -> TreeNode:
        """Return a node of a complete version, or raise `DamagedStateError`."""
        node = self._young.get(digest)
        if node is not None:
            return node
        if digest == ZERO_DIGEST:
            return EMPTY
        node = self._old.get(digest)
        if node is None:
            preimage = self.read(namespace, path, digest)
            if preimage is None:
                raise self._fail(f"the state of namespace {namespace} is damaged at node {digest.hex()}; {REMEDY}")
            node = decode_node(preimage)
        self._cache(digest, node)
        return node

    def _cache(self, digest: Digest, node: TreeNode) -> None:
        if self._young_bytes >= self._generation_bytes:
            self._old = self._young
            self._young = {}
            self._young_bytes = 0
        self._young[digest] = node
        self._young_bytes += _CACHE_ENTRY_BYTES + len(node if isinstance(node, bytes) else node[-1])

    def read(self, namespace: RollupId, path: bytes, digest: Digest) -> bytes | None:
        """Return a node's preimage from the database, or None if it is missing or does not match the digest."""
        preimage = self._read(_make_key(namespace, path, digest))
        if preimage is not None and sha256(preimage).digest() == digest:
            return preimage
        return None

    def read_for_peer(self, namespace: RollupId, nodes: Iterable[NodeId]) -> tuple[bytes, ...]:
        """Return the requested tree nodes in encoded form, as far as they are available and fit one message (R2i)."""
        found = []
        size = 0
        for path, digest in nodes:
            preimage = self.read(namespace, path, digest)
            if preimage is None:
                break
            size += len(preimage)
            if size > MAX_STATE_NODES_BYTES:
                break
            found.append(preimage)
        return tuple(found)

    def store_nodes(self, effect: StoreStateNodes) -> None:
        """Write downloaded tree nodes without syncing them.

        The caller must keep a reference to a result of `open_partial`, which protects the nodes from pruning.
        """
        with self._lock:
            roots = self._read_roots()
            if effect.state not in roots:
                self._write_roots({*roots, effect.state})
        self._write_nodes(effect.state[0], effect.nodes)

    def _write_nodes(self, namespace: RollupId, nodes: Iterable[tuple[NodeId, bytes]]) -> None:
        for part in _split((_make_key(namespace, *node), preimage) for node, preimage in nodes):
            self._write(part)

    def save(self, states: StateList) -> tuple[StateRoot, ...]:
        """Store state trees durably, and return their roots.

        Only the nodes that the newest snapshot lacks are written. A tree need not have been loaded from this store.
        """
        self.check()
        roots = tuple((namespace, state.root) for namespace, state in states)
        if not roots:
            return roots
        with self._lock:
            self._write_roots({*self._read_roots(), *roots})
        bases = dict(self._newest)
        for namespace, state in states:
            if not self._is_saved(namespace, state):
                base = bases.get(namespace, StateTree())
                self._write_nodes(namespace, self._encode_new_nodes(base, state))
                bases[namespace] = state
        self._database.sync()
        return roots

    def _is_saved(self, namespace: RollupId, state: StateTree) -> bool:
        """Return whether a tree is in the newest snapshot, or was opened from this store and has not changed."""
        root = namespace, state.root
        source = self._newest_by_root.get(root, state).source
        return isinstance(source, _Version) and source.store is self and source.id == root

    def _encode_new_nodes(self, base: StateTree, state: StateTree) -> Iterator[tuple[NodeId, bytes]]:
        for path, digest, node in iterate_new_nodes(base, state):
            preimage = encode_node(node)
            self.saved_bytes += len(preimage)
            self._cache(digest, node if isinstance(node, bytes) else decode_node(preimage))
            yield (path, digest), preimage

    def set_newest(self, height: Height, roots: Iterable[StateRoot]) -> None:
        """Record a durable snapshot as the one with which `save` and `unload` compare, unless a higher one is known."""
        if height >= self._newest_height:
            self._newest_by_root = {root: self.open(*root) for root in roots}
            self._newest = {namespace: state for (namespace, _), state in self._newest_by_root.items()}
            self._newest_height = height

    def prune(self, retained: Iterable[StateRoot]) -> None:
        """Delete the tree nodes that belong neither to a `retained` version nor to one in use.

        Nothing is deleted while a state is being downloaded.
        """
        with self._lock:
            if self._imports:
                return
            live = {*retained, *(version.id for version in self._versions)}
            import_count = self._import_count
            dead = sorted(self._read_roots() - live)
        for namespace, root in dead:
            live_roots = {digest for live_namespace, digest in live if live_namespace == namespace}
            keys = self._find_garbage(namespace, b"", root, live_roots)
            while True:
                part = [(key, None) for key in islice(keys, get_limit("database_records_per_write", RECORDS_PER_WRITE))]
                with self._lock:
                    if self._import_count != import_count:  # The download may rely on these nodes.
                        return
                    if not part:
                        self._write_roots(self._read_roots() - {(namespace, root)})
                        break
                    self._write(part)

    def _find_garbage(self, namespace: RollupId, path: bytes, digest: Digest, live: set[Digest]) -> Iterator[bytes]:
        """Yield the keys of a subtree, children first, except those in the `live` subtrees at the same path."""
        node = self._young.get(digest) or self._old.get(digest)
        if node is None and (preimage := self.read(namespace, path, digest)) is not None:
            node = decode_node(preimage)
        if isinstance(node, tuple):
            live_nodes = [self.load(namespace, path, live_digest) for live_digest in live or (ZERO_DIGEST,)]
            live_children_by_digit = zip(*map(list_child_digests, live_nodes), strict=True)
            for digit, child, kept in zip(DIGITS, list_child_digests(node), live_children_by_digit, strict=True):
                if child not in kept and child != ZERO_DIGEST:
                    yield from self._find_garbage(namespace, path + digit, child, set(kept))
        yield _make_key(namespace, path, digest)

    def _read_roots(self) -> set[StateRoot]:
        data = self._read(ROOTS_KEY) or b""
        if len(data) % _ROOT.size:
            raise self._fail(f"the list of stored states is damaged; {REMEDY}")
        return set(_ROOT.iter_unpack(data))

    def _write_roots(self, roots: set[StateRoot]) -> None:
        self._write([(ROOTS_KEY, b"".join(_ROOT.pack(*root) for root in sorted(roots)))])

    def _read(self, key: bytes) -> bytes | None:
        try:
            return self._database.read(key)
        except StoreError as error:
            raise self._fail(explain_database_error(error)) from error

    def _write(self, records: Iterable[Record]) -> None:
        try:
            self._database.write(records)
        except StoreError as error:
            if error.check == "disk.corrupt":  # RocksDB refuses writes once a compaction has found damage.
                raise self._fail(f"{error}; {REMEDY}") from error
            raise

    def _fail(self, message: str) -> DamagedStateError:
        self._failure = self._failure or message
        return DamagedStateError(message, check="state.damaged")


@dataclass(frozen=True, eq=False)
class _Version:
    """Loads the nodes of one stored version of a state. The version is not pruned while a tree refers to this."""

    store: StateStore
    namespace: RollupId
    root: Digest

    @property
    def id(self) -> StateRoot:
        return self.namespace, self.root

    def load(self, path: bytes, digest: Digest) -> TreeNode:
        return self.store.load(self.namespace, path, digest)


@dataclass(frozen=True, eq=False)
class _Import:
    """A download of a state, which suspends pruning while it is referenced. Implements `PartialState`."""

    store: StateStore
    namespace: RollupId

    def read(self, node: NodeId) -> bytes | None:
        return self.store.read(self.namespace, *node)


def explain_database_error(error: StoreError) -> str:
    """Return the error's message, and advise discarding the database only if it may be damaged."""
    if any(os.strerror(code) in str(error) for code in _ENVIRONMENT_ERRORS):  # RocksDB reports only the text.
        return f"{error}; correct that and start the node again"
    return f"{error}; if this recurs, {REMEDY}"


def _make_key(namespace: RollupId, path: bytes, digest: Digest) -> bytes:
    return b"".join((namespace.to_bytes(4), path, b"\xff", digest))


def _split[T](values: Iterator[T]) -> Iterator[list[T]]:
    while part := list(islice(values, get_limit("database_records_per_write", RECORDS_PER_WRITE))):
        yield part
