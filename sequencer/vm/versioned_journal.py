"""The journal of VMs that need the state root after each bundle, and must still be able to revert the bundle."""

from collections.abc import Mapping
from typing import NamedTuple

from sequencer.protocol.ethereum.block import EvmBlock
from sequencer.protocol.ethereum.block_inputs import BlockInputs
from sequencer.protocol.ethereum.console import ConsoleOutput
from sequencer.protocol.state.journal import Journal
from sequencer.protocol.state.state_tree import StateTree, Writes


class SealedBlock(NamedTuple):
    """A block of an external EVM rollup, with what calls and traces need."""

    block: EvmBlock
    state: StateTree
    inputs: BlockInputs
    console: Mapping[bytes, ConsoleOutput]
    """On a development network, the output to `console.log` by transaction hash."""


class _Version(NamedTuple):
    savepoint: int
    state: StateTree
    block_count: int


class VersionedJournal(Journal):
    """Keeps versions of the state tree beside the buffered writes."""

    def __init__(self, base: StateTree) -> None:
        super().__init__(base)
        self.sealed: list[SealedBlock] = []
        """The Ethereum blocks that were sealed on this journal and not reverted."""
        self._versions = [_Version(0, base, 0)]

    def compute_state(self) -> StateTree:
        savepoint, state, _ = self._versions[-1]
        if savepoint < self.savepoint():
            self._add_version(state := state.update(self.get_writes_since(savepoint)))
        return state

    def add_block(self, block: SealedBlock) -> None:
        """Record a block whose state has all buffered writes."""
        self.sealed.append(block)
        self._add_version(block.state)

    def _add_version(self, state: StateTree) -> None:
        self._versions.append(_Version(self.savepoint(), state, len(self.sealed)))

    def revert(self, savepoint: int) -> None:
        super().revert(savepoint)
        while self._versions[-1].savepoint > savepoint:
            self._versions.pop()
        del self.sealed[self._versions[-1].block_count :]

    def flush(self) -> Writes:
        writes = super().flush()
        self._versions = [_Version(0, self.base, len(self.sealed))]
        return writes
