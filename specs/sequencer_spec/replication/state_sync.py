"""Request, verify and install a snapshot (R2f, E6c, E13b).

The model asks one provider at a time, and waits for it for ever. How a node outlasts slow peers is its own choice.
"""

from collections.abc import Mapping
from hashlib import sha256
from itertools import pairwise

from sequencer_spec.encoding import InvalidError, decode, encode, require
from sequencer_spec.execution.quotas import get_stored_size
from sequencer_spec.hashing import ZERO_DIGEST, Tag, hash_tagged
from sequencer_spec.light_client import has_trusting_period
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
from sequencer_spec.replication.lane import detect_unlogged_batch
from sequencer_spec.replication.ledger import Ledger
from sequencer_spec.replication.node import Download, Node, StateSync
from sequencer_spec.snapshots import Snapshot, verify_snapshot
from sequencer_spec.state_tree import BRANCH_CHILDREN
from sequencer_spec.types.genesis import VMS_WITH_CLIENTS, Security
from sequencer_spec.types.primitives import (
    DIGEST_BYTES,
    SYSTEM_NAMESPACE,
    Digest,
    Epoch,
    Height,
    StateKey,
    StateValue,
    StoredValue,
)

OFFER_TIMEOUT_MS = 2_000
ROUND_PAUSE_MS = 1_000
MAX_REQUESTED_NODES = 1_024


def list_trusted_epochs(node: Node) -> list[Epoch]:
    """Return those of the node's own epoch and the one after its trusted epoch that are still trusted (E9, E13b)."""
    epochs = [node.epoch.number]
    parameters = node.genesis.parameters
    if node.settings.trust is not None and not node.is_before_trust:
        trusted_epoch, _ = node.settings.trust
        epochs.append(trusted_epoch + 1)

    if not has_trusting_period(node.genesis):
        return epochs
    start_times_ms = [node.genesis.time_ms, *(change.commitment.time_ms for change in node.changes)]
    period_ms = parameters.epoch_ms + parameters.trusting_period_ms
    return [epoch for epoch in epochs if node.now_ms < start_times_ms[epoch] + period_ms]


def is_pruned(node: Node) -> bool:
    """Return whether a weak quorum has pruned the next block, or all peers that may have had it (R2e, H10)."""
    pruned = node.pruned
    if not pruned:
        return False

    next_height = node.head.height + 1
    if node.is_following:
        candidates = set(node.peers)
    else:
        candidates = {peer for peer in node.peers if node.heights.get(peer, 0) >= next_height}
    sources = {peer for peer in candidates if node.block_sync.unsupplied.get(peer) != next_height}
    if sources.issubset(pruned):
        return True

    # A watcher tries all its peers. How long it waits for a slow one is its own choice, which no case tests (W13).
    return node.is_weak_quorum(pruned) and not is_watcher(node)


def is_watcher(node: Node) -> bool:
    """Return whether the node executes an optimistic rollup (W13)."""
    optimistic = [rollup.id for rollup in node.genesis.rollups if rollup.security is Security.OPTIMISTIC]
    return node.attester is not None and node.attester.seat.rollup in optimistic


def is_needed(node: Node) -> bool:
    """Return whether the node needs state sync, as its next block is pruned, it is far behind or it is new (R2e)."""
    if node.is_before_trust or node.has_alarm or not list_trusted_epochs(node):
        return False
    if is_pruned(node):
        return True

    far_height = node.head.height + node.genesis.parameters.retain_heights
    if node.attester is not None:  # An executor needs proof that it is far behind (A49).
        proven_heights = [node.proven_height, *(change.commitment.height for change in node.changes)]
        has_replayed = node.head.height >= node.rounds.replay_height
        return max(proven_heights) >= far_height and has_replayed and not is_watcher(node)

    far_ahead = [peer for peer, height in node.heights.items() if height >= far_height]
    is_new_follower = node.index is None and node.rounds.count == 0
    return node.is_weak_quorum(far_ahead) or is_new_follower


def pauses_block_sync(node: Node) -> bool:
    """Return whether block sync waits for a running round of state sync, or for the first one to start (R2e)."""
    if node.state_sync.deadline_ms is None:
        return node.rounds.count == 0 and is_needed(node) and not is_pruned(node)
    return True


