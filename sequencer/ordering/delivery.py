"""Hand out finalized blocks strictly by height, each with all its batches. # O1

Finality does not wait for delivery; delivery waits for batches, and asks for them.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from itertools import islice, pairwise
from typing import Protocol

from sequencer.ordering.total_order import compute_batch_order
from sequencer.types.batch import Batch
from sequencer.types.block import BlockHeader, FinalizedBlock
from sequencer.types.primitives import Cut, Digest, Height, Instant, Position, Tip, ValidatorIndex
from sequencer.types.vote import Certificate

MAX_PREFETCH_BLOCKS = 8
"""Blocks behind one that lacks batches whose own missing ones are asked for already; else the delays would add up."""


class BatchSource(Protocol):
    """What delivery asks of the lanes."""

    def get_chain(self, lane: ValidatorIndex, tip: Tip, floor: Position) -> list[Batch] | None:
        """Return the batches (floor, tip] by position, or None if one is missing."""

    def fetch_for_delivery(
        self, lane: ValidatorIndex, tip: Tip, floor: Position, sources: Sequence[ValidatorIndex], now_ms: int
    ) -> None:
        """Ask `sources` for (floor, tip]."""


class DeliveryQueue:
    """The queue between finality and execution."""

    def __init__(self, epoch_seed: Digest, head: BlockHeader, source: BatchSource) -> None:
        self._epoch_seed = epoch_seed
        self._cut: Cut = head.cut
        self._source = source
        self._waiting: deque[tuple[BlockHeader, Certificate | None]] = deque()
        self.blocked_since_ms: int | None = None
        """Since when the next block lacks batches; None if it does not."""
        self._prefetched_height: Height = head.height
        """Up to where missing batches were asked for once."""

    @property
    def lag(self) -> int:
        """Return how many finalized blocks wait."""
        return len(self._waiting)

    def add(self, header: BlockHeader, finalization: Certificate | None) -> None:
        """Queue the next finalized header."""
        self._waiting.append((header, finalization))

    def pop_ready(self, sources: Sequence[ValidatorIndex], now: Instant) -> FinalizedBlock | None:
        """Return the next block if all its batches are held; else fetch what is missing from `sources`. # O1 L6"""
        if not self._waiting:
            self.blocked_since_ms = None
            return None
        header, finalization = self._waiting[0]
        lanes = [self._get_lane(lane, tip) for lane, tip in enumerate(header.cut)]
        # mutant: delivered_with_gaps
        whole = [batches for batches in lanes if batches is not None]
        if len(whole) < len(lanes):
            self._fetch_missing(header, lanes, sources, now)
            return None
        self._waiting.popleft()
        self._cut = header.cut
        self.blocked_since_ms = None
        return FinalizedBlock(header, finalization, compute_batch_order(self._epoch_seed, header, whole))

    def _get_lane(self, lane: ValidatorIndex, tip: Tip) -> list[Batch] | None:
        # mutant: order_depends_on_lag
        return self._source.get_chain(lane, tip, self._cut[lane].position)

    def _fetch_missing(
        self,
        header: BlockHeader,
        lanes: list[list[Batch] | None],
        sources: Sequence[ValidatorIndex],
        now: Instant,
    ) -> None:
        if self.blocked_since_ms is None:
            self.blocked_since_ms = now.mono_ms
        for lane, batches in enumerate(lanes):
            if batches is None:
                self._source.fetch_for_delivery(lane, header.cut[lane], self._cut[lane].position, sources, now.mono_ms)
        for (before, _), (later, _) in pairwise(islice(self._waiting, MAX_PREFETCH_BLOCKS + 1)):
            if later.height > self._prefetched_height:
                self._prefetched_height = later.height
                self._prefetch(before.cut, later.cut, sources, now)

    def _prefetch(self, before: Cut, cut: Cut, sources: Sequence[ValidatorIndex], now: Instant) -> None:
        for lane, (floor, tip) in enumerate(zip(before, cut, strict=True)):
            if tip != floor and self._source.get_chain(lane, tip, floor.position) is None:
                self._source.fetch_for_delivery(lane, tip, floor.position, sources, now.mono_ms)
