"""Tests of the clock on which the asynchronous tests run."""

import time

import pytest
import trio

from tests.support.clock import MAX_STEP_SECONDS, StallFreeClock


async def test_asynchronous_test_without_a_mock_clock_gets_the_stall_free_clock() -> None:
    assert isinstance(trio.lowlevel.current_clock(), StallFreeClock)


@pytest.mark.parametrize(("elapsed", "counted"), [(0.01, 0.01), (60, MAX_STEP_SECONDS)])
def test_short_step_counts_in_full_and_a_stall_does_not(elapsed: float, counted: float) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(time, "perf_counter", lambda: 0)
        clock = StallFreeClock()
        start = clock.current_time()
        patch.setattr(time, "perf_counter", lambda: elapsed)
        assert clock.current_time() - start == pytest.approx(counted)
