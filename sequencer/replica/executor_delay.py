"""Decide when ordering must wait, so that slow EVM code does not use up the deadlines of external rollups (O1).

Deadlines count blocks, and an executor cannot give a verdict before it has executed the Ethereum transactions that
precede the bundle. It receives a block only after a validator has executed it, and then needs about as long again.
A validator therefore waits for its own execution, and afterwards for that long while items are undecided. It never
waits for a message from an executor, so a dead one still misses its deadlines.
"""

from __future__ import annotations

MAX_LAG_BLOCKS = 1
"""The number of finalized blocks that may be neither executed nor certified before ordering waits for the EVM."""
MAX_SLICE_MS = 1_000
"""A longer gap between two slices means that the process was suspended, which says nothing about executors."""


class ExecutorDelay:
    """Estimates from this node's own speed when the executors will have executed its latest block."""

    def __init__(self) -> None:
        self._ready_ms = 0
        self._block_ms = 0
        """The time that the current block has taken so far."""
        self._slice_ms: int | None = None
        """When the previous slice started, if the time since then counts."""
        self.timer_ms: int | None = None
        """The monotonic time at which the answer of `must_wait` will change by itself."""

    def on_slice(self, is_counted: bool, now_ms: int) -> None:
        """Record a slice of execution. It counts if it leaves EVM work that a quorum has yet to finish as well."""
        if self._slice_ms is not None:
            self._block_ms += min(now_ms - self._slice_ms, MAX_SLICE_MS)
        self._slice_ms = now_ms if is_counted else None

    def on_executed(self, now_ms: int) -> None:
        """Record the end of a block, which executors start once they have finished the previous one."""
        if self._block_ms:
            self._ready_ms, self._block_ms = max(self._ready_ms, now_ms) + self._block_ms, 0

    def must_wait(self, evm_lag: int, has_pending_items: bool, now_ms: int) -> bool:
        """Return whether to put off the next block. `evm_lag` counts the finalized blocks that wait for the EVM."""
        self.timer_ms = self._ready_ms if has_pending_items and now_ms < self._ready_ms else None
        return evm_lag > MAX_LAG_BLOCKS or self.timer_ms is not None