def request_offers(node: Node) -> None:
    """Start a round of state sync when one is due, by requesting a snapshot from all peers (R2e)."""
    sync = node.state_sync
    rounds = node.rounds
    if sync.deadline_ms is not None or not is_needed(node):
        return

    other_validators = node.committee.size if node.index is None else node.committee.size - 1
    may_start_early = rounds.count == 0 and len(node.peers) >= other_validators
    if not may_start_early and not node.has_passed(rounds.next_ms):
        return

    sync.awaited = set(node.peers)
    for peer in sync.awaited:
        node.send(peer, GetSnapshot(node.head.height))
    if sync.awaited:
        sync.deadline_ms = node.now_ms + OFFER_TIMEOUT_MS
        rounds.count += 1


def on_offer(node: Node, peer: int, offer: SnapshotOffer) -> None:
    """Keep a requested snapshot offer unless its epoch is too old to be trusted (E13b)."""
    sync = node.state_sync
    manifest = offer.manifest
    if manifest is not None:
        node.newest_epochs[peer] = max(manifest.header.epoch, node.newest_epochs.get(peer, 0))
        if peer in sync.awaited and any(epoch <= manifest.header.epoch for epoch in list_trusted_epochs(node)):
            sync.unverified[peer] = manifest
    sync.awaited.discard(peer)


def verify_offers(node: Node) -> None:
    """Verify the snapshot offers whose committees are known by now, and postpone the others (E6c).

    The sender of an invalid offer is banned (R2f).
    """
    sync = node.state_sync
    for peer, manifest in list(sync.unverified.items()):
        if manifest.header.epoch >= len(node.committees):
            continue

        del sync.unverified[peer]
        try:
            verify_manifest(node, manifest)
            sync.offers[peer] = manifest
        except InvalidError:
            node.ban(peer)


def verify_manifest(node: Node, manifest: SnapshotManifest) -> None:
    """Check that the committee of the snapshot's epoch has certified the commitment of its header (R2f, E6c)."""
    header = manifest.header
    committee = node.committees[manifest.header.epoch]
    first = manifest.chain.verify(node.genesis)
    require((first.height, first.block_digest) == (header.height, header.digest), "wrong header")
    require(all(parent.epoch == child.epoch for parent, child in pairwise(manifest.chain.commitments)), "wrong epoch")
    require(first.validators_hash == committee.digest, "wrong committee")
    manifest.chain.certificate.verify(node.genesis.hash, committee)


def choose_offer(node: Node) -> None:
    """Choose the snapshot that the most power offers, once all peers have responded or the time is up (R2f)."""
    sync = node.state_sync
    if sync.deadline_ms is None or sync.chosen is not None:
        return

    if (sync.awaited or sync.unverified) and not node.has_passed(sync.deadline_ms):
        return

    min_distance = 1 if is_pruned(node) else node.genesis.parameters.retain_heights
    min_height = node.head.height + min_distance
    useful = [manifest for manifest in sync.offers.values() if manifest.header.height >= min_height]
    if not useful:
        end_round(node)
        return

    sync.chosen = max(useful, key=lambda manifest: rank_manifest(node, manifest))
    sync.providers = sorted(peer for peer, manifest in sync.offers.items() if manifest == sync.chosen)
    _start_download(node, GetSnapshotChunk(sync.chosen.header.height, index=0))


def rank_manifest(node: Node, manifest: SnapshotManifest) -> tuple[int, Height]:
    """Return what makes a snapshot preferable: the power of its providers, and then its height (R2f)."""
    providers = [peer for peer, offered in node.state_sync.offers.items() if offered == manifest]
    return node.get_power(providers), manifest.header.height


def continue_download(node: Node) -> None:
    """Request a snapshot's next part from the next provider, or end the round if none is left (R2f)."""
    download = node.state_sync.download
    if download is None or download.asked in download.providers:
        return

    if download.providers:
        download.asked = download.providers[0]
        node.send(download.asked, download.request)
    else:
        end_round(node)


def on_chunk(node: Node, peer: int, chunk: SnapshotChunk) -> None:
    """Check a requested chunk against the manifest, and then request the next one or check the snapshot (R2f)."""
    sync = node.state_sync
    manifest = sync.chosen
    download = sync.download
    if manifest is None or download is None:
        return
    if peer != download.asked or download.request != GetSnapshotChunk(chunk.height, chunk.index):
        return

    is_valid = hash_tagged(Tag.SNAPSHOT_CHUNK, chunk.data) == manifest.chunks[chunk.index]
    is_useful = _close_request(node, download, peer, has_data=bool(chunk.data), is_valid=is_valid)
    if not is_useful:
        return

    sync.chunks.append(chunk.data)
    download.request = GetSnapshotChunk(chunk.height, chunk.index + 1)
    if len(sync.chunks) == len(manifest.chunks):
        check_download(node, manifest, download)


