"""Wire up the monitors, which check each validator's decisions against a model of its knowledge."""

from __future__ import annotations

from sequencer.simulation.checkers.availability import SupportMonitor, VoteAvailabilityChecker
from sequencer.simulation.checkers.decisions import ProposalMonitor, VoteMonitor
from sequencer.simulation.checkers.forwarding import ForwardingMonitor
from sequencer.simulation.checkers.grounds import GroundMonitor
from sequencer.simulation.checkers.knowledge import Knowledge
from sequencer.simulation.checkers.ledger import Ledger
from sequencer.simulation.checkers.pushing import PushMonitor
from sequencer.simulation.checkers.signing import SigningMonitor
from sequencer.simulation.checkers.timing import TimeMonitor
from sequencer.simulation.runtime.node import Observer


def make_monitors(ledger: Ledger, validators: int) -> tuple[Observer, ...]:
    """Return the observers that the simulator must attach, in order, to run all monitors."""
    haves = VoteAvailabilityChecker(ledger, validators)
    tracker = Knowledge(ledger, validators)
    support = SupportMonitor(ledger, haves, validators)
    for monitor in (
        VoteMonitor(ledger),
        ProposalMonitor(ledger),
        support,
        TimeMonitor(ledger, validators),
        ForwardingMonitor(ledger, validators),
        PushMonitor(ledger, validators),
        GroundMonitor(ledger, validators),
    ):
        tracker.ask(monitor)
    return (haves, support, tracker, SigningMonitor(ledger))
