"""Wire up the monitors, which check each validator's decisions in an epoch against a model of its knowledge."""

from __future__ import annotations

from sequencer.simulation.checkers.availability import ProposedTipMonitor, VoteAvailabilityChecker
from sequencer.simulation.checkers.decisions import JustificationMonitor, ProposalMonitor, VoteMonitor
from sequencer.simulation.checkers.epoch_history import EpochHistory
from sequencer.simulation.checkers.forwarding import ForwardingMonitor
from sequencer.simulation.checkers.lanes import LaneMonitor
from sequencer.simulation.checkers.model import ModelTracker
from sequencer.simulation.checkers.signing import SignatureValidityChecker
from sequencer.simulation.checkers.timing import TimeoutMonitor
from sequencer.simulation.runtime.node import Observer


def make_monitors(history: EpochHistory, validators: int) -> tuple[Observer, ...]:
    """Return the observers that the simulator must attach, in order, to run all monitors."""
    haves = VoteAvailabilityChecker(history, validators)
    tracker = ModelTracker(history, validators)
    support = ProposedTipMonitor(history, haves, validators)
    for monitor in (
        VoteMonitor(history),
        ProposalMonitor(history),
        support,
        TimeoutMonitor(history, validators),
        ForwardingMonitor(history, validators),
        LaneMonitor(history, validators),
        JustificationMonitor(history, validators),
    ):
        tracker.add_monitor(monitor)
    return (haves, support, tracker, SignatureValidityChecker(history))
