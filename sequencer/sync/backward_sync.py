"""Follow a run of blocks that only a finalization far above them proves, longer than any answer. # R2

While votes to finalize are withheld, blocks are notarized and none becomes final; the one finalization
that comes at last proves them all. Its digest proves the block that it names, whose header proves the
one below, and so on down: of each answer the digest below it is kept, until one reaches the newest
delivered block. From there the same digests prove the way up, answer by answer.
"""

from __future__ import annotations

from typing import NamedTuple

from sequencer.errors import PeerError
from sequencer.types.block import FinalizedBlock
from sequencer.types.peer_messages import MAX_SYNC_HEADERS
from sequencer.types.primitives import Digest, Height

MAX_PROVEN_DIGESTS = 4_096
"""Digests kept, each MAX_SYNC_HEADERS heights below the last: two million heights. Beyond, the highest is
forgotten; it is found again from where the others lead."""


class _Proven(NamedTuple):
    height: Height
    digest: Digest


class BackwardSync:
    """Digests of finalized blocks above the newest delivered one."""

    def __init__(self) -> None:
        self._proven: list[_Proven] = []
        """From the highest down."""

    @property
    def size(self) -> int:
        """Return how many digests are kept; none unless a run was too long for an answer."""
        return len(self._proven)

    def applies_to(self, blocks: tuple[FinalizedBlock, ...]) -> bool:
        """Tell whether an answer is part of a run that is too long for one, or may be."""
        return len(blocks) > MAX_SYNC_HEADERS or bool(self._proven)

    def find_start(self, delivered: Height) -> Height:
        """Return from which height to ask, so that the answer holds the lowest block that is proven."""
        while self._proven and self._proven[-1].height <= delivered:
            self._proven.pop()
        lowest = self._proven[-1].height if self._proven else 0
        return max(delivered, lowest - MAX_SYNC_HEADERS) + 1

    def count_proven(self, run: tuple[FinalizedBlock, ...]) -> int:
        """Return how many of these consecutive blocks are proven by what is kept.

        Raises `PeerError` if one of them contradicts it.
        """
        if not self._proven:
            return 0
        place = self._proven[-1].height - run[0].header.height
        if not 0 <= place < len(run):
            return 0
        if run[place].header.digest != self._proven[-1].digest:
            raise PeerError(f"synced block {run[place].header.height} is not the one that is final")
        return place + 1

    def add(self, height: Height, digest: Digest) -> bool:
        """Keep the digest of a block that is proven to be final; False if it leads no further down."""
        if self._proven and height >= self._proven[-1].height:
            return False
        self._proven.append(_Proven(height, digest))
        del self._proven[:-MAX_PROVEN_DIGESTS]
        return True

    def clear(self) -> None:
        """The node stands elsewhere."""
        self._proven.clear()
