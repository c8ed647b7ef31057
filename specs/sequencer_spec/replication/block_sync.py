"""Request and verify finalized blocks (R2, E6c, H10, and p2p.md, "Requesting blocks").

Messages arrive whole in this model, so no timer is postponed by a part of a response.
"""

from itertools import pairwise
from math import ceil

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
COMPARISON_INTERVAL_MS = 1_000
MAX_COMPARED_PEERS = 3
LARGE_RESPONSE_BYTES = 512 << 10
LARGE_RESPONSE_BLOCKS = 16
DATA_WAIT_MS = 1_000
"""Once a block has lacked data for this long, the node asks all peers for it."""
DATA_RETRY_MS = 250
BEHIND_HEIGHTS = 8
MAX_HEADERS = 512


def request_blocks(node: Node) -> None:
    """Request the next finalized blocks if block sync is due, and regularly ask other peers for them too (R2)."""
    if may_request_blocks(node):
        request_from_source(node)
        compare_sources(node)


def request_from_source(node: Node) -> None:
    """Request the next finalized blocks from one peer, unless a request is open (R2)."""
    sync = node.block_sync
    if sync.deadline_ms is not None:
        if not node.has_passed(sync.deadline_ms):
            return
        # The node tries another peer, but still accepts the late response once.
        sync.deadline_ms = None
        sync.has_source = False
        sync.late.add(sync.last)
        sync.unsupplied[sync.last] = sync.start

    is_blocked = has_waited_for_data(node)
    peers = list_sources(node, is_blocked)
    if not peers and not node.is_following:
        sync.has_source = False
        sync.comparison_ms = None
        if not node.waiting:
            sync.was_response_large = False
    if not peers or not node.has_passed(sync.next_ms):
        return

    choose_peer(node, peers, is_blocked)
    send_request(node)

    if is_blocked:
        sync.next_ms = node.now_ms + DATA_RETRY_MS
    elif node.is_following:
        sync.next_ms = node.now_ms + REQUEST_INTERVAL_MS
    else:
        sync.next_ms = node.now_ms


def compare_sources(node: Node) -> None:
    """Once per second, send the open request to a third of the other peers that may have the block (R2c)."""
    sync = node.block_sync
    if sync.deadline_ms is None or sync.comparison_ms is None:
        return
    if not node.has_passed(max(sync.comparison_ms, sync.earliest_copy_ms)):
        return

    sync.comparison_ms = node.now_ms + COMPARISON_INTERVAL_MS
    node.deadlines.add(sync.comparison_ms)
    peers = set(node.peers) if node.is_following else list_peers_ahead(node)
    others = peers - node.pruned - {sync.last}
    for _ in range(min(ceil(len(others) / 3), MAX_COMPARED_PEERS)):
        sync.comparison.advance(others)
        sync.late.add(sync.comparison.last)
        node.send(sync.comparison.last, SyncRequest(sync.start, MAX_BLOCKS))


def may_resume(node: Node) -> bool:
    """Return whether the node has executed a block, and knows of too few later epochs to doubt its committee (E13b)."""
    epochs_behind = len(node.changes) - node.epoch.number
    return node.head.height > 0 and epochs_behind < node.genesis.parameters.unbonding_epochs * 2 // 3


def may_request_blocks(node: Node) -> bool:
    """Return whether the node trusts its epoch (E13b), and waits for no epoch change (E6b) or snapshot (R2)."""
    has_trust_expired = node.is_following and not list_trusted_epochs(node) and not node.genesis.is_development
    if (has_trust_expired and not may_resume(node)) or node.is_before_trust:
        return False
    return not node.is_closed and not pauses_block_sync(node)


def has_waited_for_data(node: Node) -> bool:
    """Return whether the next finalized block has lacked data for so long that block sync asks all peers (R2)."""
    if node.waiting_since_ms is None:
        return False

    # Only members are sent decryption shares, so a follower has nothing to wait for (H10).
    is_follower_without_shares = node.decryption is not None and node.index is None
    wait_ms = 0 if is_follower_without_shares else DATA_WAIT_MS
    return node.has_passed(node.waiting_since_ms + wait_ms)


def list_sources(node: Node, is_blocked: bool) -> set[int]:
    """Return the peers that may have the next block, or none if the node has no reason for block sync (R2)."""
    if node.is_following:
        return set(node.peers) if is_blocked or not node.waiting else set()
    if is_blocked:
        return set(node.heights)

    is_behind = max(node.heights.values(), default=0) >= node.newest_header.height + BEHIND_HEIGHTS
    has_waiting_blocks = len(node.waiting) >= BEHIND_HEIGHTS and node.decryption is None
    has_requested_next = node.block_sync.start == node.head.height + 1
    if is_behind or (has_waiting_blocks and not has_requested_next):
        return list_peers_ahead(node)
    return set()


