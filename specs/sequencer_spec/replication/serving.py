"""Serve stored blocks and batches (R2, E6c, H10, L6)."""

from collections.abc import Sequence
from dataclasses import replace

from sequencer_spec.encoding import encode
from sequencer_spec.peer_messages import (
    SIZE_LIMITS,
    Batches,
    BlockShares,
    GetBatches,
    HeadProof,
    SyncRequest,
    SyncResponse,
)
from sequencer_spec.replication.node import Node
from sequencer_spec.types.batch import Batch
from sequencer_spec.types.block import FinalizedBlock
from sequencer_spec.types.epoch_change import EpochChange

MAX_EPOCH_CHANGES = 32
"""A message has at most this many epoch changes."""


def serve_blocks(node: Node, peer: int, request: SyncRequest) -> None:
    """Answer block sync with the blocks up to the last proven one, or with the headers that lead to a proof (R2)."""
    stored = _list_stored(node, request.from_height)
    fitting = _take_fitting_prefix(stored[: request.count])
    proven_count = max(_list_proven_lengths(node, fitting), default=0)
    blocks = fitting[:proven_count]

    first_shares = None
    is_in_reach = bool(stored) or request.from_height == node.head.height + 1
    if not blocks and request.count > 0 and is_in_reach:
        blocks = _list_headers_to_proof(node, stored)
        if stored and stored[0].shares:
            first_shares = BlockShares(request.from_height, stored[0].shares)

    change = _find_change(node, blocks[-1]) if blocks else None
    head = _prove_head(node, blocks[-1]) if blocks else None
    response = SyncResponse(
        blocks=tuple(blocks),
        commitment=None,
        oldest=0,
        newest=0,
        epoch_change=change,
        first_shares=first_shares,
        head=head,
    )
    node.send(peer, response)


def _list_stored(node: Node, from_height: int) -> list[FinalizedBlock]:
    """Return the stored blocks from a height to the end of its epoch, which no sync response passes (E6c)."""
    if not node.stored or from_height < node.stored[0].header.height:
        return []
    blocks = [block for block in node.stored if block.header.height >= from_height]
    return [block for block in blocks if block.header.epoch == blocks[0].header.epoch]


def _list_headers_to_proof(node: Node, stored: list[FinalizedBlock]) -> list[FinalizedBlock]:
    """Return a long run of blocks up to its first proof of finality, without batches and shares (R2d)."""
    run = list(stored)
    if node.decryption is not None:  # The proof can be in a block that still waits for shares (H10).
        run.extend(node.waiting)
    length = min(_list_proven_lengths(node, run), default=0)
    return [replace(block, batches=(), shares=()) for block in run[:length]]


def _prove_head(node: Node, last: FinalizedBlock) -> HeadProof | None:
    """Return a head proof with the newest stored finalization, if that is above a sync response's last block (R2)."""
    for block in reversed(node.stored):
        if block.finalization is not None and block.header.height > last.header.height:
            changes = node.changes[last.header.epoch : block.header.epoch]
            return HeadProof(block.header, block.finalization, tuple(changes[:MAX_EPOCH_CHANGES]))
    return None


def serve_batches(node: Node, peer: int, request: GetBatches) -> None:
    """Answer a fetch with the requested batches from the tip downwards, unless the node has none of them (L6)."""
    requested_count = request.high - request.low + 1
    batches: list[Batch] = []
    digest = request.tip_digest
    while digest in node.batches and len(batches) < requested_count:
        batches.append(node.batches[digest])
        digest = batches[-1].header.parent

    if batches:
        node.send(peer, Batches(request.lane, tuple(_take_fitting_prefix(batches))))


def _take_fitting_prefix[T](values: list[T]) -> list[T]:
    """Return the longest prefix that fits a message, ignoring its few other fields (messages.md, "Batches")."""
    total_bytes = 0
    for index, value in enumerate(values):
        total_bytes += len(encode(value))
        if total_bytes > SIZE_LIMITS["data"]:
            return values[:index]
    return values


def _find_change(node: Node, block: FinalizedBlock) -> EpochChange | None:
    """Return the epoch change that can replace a closing block's finalization in a sync response, if any (E6c)."""
    for change in node.changes:
        if change.commitment.block_digest == block.header.digest:
            return change
    return None


def _list_proven_lengths(node: Node, blocks: Sequence[FinalizedBlock]) -> list[int]:
    """Return the lengths at which a sync response can end: after a finalization or an epoch change (R2, E6c)."""
    return [length for length, block in enumerate(blocks, start=1) if block.finalization or _find_change(node, block)]
