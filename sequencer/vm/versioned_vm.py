"""The base class of VMs that need the state root after each bundle, and must still be able to revert the bundle."""

from __future__ import annotations

from typing import NamedTuple

from sequencer.protocol.ethereum.block import EvmBlock
from sequencer.protocol.ethereum.block_inputs import BlockInputs
from sequencer.protocol.state.journal import Journal
from sequencer.protocol.state.state_tree import StateTree, Writes
from sequencer.vm.journal_vm import JournalVM


class SealedBlock(NamedTuple):
    """A block of an external EVM rollup, with what calls and traces need."""

    block: EvmBlock
    state: StateTree
    inputs: BlockInputs


class _Version(NamedTuple):
    checkpoint: int
    state: StateTree
    block_count: int


class VersionedVM(JournalVM):
    """Keeps versions of the state tree beside its journal."""

    def __init__(self, state: StateTree) -> None:
        super().__init__(state)
        self.sealed: list[SealedBlock] = []
        """The Ethereum blocks that this VM has sealed and not reverted."""
        self._versions = [_Version(0, state, 0)]

    def compute_state(self) -> StateTree:
        """Return the tree with all buffered writes, some of which speculation may have replayed."""
        checkpoint, state, _ = self._versions[-1]
        if checkpoint < self.checkpoint():
            self._add_version(state := state.update(self.get_writes_since(checkpoint)))
        return state

    def _add_version(self, state: StateTree) -> None:
        """Record the tree that has all buffered writes, and the blocks that are sealed so far."""
        self._versions.append(_Version(self.checkpoint(), state, len(self.sealed)))

    def revert(self, checkpoint: int) -> None:
        super().revert(checkpoint)
        while self._versions[-1].checkpoint > checkpoint:
            self._versions.pop()
        del self.sealed[self._versions[-1].block_count :]

    def flush(self) -> Writes:
        writes, state = self._journal.writes, self.compute_state()
        self._journal, self._versions = Journal(state), [_Version(0, state, len(self.sealed))]
        return writes
