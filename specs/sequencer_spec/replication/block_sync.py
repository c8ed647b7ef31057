"""Request and verify finalized blocks (R2, E6, H10, and p2p.md, "Requesting blocks")."""

from __future__ import annotations

from itertools import pairwise

from sequencer_spec.consensus.ordering import order_positions
from sequencer_spec.encoding import require
from sequencer_spec.peer_messages import SyncRequest, SyncResponse
from sequencer_spec.replication.node import Node
from sequencer_spec.replication.state_sync import list_trusted_epochs, pauses_block_sync
from sequencer_spec.signatures import verify
from sequencer_spec.types.batch import compute_payload_hash
from sequencer_spec.types.block import BlockHeader, FinalizedBlock
from sequencer_spec.types.epoch_change import EpochChange
from sequencer_spec.types.vote import VoteKind

MAX_BLOCKS = 32
REQUEST_INTERVAL_MS = 10
TIMEOUT_MS = 2_000
PEER_TERM_MS = 10_000
DATA_WAIT_MS = 1_000
DATA_RETRY_MS = 250
BEHIND_HEIGHTS = 8
MAX_HEADERS = 512


def request_blocks(node: Node) -> None:
    """Ask for the next block if that is due, and switch peers after a failure or a full term."""
    sync, now_ms, height = node.block_sync, node.now_ms, node.head.height
    is_expired = node.is_following and not (list_trusted_epochs(node) or node.genesis.is_development)  # E13
    if is_expired or node.is_before_trust or node.is_closed or pauses_block_sync(node):
        return
    if sync.deadline_ms is not None:
        if not node.has_passed(sync.deadline_ms):
            return
        sync.deadline_ms, sync.switch_ms, sync.late = None, 0, sync.late | {sync.last}
    wait_ms = 0 if node.decryption and node.index is None else DATA_WAIT_MS  # H10
    is_blocked = node.waiting_since_ms is not None and node.has_passed(node.waiting_since_ms + wait_ms)
    if not (peers := list_sources(node, is_blocked)) or not node.has_passed(sync.next_ms):
        return
    if now_ms >= sync.switch_ms or node.decryption or not node.is_following:
        sync.advance(peers - node.pruned or peers)
        sync.switch_ms = now_ms + PEER_TERM_MS
    sync.next_ms = now_ms + (DATA_RETRY_MS if is_blocked else REQUEST_INTERVAL_MS * node.is_following)
    sync.proven = {above: digest for above, digest in sync.proven.items() if above > height}
    sync.start, sync.deadline_ms = max(height, min(sync.proven, default=0) - MAX_HEADERS) + 1, now_ms + TIMEOUT_MS
    node.deadlines.add(sync.deadline_ms)
    node.send(sync.last, SyncRequest(sync.start, MAX_BLOCKS))


def list_sources(node: Node, is_blocked: bool) -> set[int]:
    """Return the peers that may have the next block, or none if the node has no reason to request it."""
    if node.is_following:
        return set(node.peers if is_blocked or not node.waiting else ())
    is_behind = max(node.heights.values(), default=0) >= node.newest_header.height + BEHIND_HEIGHTS
    has_backlog = len(node.waiting) >= BEHIND_HEIGHTS and not node.decryption
    is_due = is_behind or (has_backlog and node.block_sync.start != node.head.height + 1)
    return {peer for peer, height in node.heights.items() if is_blocked or (is_due and height > node.head.height)}


