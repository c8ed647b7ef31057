"""Serve stored blocks, batches and snapshots to peers (R2, L6).

The replica cannot read the store itself. Each server turns a validator's request into a numbered `Load...` effect, and
the matching `...Loaded` event into a response. A peer may have one request of each kind in progress, and further
requests are dropped. The node also uses the `make_*` functions to respond to full nodes.
"""

from __future__ import annotations

from itertools import pairwise

from msgspec import structs

from sequencer.protocol.chain.block import FinalizedBlock
from sequencer.protocol.chain.epoch_change import EpochChange
from sequencer.protocol.host.effects import (
    LoadBatches,
    LoadBlocks,
    LoadEpochChanges,
    LoadSnapshot,
    LoadSnapshotChunk,
    Send,
)
from sequencer.protocol.host.events import (
    BatchesLoaded,
    BlocksLoaded,
    EpochChangesLoaded,
    SnapshotChunkLoaded,
    SnapshotLoaded,
)
from sequencer.protocol.host.peer_messages import (
    MAX_MESSAGE_BYTES,
    MAX_SYNC_BLOCKS,
    MAX_SYNC_HEADERS,
    Batches,
    BlockShares,
    EpochChanges,
    GetBatches,
    GetEpochChanges,
    GetSnapshot,
    GetSnapshotChunk,
    SnapshotChunk,
    SnapshotOffer,
    SyncRequest,
    SyncResponse,
)
from sequencer.protocol.primitives import Height, ValidatorId, ValidatorIndex

MAX_RESPONSE_BYTES = MAX_MESSAGE_BYTES - (256 << 10)
"""The size budget of a response, which leaves space for the framing, a certificate, an epoch change and shares."""

# Upper bounds on encoded sizes, used to fill a response without encoding it.
_BLOCK_OVERHEAD_BYTES = 1 << 10
_VALIDATOR_OVERHEAD_BYTES = 128
"""Per validator in a block with a finalization: a lane tip, a signer index and a signature."""
_HEADER_BYTES = 128
_TIP_BYTES = 48
"""Per validator in a block without a finalization."""
_BATCH_OVERHEAD_BYTES = 512
_SHARES_OVERHEAD_BYTES = 8


