"""Request, verify and serve finalized blocks (R2, E6, H10, and p2p.md, "Requesting blocks")."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from sequencer_spec.consensus.ordering import order_positions
from sequencer_spec.encoding import require
from sequencer_spec.peer_messages import BlockShares, SyncRequest, SyncResponse
from sequencer_spec.replication.node import Node
from sequencer_spec.replication.state_sync import list_trusted_epochs
from sequencer_spec.signatures import verify
from sequencer_spec.types.batch import compute_payload_hash
from sequencer_spec.types.block import BlockHeader, FinalizedBlock, make_base_header
from sequencer_spec.types.epoch_change import EpochChange
from sequencer_spec.types.vote import VoteKind

MAX_BLOCKS = 32
REQUEST_INTERVAL_MS = 50
TIMEOUT_MS = 2_000
PEER_TERM_MS = 10_000
SHARES_WAIT_MS = 1_000


def request_blocks(node: Node) -> None:
    """Ask for the next block if that is due, and switch peers after a failure or a full term."""
    sync, now_ms = node.block_sync, node.now_ms
    is_following = node.settings.index is None or len(node.changes) > node.epoch.number
    lacks_shares = node.decryption is not None and now_ms >= node.waiting_since_ms + SHARES_WAIT_MS
    is_expired = is_following and not (list_trusted_epochs(node) or node.genesis.is_development)  # E13
    is_paused = is_expired or node.is_before_trust or node.is_closed or node.state_sync.deadline_ms is not None
    if is_paused or not (is_following or lacks_shares) or now_ms < max(sync.next_ms, sync.deadline_ms or 0):
        return
    if sync.deadline_ms is not None or now_ms >= sync.switch_ms or lacks_shares:
        sync.advance(node.peers.keys() - sync.pruned or node.peers)
        sync.switch_ms = now_ms + PEER_TERM_MS
    sync.deadline_ms, sync.next_ms = now_ms + TIMEOUT_MS, now_ms + REQUEST_INTERVAL_MS
    node.send(sync.last, SyncRequest(node.head.height + 1, MAX_BLOCKS))


def accept_response(node: Node, peer: int, response: SyncResponse) -> bool:
    """Queue the new blocks of a response, and return whether it was requested."""
    sync, parent = node.block_sync, node.newest_header
    if peer != sync.last or sync.deadline_ms is None:
        return False
    sync.deadline_ms = None
    blocks = [block for block in response.blocks if block.header.height > parent.height]
    if not blocks or blocks[0].header.height > parent.height + 1:
        sync.switch_ms = 0
        if response.oldest > node.head.height + 1:
            sync.pruned.add(peer)
        return True
    if parent.epoch < node.epoch.number:
        parent = make_base_header(parent, node.committee.size)
    for block in blocks:
        verify_link(node, block.header, parent)
        verify_batches(node, block, parent)
        parent = block.header
    verify_finality(node, blocks[-1], response.epoch_change)
    node.waiting += blocks
    return True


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


def serve_blocks(node: Node, peer: int, request: SyncRequest) -> None:
    """Respond with stored blocks, or else with the headers that lead to a waiting block's finalization (E6, H10)."""
    stored = [block for block in node.stored if block.header.height >= request.from_height]
    stored = [block for block in stored if block.header.epoch == stored[0].header.epoch][: request.count]
    if proven := _list_proven(stored):
        node.send(peer, SyncResponse(tuple(stored[: proven[-1]]), node.certificate, 1, node.head.height))
        return
    run = [*stored, *node.waiting] if request.from_height <= node.head.height + 1 else []
    headers = tuple(replace(block, batches=(), shares=()) for block in run[: min(_list_proven(run), default=0)])
    shares = BlockShares(request.from_height, stored[0].shares) if stored and stored[0].shares else None
    node.send(peer, SyncResponse(headers, None, 1, node.head.height, None, shares))


def _list_proven(blocks: Sequence[FinalizedBlock]) -> list[int]:
    """Return the lengths of the prefixes that end with a finalization."""
    return [length for length, block in enumerate(blocks, 1) if block.finalization is not None]
