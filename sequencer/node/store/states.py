"""The tree nodes of the states that are too large to be part of a snapshot file (R1, R2, L7).

A record's key is a node's namespace, path and digest, and its value is the digest's preimage. Versions of a state thus
share their unchanged nodes, and saving one never alters another. One more record lists the roots of all versions.

A root is listed before its nodes are written, parents first. It is unlisted after they are deleted, children first.
Whatever a crash leaves behind is therefore reachable from a listed root, and is deleted by the next pruning.
"""

from __future__ import annotations

import errno
import os
import threading
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from hashlib import sha256
from itertools import islice
from struct import Struct
from typing import TypeVar
from weakref import WeakSet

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
"""Writing this many holds the GIL for about a millisecond."""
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
_T = TypeVar("_T")


class StateStore:
    """Implements `StateStorage`. Any thread may read. Calls to `save`, `set_newest` and `prune` must not overlap."""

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
        if (node := self._young.get(digest)) is None:
            if digest == ZERO_DIGEST:
                return EMPTY
            if (node := self._old.get(digest)) is None:
                if (preimage := self.read(namespace, path, digest)) is None:
                    raise self._fail(f"the state of namespace {namespace} is damaged at node {digest.hex()}; {REMEDY}")
                node = decode_node(preimage)
            self._cache(digest, node)
        return node

    def _cache(self, digest: Digest, node: TreeNode) -> None:
        if self._young_bytes >= self._generation_bytes:
            self._young, self._old, self._young_bytes = {}, self._young, 0
        self._young[digest] = node
        self._young_bytes += _CACHE_ENTRY_BYTES + len(node if isinstance(node, bytes) else node[-1])

    def read(self, namespace: RollupId, path: bytes, digest: Digest) -> bytes | None:
        """Return a node's preimage from the database, or None if it is missing or does not match the digest."""
        preimage = self._read(_make_key(namespace, path, digest))
        if preimage is not None and sha256(preimage).digest() == digest:
            return preimage
        return None

    def read_for_peer(self, namespace: RollupId, nodes: Iterable[NodeId]) -> tuple[bytes, ...]:
        """Return the preimages up to the first that is unavailable or does not fit one message (R2)."""
        found = []
        size = 0
        for path, digest in nodes:
            preimage = self.read(namespace, path, digest)
            if preimage is None or (size := size + len(preimage)) > MAX_STATE_NODES_BYTES:
                break
            found.append(preimage)
        return tuple(found)

    def store_nodes(self, effect: StoreStateNodes) -> None:
        """Write downloaded nodes without syncing them. A result of `open_partial` must be referenced meanwhile."""
        with self._lock:
            if effect.state not in (roots := self._read_roots()):
                self._write_roots({*roots, effect.state})
        self._write_nodes(effect.state[0], effect.nodes)

    def _write_nodes(self, namespace: RollupId, nodes: Iterable[tuple[NodeId, bytes]]) -> None:
        for part in _split((_make_key(namespace, *node), preimage) for node, preimage in nodes):
            self._write(part)

    def save(self, states: StateList) -> tuple[StateRoot, ...]:
        """Durably add the nodes that the newest snapshot lacks, and return the roots. A tree may have any source."""
        self.check()
        roots = tuple((namespace, state.root) for namespace, state in states)
        if roots:
            with self._lock:
                self._write_roots({*self._read_roots(), *roots})
            bases = dict(self._newest)
            for namespace, state in states:
                source = self._newest_by_root.get((namespace, state.root), state).source
                if not (isinstance(source, _Version) and source.store is self and source.id == (namespace, state.root)):
                    self._write_nodes(namespace, self._encode_new_nodes(bases.get(namespace, StateTree()), state))
                    bases[namespace] = state
            self._database.sync()
        return roots

    def _encode_new_nodes(self, base: StateTree, state: StateTree) -> Iterator[tuple[NodeId, bytes]]:
        for path, digest, node in iterate_new_nodes(base, state):
            preimage = encode_node(node)
            self.saved_bytes += len(preimage)
            self._cache(digest, node if isinstance(node, bytes) else decode_node(preimage))
            yield (path, digest), preimage

    def set_newest(self, height: Height, roots: Iterable[StateRoot]) -> None:
        """Make a durable snapshot's states the base of `save` and `unload`, unless a higher one is already."""
        if height >= self._newest_height:
            self._newest_by_root = {root: self.open(*root) for root in roots}
            self._newest = {namespace: state for (namespace, _), state in self._newest_by_root.items()}
            self._newest_height = height

    def prune(self, retained: Iterable[StateRoot]) -> None:
        """Delete the nodes that belong neither to these versions nor to one in use. A download suspends this."""
        with self._lock:
            if self._imports:
                return
            live = {*retained, *(version.id for version in self._versions)}
            import_count = self._import_count
            dead = sorted(self._read_roots() - live)
        for namespace, root in dead:
            keys = self._find_garbage(
                namespace, b"", root, {digest for live_namespace, digest in live if live_namespace == namespace}
            )
            while True:
                part = [(key, None) for key in islice(keys, RECORDS_PER_WRITE)]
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
            others = [
                list_child_digests(self.load(namespace, path, root_digest)) for root_digest in live or (ZERO_DIGEST,)
            ]
            for digit, child, kept in zip(DIGITS, list_child_digests(node), zip(*others, strict=True), strict=True):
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
    """The `NodeSource` of a stored version and of the trees derived from it, which it protects from pruning."""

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
    """Implements `PartialState`."""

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


def _split(values: Iterator[_T]) -> Iterator[list[_T]]:
    while part := list(islice(values, RECORDS_PER_WRITE)):
        yield part
