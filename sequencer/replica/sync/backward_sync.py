"""Verify a long range of blocks backwards from the single finalization at its end (R2d).

If finalize votes are delayed, one certificate can finalize more blocks than fit in a sync response. The node then
follows parent digests down from the certified block and stores one proven digest per response. After reaching its own
head, it downloads the range upwards and checks each response against the stored digest.

For example, the node is at height 0, the first finalization is that of block 1,200, and a response holds 512 headers.
Block 1,200 proves the digest of block 1,199. The headers from 688 on then prove the digest of block 687, and those from
176 on prove that of block 175. The node can now accept the blocks 1 to 175, then 176 to 687, and then the rest.
"""

from typing import NamedTuple

from sequencer.protocol.chain.block import FinalizedBlock
from sequencer.protocol.errors import PeerError
from sequencer.protocol.host.peer_messages import MAX_SYNC_HEADERS
from sequencer.protocol.primitives import Digest, Height

MAX_PROVEN_DIGESTS = 4_096
"""Limit on stored digests. They are `MAX_SYNC_HEADERS` apart, so this covers two million blocks.

Higher digests are evicted and proven again later.
"""


class _Proven(NamedTuple):
    height: Height
    digest: Digest


class BackwardSync:
    """A stack of digests of undelivered blocks that are proven to be final."""

    def __init__(self) -> None:
        self._proven: list[_Proven] = []
        """Sorted by descending height."""

    @property
    def size(self) -> int:
        """The number of stored digests."""
        return len(self._proven)

    def applies_to(self, blocks: tuple[FinalizedBlock, ...]) -> bool:
        """Return whether this response starts a backward sync or one is already in progress."""
        return len(blocks) > MAX_SYNC_HEADERS or bool(self._proven)

    def find_start(self, delivered: Height) -> Height:
        """Return the first height to request so that the response reaches the lowest undelivered proven block."""
        while self._proven and self._proven[-1].height <= delivered:
            self._proven.pop()
        lowest = self._proven[-1].height if self._proven else 0
        return max(delivered, lowest - MAX_SYNC_HEADERS) + 1

    def count_proven(self, run: tuple[FinalizedBlock, ...]) -> int:
        """Return the length of the prefix of `run` that ends at the lowest proven digest, or 0 if there is none.

        `run` must have consecutive heights. The caller verifies its parent links.

        Raises:
            PeerError: The block at the proven height has a different digest.
        """
        if not self._proven:
            return 0
        index = self._proven[-1].height - run[0].header.height
        if not 0 <= index < len(run):
            return 0
        if run[index].header.digest != self._proven[-1].digest:
            raise PeerError(
                f"synced block {run[index].header.height} conflicts with the finalized chain",
                check="sync.proven_digest",
            )
        return index + 1

    def add(self, height: Height, digest: Digest) -> bool:
        """Store a proven digest if it is lower than all stored ones. Return whether it was stored."""
        if self._proven and height >= self._proven[-1].height:
            return False
        self._proven.append(_Proven(height, digest))
        del self._proven[:-MAX_PROVEN_DIGESTS]
        return True

    def clear(self) -> None:
        """Abandon the backward sync."""
        self._proven.clear()
