"""Process faults: crashes and pauses.

Random crash times rarely fall between writing a vote and sending it. Some kinds therefore wait until the node reaches a
crash point, which is a chosen step of that sequence (D1).

A fault counts as fired once it has affected a correct validator. A `Survival` mode selects which unsynced disk writes
survive a crash.
"""

from functools import partial

from sequencer.testing.simulation.faults.fault import FaultContext, FaultKind, PlanContext, SimulatedFault
from sequencer.testing.simulation.runtime.crash_points import CRASH_POINTS, CrashPoint, ScheduledCrash, Survival
from sequencer.testing.simulation.runtime.scheduler import MILLISECOND, SECOND

MAX_SKIP = 12
"""The maximum number of times that a node passes a crash point before it crashes there."""


def _kill(context: FaultContext, fault: SimulatedFault, node: int, survival: Survival = Survival.PREFIX) -> None:
    """Crash the node, and restart it up to half a second after the fault ends."""
    if context.crash(node, survival, fault.end_us + context.rng.randint(0, SECOND // 2)):
        context.record_fired(node)


def _draw_crash(context: PlanContext) -> SimulatedFault:
    span = context.draw_span(300, context.rng.choice((2_000, 8_000)))
    return context.make_fault(span, nodes=context.draw_group())


def inject_crash(fault: SimulatedFault, context: FaultContext) -> None:
    """Crash the nodes until the fault ends."""
    for node in fault.nodes:
        _kill(context, fault, node)


def _draw_outage(context: PlanContext) -> SimulatedFault:
    """Draw a crash that lasts long enough for the other validators to prune the missed blocks."""
    start_us = context.rng.randint(1_000, 8_000) * MILLISECOND
    end_us = context.rng.randint(20_000, 29_000) * MILLISECOND
    return context.make_fault((start_us, end_us), nodes=(context.draw_node(),))


def _draw_crash_all(context: PlanContext) -> SimulatedFault:
    span = context.draw_span(100, 3_000)
    return context.make_fault(span, nodes=tuple(range(context.validators)))


def _draw_crash_point(context: PlanContext) -> SimulatedFault:
    point = context.rng.choice(CRASH_POINTS)
    skipped_passes = context.rng.randint(0, MAX_SKIP)
    span = context.draw_span(300, 4_000)
    return context.make_fault(span, nodes=(context.draw_node(),), magnitude=skipped_passes, crash_point=point)


def _inject_crash_point(fault: SimulatedFault, context: FaultContext) -> None:
    """Crash the node at the crash point after it has passed that `magnitude` times."""
    assert fault.crash_point is not None
    for node in fault.nodes:
        peers = [peer for peer in range(len(context.nodes)) if peer != node]
        recipients = tuple(context.rng.sample(peers, context.rng.randint(1, max(1, len(peers) - 1))))
        kill = partial(_kill, context, fault, node)
        context.nodes[node].scheduled_crash = ScheduledCrash(fault.crash_point, fault.magnitude, kill, recipients)


def _draw_in_sync(context: PlanContext) -> SimulatedFault:
    span = context.draw_span(300, 4_000)
    return context.make_fault(span, nodes=(context.draw_node(),), magnitude=context.rng.randint(0, 3))


def _inject_in_sync(survival: Survival, fault: SimulatedFault, context: FaultContext) -> None:
    """Schedule a crash during a disk sync, after `magnitude` syncs have completed."""
    for node in fault.nodes:
        kill = partial(_kill_in_sync, survival, context, fault, node)
        context.nodes[node].scheduled_crash = ScheduledCrash(CrashPoint.SYNCING, fault.magnitude, kill)


def _kill_in_sync(survival: Survival, context: FaultContext, fault: SimulatedFault, node: int) -> None:
    """Crash the node, and count the fault as fired only if a record was lost."""
    store = context.nodes[node].store
    lost_before = store.disk.lost_bytes
    context.crash(node, survival, fault.end_us)
    if store.disk.lost_bytes > lost_before:
        context.record_fired(node)


def _draw_pause(context: PlanContext) -> SimulatedFault:
    span = context.draw_span(200, context.rng.choice((1_500, 6_000)))
    return context.make_fault(span, nodes=context.draw_group())


def inject_pause(fault: SimulatedFault, context: FaultContext) -> None:
    """Suspend the nodes, as SIGSTOP would, until the fault ends."""
    for node in fault.nodes:
        context.nodes[node].pause(partial(context.record_fired, node))
        context.scheduler.call_at(max(fault.end_us, context.scheduler.now_us + MILLISECOND), context.nodes[node].resume)


KINDS = (
    FaultKind("power_cut", (1, 4), _draw_crash, inject_crash),
    FaultKind("power_cut_long", (1, 1), _draw_outage, inject_crash),
    FaultKind("power_cut_all", (1, 2), _draw_crash_all, inject_crash),
    FaultKind("power_cut_at_step", (2, 6), _draw_crash_point, _inject_crash_point, required_fields=("crash_point",)),
    FaultKind("power_cut_in_sync", (1, 3), _draw_in_sync, partial(_inject_in_sync, Survival.NOTHING)),
    FaultKind("power_cut_torn_write", (1, 3), _draw_in_sync, partial(_inject_in_sync, Survival.TORN)),
    FaultKind("pause", (1, 4), _draw_pause, inject_pause),
)
