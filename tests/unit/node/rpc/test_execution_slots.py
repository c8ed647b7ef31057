"""Few large calls hold memory at once, and neither they nor a flood of one method hold up other calls."""

from collections import Counter

import trio
from prometheus_client import CollectorRegistry
from trio.testing import wait_all_tasks_blocked

from sequencer.node.http.cpu_budget import CURRENT_METER, CpuBudget, Meter
from sequencer.node.http.metrics import RpcMetrics
from sequencer.node.rpc.eth.execution_slots import (
    LARGE,
    SMALL,
    SMALL_SLICES,
    ExecutionSlots,
    as_trial,
    count_slice,
    is_call_small,
)

LARGE_SLICES = SMALL_SLICES + 1


class Server:
    def __init__(self, nursery):
        self.nursery = nursery
        self.slots = ExecutionSlots()
        self.metrics = RpcMetrics(CollectorRegistry())
        self.budget = CpuBudget(1, self.metrics)
        self.running = []
        self.starts = 0
        self.end = trio.Event()

    async def start(self, callers, slices):
        """Start a call for each address and method. It runs its slices, and then keeps its slot until the end."""
        for client, method in callers:
            self.nursery.start_soon(self.call, client, method, slices)
            await wait_all_tasks_blocked()

    async def call(self, client, method, slices):
        async def run():
            self.starts += 1
            for _ in range(slices):
                count_slice()
            self.running.append((client, method))
            await self.end.wait()

        CURRENT_METER.set(Meter(self.budget, client, method=method))
        await self.slots.run(run)


async def test_neither_one_address_nor_one_method_can_take_all_small_slots(nursery):
    server = Server(nursery)
    await server.start([("greedy", "eth_call")] * SMALL.total, 1)
    assert len(server.running) == SMALL.per_address
    for method in ("eth_call", "eth_estimateGas", "trace_call"):
        await server.start([(f"{method} {number}", method) for number in range(SMALL.total)], 1)
    assert Counter(method for _, method in server.running) == {"eth_call": 16, "eth_estimateGas": 16}


async def test_large_calls_of_all_methods_share_a_few_slots_and_leave_the_small_ones_free(nursery):
    server = Server(nursery)
    flood = [(f"{method} {number % 8}", method) for method in ("eth_call", "trace_call") for number in range(32)]
    await server.start(flood, LARGE_SLICES)
    assert Counter(method for _, method in server.running) == {"eth_call": 2, "trace_call": 1}
    assert server.metrics.limit_hits == {"large_calls": len(flood) - LARGE.total}

    await server.start([("eth_call 0", "eth_call")], SMALL_SLICES)
    assert len(server.running) == LARGE.total + 1

    server.end.set()
    await wait_all_tasks_blocked()
    assert Counter(server.running) == Counter([*flood, ("eth_call 0", "eth_call")])


async def test_call_that_finds_a_large_slot_is_not_started_again(nursery):
    server = Server(nursery)
    await server.start([("wallet", "eth_call")], 10 * LARGE_SLICES)
    assert (len(server.running), server.starts) == (1, 1)


async def test_undone_trials_do_not_make_a_call_large():
    async def estimate():
        for _ in range(10):
            with as_trial():
                for _ in range(SMALL_SLICES):
                    count_slice()
        return is_call_small()

    assert await ExecutionSlots().run(estimate)
