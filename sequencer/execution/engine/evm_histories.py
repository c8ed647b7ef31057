"""Add the Ethereum blocks that each height seals to the histories of their rollups."""

from collections.abc import Sequence

from sequencer.execution.atomicity.open_block import OpenBlock
from sequencer.execution.engine.evm_history import EvmHistory
from sequencer.execution.engine.history import StateVersion
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.ethereum.block import EvmBlock
from sequencer.protocol.primitives import RollupId
from sequencer.vm.versioned_journal import SealedBlock, VersionedJournal


class EvmHistories:
    """The `EvmHistory` of each EVM rollup that this node executes."""

    def __init__(self) -> None:
        self.by_rollup: dict[RollupId, EvmHistory] = {}
        self.external_blocks: Sequence[SealedBlock] = ()
        """The blocks that this executor sealed at the latest height."""

    def add_rollups(self, amended_genesis: Genesis, version: StateVersion, is_restored: bool) -> None:
        """Start a history for each EVM rollup of the version that has none yet."""
        for rollup in sorted(version.local_rollups - self.by_rollup.keys()):
            if amended_genesis.get_rollup(rollup).has_evm_state:
                self.by_rollup[rollup] = EvmHistory(version.states[rollup], version.header.height, is_restored)

    def record_embedded_blocks(self, finished: OpenBlock, parent: StateVersion, version: StateVersion) -> None:
        """Add the new state of each embedded EVM rollup to the history that serves its older blocks."""
        for rollup, vm in sorted(finished.evm.vms.created.items()):
            if len(vm.sealed) == 1:
                self.by_rollup[rollup].append(version.states[rollup], vm.inputs, finished.context.height)
            elif version.states[rollup].root != parent.states[rollup].root:
                # A test control has intervened.
                self.by_rollup[rollup] = EvmHistory(version.states[rollup], finished.context.height)

    def record_external_blocks(self, finished: OpenBlock) -> tuple[EvmBlock, ...]:
        """Return the blocks that this executor has sealed, after adding them to its rollup's history (A47)."""
        journals = [vm.journal for _, vm in sorted(finished.vms.created.items())]
        sealed = [
            sealed_block
            for journal in journals
            if isinstance(journal, VersionedJournal)
            for sealed_block in journal.sealed
        ]
        for block, state, inputs, _ in sealed:
            self.by_rollup[block.rollup].append(state, inputs, finished.context.height)
        for rollup, head in {sealed_block.block.rollup: sealed_block.block for sealed_block in sealed}.items():
            self.by_rollup[rollup].heads.append(head)
        self.external_blocks = sealed
        return tuple(sealed_block.block for sealed_block in sealed)

    def list_heads(self, rollup: RollupId) -> tuple[EvmBlock, ...]:
        """Return the latest block of an external EVM rollup and a few earlier heads, newest first."""
        history = self.by_rollup.get(rollup)
        return () if history is None else tuple(reversed(history.heads))

    def get_head(self, rollup: RollupId) -> EvmBlock | None:
        """Return the latest block of an external EVM rollup, or None if this node has none."""
        return next(iter(self.list_heads(rollup)), None)
