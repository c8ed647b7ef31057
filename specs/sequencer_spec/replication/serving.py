"""Serve stored blocks and batches (R2, E6, H10, L6)."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from itertools import accumulate
from typing import TypeVar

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

_T = TypeVar("_T")


def serve_blocks(node: Node, peer: int, request: SyncRequest) -> None:
    """Respond with the requested blocks up to the last proven one, or else with the headers that lead to a proof."""
    stored = [
        block for block in node.stored if node.stored[0].header.height <= request.from_height <= block.header.height
    ]
    stored = [block for block in stored if block.header.epoch == stored[0].header.epoch]
    blocks, shares = stored[: max(_list_proven(node, _fit(stored[: request.count])), default=0)], None
    if request.count and not blocks and (stored or request.from_height == node.head.height + 1):
        run = [*stored, *(node.waiting if node.decryption else ())]
        blocks = [replace(block, batches=(), shares=()) for block in run[: min(_list_proven(node, run), default=0)]]
        shares = BlockShares(request.from_height, stored[0].shares) if stored and stored[0].shares else None
    change = _find_change(node, blocks[-1]) if blocks else None
    head = _prove_head(node, blocks[-1]) if blocks else None
    node.send(peer, SyncResponse(tuple(blocks), None, 0, 0, change, shares, head))


def _prove_head(node: Node, last: FinalizedBlock) -> HeadProof | None:
    """Return the newest stored finalization, if it is above a response's last block (R2)."""
    for block in reversed(node.stored):
        if block.finalization is not None and block.header.height > last.header.height:
            changes = node.changes[last.header.epoch : block.header.epoch]
            return HeadProof(block.header, block.finalization, tuple(changes[:32]))
    return None


def serve_batches(node: Node, peer: int, request: GetBatches) -> None:
    """Respond with the requested batches from the tip downwards, unless the node has none of them."""
    batches, digest = list[Batch](), request.tip_digest
    while digest in node.batches and len(batches) <= request.high - request.low:
        batches.append(node.batches[digest])
        digest = batches[-1].header.parent
    if batches:
        node.send(peer, Batches(request.lane, tuple(_fit(batches))))


def _fit(values: list[_T]) -> list[_T]:
    """Return the longest prefix that fits a message, apart from the message's few other fields."""
    sizes = accumulate(len(encode(each)) for each in values)
    return values[: sum(size <= SIZE_LIMITS["data"] for size in sizes)]


def _find_change(node: Node, block: FinalizedBlock) -> EpochChange | None:
    return next((each for each in node.changes if each.commitment.block_digest == block.header.digest), None)


def _list_proven(node: Node, blocks: Sequence[FinalizedBlock]) -> list[int]:
    """Return the lengths of the prefixes that end with a finalization or an epoch change."""
    return [length for length, block in enumerate(blocks, 1) if block.finalization or _find_change(node, block)]
