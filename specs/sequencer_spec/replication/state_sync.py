"""Request, verify and install a snapshot (R2, E6, E13)."""

from __future__ import annotations

from hashlib import sha256
from itertools import pairwise

from sequencer_spec.encoding import InvalidError, decode, encode, require
from sequencer_spec.hashing import ZERO_DIGEST, Tag, hash_tagged
from sequencer_spec.light_client import DEVELOPMENT_TIME_MS
from sequencer_spec.peer_messages import (
    GetSnapshot,
    GetSnapshotChunk,
    GetStateNodes,
    SnapshotChunk,
    SnapshotManifest,
    SnapshotOffer,
    StateNodes,
)
from sequencer_spec.replication.node import EpochState, Node, StateSync
from sequencer_spec.snapshots import Snapshot, verify_snapshot
from sequencer_spec.types.primitives import Digest, Epoch, StateKey, StateValue, StoredValue

OFFER_TIMEOUT_MS = 2_000
ROUND_PAUSE_MS = 1_000


def list_trusted_epochs(node: Node) -> list[Epoch]:
    """Return those of the node's own epoch and the one after its trusted epoch that are still trusted (E9, E13)."""
    epochs, parameters = [node.epoch.number], node.genesis.parameters
    if node.settings.trust is not None and not node.is_before_trust:
        epochs.append(node.settings.trust[0] + 1)
    if node.genesis.time_ms <= DEVELOPMENT_TIME_MS:
        return epochs
    starts = [node.genesis.time_ms, *(change.commitment.time_ms for change in node.changes)]
    period_ms = parameters.epoch_ms + parameters.unbonding_ms * 2 // 3
    return [epoch for epoch in epochs if node.now_ms < starts[epoch] + period_ms]


def is_pruned(node: Node) -> bool:
    """Return whether a weak quorum has pruned the next block (R2, H10)."""
    committee = node.committees[-1]
    pruned = [index for index, each in enumerate(committee.validators) if each.id in node.block_sync.pruned]
    return committee.is_weak_quorum(pruned)


def request_offers(node: Node) -> None:
    """Start a round on a follower's first connections, or when block sync cannot progress."""
    sync = node.state_sync
    is_needed = is_pruned(node) or (node.settings.index is None and sync.next_ms is None)
    is_free = sync.deadline_ms is None and node.now_ms >= (sync.next_ms or 0)
    if is_needed and is_free and not (node.is_before_trust or node.has_alarm) and list_trusted_epochs(node):
        sync.awaited, sync.deadline_ms = set(node.peers), node.now_ms + OFFER_TIMEOUT_MS
        node.broadcast(GetSnapshot(node.head.height))


def on_offer(node: Node, peer: int, offer: SnapshotOffer) -> None:
    """Keep a requested offer unless its epoch is too old to be trusted (E13)."""
    sync, manifest = node.state_sync, offer.manifest
    if manifest is not None:
        node.claims[peer] = max(manifest.header.epoch, node.claims.get(peer, 0))
        if peer in sync.awaited and any(epoch <= manifest.header.epoch for epoch in list_trusted_epochs(node)):
            sync.unverified[peer] = manifest
    sync.awaited.discard(peer)


def verify_offers(node: Node) -> None:
    """Verify the offers whose committees are known by now (E6)."""
    sync = node.state_sync
    for peer in [peer for peer, manifest in sync.unverified.items() if manifest.header.epoch < len(node.committees)]:
        try:
            verify_manifest(node, manifest := sync.unverified.pop(peer))
            sync.offers[peer] = manifest
        except InvalidError:
            node.ban(peer)


def verify_manifest(node: Node, manifest: SnapshotManifest) -> None:
    """Check that the committee of the snapshot's epoch has certified the commitment of its header (R2, E6)."""
    header, committee = manifest.header, node.committees[manifest.header.epoch]
    first = manifest.chain.verify(node.genesis)
    require((first.height, first.block_digest) == (header.height, header.digest), "wrong header")
    require(all(parent.epoch == child.epoch for parent, child in pairwise(manifest.chain.commitments)), "wrong epoch")
    require(first.validators_hash == committee.digest, "wrong committee")
    manifest.chain.certificate.verify(node.genesis.hash, committee)


def choose_offer(node: Node) -> None:
    """Once all peers have responded, download the snapshot that most of them offer. They must have equal powers."""
    sync = node.state_sync
    if (
        sync.deadline_ms is None
        or sync.chosen
        or ((sync.awaited or sync.unverified) and node.now_ms < sync.deadline_ms)
    ):
        return
    lowest = node.head.height + (1 if is_pruned(node) else node.genesis.parameters.retain_heights)
    if useful := [manifest for manifest in sync.offers.values() if manifest.header.height >= lowest]:
        sync.chosen = max(useful, key=useful.count)
        node.send(_list_providers(sync)[0], GetSnapshotChunk(sync.chosen.header.height, 0))
    else:
        _end_round(node)


