"""The clock of all asynchronous tests that do not ask for a mock clock.

A busy machine can suspend a test for a second or more. On the system clock, that expires every short timeout in the
process, although neither the client nor the server under test had a chance to run.
"""

import time
from collections.abc import Awaitable, Callable, Sequence

import trio

MAX_STEP_SECONDS = 0.1
"""The most that the clock advances between two readings. The cushion of `wait_all_tasks_blocked` must be smaller."""


class StallFreeClock(trio.abc.Clock):
    """Follows real time, but counts a stall of any length as `MAX_STEP_SECONDS`."""

    def __init__(self) -> None:
        self._read_at = time.perf_counter()
        self._now = self._read_at + 100_000  # As on trio's own clock, the offset exposes code that mixes clocks.

    def start_clock(self) -> None:
        pass

    def current_time(self) -> float:
        previous = self._read_at
        self._read_at = time.perf_counter()
        self._now += min(self._read_at - previous, MAX_STEP_SECONDS)
        return self._now

    def deadline_to_sleep_time(self, deadline: float) -> float:
        return min(deadline - self.current_time(), MAX_STEP_SECONDS)  # A longer sleep would look like a stall.


def run_test(
    test: Callable[[], Awaitable[object]], *, clock: trio.abc.Clock | None, instruments: Sequence[trio.abc.Instrument]
) -> object:
    """Replace `trio.run` in pytest-trio, which passes the clock that the test asked for, if any."""
    return trio.run(test, clock=clock or StallFreeClock(), instruments=instruments)
