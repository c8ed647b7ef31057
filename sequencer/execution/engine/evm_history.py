"""The states of an EVM rollup's recent blocks.

Ethereum tools pin a block number and query it for a while. `VersionHistory` counts the sequencer's heights, which pass
much faster than the blocks of a quiet rollup.
"""

from __future__ import annotations

from collections import deque

from sequencer.protocol.ethereum.state import read_head
from sequencer.protocol.state.state_tree import StateTree

MAX_BLOCKS = 256
MIN_BLOCKS = 8
"""Retained regardless of their size, because the latest durable block trails execution."""
MAX_BYTES = 32 << 20
"""The memory for tree nodes that only older blocks use."""


class EvmHistory:
    """The state after each of one rollup's latest blocks."""

    def __init__(self, state: StateTree) -> None:
        self._states = deque([state], MAX_BLOCKS)
        self._newest = read_head(state).number

    def append(self, state: StateTree) -> None:
        """Add the state after the next block."""
        self._states.append(state)
        self._newest += 1
        while len(self._states) > MIN_BLOCKS and state.replaced_bytes - self._states[0].replaced_bytes > MAX_BYTES:
            self._states.popleft()

    @property
    def numbers(self) -> range:
        """The numbers of the retained blocks."""
        return range(self._newest + 1 - len(self._states), self._newest + 1)

    def get(self, number: int) -> StateTree | None:
        """Return the state after a block, or None if it is not retained."""
        return self._states[number - self._newest - 1] if number in self.numbers else None
