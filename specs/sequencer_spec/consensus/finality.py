"""Which blocks are final, given the finalizations and headers that a node holds (C4, E4, R2).

Numbers take the place of digests, so that the rule can be tested up to the bounds of its tables ("Bounds").
"""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from sequencer_spec.encoding import require

MAX_HEADERS = 4_096
MAX_FINALIZATIONS = 4_096


class Block(NamedTuple):
    """The fields of a header that decide which blocks a finalization makes final (C4)."""

    parent: int
    view: int
    height: int
    is_closing: bool


@dataclass
class Finality:
    """One node's finalized chain (C4). Methods raise `InvalidError` if a final block conflicts with it."""

    blocks: Sequence[Block]
    chain: list[int]
    """The final blocks whose ancestors are all known, from the one that was newest at startup."""
    finalized: int
    """The block of the finalized view."""
    has_finalization: bool
    protected: set[int]
    """The blocks that are notarized or that the node has voted for, whose headers are never evicted."""
    headers: dict[int, None] = field(default_factory=dict)
    """The held headers outside `chain`, oldest first."""
    waiting: list[int] = field(default_factory=list)
    """The blocks whose finalizations wait for headers, oldest first."""
    delivered: dict[int, bool] = field(default_factory=dict)
    """The blocks that are passed on to delivery, and whether each has its own finalization."""
    closing: int | None = None

    @property
    def newest_block(self) -> Block:
        """The last block of the finalized chain (C4)."""
        return self.blocks[self.chain[-1]]

    @property
    def has_closing_proof(self) -> bool:
        """Whether the newest finalization proves the closing block final (E4)."""
        if not self.has_finalization or self.closing is None:
            return False
        return self.blocks[self.finalized].view >= self.blocks[self.closing].view

    def add_headers(self, numbers: Sequence[int]) -> None:
        """Store unfinalized headers, and evict the oldest unprotected ones beyond the bound ("Bounds")."""
        for number in numbers:
            if number not in self.chain:
                self.headers[number] = None

        evictable = [number for number in self.headers if number not in self.protected]
        for number in evictable[:-MAX_HEADERS]:
            del self.headers[number]

    def add_finalization(self, number: int) -> None:
        """Advance the finalized view to that of a newer finalization, even if its header is missing (C4)."""
        if self.blocks[number].view > self.blocks[self.finalized].view:
            self.finalized = number
            self.waiting.append(number)
            del self.waiting[:-MAX_FINALIZATIONS]
        if number == self.finalized:
            self.has_finalization = True

    def add_synced(self, number: int) -> None:
        """Extend the chain to a higher block whose finalization block sync has verified (R2b)."""
        if self.blocks[number].height > self.newest_block.height:
            self.extend_to(number, proven={number})

    def extend(self) -> int | None:
        """Extend the chain to the finalized view, or return the newest block whose header is missing for that (C4)."""
        finalized_view = self.blocks[self.finalized].view
        if self.finalized == self.chain[-1] or finalized_view < self.newest_block.view:
            return None

        missing = self.extend_to(self.finalized, proven=set(self.waiting))
        if missing is None and self.closing is None:
            self.headers = {number: None for number in self.headers if self.blocks[number].view > finalized_view}
        return missing

    def extend_to(self, number: int, proven: set[int]) -> int | None:
        """Make a block and its ancestors final, or return the newest one whose header is missing (C4).

        `proven` holds the blocks that have their own finalization.
        """
        newly_final = []
        ancestor = number
        chain_height = self.newest_block.height
        while ancestor in self.headers and self.blocks[ancestor].height > chain_height:
            newly_final.append(ancestor)
            ancestor = self.blocks[ancestor].parent

        if ancestor not in self.headers and ancestor not in self.chain:
            return ancestor
        require(ancestor == self.chain[-1], "a final block descends from the finalized chain")

        for block in reversed(newly_final):
            del self.headers[block]
            self.chain.append(block)
            if self.closing is None:  # The blocks after the closing block are never delivered (E4).
                self.delivered[block] = block in proven
                if self.blocks[block].is_closing:
                    self.closing = block
        return None
