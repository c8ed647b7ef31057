"""The commit rule: which blocks are final, given the finalizations and headers that a node holds (C4, E4, R2).

Numbers take the place of digests, so that the rule can be tested up to the bounds of its tables ("Bounds").
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from sequencer_spec.encoding import require

MAX_HEADERS = MAX_FINALIZATIONS = 4_096


class Block(NamedTuple):
    """What the rule reads of a header."""

    parent: int
    view: int
    height: int
    is_closing: bool


@dataclass
class Finality:
    """One node's knowledge. Methods raise `InvalidError` if a final block conflicts with the finalized chain."""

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
    def has_closing_proof(self) -> bool:
        """Whether the newest finalization proves the closing block final (E4)."""
        is_covered = self.closing is not None and self.blocks[self.finalized].view >= self.blocks[self.closing].view
        return self.has_finalization and is_covered

    def add_headers(self, numbers: Sequence[int]) -> None:
        """Store headers, and evict the oldest beyond the bound."""
        self.headers |= dict.fromkeys(number for number in numbers if number not in self.chain)
        for number in [each for each in self.headers if each not in self.protected][:-MAX_HEADERS]:
            del self.headers[number]

    def add_finalization(self, number: int) -> None:
        """Advance the finalized view, which needs no header."""
        if self.blocks[number].view > self.blocks[self.finalized].view:
            self.finalized = number
            self.waiting.append(number)
            del self.waiting[:-MAX_FINALIZATIONS]
        self.has_finalization |= number == self.finalized

    def add_synced(self, number: int) -> None:
        """Extend the chain to a higher block whose finalization block sync has verified (R2)."""
        if self.blocks[number].height > self.blocks[self.chain[-1]].height:
            self.extend_to(number, {number})

    def extend(self) -> int | None:
        """Extend the chain to the finalized view, or return the newest block whose header is missing for that."""
        view = self.blocks[self.finalized].view
        if self.finalized == self.chain[-1] or view < self.blocks[self.chain[-1]].view:
            return None
        missing = self.extend_to(self.finalized, set(self.waiting))
        if missing is None and self.closing is None:
            self.headers = {number: None for number in self.headers if self.blocks[number].view > view}
        return missing

    def extend_to(self, number: int, proven: set[int]) -> int | None:
        """Make a block and its ancestors final, or return the newest one whose header is missing."""
        new = []
        while number in self.headers and self.blocks[number].height > self.blocks[self.chain[-1]].height:
            new.append(number)
            number = self.blocks[number].parent
        if number not in self.headers and number not in self.chain:
            return number
        require(number == self.chain[-1], "a final block descends from the finalized chain")
        for each in reversed(new):
            del self.headers[each]
            self.chain.append(each)
            if self.closing is None:
                self.delivered[each] = each in proven
                self.closing = each if self.blocks[each].is_closing else None
        return None
