"""Incremental execution of one block, driven by `ExecutionEngine`.

A block runs in bounded steps so that the node can handle consensus messages in between. Steps are measured in work
units, where a simple transaction is one unit. The intermediate states are not visible to queries.

A namespace is a rollup or the system state. An outbox holds a rollup's undelivered messages. Pending bundles wait for
earlier bundles or for a certificate of a rollup's result.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from sequencer.execution.atomicity.coordinator import Coordinator
from sequencer.execution.engine.commitments import BlockLeaves
from sequencer.execution.messaging.outbox import OutboxTracker
from sequencer.execution.vm.interface import VM, BlockContext
from sequencer.state.journal import Journal
from sequencer.state.state_tree import StateTree
from sequencer.types.block import BlockHeader
from sequencer.types.item import CheckedItem, get_work
from sequencer.types.outcome import ItemResult
from sequencer.types.primitives import SYSTEM_NAMESPACE, RollupId

WORK_PER_FLUSH = 256
"""The step size that `BlockRun.end` uses for any remaining work."""
OUTCOMES_PER_WORK = 16
"""The number of outcomes that a step hashes per unit of its budget."""


class BlockRun:
    """The VMs, results and Merkle leaves of the block that is being executed."""

    def __init__(
        self,
        coordinator: Coordinator,
        outboxes: OutboxTracker,
        states: Mapping[RollupId, StateTree],
        vms: Mapping[RollupId, VM],
        header: BlockHeader,
        items: Sequence[tuple[bytes, CheckedItem]],
    ) -> None:
        self.header = header
        self.states = dict(states)
        """The state of each namespace as of the last flush."""
        self.leaves = BlockLeaves()
        self.results: list[ItemResult] = []
        self._coordinator = coordinator
        self._outboxes = outboxes
        self._items = items
        self.vms = vms
        self._system = Journal(states[SYSTEM_NAMESPACE])
        self._context = BlockContext(header.height, header.time_ms)
        self._is_executed = False
        """Whether all items, re-evaluations and timeouts have been processed."""
        self.is_done = False
        """Whether the block is executed and its outcomes are hashed."""
        coordinator.begin(self._context, self._system, vms)

    @property
    def has_all_items(self) -> bool:
        """Whether every item of the block has been applied."""
        return len(self.results) == len(self._items)

    def step(self, max_work: int) -> None:
        """Do `max_work` units of work, exceeding that by at most one bundle, and flush the writes.

        Re-evaluating pending bundles counts as work, because one certificate can release thousands of them.
        """
        remaining = max_work
        while remaining > 0 and not self._is_executed:
            if self._coordinator.has_queued_items:
                remaining -= self._coordinator.process_queue(remaining)
            elif not self.has_all_items:
                remaining -= self._apply_items(remaining)
            else:
                self._is_executed = not self._coordinator.time_out_next()
                remaining -= 1
        self._flush()
        self.is_done = self._is_executed and self.leaves.hash_outcomes(max_work * OUTCOMES_PER_WORK)

    def _apply_items(self, max_work: int) -> int:
        """Apply items until the budget is spent or pending items need re-evaluation, and return the work done."""
        work = 0
        for index in range(len(self.results), len(self._items)):
            item, checked = self._items[index]
            result = self._coordinator.apply(index, item, checked)
            self.results.append(result)
            self.leaves.add(checked, result.item_id)
            work += get_work(checked)
            if work >= max_work or self._coordinator.has_queued_items:
                break
        return work

    def end(self) -> None:
        """Finish the remaining work, end the block in every VM and record the new outbox roots (A19)."""
        while not self.is_done:
            self.step(WORK_PER_FLUSH)
        for vm in self.vms.values():
            vm.end_block(self._context)
        self._flush()
        self._outboxes.close_height(self.header.height, self._system)
        self._flush_system()

    def _flush(self) -> None:
        """Hash the new decisions and writes now, so that the end of the block does not become one long step."""
        self.leaves.flush(self._coordinator.decided)
        for rollup, vm in self.vms.items():
            if writes := vm.flush():
                self.states[rollup] = vm.snapshot()
                self._outboxes.apply_writes(rollup, writes)
        self._flush_system()

    def _flush_system(self) -> None:
        if self._system.flush():
            self.states[SYSTEM_NAMESPACE] = self._system.base
