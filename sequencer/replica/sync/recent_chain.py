"""Keep the newest stored blocks in memory for the followers at the head of the chain (specs/p2p.md).

Every executor waits for the next block, so a read from the disk would delay each bundle. Most of them have nothing to
do with that block, however. An idle executor therefore names its rollup in its request, and the server *defers* the
response: it collects a few blocks, unless one of them orders something on that rollup.
"""

from __future__ import annotations

from collections import deque
from typing import NamedTuple

from sequencer.protocol.chain.block import FinalizedBlock
from sequencer.protocol.chain.commitment import CommitmentCertificate
from sequencer.protocol.host.peer_messages import MAX_SYNC_BLOCKS, SyncRequest
from sequencer.protocol.host.stored_data import StoredBlocks
from sequencer.protocol.primitives import Height, RollupId
from sequencer.protocol.results.executed import ExecutedBlock

MAX_BYTES = 1 << 20
"""The limit on the batch payloads and decryption shares in memory. All blocks therefore fit one response."""
MAX_DEFERRAL_MS = 250
MAX_DEFERRED_BLOCKS = 12
MAX_DEFERRED_ITEMS = 64
"""An executor must execute the deferred blocks before it can vote on a new bundle, so these limits keep that brief."""


class _RecentBlock(NamedTuple):
    block: FinalizedBlock
    size: int
    item_count: int
    rollups: frozenset[RollupId]


class RecentChain:
    """Consecutive blocks of one epoch that end with the newest executed one."""

    def __init__(self) -> None:
        self.certificate: CommitmentCertificate | None = None
        """The newest stored commitment certificate."""
        self._blocks: deque[_RecentBlock] = deque()
        self._bytes = 0
        self._persisted: FinalizedBlock | None = None

    def on_persisted(self, block: FinalizedBlock) -> None:
        """Note a block that is now on the disk. Its results follow in `on_executed`."""
        self._persisted = block

    def on_executed(self, executed: ExecutedBlock) -> None:
        """Append the block that was persisted last."""
        block = self._persisted
        self._persisted = None
        # A replayed block is not persisted again, and only the store has the proof that follows a closing block.
        if block is None or block.header.is_closing:
            self.clear()
            return
        size = sum(len(batch.payload) for batch in block.batches)
        size += sum(len(shares.shares) for shares in block.shares)
        rollups = frozenset(entry.namespace for entry in executed.namespaces)
        self._blocks.append(_RecentBlock(block, size, len(executed.results), rollups))
        self._bytes += size
        while len(self._blocks) > MAX_SYNC_BLOCKS or self._bytes > MAX_BYTES:
            self._bytes -= self._blocks.popleft().size

    def clear(self) -> None:
        """Forget the blocks, because the next one will not follow them."""
        self._blocks.clear()
        self._bytes = 0

    def load(self, request: SyncRequest) -> StoredBlocks | None:
        """Return the blocks from the requested one to the newest, or None if the store has to answer."""
        blocks = tuple(recent.block for recent in self._list_from(request.from_height))
        if not blocks or len(blocks) > request.count or blocks[-1].finalization is None:
            return None
        newest = blocks[-1].header.height
        if self.certificate is None or self.certificate.height > newest:
            return None
        return StoredBlocks(blocks, self.certificate, newest=newest)

    def may_defer(self, request: SyncRequest) -> bool:
        """Return whether an idle executor has missed only a little, and nothing that concerns its rollup."""
        missed = self._list_from(request.from_height) if request.idle_rollup else []
        if not 0 < len(missed) <= MAX_DEFERRED_BLOCKS:
            return False
        if any(request.idle_rollup in recent.rollups for recent in missed):
            return False
        return sum(recent.item_count for recent in missed) <= MAX_DEFERRED_ITEMS

    def _list_from(self, height: Height) -> list[_RecentBlock]:
        if not self._blocks:
            return []
        offset = height - self._blocks[0].block.header.height
        return list(self._blocks)[offset:] if offset >= 0 else []
