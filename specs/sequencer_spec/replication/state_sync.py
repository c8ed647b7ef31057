"""Request, verify and install a snapshot (R2, E6, E13)."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from hashlib import sha256
from itertools import pairwise

from sequencer_spec.encoding import InvalidError, decode, encode, require
from sequencer_spec.execution.quotas import get_stored_size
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
from sequencer_spec.replication.inbox import drop_executed
from sequencer_spec.replication.lane import check_finalized
from sequencer_spec.replication.ledger import Ledger
from sequencer_spec.replication.node import Download, Node, StateSync
from sequencer_spec.snapshots import Snapshot, verify_snapshot
from sequencer_spec.types.genesis import GETH_VM, Security
from sequencer_spec.types.primitives import Digest, Epoch, Height, StateKey, StateValue, StoredValue

OFFER_TIMEOUT_MS = 2_000
REQUEST_TIMEOUT_MS, MAX_TIMEOUTS = 2_000, 3
DOWNLOAD_MS, MS_PER_CHUNK = 10_000, 500
BLOCK_SYNC_PAUSE_MS = 2_000
MAX_OPEN_REQUESTS = 8
PENALTY_MS = 60_000


def list_trusted_epochs(node: Node) -> list[Epoch]:
    """Return those of the node's own epoch and the one after its trusted epoch that are still trusted (E9, E13)."""
    epochs, parameters = [node.epoch.number], node.genesis.parameters
    if node.settings.trust is not None and not node.is_before_trust:
        epochs.append(node.settings.trust[0] + 1)
    if node.genesis.founding_time_ms <= DEVELOPMENT_TIME_MS:
        return epochs
    starts = [node.genesis.time_ms, *(change.commitment.time_ms for change in node.changes)]
    period_ms = parameters.epoch_ms + parameters.unbonding_ms * 2 // 3
    return [epoch for epoch in epochs if node.now_ms < starts[epoch] + period_ms]


def is_pruned(node: Node) -> bool:
    """Return whether a weak quorum has pruned the next block, or all peers that may have had it (R2, H10)."""
    sources = {peer for peer in node.peers if node.is_following or node.heights.get(peer, 0) > node.head.height}
    # A watcher tries all its peers. How long it waits for a slow one is its own choice, which no case tests (W13).
    optimistic = [rollup.id for rollup in node.genesis.rollups if rollup.security is Security.OPTIMISTIC]
    is_watcher = node.attester is not None and node.attester.seat.rollup in optimistic
    return bool(node.pruned) and (sources <= node.pruned or (node.is_weak_quorum(node.pruned) and not is_watcher))


def is_needed(node: Node) -> bool:
    """Return whether the node looks for a snapshot."""
    limit = node.head.height + node.genesis.parameters.retain_heights
    is_behind = node.is_weak_quorum([peer for peer, height in node.heights.items() if height >= limit])
    is_new = node.index is None and not node.backoff.rounds
    is_allowed = not (node.is_before_trust or node.has_alarm) and bool(list_trusted_epochs(node))
    return is_allowed and (is_pruned(node) or (node.attester is None and (is_behind or is_new)))


def pauses_block_sync(node: Node) -> bool:
    """Return whether the first round is about to start, or one is running that the node can rely on."""
    sync = node.state_sync
    if sync.deadline_ms is None:
        return not node.backoff.rounds and is_needed(node) and not is_pruned(node)
    is_doubtful = sync.download and not is_pruned(node) and not node.is_weak_quorum(sync.providers)
    return not (is_doubtful and node.has_passed(sync.chosen_ms + BLOCK_SYNC_PAUSE_MS))


def request_offers(node: Node) -> None:
    """Start a round with the peers that are not excluded."""
    sync, backoff = node.state_sync, node.backoff
    has_all_peers = len(node.peers) >= node.committee.size - (node.index is not None)
    if (
        sync.deadline_ms is None
        and is_needed(node)
        and ((has_all_peers and not backoff.rounds) or node.has_passed(backoff.next_ms))
    ):
        sync.awaited = {peer for peer in node.peers if node.has_passed(backoff.excluded_until_ms.get(peer, 0))}
        for peer in sync.awaited:
            node.send(peer, GetSnapshot(node.head.height))
        if sync.awaited:
            sync.deadline_ms = node.now_ms + OFFER_TIMEOUT_MS * backoff.factor
            backoff.rounds += 1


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
            _exclude(node, peer)


def verify_manifest(node: Node, manifest: SnapshotManifest) -> None:
    """Check that the committee of the snapshot's epoch has certified the commitment of its header (R2, E6)."""
    header, committee = manifest.header, node.committees[manifest.header.epoch]
    first = manifest.chain.verify(node.genesis)
    require((first.height, first.block_digest) == (header.height, header.digest), "wrong header")
    require(all(parent.epoch == child.epoch for parent, child in pairwise(manifest.chain.commitments)), "wrong epoch")
    require(first.validators_hash == committee.digest, "wrong committee")
    manifest.chain.certificate.verify(node.genesis.hash, committee)


