"""Tests of the counter that bounds concurrent requests, streams and body bytes."""

from __future__ import annotations

from sequencer.rpc.limits import CapacityCounter


def test_acquire_fails_at_the_limit_and_succeeds_after_a_release() -> None:
    budget = CapacityCounter(2)
    assert (budget.try_acquire(2), budget.try_acquire(), budget.rejected) == (True, False, 1)
    budget.release()
    assert budget.try_acquire()