def on_nodes(node: Node, peer: int, response: StateNodes) -> None:
    """Check the tree nodes of a large state against the digests in their parents, and continue the download (R2i)."""
    manifest = node.state_sync.chosen
    download = node.state_sync.download
    if manifest is None or download is None or not isinstance(download.request, GetStateNodes):
        return
    if peer != download.asked or response.request != sha256(encode(download.request)).digest():
        return

    digests = [sha256(preimage).digest() for preimage in response.preimages]
    requested = [digest for _, digest in download.request.nodes]
    is_valid = digests == requested[: len(digests)]
    is_useful = _close_request(node, download, peer, has_data=bool(digests), is_valid=is_valid)
    if is_useful:
        node.preimages.update(zip(digests, response.preimages, strict=True))
        check_download(node, manifest, download)


def read_tree(
    preimages: Mapping[Digest, bytes], path: bytes, digest: Digest, state: dict[str, StateValue]
) -> list[tuple[bytes, Digest]]:
    """Add the downloaded entries of a large state's subtree to `state`, and return its missing tree nodes (R2i)."""
    if digest == ZERO_DIGEST:
        return []
    if digest not in preimages:
        return [(path, digest)]

    preimage = preimages[digest]
    if preimage.startswith(Tag.STATE_BUCKET.value):
        entries = preimage.removeprefix(Tag.STATE_BUCKET.value)
        state.update(decode(entries, tuple[tuple[StateKey, StoredValue], ...]))
        return []

    children = preimage.removeprefix(Tag.STATE_NODE.value)
    missing = []
    for digit in range(BRANCH_CHILDREN):
        child = children[DIGEST_BYTES * digit : DIGEST_BYTES * (digit + 1)]
        missing += read_tree(preimages, path + bytes([digit]), child, state)
    return missing


def find_request(node: Node, snapshot: Snapshot) -> GetStateNodes | None:
    """Return the next request for the tree nodes of a snapshot's large states, or None if all are complete (R2i).

    The system state is first, because it has the sizes of all states (A28e). The baseline is last.
    """
    system = snapshot.states.get(SYSTEM_NAMESPACE, {})
    max_inline_bytes = node.settings.max_inline_bytes

    for element in snapshot.namespaces:
        is_system = element.namespace == SYSTEM_NAMESPACE
        is_large = get_stored_size(system, element.namespace) > max_inline_bytes
        if isinstance(element.state, bytes) and (is_system or is_large):
            missing = read_tree(node.preimages, path=b"", digest=element.state, state=system if is_system else {})
            if missing:
                return GetStateNodes(snapshot.height, element.namespace, tuple(missing[:MAX_REQUESTED_NODES]))

        size = get_stored_size(system, element.namespace)  # That of a large system state is known only now.
        if size > 0:
            has_only_root = isinstance(element.state, bytes)
            require(has_only_root == (size > max_inline_bytes), "the snapshot is not canonical")

    require(system.get("baseline") == snapshot.baseline.root, "wrong baseline")
    return find_baseline_request(node, snapshot)


def find_baseline_request(node: Node, snapshot: Snapshot) -> GetStateNodes | None:
    """Return the next request for the tree nodes of a large state in a snapshot's baseline, if any (R2i, S12)."""
    for namespace, size, state in snapshot.baseline.states:
        is_large = size > node.settings.max_inline_bytes
        require(isinstance(state, bytes) == is_large, "the snapshot is not canonical")
        if isinstance(state, bytes):
            missing = read_tree(node.preimages, path=b"", digest=state, state={})
            if missing:
                return GetStateNodes(snapshot.height, namespace, tuple(missing[:MAX_REQUESTED_NODES]))
    return None


