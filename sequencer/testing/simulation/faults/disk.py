"""Disk faults: slow syncs, a full disk, and the loss or corruption of data that was already synced.

The protocol assumes that synced data is durable. Faults that break this assumption therefore affect only the validators
that the plan designates as unreliable, which count towards the tolerated faulty voting power.
"""

from functools import partial

from sequencer.testing.simulation.faults.fault import FaultContext, FaultKind, PlanContext, SimulatedFault
from sequencer.testing.simulation.runtime.crash_points import Survival
from sequencer.testing.simulation.runtime.node import SlowSync
from sequencer.testing.simulation.runtime.scheduler import MILLISECOND


def _draw_stall_writes(context: PlanContext) -> SimulatedFault:
    max_delay_us = context.rng.randint(100, 2_000) * MILLISECOND
    span = context.draw_span(300, 6_000)
    return context.make_fault(span, nodes=context.draw_group(), magnitude=max_delay_us)


def _inject_stall_writes(fault: SimulatedFault, context: FaultContext) -> None:
    """Prolong each sync by up to `magnitude` microseconds."""
    for node in fault.nodes:
        slow = SlowSync(context.rng, fault.magnitude, partial(context.record_fired, node))
        context.nodes[node].slow_syncs.append(slow)
        context.scheduler.call_at(fault.end_us, context.nodes[node].slow_syncs.remove, slow)


def _draw_disk_errors(context: PlanContext) -> SimulatedFault:
    span = context.draw_span(500, 5_000)
    return context.make_fault(span, nodes=(context.draw_node(),))


def _inject_disk_errors(fault: SimulatedFault, context: FaultContext) -> None:
    """Crash the node at its next write, and restart it when the fault ends."""
    for node in fault.nodes:
        context.nodes[node].on_disk_full = partial(_on_disk_full, fault, context, node)
        context.scheduler.call_at(fault.end_us, _free_space, context, node)


def _on_disk_full(fault: SimulatedFault, context: FaultContext, node: int) -> None:
    if context.crash(node, Survival.TORN, fault.end_us):
        context.record_fired(node)


def _free_space(context: FaultContext, node: int) -> None:
    context.nodes[node].on_disk_full = None


def _draw_corruption(context: PlanContext) -> SimulatedFault:
    span = context.draw_span(300, 3_000)
    return context.make_fault(span, nodes=context.draw_unreliable())


def _inject_lost_fsync(fault: SimulatedFault, context: FaultContext) -> None:
    """Crash the node and undo its last vote log sync. It has already sent those votes, so it may equivocate."""
    for node in fault.nodes:
        context.crash(node, Survival.NOTHING, fault.end_us)
        if context.nodes[node].store.lose_last_sync():
            context.mark_faulty(node)
            context.record_fired()


def _inject_vote_log_corruption(fault: SimulatedFault, context: FaultContext) -> None:
    """Crash the node and flip a bit in its vote log. The node becomes faulty if the corruption is undetectable."""
    for node in fault.nodes:
        store = context.nodes[node].store
        context.crash(node, Survival.PREFIX, fault.end_us)
        if store.corrupt_vote_log(context.rng):
            context.record_fired(node)
            if store.has_lost_votes:
                context.mark_faulty(node)


def _inject_bit_rot(fault: SimulatedFault, context: FaultContext) -> None:
    """Damage one stored block or batch and any stored states, and restart the node half of the time."""
    for node in fault.nodes:
        context.nodes[node].store.corrupt_states(context.rng)
        context.nodes[node].on_damaged_state = partial(_on_damaged_state, context, node)
        if context.nodes[node].store.corrupt_record(context.rng):
            context.record_fired(node)
            if context.rng.random() < 0.5:
                context.crash(node, Survival.PREFIX, fault.end_us)


def _on_damaged_state(context: FaultContext, node: int) -> None:
    """Restart a node without its stored states, as the error about a damaged state advises."""
    context.crash(node, Survival.PREFIX, context.scheduler.now_us + 300 * MILLISECOND)
    context.nodes[node].store.discard_states()
    context.nodes[node].states_discarded += 1


def _inject_empty_disk(fault: SimulatedFault, context: FaultContext) -> None:
    """Restart the node on an empty disk. Without a vote log it must sync as a non-voting observer."""
    for node in fault.nodes:
        context.crash(node, Survival.NOTHING, fault.end_us)
        context.nodes[node].store.erase()
        context.record_fired(node)


KINDS = (
    FaultKind("stall_writes", (1, 3), _draw_stall_writes, _inject_stall_writes),
    FaultKind("disk_errors", (1, 3), _draw_disk_errors, _inject_disk_errors),
    FaultKind("lost_fsync", (1, 1), _draw_corruption, _inject_lost_fsync),
    FaultKind("vote_log_corruption", (1, 1), _draw_corruption, _inject_vote_log_corruption),
    FaultKind("empty_disk", (1, 1), _draw_corruption, _inject_empty_disk),
    FaultKind("bit_rot", (1, 4), _draw_corruption, _inject_bit_rot),
)
CORRUPTING_FAULTS = frozenset(kind.name for kind in KINDS if kind.draw is _draw_corruption)
"""The kinds that affect only unreliable validators. A run without such validators never has them."""
