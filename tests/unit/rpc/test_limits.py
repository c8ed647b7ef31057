"""Rates and budgets grant what they say, and no more."""

from __future__ import annotations

from sequencer.rpc.limits import CapacityCounter


def test_budget_refuses_beyond_its_limit_and_counts() -> None:
    """What is given back can be taken again."""
    budget = CapacityCounter(2)
    assert (budget.try_acquire(2), budget.try_acquire(), budget.rejected) == (True, False, 1)
    budget.release()
    assert budget.try_acquire()
