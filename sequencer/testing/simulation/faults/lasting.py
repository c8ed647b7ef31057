"""Faults that never heal: validators that stay down, and links that stay broken.

They are drawn without regard for the network's survival. `ConnectedQuorum` later repairs those without which nothing
would be promised.
"""

from functools import partial
from itertools import product

from sequencer.testing.simulation.faults.fault import FaultContext, FaultKind, PlanContext, SimulatedFault
from sequencer.testing.simulation.runtime.crash_points import Survival
from sequencer.testing.simulation.runtime.scheduler import HEAL_US


def _draw_start(context: PlanContext) -> int:
    """Draw a start that tends to be late, so that the other faults usually meet a network that makes progress."""
    return max(context.draw_span(0, 0)[0], context.draw_span(0, 0)[0])


def _draw_crash(context: PlanContext) -> SimulatedFault:
    start_us = _draw_start(context)
    return context.make_fault((start_us, start_us), nodes=(context.draw_node(),))


def _inject_crash(fault: SimulatedFault, context: FaultContext) -> None:
    for node in fault.nodes:
        context.lasting.down.add(node)
        context.crash(node, Survival.PREFIX, HEAL_US)
        context.record_fired(node)


def _draw_link_loss(context: PlanContext, *, of_executor: bool) -> SimulatedFault:
    """Draw a node, and between one and all of the validators as those that it cannot reach."""
    if of_executor and not context.executors:
        return context.make_fault((0, 0), nodes=())
    node = context.rng.choice(context.executors) if of_executor else context.draw_node()
    others = [other for other in range(context.validators) if other != node]
    targets = context.rng.sample(others, context.rng.randint(1, len(others)))
    start_us = _draw_start(context)
    return context.make_fault((start_us, start_us), nodes=(node,), targets=tuple(sorted(targets)))


def _inject_link_loss(fault: SimulatedFault, context: FaultContext) -> None:
    for ends in product(fault.nodes, fault.targets):
        pair = (min(ends), max(ends))
        if pair[0] != pair[1] and pair not in context.lasting.broken:
            context.lasting.broken[pair] = context.network.partition([pair])
            context.record_fired(*pair)


KINDS = (
    FaultKind("lasting_power_cut", (1, 2), _draw_crash, _inject_crash),
    FaultKind("lasting_link_loss", (1, 4), partial(_draw_link_loss, of_executor=False), _inject_link_loss),
    FaultKind(
        "lasting_executor_link_loss",
        (1, 4),
        partial(_draw_link_loss, of_executor=True),
        _inject_link_loss,
        targets_executors=True,
    ),
)
