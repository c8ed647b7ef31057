"""Keep headers by digest and follow the finalized chain through them. # C4

Promises: `finalized` headers come out once each, by height, linked by parent digest.
Memory: unfinalized headers are bounded by 4,096 and those that were notarized, one per view; of the
finalized ones the newest 1,024 stay to answer GET_BLOCKS.
"""

from __future__ import annotations

from collections import OrderedDict

from sequencer.errors import InvariantViolation
from sequencer.types.block import BlockHeader
from sequencer.types.primitives import Digest, View

MAX_FINALIZED_HEADERS = 1_024
"""Finalized headers kept in memory."""
MAX_UNFINALIZED_HEADERS = 4_096
"""Headers above the finalized one that are kept; the one that came longest ago goes first."""


class BlockTree:
    """Headers above and around the newest delivered block."""

    def __init__(self, head: BlockHeader, retain_heights: int | None = None) -> None:
        """`retain_heights`: of how many finalized blocks the headers are kept at most; None sets no such limit. # L7"""
        self._max_finalized = min(retain_heights or MAX_FINALIZED_HEADERS, MAX_FINALIZED_HEADERS)
        self.head = head
        """Newest header that came out as finalized with all its ancestors."""
        self._finalized: OrderedDict[Digest, BlockHeader] = OrderedDict({head.digest: head})
        self._unfinalized: OrderedDict[Digest, BlockHeader] = OrderedDict()
        self._pinned: dict[Digest, BlockHeader | None] = {}
        """Headers that may become final at any time, None until they come; they are never pushed out."""

    @property
    def sizes(self) -> tuple[int, int]:
        """Return how many headers are held above the finalized chain, and of it."""
        return len(self._unfinalized), len(self._finalized)

    def add(self, header: BlockHeader) -> None:
        """Keep a header; its digest names it, so it needs no other proof."""
        if header.digest in self._finalized:
            return
        if header.digest in self._pinned:
            self._pinned[header.digest] = header
            return
        self._unfinalized[header.digest] = header
        self._unfinalized.move_to_end(header.digest)  # else the rest of a catch-up answer could push it out
        if len(self._unfinalized) > MAX_UNFINALIZED_HEADERS:
            self._unfinalized.popitem(last=False)

    def pin(self, digest: Digest) -> None:
        """A block was notarized above the finalized view: once it is final, somebody must still hold its header."""
        if digest not in self._finalized and digest not in self._pinned:
            self._pinned[digest] = self._unfinalized.pop(digest, None)

    def get(self, digest: Digest) -> BlockHeader | None:
        """Return the header named `digest`, if it is held."""
        return self._unfinalized.get(digest) or self._pinned.get(digest) or self._finalized.get(digest)

    def get_ancestors(self, digest: Digest, count: int) -> tuple[BlockHeader, ...]:
        """Return up to `count` held headers from `digest` downwards."""
        headers: list[BlockHeader] = []
        header = self.get(digest)
        while header is not None and len(headers) < count:
            headers.append(header)
            header = self.get(header.parent_digest)
        return tuple(headers)

    def find_missing_ancestor(self, digest: Digest) -> Digest | None:
        """Return the first unknown digest on the way from `digest` down to the head, or None."""
        header = self.get(digest)
        while header is not None:
            if header.height <= self.head.height:
                return None
            digest = header.parent_digest
            header = self.get(digest)
        return digest

    def finalize(self, digest: Digest) -> tuple[BlockHeader, ...]:
        """Move the chain from the head (exclusive) to `digest` to the finalized side; return it by height.

        All headers must be known. Raises `InvariantViolation` if the chain does not pass through the
        head, or if a block at or below the head is not one of those handed out.
        """
        chain = []
        header = self.get(digest)
        while header is not None and header.height > self.head.height:
            chain.append(header)
            header = self.get(header.parent_digest)
        if header is None:
            raise InvariantViolation(f"finalized block {digest.hex()} has an unknown ancestor")
        if not chain:
            if digest not in self._finalized and header.height >= self._lowest_height:
                raise InvariantViolation(f"finalized block {digest.hex()} contradicts the finalized chain")
            return ()
        if header.digest != self.head.digest:
            raise InvariantViolation(
                f"finalized block {digest.hex()} does not descend from the finalized {self.head.digest.hex()}"
            )
        chain.reverse()
        for newer in chain:
            self._unfinalized.pop(newer.digest, None)
            self._pinned.pop(newer.digest, None)
            self._finalized[newer.digest] = newer
        while len(self._finalized) > self._max_finalized:
            self._finalized.popitem(last=False)
        self.head = chain[-1]
        return tuple(chain)

    @property
    def _lowest_height(self) -> int:
        """Return the height below which finalized headers are no longer remembered."""
        return next(iter(self._finalized.values())).height

    def prune(self, finalized_view: View) -> None:
        """Forget unfinalized headers of views at or below `finalized_view`, once the head has reached it.

        While the finalized chain is not connected, any of them may be on it.
        """
        if self.head.view < finalized_view:
            return
        for digest in [digest for digest, header in self._unfinalized.items() if header.view <= finalized_view]:
            del self._unfinalized[digest]
        self._pinned = {
            digest: header
            for digest, header in self._pinned.items()
            if header is not None and header.view > finalized_view
        }


def get_linked_prefix(headers: tuple[BlockHeader, ...]) -> tuple[BlockHeader, ...]:
    """Return the headers from the first on as far as each is the parent of the one before."""
    linked = [headers[0]]
    for header in headers[1:]:
        if header.digest != linked[-1].parent_digest:
            break
        linked.append(header)
    return tuple(linked)