def choose_offer(node: Node) -> None:
    """Once all peers have responded or the time is up, choose the snapshot that the most power offers."""
    sync, backoff = node.state_sync, node.backoff
    late = sync.awaited | sync.unverified.keys()
    if sync.deadline_ms is None or sync.chosen or (late and not node.has_passed(sync.deadline_ms)):
        return
    if late and not node.is_weak_quorum(node.peers.keys() - late):
        backoff.factor = min(2 * backoff.factor, 8)
    lowest = node.head.height + (1 if is_pruned(node) else node.genesis.parameters.retain_heights)

    def rank(manifest: SnapshotManifest) -> tuple[int, int]:
        peers = [peer for peer, each in sync.offers.items() if each == manifest]
        return node.get_power(
            [peer for peer in peers if node.now_ms >= backoff.slow_until_ms.get(peer, 0)]
        ), manifest.header.height

    if useful := [manifest for manifest in sync.offers.values() if manifest.header.height >= lowest]:
        sync.chosen, sync.chosen_ms = max(useful, key=rank), node.now_ms
        sync.providers = sorted(peer for peer, manifest in sync.offers.items() if manifest == sync.chosen)
        _start_download(node, GetSnapshotChunk(sync.chosen.header.height, 0))
    else:
        end_round(node)


def count_first_requests(node: Node) -> int:
    """Return how many chunks a download starts with (R2). The rest of the model follows only one request."""
    sync = node.state_sync
    return min(len(sync.chosen.chunks), len(sync.providers), MAX_OPEN_REQUESTS) if sync.chosen else 0


def continue_download(node: Node) -> None:
    """Send the request to the next provider unless it is open, or give up if the providers are too slow."""
    download, backoff = node.state_sync.download, node.backoff
    if download is None:
        return
    if download.asked in download.timeouts and node.has_passed(download.timeout_ms):
        if (count := download.timeouts.pop(download.asked) + 1) < MAX_TIMEOUTS:
            download.timeouts[download.asked] = count
        download.asked = None
    if not download.timeouts or node.has_passed(download.deadline_ms):
        backoff.slow_until_ms |= dict.fromkeys(node.state_sync.providers, node.now_ms + PENALTY_MS)
        backoff.factor = min(2 * backoff.factor, 8)
        end_round(node)
    elif download.asked not in download.timeouts:
        download.asked = next(iter(download.timeouts))
        download.timeout_ms = node.now_ms + REQUEST_TIMEOUT_MS * backoff.factor
        node.deadlines.add(download.timeout_ms)
        node.send(download.asked, download.request)


def on_chunk(node: Node, peer: int, chunk: SnapshotChunk) -> None:
    """Check a requested chunk against the manifest, and then request the next one or check the snapshot."""
    sync, manifest, download = node.state_sync, node.state_sync.chosen, node.state_sync.download
    if (
        not manifest
        or not download
        or (download.asked, download.request) != (peer, GetSnapshotChunk(chunk.height, chunk.index))
    ):
        return
    is_valid = hash_tagged(Tag.SNAPSHOT_CHUNK, chunk.data) == manifest.chunks[chunk.index]
    if _close_request(node, download, peer, bool(chunk.data), is_valid):
        sync.chunks.append(chunk.data)
        download.request = GetSnapshotChunk(chunk.height, chunk.index + 1)
        download.deadline_ms += MS_PER_CHUNK * node.backoff.factor
        if len(sync.chunks) == len(manifest.chunks):
            check_download(node, manifest, download)


def on_nodes(node: Node, peer: int, response: StateNodes) -> None:
    """Check requested nodes against the digests in their parents, and continue the download (R2)."""
    manifest, download = node.state_sync.chosen, node.state_sync.download
    if not manifest or not download or not isinstance(request := download.request, GetStateNodes):
        return
    if (peer, response.request) == (download.asked, sha256(encode(request)).digest()):
        digests = [sha256(each).digest() for each in response.preimages]
        is_valid = digests == [digest for _, digest in request.nodes[: len(digests)]]
        if _close_request(node, download, peer, bool(digests), is_valid):
            node.preimages.update(zip(digests, response.preimages, strict=True))
            check_download(node, manifest, download)


def read_tree(
    preimages: Mapping[Digest, bytes], path: bytes, digest: Digest, state: dict[str, StateValue]
) -> list[tuple[bytes, Digest]]:
    """Add a subtree's downloaded entries to `state`, and return its missing nodes."""
    if digest not in preimages:
        return [] if digest == ZERO_DIGEST else [(path, digest)]
    if (preimage := preimages[digest]).startswith(Tag.STATE_BUCKET.value):
        state.update(decode(preimage.removeprefix(Tag.STATE_BUCKET.value), tuple[tuple[StateKey, StoredValue], ...]))
        return []
    body = preimage.removeprefix(Tag.STATE_NODE.value)
    return [each for i in range(16) for each in read_tree(preimages, path + bytes([i]), body[32 * i :][:32], state)]


