"""Tests of the counter that bounds concurrent requests, streams and body bytes."""

import trio
from trio.testing import MockClock

from p2p.rate_limit import RateLimiter
from sequencer.node.http.limits import CapacityCounter, Throttle


def test_acquire_fails_at_the_limit_and_succeeds_after_a_release() -> None:
    budget = CapacityCounter(2)
    assert (budget.try_acquire(2), budget.try_acquire()) == (True, False)
    budget.release()
    assert budget.try_acquire()


async def test_debt_delays_all_connections_of_one_address_only(autojump_clock: MockClock) -> None:
    limiter = RateLimiter(100, 100, 8)
    Throttle(limiter, "a").charge(300)
    await Throttle(limiter, "b").wait()
    assert trio.current_time() == 0
    await Throttle(limiter, "a").wait()
    assert trio.current_time() == 2
