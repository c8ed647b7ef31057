"""Bring finalized blocks through checking and execution, a slice at a time.

Promises: blocks are executed strictly by height; one call does the work of 256 small items, so
that a large block never delays a vote; what a finished block gives comes out once.

Tell of each item of an executed block whose lane it came by, and what its admission means for others. # L9 A6
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import TypeAlias

from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.lanes.spam import ItemClass
from sequencer.ordering.delivery import DeliveryQueue
from sequencer.replica.item_checks import CheckedBatch, ItemChecks
from sequencer.types.block import BlockHeader, FinalizedBlock
from sequencer.types.effects import CheckItems, OutputQueue
from sequencer.types.executed import ExecutedBlock
from sequencer.types.item import INVALID_ITEM_KIND, CheckedItem, ItemKind, SignedBundle, get_work
from sequencer.types.leaves import get_envelope_kind
from sequencer.types.outcome import ItemResult, Reason, Status
from sequencer.types.primitives import Address, Digest, Instant, ValidatorIndex

SequenceKey: TypeAlias = tuple[tuple[Address, int], int]
"""A payer's channel, and a sequence of it."""

_LATE = (Reason.DUPLICATE.value, Reason.STALE.value, Reason.DELIVERED.value)
_FULL = (Reason.PENDING_FULL.value, Reason.OUTBOX_FULL.value)


def classify_items(
    batches: Iterable[tuple[ValidatorIndex, int]], executed: ExecutedBlock
) -> list[tuple[ValidatorIndex, ItemClass]]:
    """Return (lane, mark) per item; `batches` are lane and number of items of each, in delivery order."""
    lanes = [lane for lane, count in batches for _ in range(count)]
    kinds = [get_envelope_kind(leaf) for leaf in executed.namespaces[0].leaves] if executed.results else []
    return [(lanes[result.index], _mark(result, kinds[result.index])) for result in executed.results]


def _mark(result: ItemResult, kind: int) -> ItemClass:
    """Bundles are their payers' affair; certificates and deliveries anybody may bring."""
    is_shared = kind not in (INVALID_ITEM_KIND, ItemKind.BUNDLE)
    if result.status is not Status.INADMISSIBLE:
        return ItemClass.RELAYED if is_shared else ItemClass.ADMITTED
    return ItemClass.DUPLICATE if is_shared and result.reason in _LATE else ItemClass.REJECTED


def map_consumed_sequences(items: Sequence[CheckedItem], executed: ExecutedBlock) -> dict[SequenceKey, Digest]:
    """Return by which bundle each sequence was consumed in the block."""
    return {
        ((checked.bundle.payer, checked.bundle.channel), checked.bundle.sequence): checked.id
        for checked, result in zip(items, executed.results, strict=True)
        if isinstance(checked, SignedBundle) and result.status is not Status.INADMISSIBLE
    }


def find_capacity_rejections(executed: ExecutedBlock) -> frozenset[Digest]:
    """Return the bundles for which there was no room: in a lane again they would only be refused again."""
    return frozenset(result.item_id for result in executed.results if result.reason in _FULL)


MAX_WORK_PER_SLICE = 256
"""Work done in one call (`get_work`): so many small bundles, or one of a thousand operations."""
MAX_BLOCKS_PER_SLICE = 8
"""Blocks finished in one call."""


@dataclass(frozen=True, slots=True)
class FinishedBlock:
    """A block, the checked items of its batches, and what executing it gave."""

    block: FinalizedBlock
    checked: tuple[CheckedBatch, ...]
    executed: ExecutedBlock


class ExecutionPipeline:
    """Delivery → checked items → executor."""

    def __init__(self, executor: ExecutionEngine, delivery: DeliveryQueue, checks: ItemChecks) -> None:
        self._executor = executor
        self._delivery = delivery
        self._checks = checks
        self._block: FinalizedBlock | None = None
        self._checked: tuple[CheckedBatch, ...] = ()
        self._work = 0
        """What the block under execution takes, counted once: it may hold a hundred thousand items."""
        self.output: OutputQueue[CheckItems] = OutputQueue()
        """Item checks that the next block needs and that were not yet requested."""
        self.delivered: BlockHeader = executor.header
        """Header of the newest block taken from delivery."""
        self.has_more = False
        """Whether the last call stopped at its limit."""

    @property
    def lag(self) -> int:
        """Return how many finalized blocks are not executed."""
        return self._delivery.lag + (self._block is not None)

    def advance(self, sources: Sequence[ValidatorIndex], now: Instant) -> Iterator[FinishedBlock]:
        """Execute up to one slice; yields each finished block while the executor stands at its very height."""
        self.has_more = False
        finished = 0
        budget = MAX_WORK_PER_SLICE
        while self._begin(sources, now):
            if budget <= 0 or finished == MAX_BLOCKS_PER_SLICE:
                self.has_more = True
                break
            budget -= self._work
            if not self._executor.step(MAX_WORK_PER_SLICE):
                self.has_more = True
                break
            finished += 1
            yield self._finish()

    def _begin(self, sources: Sequence[ValidatorIndex], now: Instant) -> bool:
        """Have a block under execution; False if none is ready."""
        if self._block is None:
            self._block = self._delivery.pop_ready(sources, now)
            if self._block is None:
                return False
            self.delivered = self._block.header
        if self._executor.is_busy:
            return True
        checked = [self._checks.get_batch(batch.digest) for batch in self._block.batches]
        whole = tuple(batch for batch in checked if batch is not None)
        if len(whole) < len(checked):
            starts = (self._checks.check_batch(batch) for batch in self._block.batches)
            self.output.extend(start for start in starts if start is not None)
            return False
        self._checked = whole
        self._work = sum(get_work(item) for batch in whole for _, item in batch)
        self._executor.begin(self._block.header, [item for batch in whole for item in batch])
        return True

    def _finish(self) -> FinishedBlock:
        assert self._block is not None  # `_begin` said so
        block, self._block = self._block, None
        for batch in block.batches:
            self._checks.release(batch.digest)
        return FinishedBlock(block, self._checked, self._executor.finish())
