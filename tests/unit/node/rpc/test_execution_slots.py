"""The limits on Ethereum calls that run at once."""

from __future__ import annotations

from collections import Counter

import trio
import trio.testing
from prometheus_client import CollectorRegistry

from sequencer.node.http.cpu_budget import CURRENT_METER, CpuBudget, Meter
from sequencer.node.http.metrics import RpcMetrics
from sequencer.node.rpc.eth.calls import MAX_EXECUTIONS, MAX_EXECUTIONS_PER_ADDRESS, ExecutionSlots


async def test_one_address_cannot_take_all_slots_and_all_addresses_share_a_limit(nursery: trio.Nursery) -> None:
    slots, budget, running = ExecutionSlots(), CpuBudget(1, RpcMetrics(CollectorRegistry())), Counter[str]()

    async def run(client: str) -> None:
        CURRENT_METER.set(Meter(budget, client))
        async with slots.hold():
            running[client] += 1
            await trio.sleep_forever()

    for clients in (["greedy"] * MAX_EXECUTIONS, list(map(str, range(MAX_EXECUTIONS)))):
        for client in clients:
            nursery.start_soon(run, client)
        await trio.testing.wait_all_tasks_blocked()

    assert (running["greedy"], running.total()) == (MAX_EXECUTIONS_PER_ADDRESS, MAX_EXECUTIONS)
