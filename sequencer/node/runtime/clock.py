"""The clocks that a node gives to its replica (V7).

Normally the wall clock is that of the operating system. Block time cannot go back, however, so it is ahead of every
system clock after those were fast for a moment. Deadlines, gas budgets, prices and epochs all run on block time, and
would stand still until the system clocks had caught up. The wall clock therefore *slews*: it stays with block time
and runs at half speed, until the system clock overtakes it.
"""

from collections.abc import Callable

import trio

from sequencer.node.runtime.clock_skew import ClockSkewEstimator
from sequencer.protocol.primitives import Instant

SLEW_DIVISOR = 2
"""A slewing clock runs this many times slower than real time."""


class Clock:
    """Reads the monotonic clock and a wall clock that never falls far behind the latest final block."""

    def __init__(self, get_time_ns: Callable[[], int], block_time_ms: int, max_drift_ms: int) -> None:
        """Start from the latest block that the node has.

        Args:
            get_time_ns: Returns the system clock, in nanoseconds since 1970.
            block_time_ms: The timestamp of that block.
            max_drift_ms: The parameter `max_clock_drift_ms`.
        """
        self._get_time_ns = get_time_ns
        self._max_drift_ms = max_drift_ms
        self._estimator = ClockSkewEstimator()
        self._slew_start = Instant(self._read_system().mono_ms, block_time_ms - max_drift_ms)

    @property
    def skew_ms(self) -> int | None:
        """The system clock minus block time, or None if it is not known."""
        return self._estimator.skew_ms

    def read(self) -> Instant:
        """Return the present time."""
        system = self._read_system()
        return Instant(system.mono_ms, max(system.wall_ms, self._get_slewed_ms(system.mono_ms)))

    def on_newest_block(self, block_time_ms: int) -> None:
        """Estimate the skew from the timestamp of the chain's newest final block, which need not be executed yet."""
        self._estimator.on_newest_block(block_time_ms, self._read_system())

    def on_finalized(self, block_time_ms: int) -> None:
        """Keep the slewing clock near the timestamp of a block that has become final."""
        system = self._read_system()
        # A faulty leader can add the drift limit to a correct clock, so following it any closer would let it push time
        # ahead without bound. The upper limit keeps validators together that began to slew at different moments.
        lowest_ms = block_time_ms - self._max_drift_ms
        highest_ms = block_time_ms + self._max_drift_ms // 2
        slewed_ms = self._get_slewed_ms(system.mono_ms)
        if not lowest_ms <= slewed_ms <= highest_ms:
            self._slew_start = Instant(system.mono_ms, min(max(slewed_ms, lowest_ms), highest_ms))

    def _read_system(self) -> Instant:
        return Instant(int(trio.current_time() * 1000), self._get_time_ns() // 1_000_000)

    def _get_slewed_ms(self, mono_ms: int) -> int:
        return self._slew_start.wall_ms + (mono_ms - self._slew_start.mono_ms) // SLEW_DIVISOR