def on_chunk(node: Node, peer: int, chunk: SnapshotChunk) -> None:
    """Check a requested chunk against the manifest, and then request the next one or install the snapshot."""
    sync, manifest = node.state_sync, node.state_sync.chosen
    if manifest is None or sync.request or (peer, chunk.index) != (_list_providers(sync)[0], len(sync.chunks)):
        return
    if hash_tagged(Tag.SNAPSHOT_CHUNK, chunk.data) != manifest.chunks[chunk.index]:
        _end_round(node)
        raise InvalidError("the chunk does not match the manifest")
    sync.chunks.append(chunk.data)
    if len(sync.chunks) < len(manifest.chunks):
        node.send(peer, GetSnapshotChunk(chunk.height, chunk.index + 1))
    else:
        install(node, manifest)


def on_nodes(node: Node, peer: int, response: StateNodes) -> None:
    """Check requested nodes against the digests in their parents, and continue the download (R2)."""
    sync, request = node.state_sync, node.state_sync.request
    if sync.chosen is None or request is None or peer != _list_providers(sync)[0]:
        return
    if response.request != sha256(encode(request)).digest():
        return
    digests = [sha256(each).digest() for each in response.preimages]
    if not digests or digests != [digest for _, digest in request.nodes[: len(digests)]]:
        _end_round(node)
        require(not digests, "a node does not match its digest")
        return
    sync.preimages.update(zip(digests, response.preimages, strict=True))
    install(node, sync.chosen)


def read_tree(sync: StateSync, path: bytes, digest: Digest, state: dict[str, StateValue]) -> list[tuple[bytes, Digest]]:
    """Add a subtree's downloaded entries to `state`, and return its missing nodes."""
    if digest not in sync.preimages:
        return [] if digest == ZERO_DIGEST else [(path, digest)]
    if (preimage := sync.preimages[digest]).startswith(Tag.STATE_BUCKET.value):
        state.update(decode(preimage.removeprefix(Tag.STATE_BUCKET.value), tuple[tuple[StateKey, StoredValue], ...]))
        return []
    body = preimage.removeprefix(Tag.STATE_NODE.value)
    return [each for i in range(16) for each in read_tree(sync, path + bytes([i]), body[32 * i :][:32], state)]


def find_request(node: Node, snapshot: Snapshot) -> GetStateNodes | None:
    """Return the next request for a large state, if any. The system state is first, and has the sizes of all (A28)."""
    system = snapshot.states.get(0, {})
    for each in snapshot.namespaces:
        size_key, limit = f"state_bytes/{each.namespace}", node.settings.max_inline_bytes
        if isinstance(each.state, bytes) and (each.namespace == 0 or int(system.get(size_key, 0)) > limit):
            missing = read_tree(node.state_sync, b"", each.state, {} if each.namespace else system)
            if missing:
                return GetStateNodes(snapshot.decided[-1][0].height, each.namespace, tuple(missing[:1_024]))
        if size_key in system:
            require(isinstance(each.state, bytes) == (int(system[size_key]) > limit), "the snapshot is not canonical")
    require(system.get("baseline") == snapshot.baseline.root, "wrong baseline")
    for namespace, size, state in snapshot.baseline.states:
        require(isinstance(state, bytes) == (size > node.settings.max_inline_bytes), "the snapshot is not canonical")
        if isinstance(state, bytes) and (missing := read_tree(node.state_sync, b"", state, {})):
            return GetStateNodes(snapshot.decided[-1][0].height, namespace, tuple(missing[:1_024]))
    return None


def install(node: Node, manifest: SnapshotManifest) -> None:
    """Continue from the downloaded snapshot, or ban all of its providers if it does not match the roots (R2)."""
    sync, commitment = node.state_sync, manifest.chain.commitments[0]
    try:
        sync.request = find_request(node, verify_snapshot(b"".join(sync.chunks), commitment))
    except InvalidError:
        _end_round(node)
        for peer in _list_providers(sync):
            node.ban(peer)
        return
    if sync.request is not None:
        node.send(_list_providers(sync)[0], sync.request)
        return
    _end_round(node)
    node.head, node.commitment, node.certificate = manifest.header, commitment, manifest.chain.certificate
    node.epoch, node.stored, node.waiting, node.decryption = EpochState(commitment.epoch), [], [], None
    node.block_sync.deadline_ms, node.block_sync.pruned = None, set()


def _list_providers(sync: StateSync) -> list[int]:
    return sorted(peer for peer, manifest in sync.offers.items() if manifest == sync.chosen)


def _end_round(node: Node) -> None:
    node.state_sync = StateSync(node.now_ms + ROUND_PAUSE_MS)
