"""Wire up the monitors, which check each validator's decisions in an epoch against a model of its knowledge."""

from __future__ import annotations

from sequencer.testing.simulation.checkers.epoch_history import EpochHistory
from sequencer.testing.simulation.checkers.validator.availability import ProposedTipMonitor, VoteAvailabilityChecker
from sequencer.testing.simulation.checkers.validator.decisions import JustificationMonitor, ProposalMonitor, VoteMonitor
from sequencer.testing.simulation.checkers.validator.forwarding import ForwardingMonitor
from sequencer.testing.simulation.checkers.validator.knowledge import ModelTracker
from sequencer.testing.simulation.checkers.validator.lanes import LaneMonitor
from sequencer.testing.simulation.checkers.validator.signing import SignatureValidityChecker
from sequencer.testing.simulation.checkers.validator.timing import TimeoutMonitor
from sequencer.testing.simulation.runtime.node import Observer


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
