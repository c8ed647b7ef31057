"""Network faults: delays, reordering between streams, broken connections and partitions.

A link is one direction of a connection. It has one ordered stream for votes and one for data.
"""

from collections.abc import Iterable
from itertools import product

from sequencer.protocol.host.peer_messages import StreamKind
from sequencer.testing.simulation.faults.fault import (
    MAX_END_US,
    FaultContext,
    FaultKind,
    PlanContext,
    SimulatedFault,
)
from sequencer.testing.simulation.runtime.network import Impairment
from sequencer.testing.simulation.runtime.scheduler import MILLISECOND, SECOND


def _impair(fault: SimulatedFault, context: FaultContext, impairment: Impairment) -> None:
    """Impair every link from `nodes` to `targets` until the fault ends."""
    for source in fault.nodes:
        for target in fault.targets:
            if source != target:
                impairments = context.network.get_link(source, target).impairments
                impairments.append(impairment)
                context.scheduler.call_at(fault.end_us, impairments.remove, impairment)


def _draw_delay(context: PlanContext) -> SimulatedFault:
    """Draw one link, all links from a node, or all links to a node."""
    all_nodes = tuple(range(context.validators))
    nodes, targets = context.rng.choice(((None, None), (None, all_nodes), (all_nodes, None)))
    one, other = context.draw_pair()
    max_delay_us = context.rng.randint(200, 4_000) * MILLISECOND
    span = context.draw_span(300, 6_000)
    return context.make_fault(span, nodes=nodes or (one,), targets=targets or (other,), magnitude=max_delay_us)


def inject_delay(fault: SimulatedFault, context: FaultContext) -> None:
    """Delay each message by up to `magnitude` microseconds."""
    _impair(fault, context, Impairment(context.rng, context.record_fired, fault.magnitude))


def _draw_one_way_slow(context: PlanContext) -> SimulatedFault:
    one, other = context.draw_pair()
    span = context.draw_span(2_000, 12_000)
    return context.make_fault(
        span, nodes=(one,), targets=(other,), magnitude=context.rng.randint(500, 3_000) * MILLISECOND
    )


