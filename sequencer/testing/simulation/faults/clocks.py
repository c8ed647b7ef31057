"""Clock faults: wall clocks with an offset, and monotonic clocks that run fast or slow.

Unreliable validators may exceed the protocol's allowed clock drift, and count towards the tolerated faulty voting
power. Each `_draw_*` function plans a fault before a simulated run, and `_inject_*` applies it.
"""

from functools import partial

from sequencer.testing.simulation.faults.fault import FaultContext, FaultKind, PlanContext, SimulatedFault

MAX_SKEW_MS = 150
"""The largest offset for a reliable validator. It keeps such validators within the allowed clock drift."""
RATES = (700, 1_400)
"""The rates of a slow and a fast monotonic clock, in thousandths."""


def _draw_skew(context: PlanContext) -> SimulatedFault:
    """Draw a small offset for any validator, or an excessive one for a validator with unreliable hardware."""
    span = context.draw_span(500, 8_000)
    if context.unreliable and context.rng.random() < 0.5:
        offset_ms = context.rng.choice((context.drift_ms, 2 * context.drift_ms, 10_000, 60_000))
        return context.make_fault(
            span, nodes=context.draw_unreliable(), magnitude=context.rng.choice((-1, 1)) * offset_ms
        )
    return context.make_fault(
        span, nodes=(context.draw_node(),), magnitude=context.rng.choice((-1, 1)) * context.rng.randint(50, MAX_SKEW_MS)
    )


def _inject_skew(fault: SimulatedFault, context: FaultContext) -> None:
    """Shift the wall clock by `magnitude` milliseconds until the fault ends."""
    for node in fault.nodes:
        clock = context.nodes[node].clock
        clock.set_shift(fault.magnitude, partial(context.record_fired, node))
        context.scheduler.call_at(fault.end_us, clock.set_shift, 0)


def _inject_jump(fault: SimulatedFault, context: FaultContext) -> None:
    """Shift the wall clock by `magnitude` milliseconds, and reverse the sign halfway through the fault."""
    for node in fault.nodes:
        clock = context.nodes[node].clock
        middle_us = (fault.start_us + fault.end_us) // 2
        clock.set_shift(fault.magnitude, partial(context.record_fired, node))
        context.scheduler.call_at(middle_us, clock.set_shift, -fault.magnitude, partial(context.record_fired, node))
        context.scheduler.call_at(fault.end_us, clock.set_shift, 0, partial(context.record_fired, node))


def _draw_drift(context: PlanContext) -> SimulatedFault:
    span = context.draw_span(1_000, 12_000)
    return context.make_fault(span, nodes=context.draw_group(), magnitude=context.rng.choice(RATES))


def _inject_drift(fault: SimulatedFault, context: FaultContext) -> None:
    """Run the monotonic clock at `magnitude` thousandths of its nominal rate."""
    for node in fault.nodes:
        context.nodes[node].set_clock_rate(fault.magnitude, partial(context.record_fired, node))
        context.scheduler.call_at(fault.end_us, context.nodes[node].set_clock_rate, 1_000)


KINDS = (
    FaultKind("clock_skew", (1, 4), _draw_skew, _inject_skew),
    FaultKind("clock_jump", (1, 4), _draw_skew, _inject_jump),
    FaultKind("clock_drift", (1, 3), _draw_drift, _inject_drift),
)
