"""Decide how long a watcher tries to get blocks that most of its peers have pruned (W13).

A watcher cannot challenge the assertions in blocks that it skips, so it uses any peer that still has them. That peer
may be faulty and send them slowly, which must not keep the watcher from checking newer assertions.
"""

GRACE_MS = 15_000
"""The time for finding a peer that has the blocks."""
MIN_SPEED = 2
"""After `GRACE_MS`, blocks must arrive this many times as fast as the chain has produced them."""


class BlockPreference:
    """One watcher's attempt to catch up without state sync."""

    def __init__(self) -> None:
        self._start: tuple[int, int] | None = None
        """The monotonic time and the block time at which the attempt began."""

    def reset(self) -> None:
        """Reset the time limit for catching up by blocks, because the next block is no longer reported as pruned."""
        self._start = None

    def should_wait(self, mono_ms: int, block_time_ms: int) -> bool:
        """Return whether to postpone state sync, given the timestamp of the latest delivered block."""
        if self._start is None:
            self._start = (mono_ms, block_time_ms)
        start_ms, first_block_ms = self._start
        return mono_ms - start_ms < GRACE_MS + (block_time_ms - first_block_ms) // MIN_SPEED
