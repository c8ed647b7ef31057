"""Crashes between the steps with which a node ends one epoch and starts the next (E5b), and one that spans epochs.

A boundary crash is armed at its start time and waits for the next epoch change. The nodes then stay down for its
duration. A crash point is a step in writing a record, syncing it and sending the messages that depend on it.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from sequencer.protocol.host.effects import Effect, PersistBlock, PersistEpoch, PersistEpochChange, PersistVote
from sequencer.testing.simulation.allocation import CANDIDATE_COUNT
from sequencer.testing.simulation.faults.fault import (
    MAX_END_US,
    FaultContext,
    FaultFields,
    FaultKind,
    PlanContext,
    SimulatedFault,
)
from sequencer.testing.simulation.faults.process import inject_crash
from sequencer.testing.simulation.runtime.crash_points import CRASH_POINTS, ScheduledCrash, Survival
from sequencer.testing.simulation.runtime.scheduler import SECOND

TRIGGERS: tuple[Callable[[Effect], bool], ...] = (
    lambda effect: isinstance(effect, PersistVote) and effect.header is not None and effect.header.is_closing,
    lambda effect: isinstance(effect, PersistBlock) and effect.block.header.is_closing,
    lambda effect: isinstance(effect, PersistEpochChange),
    lambda effect: isinstance(effect, PersistEpoch),
    lambda effect: isinstance(effect, PersistVote) and effect.record.epoch > 0 and effect.record.number == 1,
)
"""The vote for the closing block, that block, the proof of the epoch's end, the new vote log and its first record."""


def _draw(context: PlanContext, nodes: tuple[int, ...]) -> FaultFields:
    return (*context.draw_span(100, 3_000), nodes, (), context.rng.randrange(len(TRIGGERS) * len(CRASH_POINTS)))


def _draw_group(context: PlanContext) -> FaultFields:
    return _draw(context, context.draw_group())


def _draw_all(context: PlanContext) -> FaultFields:
    return _draw(context, tuple(range(context.validators)))


def _inject(is_simultaneous: bool, fault: SimulatedFault, context: FaultContext) -> None:
    """Crash each node at the step that `magnitude` encodes, or all of them when the first one gets there."""
    trigger, point = divmod(fault.magnitude % (len(TRIGGERS) * len(CRASH_POINTS)), len(CRASH_POINTS))
    for node in fault.nodes:
        peers = [peer for peer in range(len(context.nodes)) if peer != node]
        recipients = tuple(context.rng.sample(peers, context.rng.randint(1, len(peers))))
        kill = partial(_kill, fault, context, fault.nodes if is_simultaneous else (node,))
        context.nodes[node].scheduled_crash = ScheduledCrash(
            CRASH_POINTS[point], 0, kill, recipients, TRIGGERS[trigger]
        )


def _kill(fault: SimulatedFault, context: FaultContext, nodes: tuple[int, ...]) -> None:
    for node in nodes:
        restart_us = context.scheduler.now_us + context.rng.randint(0, fault.end_us - fault.start_us)
        if context.crash(node, context.rng.choice(tuple(Survival)), restart_us):
            context.record_fired(node)


def _draw_absence(context: PlanContext) -> FaultFields:
    """Draw a long crash of the first candidate, which often has the fifth seat and can therefore be jailed (K5)."""
    start_us = context.rng.randint(SECOND, 8 * SECOND)
    end_us = context.rng.randint(20 * SECOND, MAX_END_US)
    return start_us, end_us, (context.validators - CANDIDATE_COUNT,), (), 0


KINDS = (
    FaultKind("power_cut_at_boundary", (2, 5), _draw_group, partial(_inject, False), needs_epochs=True),
    FaultKind("power_cut_all_at_boundary", (1, 2), _draw_all, partial(_inject, True), needs_epochs=True),
    FaultKind("power_cut_candidate", (1, 1), _draw_absence, inject_crash, needs_epochs=True),
)
