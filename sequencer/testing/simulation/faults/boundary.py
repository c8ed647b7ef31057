"""Crash nodes while they end one epoch and start the next (E5b), or keep one down for several epochs.

A crash at a random time would rarely interrupt those few writes. From its start on, such a fault therefore waits until
a node reaches one crash point of one `BoundaryWrite`. For example, the node crashes when it has written the closing
block but not yet synced it. It then stays down for at most the fault's duration.
"""

from functools import partial
from itertools import product

from sequencer.testing.simulation.allocation import CANDIDATE_COUNT
from sequencer.testing.simulation.faults.fault import MAX_END_US, FaultContext, FaultKind, PlanContext, SimulatedFault
from sequencer.testing.simulation.faults.process import inject_crash
from sequencer.testing.simulation.runtime.crash_points import BoundaryWrite, CrashPoint, ScheduledCrash, Survival
from sequencer.testing.simulation.runtime.scheduler import SECOND


def _draw_crash(context: PlanContext, nodes: tuple[int, ...]) -> SimulatedFault:
    span = context.draw_span(100, 3_000)
    write, point = context.rng.choice(list(product(BoundaryWrite, CrashPoint)))
    return context.make_fault(span, nodes=nodes, crash_point=point, boundary_write=write)


def _draw_group(context: PlanContext) -> SimulatedFault:
    return _draw_crash(context, context.draw_group())


def _draw_all(context: PlanContext) -> SimulatedFault:
    return _draw_crash(context, tuple(range(context.validators)))


def _crash_each(fault: SimulatedFault, context: FaultContext) -> None:
    """Crash each node when it reaches the crash point."""
    for node in fault.nodes:
        _schedule_crash(fault, context, watched=node, victims=(node,))


def _crash_together(fault: SimulatedFault, context: FaultContext) -> None:
    """Crash all nodes when the first of them reaches the crash point."""
    for node in fault.nodes:
        _schedule_crash(fault, context, watched=node, victims=fault.nodes)


def _schedule_crash(fault: SimulatedFault, context: FaultContext, *, watched: int, victims: tuple[int, ...]) -> None:
    assert fault.crash_point is not None
    assert fault.boundary_write is not None
    peers = [peer for peer in range(len(context.nodes)) if peer != watched]
    recipient_count = context.rng.randint(1, len(peers))
    context.nodes[watched].scheduled_crash = ScheduledCrash(
        point=fault.crash_point,
        skip=0,
        kill=partial(_kill, fault, context, victims),
        recipients=tuple(context.rng.sample(peers, recipient_count)),
        trigger=fault.boundary_write.matches,
    )


def _kill(fault: SimulatedFault, context: FaultContext, victims: tuple[int, ...]) -> None:
    for node in victims:
        downtime_us = context.rng.randint(0, fault.end_us - fault.start_us)
        survival = context.rng.choice(tuple(Survival))
        if context.crash(node, survival, context.scheduler.now_us + downtime_us):
            context.record_fired(node)


def _draw_absence(context: PlanContext) -> SimulatedFault:
    """Draw a long crash of the first candidate, which often has the fifth seat and can therefore be jailed (K5)."""
    start_us = context.rng.randint(SECOND, 8 * SECOND)
    end_us = context.rng.randint(20 * SECOND, MAX_END_US)
    first_candidate = context.validators - CANDIDATE_COUNT
    return context.make_fault((start_us, end_us), nodes=(first_candidate,))


_CRASH_FIELDS = ("crash_point", "boundary_write")
KINDS = (
    FaultKind(
        "power_cut_at_boundary",
        counts=(2, 5),
        draw=_draw_group,
        inject=_crash_each,
        needs_epochs=True,
        required_fields=_CRASH_FIELDS,
    ),
    FaultKind(
        "power_cut_all_at_boundary",
        counts=(1, 2),
        draw=_draw_all,
        inject=_crash_together,
        needs_epochs=True,
        required_fields=_CRASH_FIELDS,
    ),
    FaultKind("power_cut_candidate", counts=(1, 1), draw=_draw_absence, inject=inject_crash, needs_epochs=True),
)
