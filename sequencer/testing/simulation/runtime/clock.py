"""The monotonic and wall clocks of a simulated node, with injectable drift and jumps.

Both clocks are functions of the scheduler's virtual time. A fault can change the rate of the monotonic clock or shift
the wall clock in either direction. It passes an `on_read` callback to learn when the replica first sees the change.
"""

from collections.abc import Callable

from sequencer.protocol.primitives import Instant
from sequencer.testing.simulation.runtime.scheduler import MILLISECOND, Scheduler

NOMINAL_RATE = 1_000
"""The rate of an accurate monotonic clock, in thousandths."""


class NodeClock:
    """The two clocks of one node."""

    def __init__(self, scheduler: Scheduler, wall_base_ms: int) -> None:
        self._scheduler = scheduler
        self._wall_base_ms = wall_base_ms
        self._shift_ms = 0
        self._rate = NOMINAL_RATE
        self._rate_changed_us = 0
        """Virtual time of the last change of rate."""
        self._base_us = 0
        """The monotonic time at that change."""
        self._is_exact = True
        """Whether the monotonic clock still equals virtual time."""
        self._read_callbacks: list[Callable[[], None]] = []

    def get_instant(self) -> Instant:
        """Return the current time without running any `on_read` callback."""
        now_ms = self._scheduler.now_us // MILLISECOND
        monotonic_ms = now_ms if self._is_exact else self._get_monotonic_us() // MILLISECOND
        return Instant(monotonic_ms, self._wall_base_ms + now_ms + self._shift_ms)

    def read(self) -> Instant:
        """Return the current time for the replica and run the pending `on_read` callbacks."""
        if self._read_callbacks:
            callbacks = self._read_callbacks
            self._read_callbacks = []
            for callback in callbacks:
                callback()
        return self.get_instant()

    def get_due_us(self, monotonic_ms: int) -> int:
        """Return the virtual time at which the monotonic clock reaches `monotonic_ms` at its current rate."""
        if self._is_exact:
            return monotonic_ms * MILLISECOND
        ahead_us = monotonic_ms * MILLISECOND - self._base_us
        return self._rate_changed_us - (-ahead_us * NOMINAL_RATE // self._rate)

    def set_rate(self, rate: int, on_read: Callable[[], None] | None = None) -> None:
        """Run the monotonic clock at `rate` thousandths of virtual time from now on."""
        self._base_us = self._get_monotonic_us()
        self._rate_changed_us = self._scheduler.now_us
        self._rate = rate
        self._is_exact = False
        self._expect_read(on_read)

    def set_shift(self, shift_ms: int, on_read: Callable[[], None] | None = None) -> None:
        """Offset the wall clock by `shift_ms`, replacing any earlier offset."""
        if shift_ms != self._shift_ms:
            self._shift_ms = shift_ms
            self._expect_read(on_read)

    def _expect_read(self, on_read: Callable[[], None] | None) -> None:
        if on_read is not None:
            self._read_callbacks.append(on_read)

    def _get_monotonic_us(self) -> int:
        return self._base_us + (self._scheduler.now_us - self._rate_changed_us) * self._rate // NOMINAL_RATE