def _draw_gst(context: PlanContext) -> SimulatedFault:
    """Draw a delay on all links that lasts from the start until a random global stabilization time (GST)."""
    all_nodes = tuple(range(context.validators))
    end_us = context.rng.randint(4 * SECOND, MAX_END_US // 2)
    return context.make_fault(
        (0, end_us), nodes=all_nodes, targets=all_nodes, magnitude=context.rng.randint(300, 3_000) * MILLISECOND
    )


def _draw_reorder(context: PlanContext) -> SimulatedFault:
    one, other = context.draw_pair()
    max_delay_us = context.rng.randint(300, 2_000) * MILLISECOND
    span = context.draw_span(3_000, 10_000)
    return context.make_fault(span, nodes=(one, other), targets=(one, other), magnitude=max_delay_us)


def _inject_reorder(fault: SimulatedFault, context: FaultContext) -> None:
    """Delay one stream by up to `magnitude` microseconds, so that the other stream overtakes it."""
    stream = context.rng.choice((StreamKind.VOTES, StreamKind.DATA))
    _impair(
        fault,
        context,
        Impairment(context.rng, context.record_fired, fault.magnitude, stream=stream, counts_reordering_only=True),
    )


def _draw_asymmetric(context: PlanContext) -> SimulatedFault:
    one, other = context.draw_pair()
    span = context.draw_span(2_000, 8_000)
    return context.make_fault(span, nodes=(one,), targets=(other,))


def _inject_asymmetric(fault: SimulatedFault, context: FaultContext) -> None:
    """Hold all messages in one direction until the fault ends, and then deliver them or break the connection."""
    _impair(fault, context, Impairment(context.rng, context.record_fired, 0, hold_until_us=fault.end_us))
    if context.rng.random() < 0.5:
        left, right = sorted((*fault.nodes, *fault.targets))
        context.scheduler.call_at(fault.end_us - 1, context.network.break_connection, left, right, context.record_fired)


def _draw_loss(context: PlanContext) -> SimulatedFault:
    start_us, _ = context.draw_span(300, 300)
    one, other = context.draw_pair()
    return context.make_fault((start_us, start_us), nodes=(one,), targets=(other,))


def _inject_loss(fault: SimulatedFault, context: FaultContext) -> None:
    """Break a connection, which loses its messages in flight."""
    left, right = sorted((*fault.nodes, *fault.targets))
    context.network.break_connection(left, right, context.record_fired)


def _draw_duplicate(context: PlanContext) -> SimulatedFault:
    one, other = context.draw_pair()
    span = context.draw_span(2_000, 5_000)
    return context.make_fault(span, nodes=(one,), targets=(other,))


def _inject_duplicate(fault: SimulatedFault, context: FaultContext) -> None:
    """Break a connection, and deliver its last messages again after the reconnection."""
    left, right = sorted((*fault.nodes, *fault.targets))
    for source, target in ((left, right), (right, left)):
        context.network.get_link(source, target).start_recording(context.record_fired)
        context.scheduler.call_at(fault.end_us + 2_000_000, context.network.get_link(source, target).stop_recording)
    context.scheduler.call_at((fault.start_us + fault.end_us) // 2, context.network.break_connection, left, right)


def _disconnect(context: FaultContext, pairs: Iterable[tuple[int, int]], end_us: int) -> None:
    """Disconnect each pair of nodes until `end_us`."""
    chosen = sorted({(min(pair), max(pair)) for pair in pairs if pair[0] != pair[1]})
    partition = context.network.partition(chosen, context.record_fired)
    context.scheduler.call_at(end_us, context.network.heal, partition)


def _draw_partition(context: PlanContext) -> SimulatedFault:
    group = context.rng.sample(range(context.validators), context.validators // 2)
    span = context.draw_span(500, 6_000)
    return context.make_fault(span, nodes=tuple(sorted(group)))


def _draw_isolation(context: PlanContext) -> SimulatedFault:
    span = context.draw_span(500, 8_000)
    return context.make_fault(span, nodes=(context.draw_node(),))


def inject_partition(fault: SimulatedFault, context: FaultContext) -> None:
    """Disconnect `nodes` from all other nodes."""
    others = [node for node in range(len(context.nodes)) if node not in fault.nodes]
    _disconnect(context, product(fault.nodes, others), fault.end_us)


def _draw_bridge(context: PlanContext) -> SimulatedFault:
    """Draw two groups to separate, leaving one node connected to both."""
    order = context.rng.sample(range(context.validators), context.validators)
    half = (context.validators - 1) // 2
    span = context.draw_span(1_000, 8_000)
    return context.make_fault(span, nodes=tuple(order[:half]), targets=tuple(order[half:-1]))


def _inject_partial_partition(fault: SimulatedFault, context: FaultContext) -> None:
    """Disconnect `nodes` from `targets`."""
    _disconnect(context, product(fault.nodes, fault.targets), fault.end_us)


def _draw_eclipse(context: PlanContext) -> SimulatedFault:
    """Draw a node to separate from all its peers but one."""
    victim, peer = context.draw_pair()
    others = tuple(node for node in range(context.validators) if node not in (victim, peer))
    span = context.draw_span(1_000, 8_000)
    return context.make_fault(span, nodes=(victim,), targets=others)


KINDS = (
    FaultKind("delay", (1, 4), _draw_delay, inject_delay),
    FaultKind("delay_one_way", (1, 3), _draw_one_way_slow, inject_delay),
    FaultKind("delay_until_gst", (1, 1), _draw_gst, inject_delay),
    FaultKind("reorder", (2, 4), _draw_reorder, _inject_reorder),
    FaultKind("partition_one_way", (2, 4), _draw_asymmetric, _inject_asymmetric, is_pairwise=True),
    FaultKind("connection_loss", (3, 12), _draw_loss, _inject_loss, is_pairwise=True),
    FaultKind("duplicate", (2, 4), _draw_duplicate, _inject_duplicate, is_pairwise=True),
    FaultKind("partition", (1, 2), _draw_partition, inject_partition),
    FaultKind("partition_one", (1, 3), _draw_isolation, inject_partition),
    FaultKind("partition_around_hub", (1, 3), _draw_bridge, _inject_partial_partition),
    FaultKind("partition_eclipse", (2, 3), _draw_eclipse, _inject_partial_partition),
)
