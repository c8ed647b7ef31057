"""Transient faults of the executors of external rollups. Each can last long enough for a bundle to time out.

Permanent and Byzantine faults are in `sequencer.testing.simulation.executors.behaviours`.
"""

import random

from sequencer.testing.simulation.faults.fault import FaultKind, PlanContext, SimulatedFault
from sequencer.testing.simulation.faults.network import inject_delay, inject_partition
from sequencer.testing.simulation.faults.process import inject_crash, inject_pause
from sequencer.testing.simulation.runtime.scheduler import MILLISECOND, SECOND


def _draw_group(context: PlanContext) -> SimulatedFault:
    group = tuple(index for index in context.executors if context.rng.random() < 0.5)
    span = context.draw_span(500, 20_000)
    return context.make_fault(span, nodes=group)


def _draw_delay(context: PlanContext) -> SimulatedFault:
    """Draw a delay of the blocks that validators send to a group of executors."""
    fault = _draw_group(context)
    group = fault.nodes
    sources = tuple(range(context.validators)) if group else ()
    return context.make_fault(
        (fault.start_us, fault.end_us),
        nodes=sources,
        targets=group,
        magnitude=context.rng.randint(500, 5_000) * MILLISECOND,
    )


def plan_outage(rng: random.Random, executors: tuple[int, ...]) -> SimulatedFault:
    """Return an outage so long that validators with a short retention prune the executors' next block (A49)."""
    start_us = rng.randint(2 * SECOND, 8 * SECOND)
    return SimulatedFault(
        rng.choice(("power_cut_executor", "partition_executor")), 9, start_us, start_us + 20 * SECOND, executors
    )


KINDS = (
    FaultKind("power_cut_executor", (1, 3), _draw_group, inject_crash, targets_executors=True),
    FaultKind("pause_executor", (1, 2), _draw_group, inject_pause, targets_executors=True),
    FaultKind("partition_executor", (1, 2), _draw_group, inject_partition, targets_executors=True),
    FaultKind("delay_executor", (1, 2), _draw_delay, inject_delay, targets_executors=True),
)
