"""Choose the intervals between this validator's blocks and between its batches (L1, P4).

A block and a batch each have a fixed cost, so short intervals buy low latency with CPU time. Two signals set them:

* The *pace limit* caps the pace. It falls while the driver has time to spare, and rises while it has none.
* The *execution delay* lengthens the intervals beyond their parameters while finalized blocks queue for execution.
"""

from __future__ import annotations

from sequencer.protocol.parameters import Parameters

TARGET_BUSY_PERCENT = 75
"""The load that the pace limit aims for. The remainder absorbs bursts and serves clients."""
MIN_PACE_DIVISOR = 6
"""The pace limit is at least `pace_ms` divided by this value, because each block also takes disk space."""
TOLERATED_LAG_TICKS = 2
"""Even the shortest deadline leaves validators and executors this long to execute a block (A21)."""
MAX_LAG_MS = 60_000
"""A longer lag means that this node was suspended or is catching up, which says nothing about executors."""


class Pacer:
    """The intervals of one node. Until its load has been measured, they are those of the parameters."""

    def __init__(self, parameters: Parameters) -> None:
        self._parameters = parameters
        self.max_pace_ms = parameters.pace_ms
        """The pace limit."""
        self.min_pace_ms = 0
        """The execution delay, which takes precedence over the limit."""
        self.lagging_until_ms = 0
        """The monotonic time until which executors are presumed to be behind (O1)."""

    def on_load(self, busy_percent: int) -> None:
        """Raise the pace limit to the value at which the load would meet its target, or lower it halfway there."""
        full_ms = self._parameters.pace_ms
        percent = max(busy_percent, (busy_percent + TARGET_BUSY_PERCENT) // 2)
        scaled_ms = -(-self.max_pace_ms * percent // TARGET_BUSY_PERCENT)
        self.max_pace_ms = min(max(scaled_ms, -(-full_ms // MIN_PACE_DIVISOR)), full_ms)

    def update(self, execution_delay_ms: int) -> None:
        """Take the latest execution delay."""
        # Peers give up on a leader after three view timeouts (T2), so it may use at most half of that time.
        self.min_pace_ms = min(execution_delay_ms, self._parameters.view_timeout_base_ms * 3 // 2)

    def on_lag(self, since_ms: int | None, now_ms: int) -> None:
        """Note since when a final block has awaited execution. Executors get it afterwards, and need as long again."""
        if since_ms is not None and now_ms - since_ms > TOLERATED_LAG_TICKS * self._parameters.idle_ms:
            self.lagging_until_ms = max(self.lagging_until_ms, now_ms + min(now_ms - since_ms, MAX_LAG_MS))

    @property
    def batch_interval_ms(self) -> int:
        """The minimum time between small batches, which shrinks in proportion to the pace limit."""
        interval_ms = self._parameters.batch_interval_ms
        full_ms = self._parameters.pace_ms
        return max(interval_ms * self.max_pace_ms // full_ms if full_ms else interval_ms, self.min_pace_ms * 2 // 3)