class BlockServer:
    """Tracks the requests for blocks, batches and epoch changes that are waiting for the store."""

    def __init__(self) -> None:
        self._next_request = 1
        self._syncs: dict[int, ValidatorId] = {}
        self._fetches: dict[int, tuple[ValidatorId, ValidatorIndex]] = {}
        self._epoch_requests: dict[int, ValidatorId] = {}
        self.requests_rejected = 0

    @property
    def syncs_open(self) -> int:
        """The number of block requests in progress."""
        return len(self._syncs)

    @property
    def fetches_open(self) -> int:
        """The number of batch requests in progress."""
        return len(self._fetches)

    def on_sync(
        self, peer: ValidatorId, request: SyncRequest, executed: Height, paused: tuple[FinalizedBlock, ...] = ()
    ) -> LoadBlocks | Send | None:
        """Load the requested blocks, or respond at once if they are above the `executed` height.

        `paused` holds the finalized blocks above that height if the first of them waits for decryption shares.
        """
        if peer in self._syncs.values():
            self.requests_rejected += 1
            return None
        if request.from_height > executed or request.count == 0:
            is_next = request.from_height == executed + 1 and request.count > 0
            return Send(peer, SyncResponse(_link_to_finalization(paused) if is_next else (), None))
        number = self._allocate_number()
        self._syncs[number] = peer
        return LoadBlocks(number, request.from_height, request.count)

    def on_fetch(self, peer: ValidatorId, request: GetBatches) -> LoadBatches | None:
        """Load requested batches that are no longer in memory (L6)."""
        if any(requester == peer for requester, _ in self._fetches.values()):
            self.requests_rejected += 1
            return None
        number = self._allocate_number()
        self._fetches[number] = (peer, request.lane)
        return LoadBatches(number, request.lane, request.tip_digest, request.low, request.high)

    def on_batches_loaded(self, loaded: BatchesLoaded) -> Send | None:
        """Respond to a batch request, unless the store found nothing."""
        peer, lane = self._fetches.pop(loaded.request, (None, 0))
        return Send(peer, make_batches_response(lane, loaded)) if peer is not None and loaded.batches else None

    def on_get_epoch_changes(self, peer: ValidatorId, request: GetEpochChanges) -> LoadEpochChanges | None:
        """Load the requested proofs of epoch changes (E6)."""
        if peer in self._epoch_requests.values():
            self.requests_rejected += 1
            return None
        number = self._allocate_number()
        self._epoch_requests[number] = peer
        return LoadEpochChanges(number, request.first)

    def on_epoch_changes_loaded(self, loaded: EpochChangesLoaded) -> Send | None:
        """Respond to a request for epoch changes."""
        peer = self._epoch_requests.pop(loaded.request, None)
        return None if peer is None else Send(peer, EpochChanges(loaded.changes))

    def _allocate_number(self) -> int:
        number, self._next_request = self._next_request, self._next_request + 1
        return number

    def on_loaded(self, loaded: BlocksLoaded, paused: tuple[FinalizedBlock, ...] = ()) -> Send | None:
        """Respond to a block request. If no stored block has a finalization, one of the `paused` blocks may."""
        peer = self._syncs.pop(loaded.request, None)
        if peer is None:
            return None
        response = make_blocks_response(loaded)
        if paused and not response.blocks and loaded.blocks:
            response = structs.replace(response, blocks=_link_to_finalization((*loaded.blocks, *paused)))
        return Send(peer, response)


def make_batches_response(lane: ValidatorIndex, loaded: BatchesLoaded) -> Batches:
    """Build a response with as many batches as fit, starting from the highest position."""
    size, count = 0, 0
    for batch in loaded.batches:
        size += len(batch.payload) + _BATCH_OVERHEAD_BYTES
        count += size <= MAX_RESPONSE_BYTES
    return Batches(lane, loaded.batches[:count])


def make_blocks_response(loaded: BlocksLoaded) -> SyncResponse:
    """Build a response with the longest prefix of blocks that fits and ends in a finalization.

    If there is no such prefix, send only the headers up to the first finalization. The peer then fetches the batches
    separately. It gets the first block's decryption shares in any case, because this node may be unable to execute and
    store the next block with a finalization until the peer has released its own shares for that block (H10).
    """
    change = loaded.epoch_change
    blocks = _drop_unproven(_limit_size(loaded.blocks[:MAX_SYNC_BLOCKS]), change) or _drop_unproven(
        _limit_size(_headers_only(loaded.blocks, change)), change
    )
    first_shares = None
    if loaded.blocks and loaded.blocks[0].shares and not (blocks and blocks[0].shares):
        first_shares = BlockShares(loaded.blocks[0].header.height, loaded.blocks[0].shares)
    if not blocks:
        return SyncResponse((), None, loaded.oldest, loaded.newest, None, first_shares)
    change = change if blocks[-1].header.is_closing else None
    return SyncResponse(blocks, loaded.commitment, loaded.oldest, loaded.newest, change, first_shares)


def _link_to_finalization(blocks: tuple[FinalizedBlock, ...]) -> tuple[FinalizedBlock, ...]:
    """Return the headers up to the first finalization, if they are consecutive and fit one response.

    This serves blocks that nobody can execute until the requester has them and releases its shares (H10).
    """
    headers = _drop_unproven(_limit_size(_headers_only(blocks[:MAX_SYNC_HEADERS], None)), None)
    is_consecutive = all(child.header.parent_digest == parent.header.digest for parent, child in pairwise(headers))
    return headers if is_consecutive else ()