def check_download(node: Node, manifest: SnapshotManifest, download: Download) -> None:
    """Request what the snapshot lacks, or ban all of its providers if it does not match the roots (R2g).

    A complete snapshot is installed, unless an executor still needs the state of its rollup. That executor returns to
    block sync unless its next block is pruned (A49).
    """
    sync = node.state_sync
    try:
        snapshot = verify_snapshot(b"".join(sync.chunks), manifest.chain.commitments[0])
        request = find_request(node, snapshot)
    except InvalidError:
        end_round(node)
        for peer in sync.providers:
            node.ban(peer)
        return

    if request is None:
        sync.download = None
        sync.needed_state = find_needed_state(node, snapshot)
        if sync.needed_state is None:
            install(node)
        elif not is_pruned(node):
            node.rounds.replay_height, _ = sync.needed_state
            end_round(node)
    elif isinstance(download.request, GetStateNodes) and download.request.namespace == request.namespace:
        download.request = request
    else:
        _start_download(node, request)


def find_needed_state(node: Node, snapshot: Snapshot) -> tuple[Height, Digest | None] | None:
    """Return which state of its rollup an executor must download after state sync, or None to keep its own (A49).

    The result is the lowest acceptable height, and the certified root if that covers the rollup's latest change.
    """
    state = node.ledger.state
    rollup = node.client.rollup
    height = node.head.height
    if node.attester is None or rollup in state.frozen:
        return None

    system = snapshot.states[SYSTEM_NAMESPACE]
    changed_height = int(system.get(f"changed/{rollup}", 0))
    certified_height = int(system.get(f"certified/{rollup}", 0))

    has_client = state.rollups.vms.get(rollup) in VMS_WITH_CLIENTS
    if has_client and (height < changed_height or not node.client.is_at_rest(state)):
        changed_height = snapshot.height

    if height >= changed_height:
        return None
    if certified_height < changed_height:
        return changed_height, None
    roots = {element.namespace: element.entry.state_root for element in snapshot.namespaces}
    return changed_height, roots[rollup]


def install(node: Node) -> None:
    """Continue from the verified snapshot, unless the node has overtaken it or raised the alarm (R2g).

    The peers that have offered other chunks for the same block are banned.
    """
    node.deferred = 0
    sync = node.state_sync
    manifest = sync.chosen
    assert manifest is not None
    end_round(node)
    if manifest.header.height <= node.head.height or node.has_alarm:
        return

    for peer, other in sync.offers.items():
        if other.header == manifest.header and other.chunks != manifest.chunks:
            node.ban(peer)
    node.rounds.next_ms = node.now_ms
    _continue_from(node, manifest)


def _continue_from(node: Node, manifest: SnapshotManifest) -> None:
    """Replace the node's chain with the block of an installed snapshot, and continue as after a restart (R2g)."""
    node.head = manifest.header
    node.commitment = manifest.chain.commitments[0]
    node.certificate = manifest.chain.certificate
    node.stored = []
    node.waiting = []
    node.decryption = None
    node.waiting_since_ms = None
    node.is_lag_known = False

    # The model cannot restore a state from a snapshot, so it executes the skipped blocks instead.
    node.ledger = Ledger(node.genesis)
    for block in node.settings.history[: node.head.height]:
        decryption = node.ledger.begin(block)
        node.ledger.finish(decryption, block.shares)

    previous = node.epoch
    node.enter(node.head.epoch)
    if previous.number == node.head.epoch:
        node.epoch.confirmations = previous.confirmations
        node.epoch.range_votes = previous.range_votes

    detect_unlogged_batch(node, node.head)
    drop_executed(node)


def end_round(node: Node) -> None:
    """End a round of state sync, and pause before the next one (R2f)."""
    node.state_sync = StateSync()
    node.rounds.next_ms = node.now_ms + ROUND_PAUSE_MS
    node.deadlines.add(node.rounds.next_ms)


def _start_download(node: Node, request: GetSnapshotChunk | GetStateNodes) -> None:
    """Start to download a snapshot or a large state from the connected providers (R2f)."""
    sync = node.state_sync
    sync.download = Download([peer for peer in sync.providers if peer in sync.offers], request)


def _close_request(node: Node, download: Download, peer: int, has_data: bool, is_valid: bool) -> bool:
    """Close a request for a snapshot's chunk or tree nodes, and return whether the response has valid data (R2f).

    Only then does the provider get another turn. One that has sent invalid data is banned.
    """
    download.providers.remove(peer)
    download.asked = None
    if has_data and is_valid:
        download.providers.append(peer)
    elif has_data:
        node.ban(peer)
    return has_data and is_valid
