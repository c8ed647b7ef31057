"""Apply one block's items in slices, on states that nobody sees before the block is finished."""

from __future__ import annotations

from collections.abc import Sequence

from pyrsistent import PMap

from sequencer.execution.atomicity.coordinator import Coordinator
from sequencer.execution.engine.commitments import BlockLeaves
from sequencer.execution.messaging.outbox import OutboxTracker
from sequencer.execution.vm.builtin.conditions import BlockContext
from sequencer.state.journal import Journal
from sequencer.state.state_tree import StateTree
from sequencer.types.block import BlockHeader
from sequencer.types.item import CheckedItem, get_work
from sequencer.types.outcome import ItemResult
from sequencer.types.primitives import SYSTEM_NAMESPACE, RollupId

WORK_PER_FLUSH = 256
"""Work done (`get_work`), when nobody waits, between two times that its writes are folded into the states."""


class BlockRun:
    """One block between `begin` and `finish`."""

    def __init__(
        self,
        automaton: Coordinator,
        mail: OutboxTracker,
        states: PMap[RollupId, StateTree],
        header: BlockHeader,
        items: Sequence[tuple[bytes, CheckedItem]],
    ) -> None:
        self.header = header
        self.states = states
        self.leaves = BlockLeaves()
        self.results: list[ItemResult] = []
        self._coordinator = automaton
        self._outboxes = mail
        self._items = items
        self._journals = {namespace: Journal(state) for namespace, state in sorted(states.items())}
        self._leaves_of_decided = 0
        self.is_done = False
        """Whether all items are applied, and all that follows from them and from deadlines."""
        automaton.begin(BlockContext(header.height, header.time_ms), self._journals)

    @property
    def has_all_items(self) -> bool:
        """Whether all items are applied."""
        return len(self.results) == len(self._items)

    def step(self, max_work: int) -> None:
        """Do the next part of the block and fold its writes into the states, so that `finish` is left with little.

        Work is that of `get_work`, up to one bundle more than `max_work`. What an item sets free counts as
        items do: one certificate can decide thousands of bundles.
        """
        left = max_work
        while left > 0 and not self.is_done:
            if self._coordinator.has_queued_items:
                left -= self._coordinator.process_queue(left)
            elif not self.has_all_items:
                left -= self._apply_items(left)
            else:
                self.is_done = not self._coordinator.time_out_next()
                left -= 1
        self._flush()

    def _apply_items(self, max_work: int) -> int:
        """Apply the next items, up to one that sets others free; returns the work."""
        work = 0
        while work < max_work and not self.has_all_items and not self._coordinator.has_queued_items:
            index = len(self.results)
            item, checked = self._items[index]
            result = self._coordinator.apply(index, item, checked)
            self.results.append(result)
            self.leaves.add(checked, result.item_id)
            work += get_work(checked)
        return work

    def end(self) -> None:
        """Do what is left, then record the outbox roots of what is settled. # A19"""
        while not self.is_done:
            self.step(WORK_PER_FLUSH)
        self._outboxes.close_height(self.header.height, self._journals[SYSTEM_NAMESPACE])
        self._flush()

    def _flush(self) -> None:
        decided = self._coordinator.decided
        for each in decided[self._leaves_of_decided :]:
            self.leaves.add_decided(each)
        self._leaves_of_decided = len(decided)
        for namespace, journal in self._journals.items():
            writes = journal.writes
            if writes:
                advanced = self.states[namespace].update(writes)
                self.states = self.states.set(namespace, advanced)
                self._outboxes.apply_writes(namespace, writes)
                journal.rebase(advanced)
