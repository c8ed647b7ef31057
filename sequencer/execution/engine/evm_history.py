"""The states of an EVM rollup's recent blocks, and what else is needed to replay those blocks.

Ethereum tools pin a block number and query it for a while. `VersionHistory` counts the sequencer's heights, which pass
much faster than the blocks of a quiet rollup.
"""

from __future__ import annotations

from collections import deque

from sequencer.protocol.ethereum.state import read_head
from sequencer.protocol.state.state_tree import StateTree
from sequencer.vm.evm.block_inputs import BlockInputs

MAX_BLOCKS = 256
MIN_BLOCKS = 8
"""Retained regardless of their size, because the latest durable block trails execution."""
MAX_BYTES = 32 << 20
"""The memory for tree nodes that only older blocks use, and for the inputs of the blocks."""


class EvmHistory:
    """The state after each of one rollup's latest blocks."""

    def __init__(self, state: StateTree) -> None:
        self._states = deque([state])
        self._newest = read_head(state).number
        self._inputs: deque[tuple[BlockInputs, int]] = deque()
        """The inputs and their size for each block whose parent's state is retained."""
        self._input_bytes = 0

    def append(self, state: StateTree, inputs: BlockInputs) -> None:
        """Add the state after the next block, and that block's inputs."""
        self._states.append(state)
        self._inputs.append((inputs, size := inputs.measure()))
        self._input_bytes += size
        self._newest += 1
        while len(self._states) > MAX_BLOCKS or (len(self._states) > MIN_BLOCKS and self._measure() > MAX_BYTES):
            self._states.popleft()
            self._input_bytes -= self._inputs.popleft()[1]

    def _measure(self) -> int:
        return self._states[-1].replaced_bytes - self._states[0].replaced_bytes + self._input_bytes

    @property
    def numbers(self) -> range:
        """The numbers of the retained blocks."""
        return range(self._newest + 1 - len(self._states), self._newest + 1)

    def get(self, number: int) -> StateTree | None:
        """Return the state after a block, or None if it is not retained."""
        return self._states[number - self._newest - 1] if number in self.numbers else None

    def get_inputs(self, number: int) -> BlockInputs | None:
        """Return the inputs of a block, or None unless the states before and after it are retained."""
        return self._inputs[number - self._newest - 1][0] if number in self.numbers[1:] else None