def _is_proven(block: FinalizedBlock, change: EpochChange | None) -> bool:
    return block.finalization is not None or (block.header.is_closing and change is not None)


def _limit_size(blocks: tuple[FinalizedBlock, ...]) -> tuple[FinalizedBlock, ...]:
    size, count = 0, 0
    for block in blocks:
        if block.finalization is None:
            size += _HEADER_BYTES + _TIP_BYTES * len(block.header.cut)
        else:
            size += _BLOCK_OVERHEAD_BYTES + _VALIDATOR_OVERHEAD_BYTES * len(block.header.cut)
        size += sum(len(batch.payload) + _BATCH_OVERHEAD_BYTES for batch in block.batches)
        size += sum(len(each.shares) + _SHARES_OVERHEAD_BYTES for each in block.shares)
        if size > MAX_RESPONSE_BYTES:
            break
        count += 1
    return blocks[:count]


def _drop_unproven(blocks: tuple[FinalizedBlock, ...], change: EpochChange | None) -> tuple[FinalizedBlock, ...]:
    """Drop the blocks after the last finalization, which the peer could not verify."""
    while blocks and not _is_proven(blocks[-1], change):
        blocks = blocks[:-1]
    return blocks


def _headers_only(blocks: tuple[FinalizedBlock, ...], change: EpochChange | None) -> tuple[FinalizedBlock, ...]:
    """Return the blocks up to the first finalization, without their batches and shares."""
    count = next((number for number, block in enumerate(blocks, 1) if _is_proven(block, change)), 0)
    return tuple(FinalizedBlock(block.header, block.finalization, ()) for block in blocks[:count])


class SnapshotServer:
    """Tracks the snapshot offer and chunk requests that are waiting for the store."""

    def __init__(self) -> None:
        self._next_request = 1
        self._offers: dict[int, ValidatorId] = {}
        self._chunks: dict[int, ValidatorId] = {}
        self.requests_rejected = 0
        self.chunks_served = 0

    @property
    def requests_open(self) -> int:
        """The number of requests in progress."""
        return len(self._offers) + len(self._chunks)

    def on_get_snapshot(self, peer: ValidatorId, request: GetSnapshot) -> LoadSnapshot | None:
        """Load the manifest of the latest snapshot above the requested height."""
        number = self._register(self._offers, peer)
        return None if number is None else LoadSnapshot(number, request.above)

    def on_get_chunk(self, peer: ValidatorId, request: GetSnapshotChunk) -> LoadSnapshotChunk | None:
        """Load the requested chunk."""
        number = self._register(self._chunks, peer)
        return None if number is None else LoadSnapshotChunk(number, request.height, request.index)

    def on_loaded(self, loaded: SnapshotLoaded) -> Send | None:
        """Respond to a request for an offer."""
        peer = self._offers.pop(loaded.request, None)
        return None if peer is None else Send(peer, make_offer(loaded))

    def on_chunk_loaded(self, loaded: SnapshotChunkLoaded) -> Send | None:
        """Respond to a request for a chunk."""
        peer = self._chunks.pop(loaded.request, None)
        if peer is None:
            return None
        self.chunks_served += 1
        return Send(peer, make_chunk(loaded))

    def _register(self, table: dict[int, ValidatorId], peer: ValidatorId) -> int | None:
        if peer in table.values():
            self.requests_rejected += 1
            return None
        number, self._next_request = self._next_request, self._next_request + 1
        table[number] = peer
        return number


def make_offer(loaded: SnapshotLoaded) -> SnapshotOffer:
    """Build the response to `GetSnapshot`."""
    return SnapshotOffer(loaded.oldest, loaded.newest, loaded.manifest)


def make_chunk(loaded: SnapshotChunkLoaded) -> SnapshotChunk:
    """Build the response to `GetSnapshotChunk`."""
    return SnapshotChunk(loaded.height, loaded.index, loaded.data)