def find_request(node: Node, snapshot: Snapshot) -> GetStateNodes | None:
    """Return the next request for a large state, if any. The system state is first, and has the sizes of all (A28)."""
    system = snapshot.states.get(0, {})
    for each in snapshot.namespaces:
        limit = node.settings.max_inline_bytes
        if isinstance(each.state, bytes) and (each.namespace == 0 or get_stored_size(system, each.namespace) > limit):
            missing = read_tree(node.preimages, b"", each.state, {} if each.namespace else system)
            if missing:
                return GetStateNodes(snapshot.decided[-1][0].height, each.namespace, tuple(missing[:1_024]))
        if size := get_stored_size(system, each.namespace):
            require(isinstance(each.state, bytes) == (size > limit), "the snapshot is not canonical")
    require(system.get("baseline") == snapshot.baseline.root, "wrong baseline")
    for namespace, size, state in snapshot.baseline.states:
        require(isinstance(state, bytes) == (size > node.settings.max_inline_bytes), "the snapshot is not canonical")
        if isinstance(state, bytes) and (missing := read_tree(node.preimages, b"", state, {})):
            return GetStateNodes(snapshot.decided[-1][0].height, namespace, tuple(missing[:1_024]))
    return None


def check_download(node: Node, manifest: SnapshotManifest, download: Download) -> None:
    """Request what the snapshot lacks, or ban all of its providers if it does not match the roots (R2)."""
    sync = node.state_sync
    try:
        snapshot = verify_snapshot(b"".join(sync.chunks), manifest.chain.commitments[0])
        request = find_request(node, snapshot)
    except InvalidError:
        end_round(node)
        for peer in sync.providers:
            _exclude(node, peer)
        return
    if request is None:
        sync.download, sync.needed_state = None, find_needed_state(node, snapshot)
        if sync.needed_state is None:
            install(node)
    elif isinstance(download.request, GetStateNodes) and download.request.namespace == request.namespace:
        download.request = request
    else:
        _start_download(node, request)


def find_needed_state(node: Node, snapshot: Snapshot) -> tuple[Height, Digest | None] | None:
    """Return which state an executor must download, or None if it keeps its own (A49)."""
    state, rollup, height = node.ledger.state, node.client.rollup, node.head.height
    if node.attester is None or rollup in state.frozen:
        return None
    changed, certified = (int(snapshot.states[0].get(f"{name}/{rollup}", 0)) for name in ("changed", "certified"))
    if state.rollups.vms.get(rollup) == GETH_VM and (height < changed or not node.client.is_at_rest(state)):
        changed = snapshot.decided[-1][0].height
    roots = {each.namespace: each.entry.state_root for each in snapshot.namespaces}
    return None if height >= changed else (changed, roots[rollup] if certified >= changed else None)


def install(node: Node) -> None:
    """Continue from the verified snapshot, unless the node has overtaken it or raised the alarm (R2)."""
    node.deferred = 0
    sync, manifest = node.state_sync, node.state_sync.chosen
    assert manifest is not None
    end_round(node)
    if manifest.header.height <= node.head.height or node.has_alarm:
        return
    for peer, other in sync.offers.items():
        if other.header == manifest.header and other.chunks != manifest.chunks:
            _exclude(node, peer)
    node.backoff = replace(node.backoff, next_ms=node.now_ms, pause_ms=1_000, factor=1)
    node.head, node.commitment, node.certificate = (
        manifest.header,
        manifest.chain.commitments[0],
        manifest.chain.certificate,
    )
    node.stored, node.waiting, node.decryption, node.waiting_since_ms = [], [], None, None
    node.is_lag_known = False
    node.ledger, before = Ledger(node.genesis), node.epoch
    for block in node.settings.history[: node.head.height]:
        node.ledger.finish(node.ledger.begin(block), block.shares)
    node.enter(node.head.epoch)
    if before.number == node.head.epoch:
        node.epoch.confirmations, node.epoch.range_votes = before.confirmations, before.range_votes
    check_finalized(node, node.head)
    drop_executed(node)


def end_round(node: Node) -> None:
    """Pause before the next round, and double the next pause."""
    node.state_sync, backoff = StateSync(), node.backoff
    backoff.next_ms, backoff.pause_ms = node.now_ms + backoff.pause_ms, min(2 * backoff.pause_ms, 4_000)
    node.deadlines.add(backoff.next_ms)


def _start_download(node: Node, request: GetSnapshotChunk | GetStateNodes) -> None:
    sync = node.state_sync
    timeouts = {peer: 0 for peer in sync.providers if peer in sync.offers}
    sync.download = Download(timeouts, node.now_ms + DOWNLOAD_MS * node.backoff.factor, request)


def _close_request(node: Node, download: Download, peer: int, has_data: bool, is_valid: bool) -> bool:
    """Return whether a response is of use. Only then does its sender get another turn."""
    del download.timeouts[peer]
    download.asked = None
    if has_data and is_valid:
        download.timeouts[peer] = 0
    elif has_data:
        _exclude(node, peer)
    return has_data and is_valid


def _exclude(node: Node, peer: int) -> None:
    node.backoff.excluded_until_ms[peer] = node.now_ms + min(PENALTY_MS << node.backoff.offences[peer], 3_600_000)
    node.backoff.offences[peer] += 1
    node.ban(peer)
