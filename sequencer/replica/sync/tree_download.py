"""Download a large state from the root downwards, verifying each node when it arrives (R2i).

Nodes that are already stored and intact are not requested. A download therefore resumes after a restart, and one of a
newer root fetches only what has changed.
"""

from collections.abc import Iterable, Sequence
from hashlib import sha256

from sequencer.protocol.chain.snapshot import MAX_STATE_NODES, SNAPSHOT_CHUNK_BYTES, SnapshotManifest
from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.errors import PeerError
from sequencer.protocol.host.effects import Send, StoreStateNodes
from sequencer.protocol.host.peer_messages import GetStateNodes, StateNodes
from sequencer.protocol.primitives import ValidatorId
from sequencer.protocol.state.state_tree import DIGITS, decode_node, list_child_digests
from sequencer.protocol.state.storage import NodeId, StateRoot, StateStorage
from sequencer.replica.sync.snapshot_download import Download


class MissingNodes:
    """Finds the nodes of a state tree that the storage lacks, and verifies them when they arrive.

    It walks the tree depth first, so its memory depends only on the depth of the tree.
    """

    def __init__(self, storage: StateStorage, state: StateRoot) -> None:
        self._state = state
        self.namespace, root = state
        self._stored = storage.open_partial(self.namespace)
        self._unchecked: list[NodeId] = [] if root == ZERO_DIGEST else [(b"", root)]
        self._wanted: list[NodeId] = []
        self.stored_bytes = 0
        """The size of the nodes that have been found or received."""

    def __bool__(self) -> bool:
        return bool(self._unchecked or self._wanted)

    @property
    def can_search(self) -> bool:
        """Whether `search` has work to do before the next request."""
        return bool(self._unchecked) and len(self._wanted) < MAX_STATE_NODES

    def search(self) -> None:
        """Look up a bounded number of tree nodes in the storage, and queue the missing ones for download."""
        for _ in range(MAX_STATE_NODES):
            if not self.can_search:
                break
            node = self._unchecked.pop()
            if (preimage := self._stored.read(node)) is None:
                self._wanted.append(node)
            else:
                self._expand(node[0], preimage)

    def take(self) -> tuple[NodeId, ...]:
        """Remove and return the ids of the tree nodes to request next. Pass them to `receive` even if that fails."""
        taken = self._wanted[:MAX_STATE_NODES]
        self._wanted = self._wanted[MAX_STATE_NODES:]
        return tuple(taken)

    def receive(self, requested: Sequence[NodeId], preimages: Sequence[bytes]) -> StoreStateNodes:
        """Verify the tree nodes in a response, and return the effect that stores them.

        `preimages` answers a prefix of `requested`, and the rest is queued again.

        Keep this object until the write is complete. Otherwise, the nodes' parents could be pruned before it.

        Raises:
            PeerError: A node does not match its digest. Nothing has changed in that case.
        """
        expected = [digest for _, digest in requested[: len(preimages)]]
        actual = [sha256(preimage).digest() for preimage in preimages]
        if actual != expected:
            raise PeerError(f"a node of the state of namespace {self.namespace} does not match its digest")
        received = tuple(zip(requested, preimages, strict=False))
        for (path, _), preimage in reversed(received):
            self._expand(path, preimage)
        self._wanted[:0] = requested[len(preimages) :]
        return StoreStateNodes(self._state, received)

    def _expand(self, path: bytes, preimage: bytes) -> None:
        self.stored_bytes += len(preimage)
        if isinstance(node := decode_node(preimage), tuple):
            children = zip(DIGITS, list_child_digests(node), strict=True)
            self._unchecked += reversed([(path + digit, child) for digit, child in children if child != ZERO_DIGEST])


class TreeDownload(Download[GetStateNodes]):
    """Requests the missing nodes of one state from the providers of a snapshot."""

    def __init__(
        self,
        manifest: SnapshotManifest,
        providers: Iterable[ValidatorId],
        now_ms: int,
        timeout_factor: int,
        missing: MissingNodes,
    ) -> None:
        super().__init__(manifest, providers, now_ms, timeout_factor)
        self._missing = missing
        self._pending_writes = 0

    @property
    def is_complete(self) -> bool:
        return not (self._missing or self._open or self._pending_writes)

    @property
    def _received_chunks(self) -> int:
        return self._missing.stored_bytes // SNAPSHOT_CHUNK_BYTES

    def describe(self) -> str:
        progress = f"{self._missing.stored_bytes >> 20} MiB of the state of namespace {self._missing.namespace}"
        return f"fetching the snapshot of height {self.manifest.height}: {progress}"

    def on_nodes(self, peer: ValidatorId, response: StateNodes) -> StoreStateNodes | None:
        """Verify a peer's tree nodes and return the effect that stores them, or None for a late or empty response.

        Raises:
            PeerError: A node does not match its digest.
        """
        if peer not in self._open or (request := self._open[peer].request).digest != response.request:
            return None
        if not response.preimages:
            self.drop(peer)
            return None
        write = self._missing.receive(request.nodes, response.preimages)
        self._on_served(peer, sum(map(len, response.preimages)))
        self._pending_writes += 1
        return write

    def on_stored(self) -> None:
        """Record that a write from `on_nodes` is complete."""
        self._pending_writes -= 1

    def poll(self, now_ms: int) -> list[Send]:
        self._missing.search()
        return super().poll(now_ms)

    def get_timer(self) -> int | None:
        has_work = self._missing.can_search or self.is_complete
        if has_work:
            return self.started_ms + self.age_ms + 1
        return super().get_timer()

    def _take_request(self) -> GetStateNodes | None:
        nodes = self._missing.take()
        if not nodes:
            return None
        return GetStateNodes(self.manifest.height, self._missing.namespace, nodes)

    def _requeue(self, request: GetStateNodes) -> None:
        self._missing.receive(request.nodes, ())