def list_peers_ahead(node: Node) -> set[int]:
    """Return the peers that are known to have a block above the node's head (R2)."""
    return {peer for peer, height in node.heights.items() if height > node.head.height}


def choose_peer(node: Node, peers: set[int], is_blocked: bool) -> None:
    """Keep the source, or else turn to the next peer. Skip those that have pruned the block while others remain (R2c).

    A node that lacks shares asks every peer in turn, and so does a member that lacks any data. After a large
    response, turning to the next peer replaces a comparison that is due.
    """
    sync = node.block_sync
    if sync.was_response_large and sync.comparison_ms is not None and node.has_passed(sync.comparison_ms):
        sync.has_source = False
        sync.comparison_ms = None
    if sync.comparison_ms is None:
        sync.comparison_ms = node.now_ms + COMPARISON_INTERVAL_MS

    candidates = (peers - node.pruned) or peers
    asks_all = node.decryption is not None or (is_blocked and not node.is_following)
    if asks_all or not sync.has_source or sync.last not in candidates:
        sync.advance(candidates)
        sync.has_source = True


def send_request(node: Node) -> None:
    """Request the blocks after the head or, in a long run, the headers up to the lowest proven digest (R2d)."""
    sync = node.block_sync
    sync.proven = {height: digest for height, digest in sync.proven.items() if height > node.head.height}
    lowest_proven = min(sync.proven, default=0)
    sync.start = max(node.head.height, lowest_proven - MAX_HEADERS) + 1

    sync.earliest_copy_ms = node.now_ms + (COMPARISON_INTERVAL_MS if sync.was_response_large else 0)
    sync.was_response_large = False
    sync.deadline_ms = node.now_ms + TIMEOUT_MS
    node.deadlines.add(sync.deadline_ms)
    node.send(sync.last, SyncRequest(sync.start, MAX_BLOCKS))


def verify_response(node: Node, peer: int, response: SyncResponse) -> list[FinalizedBlock]:
    """Verify a response to block sync and return its new final blocks, or none if it was not requested (R2b)."""
    sync = node.block_sync
    newest_begun = node.head if node.decryption is None else node.waiting[0].header
    parent = node.get_parent(newest_begun)
    blocks = [block for block in response.blocks if block.header.height > parent.height]

    was_requested = close_request(node, peer, response, has_new_blocks=bool(blocks))
    if not was_requested or (parent.is_closing and response.blocks):
        return []

    if not blocks:
        sync.oldest[peer] = response.oldest
        sync.unsupplied[peer] = node.head.height + 1
        pass_over(node, peer, parent.height)
        return []
    sync.oldest[peer] = 0

    first = blocks[0].header
    is_long_run = bool(sync.proven) or len(response.blocks) > MAX_HEADERS
    if is_long_run and first.epoch <= parent.epoch:
        blocks = walk_backwards(node, blocks, response.epoch_change)
    elif first.height > parent.height + 1:
        pass_over(node, peer, parent.height)
        return []
    else:
        verify_finality(node, blocks[-1], response.epoch_change)

    verify_blocks(node, blocks, parent)
    if blocks:
        follow_first_supplier(node, peer, blocks, parent)
    return blocks


def follow_first_supplier(node: Node, peer: int, blocks: list[FinalizedBlock], parent: BlockHeader) -> None:
    """Make a peer the source if it is the first to supply a block together with its batches (R2c)."""
    sync = node.block_sync
    last = blocks[-1].header
    has_batches = last.cut == parent.cut or any(block.batches for block in blocks)
    if not has_batches or last.height <= sync.supplied:
        return

    sync.supplied = last.height
    size = sum(len(batch.payload) for block in blocks for batch in block.batches)
    sync.was_response_large = size >= LARGE_RESPONSE_BYTES or len(blocks) >= LARGE_RESPONSE_BLOCKS
    if sync.deadline_ms is not None and peer != sync.last:
        sync.deadline_ms = None
        sync.late.discard(sync.last)
    sync.last = peer
    sync.has_source = True


def close_request(node: Node, peer: int, response: SyncResponse, has_new_blocks: bool) -> bool:
    """Close the open or timed-out request for blocks that a response answers, and return whether one exists (R2)."""
    sync = node.block_sync
    is_outdated = bool(response.blocks) and response.blocks[-1].header.height < sync.start
    if peer == sync.last and sync.deadline_ms is not None and not is_outdated:
        sync.deadline_ms = None
        return True

    if peer in sync.late and (has_new_blocks or not response.blocks):
        sync.late.remove(peer)
        return True
    return False


