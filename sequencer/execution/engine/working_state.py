"""The pending table and the blocks that are opened on it.

A *scratch block* is a hypothetical next block. It is discarded, and it leaves the table as it is.
"""

from collections.abc import Iterable, Mapping

from sequencer.execution.atomicity.audit import Auditor
from sequencer.execution.atomicity.open_block import OpenBlock
from sequencer.execution.atomicity.pending_table import PendingTable, restore_table
from sequencer.execution.atomicity.verdicts import collect_verdicts
from sequencer.execution.engine.executed_state import ExecutedState
from sequencer.protocol.chain.block import BlockHeader
from sequencer.protocol.items.item import CheckedItem
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.primitives import RollupId
from sequencer.vm.interface import BlockContext


class WorkingState:
    """What changes while a block runs: the pending table and the open block."""

    def __init__(self, executed: ExecutedState, table: PendingTable) -> None:
        """Start with a table that was rebuilt from the pending items of `executed`."""
        self._executed = executed
        self.table = table
        self.block: OpenBlock | None = None
        """The block in progress."""
        self.pending_work = 0
        """The work of the items that were unresolved when the block in progress began."""
        self._scratch: OpenBlock | None = None
        self._recompute_verdicts()

    def open_block(self, header: BlockHeader, items: Iterable[CheckedItem]) -> OpenBlock:
        """Open the next block of the log."""
        context = BlockContext(header.height, header.time_ms)
        self.block = self._open(context, self.table, self._executed.audits.auditors, items)
        self._scratch = None
        self.pending_work = sum(load.work for load in self.table.rollups.created.values())
        return self.block

    def close_block(self) -> None:
        """Forget the block in progress, once its results are published."""
        self.block = None
        self._scratch = None

    def follow_directory(self) -> None:
        """Rebuild the table under the directory to which the executed state has switched."""
        self.table = restore_table(self._executed.config, self._executed.latest.pending)
        self._recompute_verdicts()

    def get_scratch(self) -> OpenBlock:
        """Return a shared scratch block for checks that write nothing.

        While a real block is in progress, this rebuilds the pending table as of the latest executed block.
        """
        if self._scratch is None:
            table = restore_table(self._executed.config, self._executed.latest.pending) if self.block else self.table
            self._scratch = self.open_scratch(table)
        return self._scratch

    def open_scratch(self, table: PendingTable) -> OpenBlock:
        """Return a new scratch block on a table."""
        return self._open(BlockContext(self._executed.height + 1, self._executed.time_ms + 1), table, {})

    def _open(
        self,
        context: BlockContext,
        table: PendingTable,
        auditors: Mapping[RollupId, Auditor],
        items: Iterable[CheckedItem] = (),
    ) -> OpenBlock:
        return OpenBlock(
            amended_genesis=self._executed.amended_genesis,
            config=self._executed.config,
            context=context,
            parent_states=self._executed.latest.states,
            vms=self._executed.create_vms(),
            table=table,
            window=self._executed.items.outcomes,
            auditors=auditors,
            items=items,
        )

    def _recompute_verdicts(self) -> None:
        """Recompute the verdicts of the waiting bundles after a restore, because their records omit them."""
        block = self.open_scratch(self.table)
        for item in self.table.items.values():
            if item.bundle and item.status is Status.PENDING:
                run = collect_verdicts(item, item.bundle, block.runner, block.tick)
                if run is not None:
                    run.revert()
