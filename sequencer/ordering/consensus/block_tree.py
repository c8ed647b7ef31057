"""An in-memory index of block headers that tracks the finalized chain (C4).

Consensus adds every header that it receives and calls `finalize` once a finalized block's ancestors are all known.
Recent finalized headers are retained to serve peers.

A node that misses older headers gets them from block sync. That does not work for the blocks that become final through
a suffix block, which no store holds. Their headers therefore stay here until the epoch ends (E4b).
"""

from collections import OrderedDict

from sequencer.protocol.chain.block import BlockHeader
from sequencer.protocol.errors import InvariantViolation
from sequencer.protocol.primitives import Digest, View

MAX_FINALIZED_HEADERS = 1_024
MAX_UNFINALIZED_HEADERS = 4_096
"""Limit on unfinalized headers that are not pinned. The least recently added one is evicted first."""


class BlockTree:
    """Headers by digest, both above the finalized head and recently finalized."""

    def __init__(self, head: BlockHeader, retain_heights: int | None = None) -> None:
        """Create a tree that holds only the finalized header `head`.

        If `retain_heights` is given, the tree keeps at most that many finalized headers (L7).
        """
        self._max_finalized = min(retain_heights or MAX_FINALIZED_HEADERS, MAX_FINALIZED_HEADERS)
        self.head = head
        """The newest finalized header whose ancestors are all known."""
        self._finalized: OrderedDict[Digest, BlockHeader] = OrderedDict({head.digest: head})
        self._unfinalized: OrderedDict[Digest, BlockHeader] = OrderedDict()
        self._pinned: dict[Digest, BlockHeader | None] = {}
        """Headers of notarized blocks, exempt from eviction. The value is None until the header arrives."""

    @property
    def sizes(self) -> tuple[int, int]:
        """The numbers of unfinalized and of finalized headers."""
        return len(self._unfinalized), len(self._finalized)

    def add(self, header: BlockHeader) -> None:
        """Store a header. It needs no authentication, because it is only ever looked up by its digest."""
        if header.digest in self._finalized:
            return
        if header.digest in self._pinned:
            self._pinned[header.digest] = header
            return
        self._unfinalized[header.digest] = header
        self._unfinalized.move_to_end(header.digest)  # Protect it from eviction by the rest of a sync response.
        if len(self._unfinalized) > MAX_UNFINALIZED_HEADERS:
            self._unfinalized.popitem(last=False)

    def pin(self, digest: Digest) -> None:
        """Exempt a notarized block's header from eviction, because the block may be finalized at any time."""
        if digest not in self._finalized and digest not in self._pinned:
            self._pinned[digest] = self._unfinalized.pop(digest, None)

    def get(self, digest: Digest) -> BlockHeader | None:
        """Return the header with this digest, or None if it is unknown."""
        return self._unfinalized.get(digest) or self._pinned.get(digest) or self._finalized.get(digest)

    def get_ancestors(self, digest: Digest, count: int) -> tuple[BlockHeader, ...]:
        """Return the header `digest` and its known ancestors, newest first and at most `count` in total."""
        headers: list[BlockHeader] = []
        header = self.get(digest)
        while header is not None and len(headers) < count:
            headers.append(header)
            header = self.get(header.parent_digest)
        return tuple(headers)

    def find_missing_ancestor(self, digest: Digest) -> Digest | None:
        """Return the first digest without a header on the path from `digest` down to the head, or None.

        The block `digest` must be final. The suffix blocks on its path are pinned.
        """
        header = self.get(digest)
        while header is not None:
            if header.height <= self.head.height:
                return None
            if header.is_suffix:
                self.pin(digest)
            digest = header.parent_digest
            header = self.get(digest)
        return digest

    def finalize(self, digest: Digest) -> tuple[BlockHeader, ...]:
        """Advance the head to `digest` and return the newly finalized headers in height order.

        Raises:
            InvariantViolation: An ancestor is unknown, or the block conflicts with the finalized chain.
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
                raise InvariantViolation(
                    f"finalized block {digest.hex()} conflicts with the finalized chain", check="agreement"
                )
            return ()
        if header.digest != self.head.digest:
            raise InvariantViolation(
                f"finalized block {digest.hex()} does not descend from the head {self.head.digest.hex()}",
                check="agreement",
            )
        chain.reverse()
        for newer in chain:
            self._unfinalized.pop(newer.digest, None)
            if chain[-1].is_suffix:
                self._pinned[newer.digest] = newer
            else:
                self._pinned.pop(newer.digest, None)
            self._finalized[newer.digest] = newer
        while len(self._finalized) > self._max_finalized:
            self._finalized.popitem(last=False)
        self.head = chain[-1]
        return tuple(chain)

    @property
    def _lowest_height(self) -> int:
        """The height of the oldest finalized header in memory."""
        return next(iter(self._finalized.values())).height

    def prune(self, finalized_view: View) -> None:
        """Discard unfinalized headers of views up to `finalized_view`.

        This does nothing until the head reaches that view, because any of them could still be a missing ancestor.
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
    """Return the longest prefix in which each header is followed by its parent. `headers` must not be empty."""
    linked = [headers[0]]
    for header in headers[1:]:
        if header.digest != linked[-1].parent_digest:
            break
        linked.append(header)
    return tuple(linked)