def pass_over(node: Node, peer: int, height: int) -> None:
    """Stop counting a peer as ahead when it has not served the block after `height`, and try another one (R2)."""
    node.heights[peer] = min(node.heights.get(peer, 0), height)
    if peer == node.block_sync.last:
        node.block_sync.has_source = False


def verify_blocks(node: Node, blocks: list[FinalizedBlock], parent: BlockHeader) -> None:
    """Check that synced blocks form a chain from `parent`, and that their finalizations and batches are valid (R2b)."""
    has_batches = any(block.batches for block in blocks)
    require(len(blocks) <= MAX_BLOCKS or not has_batches, "a long run has only headers")

    for block in blocks:
        verify_link(node, block.header, parent)
        if block.finalization and block.finalization.digest == block.header.digest:
            verify_finality(node, block, change=None)
        if has_batches:
            verify_batches(node, block, parent)
        parent = block.header


def walk_backwards(node: Node, blocks: list[FinalizedBlock], change: EpochChange | None) -> list[FinalizedBlock]:
    """Take one step backwards through a long run of blocks that a single finalization proves (R2d).

    Return the proven blocks if they reach down to the head. Otherwise store the digest below them, and return none.
    """
    run = select_proven_run(node, blocks, change)
    if not run[-1].header.is_suffix:
        node.proven_height = max(node.proven_height, run[-1].header.height)

    height_below = run[0].header.height - 1
    if height_below == node.head.height:
        return run

    for parent, child in pairwise(run):
        verify_link(node, child.header, parent.header)

    proven = node.block_sync.proven
    if not proven or height_below < min(proven):
        proven[height_below] = run[0].header.parent_digest
    else:  # The response has brought no progress, so the node tries another peer.
        node.block_sync.has_source = False
    return []


def select_proven_run(node: Node, blocks: list[FinalizedBlock], change: EpochChange | None) -> list[FinalizedBlock]:
    """Return the part of a response in a long run whose last block a stored digest or a finalization proves (R2d)."""
    proven = node.block_sync.proven
    lowest_proven = min(proven, default=0)
    first_height = blocks[0].header.height

    # The block that carries the finalization can follow the others after a gap.
    has_gap = blocks[-1].header.height >= first_height + len(blocks)
    consecutive = blocks[:-1] if has_gap else blocks

    if first_height <= lowest_proven < first_height + len(consecutive):
        run = blocks[: lowest_proven - first_height + 1]
        require(run[-1].header.digest == proven[lowest_proven], "the block conflicts with a final one")
        if has_gap or len(run) == len(blocks):
            if run[-1].finalization is not None:
                verify_finality(node, run[-1], change)
            return run

    verify_finality(node, blocks[-1], change)
    return [blocks[-1]] if has_gap else blocks


def verify_link(node: Node, header: BlockHeader, parent: BlockHeader) -> None:
    """Check that a synced header continues the chain within the node's epoch (R2b, E6c)."""
    require(header.height == parent.height + 1, "the heights must be consecutive")
    require(header.parent_digest == parent.digest, "each header must be the parent of the next")
    require(header.epoch == node.epoch.number and len(header.cut) == node.committee.size, "the epoch has ended")
    require(not header.is_suffix, "a suffix block is never synced")


def verify_batches(node: Node, block: FinalizedBlock, parent: BlockHeader) -> None:
    """Check that a synced block carries exactly the signed batches that its cut adds (R2b, O2)."""
    positions = [(batch.header.lane, batch.header.position) for batch in block.batches]
    require(positions == order_positions(node.committee.seed, block.header, parent), "wrong positions")

    expected_digests = [tip.digest for tip in block.header.cut]
    for batch in reversed(block.batches):
        header = batch.header
        owner_key = node.committee.validators[batch.header.lane].public_key
        require(batch.digest == expected_digests[header.lane], "wrong digest")
        require(compute_payload_hash(batch.payload) == header.payload_hash, "wrong payload")
        require(verify(owner_key, header.compute_signing_bytes(node.genesis.hash), batch.signature), "wrong signature")
        expected_digests[header.lane] = header.parent


def verify_finality(node: Node, last: FinalizedBlock, change: EpochChange | None) -> None:
    """Check the finalization of the last synced block, or the epoch change that replaces it (R2b, E6c)."""
    certificate = last.finalization
    header = last.header
    if certificate is not None:
        subject = (certificate.kind, certificate.view, certificate.digest)
        require(subject == (VoteKind.FINALIZE, header.view, header.digest), "the certificate must finalize the block")
        certificate.verify(node.genesis.hash, node.committee)
    else:
        require(change and change.commitment.block_digest == header.digest, "the last block must be proven")
        assert change is not None
        change.verify(node.genesis.hash, node.genesis.l1, node.committee)
