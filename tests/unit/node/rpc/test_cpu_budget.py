"""The CPU budget's fairness in virtual time, and its measurement of real work."""

from __future__ import annotations

import time
from unittest.mock import Mock

import pytest
import trio
from trio.testing import MockClock

from sequencer.node.http import cpu_budget
from sequencer.node.http.cpu_budget import CURRENT_METER, MAX_DEBTORS, CpuBudget, Meter

COST = 0.02


async def flood(budget: CpuBudget, client: str) -> None:
    CURRENT_METER.set(Meter(budget, client))
    cpu_budget.attribute_cpu("expensive")
    while True:
        await cpu_budget.cpu_checkpoint()
        cpu_budget.charge_cpu(COST)


@pytest.mark.parametrize("addresses", [1, 20, 300])
async def test_total_is_the_share_for_any_number_of_addresses(
    nursery: trio.Nursery, autojump_clock: MockClock, addresses: int
) -> None:
    budget = CpuBudget(0.25, metrics := Mock())
    for connection in range(300):
        nursery.start_soon(flood, budget, str(connection % addresses))
    await trio.sleep(12)
    assert 2.8 < COST * metrics.cpu_seconds.inc.call_count < 3.1 + COST * min(addresses, MAX_DEBTORS)


@pytest.mark.parametrize("client", ["0", "other"])
async def test_light_connection_never_waits_during_a_flood(
    client: str, nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    budget = CpuBudget(0.25, Mock())
    for connection in range(10):
        nursery.start_soon(flood, budget, str(connection % 2))
    await trio.sleep(2)
    CURRENT_METER.set(Meter(budget, client))
    for _ in range(30):
        await trio.sleep(0.1)
        with trio.testing.assert_no_checkpoints():
            await cpu_budget.wait_for_cpu()
        cpu_budget.charge_cpu(0.002)


async def follow_blocks(
    autojump_clock: MockClock, budget: CpuBudget, client: str, cost: float, delays: list[float]
) -> None:
    """Receive ten blocks per second, and record how long each waited for the budget."""
    CURRENT_METER.set(Meter(budget, client))
    with cpu_budget.as_subscription():
        while True:
            await trio.sleep(0.1)
            start = autojump_clock.current_time()
            await cpu_budget.wait_for_cpu()
            delays.append(autojump_clock.current_time() - start)
            cpu_budget.charge_cpu(cost)


@pytest.mark.parametrize("client", ["0", "other"])
async def test_submitter_never_waits_while_subscribers_exhaust_the_budget(
    client: str, nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    budget = CpuBudget(0.25, Mock())
    delays = list[float]()
    for address in range(100):
        nursery.start_soon(follow_blocks, autojump_clock, budget, str(address), 0.001, delays)
    await trio.sleep(2)
    CURRENT_METER.set(Meter(budget, client))
    for _ in range(50):
        await trio.sleep(0.04)
        with trio.testing.assert_no_checkpoints():
            await cpu_budget.wait_for_cpu()
        cpu_budget.charge_cpu(0.002)
    assert max(delays) > 0


async def test_subscribers_slightly_over_budget_all_wait_only_briefly(
    nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    budget = CpuBudget(0.25, Mock())
    delays = list[float]()
    for address in range(100):
        nursery.start_soon(follow_blocks, autojump_clock, budget, str(address), 0.0003, delays)
    await trio.sleep(5)
    assert 0 < max(delays) < 0.1


async def test_calls_and_subscriptions_together_get_the_share(nursery: trio.Nursery, autojump_clock: MockClock) -> None:
    budget = CpuBudget(0.25, metrics := Mock())
    delays = list[float]()
    nursery.start_soon(flood, budget, "caller")
    for address in range(5):
        nursery.start_soon(follow_blocks, autojump_clock, budget, str(address), COST, delays)
    await trio.sleep(12)
    assert 2.8 < COST * metrics.cpu_seconds.inc.call_count < 3.4
    assert 1.4 < COST * len(delays) < 1.8


async def test_work_on_the_event_loop_and_in_threads_is_charged() -> None:
    def burn() -> None:
        deadline = time.thread_time() + COST
        while time.thread_time() < deadline:
            pass

    async def work() -> None:
        await cpu_budget.run_metered_thread(burn)
        burn()

    CURRENT_METER.set(Meter(CpuBudget(1, metrics := Mock()), "client"))
    await cpu_budget.run_metered(work)
    assert sum(call.args[0] for call in metrics.cpu_seconds.inc.call_args_list) > 1.9 * COST


@pytest.mark.parametrize(("is_earned", "owed"), [(True, 1), (False, 3)])
async def test_allowance_covers_limited_work_and_only_if_it_is_earned(is_earned: bool, owed: int) -> None:
    budget = Mock()
    CURRENT_METER.set(Meter(budget, "client"))
    with cpu_budget.allow_cpu(2) as allowance:
        for _ in range(3):
            cpu_budget.charge_cpu(1)
        allowance.is_earned = is_earned
    assert sum(call.args[1] for call in budget.charge.call_args_list) == owed