def verify_response(node: Node, peer: int, response: SyncResponse) -> list[FinalizedBlock]:
    """Return the new final blocks of a response, if the node has requested it."""
    sync, parent = node.block_sync, node.get_parent(node.waiting[0].header if node.decryption else node.head)
    blocks = [block for block in response.blocks if block.header.height > parent.height]
    is_outdated = response.blocks and response.blocks[-1].header.height < sync.start
    if peer == sync.last and sync.deadline_ms is not None and not is_outdated:
        sync.deadline_ms = None
    elif peer in sync.late and (blocks or not response.blocks):
        sync.late.remove(peer)
    else:
        return []
    if parent.is_closing and response.blocks:
        return []
    sync.oldest[peer] = 0 if blocks else response.oldest
    is_long = blocks and blocks[0].header.epoch <= parent.epoch and (sync.proven or len(response.blocks) > MAX_HEADERS)
    if not blocks or (blocks[0].header.height > parent.height + 1 and not is_long):
        sync.switch_ms *= peer != sync.last
        node.heights[peer] = min(node.heights.get(peer, 0), parent.height)
        return []
    if is_long:
        blocks = walk_backwards(node, blocks, response.epoch_change)
    else:
        verify_finality(node, blocks[-1], response.epoch_change)
    has_batches = any(block.batches for block in blocks)
    require(len(blocks) <= MAX_BLOCKS or not has_batches, "a long run has only headers")
    for block in blocks:
        verify_link(node, block.header, parent)
        if block.finalization and block.finalization.digest == block.header.digest:
            verify_finality(node, block, None)
        if has_batches:
            verify_batches(node, block, parent)
        parent = block.header
    return blocks


def walk_backwards(node: Node, blocks: list[FinalizedBlock], change: EpochChange | None) -> list[FinalizedBlock]:
    """Return the proven blocks if they reach down to the head. Otherwise record the digest below them (R2)."""
    proven, first = node.block_sync.proven, blocks[0].header.height
    lowest, has_gap = min(proven, default=0), blocks[-1].header.height >= first + len(blocks)
    run = blocks[: lowest + 1 - first] if first <= lowest < first + len(blocks) - has_gap else []
    require(not run or run[-1].header.digest == proven[lowest], "the block conflicts with a final one")
    is_anchored = run and (has_gap or run == blocks)
    if not is_anchored:
        run = blocks[-1:] if has_gap else blocks
    if not is_anchored or run[-1].finalization:
        verify_finality(node, run[-1], change)
    if not run[-1].header.is_suffix:
        node.proven_height = max(node.proven_height, run[-1].header.height)
    if (below := run[0].header.height - 1) == node.head.height:
        return run
    for parent, child in pairwise(run):
        verify_link(node, child.header, parent.header)
    if not proven or below < lowest:
        proven[below] = run[0].header.parent_digest
    else:
        node.block_sync.switch_ms = 0
    return []


def verify_link(node: Node, header: BlockHeader, parent: BlockHeader) -> None:
    """Check that a header continues the chain within the node's epoch (R2, E6)."""
    require(header.height == parent.height + 1, "the heights must be consecutive")
    require(header.parent_digest == parent.digest, "each header must be the parent of the next")
    require((header.epoch, len(header.cut)) == (node.epoch.number, node.committee.size), "the epoch has ended")
    require(not header.is_suffix, "a suffix block is never synced")


def verify_batches(node: Node, block: FinalizedBlock, parent: BlockHeader) -> None:
    """Check that a block carries exactly the signed batches that its cut adds (R2, O2)."""
    positions = [(batch.header.lane, batch.header.position) for batch in block.batches]
    require(positions == order_positions(node.committee.seed, block.header, parent), "wrong positions")
    digests = [tip.digest for tip in block.header.cut]
    for batch in reversed(block.batches):
        header, owner = batch.header, node.committee.validators[batch.header.lane].public_key
        require(batch.digest == digests[header.lane], "wrong digest")
        require(compute_payload_hash(batch.payload) == header.payload_hash, "wrong payload")
        require(verify(owner, header.compute_signing_bytes(node.genesis.hash), batch.signature), "wrong signature")
        digests[header.lane] = header.parent


def verify_finality(node: Node, last: FinalizedBlock, change: EpochChange | None) -> None:
    """Check the finalization of the last block, or the epoch change that replaces it (R2, E6)."""
    certificate, header = last.finalization, last.header
    if certificate is not None:
        subject = (certificate.kind, certificate.view, certificate.digest)
        require(subject == (VoteKind.FINALIZE, header.view, header.digest), "the certificate must finalize the block")
        certificate.verify(node.genesis.hash, node.committee)
    else:
        require(change and change.commitment.block_digest == header.digest, "the last block must be proven")
        assert change is not None
        change.verify(node.genesis.hash, node.genesis.l1, node.committee)
