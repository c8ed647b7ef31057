"""Estimate how far the system clock is from block time, for diagnostics only (V7).

A block's age on arrival is the skew plus the time that the block took to become final. The smallest recent age is
therefore close to the skew, provided that each block is the chain's newest, and is measured before it
waits for execution.
"""

from collections import deque

from sequencer.protocol.primitives import Instant

SAMPLES = 8
SAMPLE_INTERVAL_MS = 400
MAX_DRIFT_FRACTION = 0.25
"""A node is catching up or falling behind if the age of blocks changes by more than this share of the elapsed time."""


class ClockSkewEstimator:
    """Estimates the error of the local wall clock from how old blocks appear to be when they become final."""

    def __init__(self) -> None:
        self._samples: deque[tuple[int, int]] = deque(maxlen=SAMPLES)
        """Pairs of a monotonic time and a block's age, in milliseconds."""
        self._block_time_ms: int | None = None

    def on_newest_block(self, block_time_ms: int, now: Instant) -> None:
        """Record the timestamp of the newest finalized block. Only the first call for each block counts."""
        if block_time_ms == self._block_time_ms:
            return
        self._block_time_ms = block_time_ms
        if not self._samples or now.mono_ms - self._samples[-1][0] >= SAMPLE_INTERVAL_MS:
            self._samples.append((now.mono_ms, now.wall_ms - block_time_ms))

    @property
    def skew_ms(self) -> int | None:
        """The local wall clock minus block time, or None if it is not known."""
        if len(self._samples) < SAMPLES:
            return None
        times = [time for time, _ in self._samples]
        ages = [age for _, age in self._samples]
        is_steady = abs(ages[-1] - ages[0]) <= MAX_DRIFT_FRACTION * (times[-1] - times[0])
        return min(ages) if is_steady or min(ages) < 0 else None  # No delay can explain a block from the future.
