"""A replica skips its step loop after events that change nothing. This optimization must not alter any run."""

import pytest

from sequencer.ordering.consensus.core import Consensus
from sequencer.ordering.lanes.state import LanesOutput
from sequencer.protocol.chain.vote import Vote
from sequencer.protocol.host.effects import Effect
from sequencer.protocol.host.events import Event
from sequencer.protocol.primitives import Instant, ValidatorIndex
from sequencer.replica.replica import Replica
from sequencer.testing.simulation.options import SimulationOptions
from sequencer.testing.simulation.runner import run_seed

SEEDS = (3, 109)
"""Seed 109 once exposed a missed step when the wall clock jumped while a proposal waited for its timestamp."""


def get_traces() -> list[str]:
    return [run_seed(seed, SimulationOptions()).trace_hash for seed in SEEDS]


def force_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    """Run all components to a fixed point after every event."""
    dispatch = Replica._dispatch
    on_vote = Consensus.on_vote

    def dispatch_and_step(self: Replica, event: Event, effects: list[Effect], now: Instant) -> bool:
        dispatch(self, event, effects, now)
        return True

    def vote_and_step(self: Consensus, peer: ValidatorIndex, vote: Vote, now: Instant) -> bool:
        on_vote(self, peer, vote, now)
        self.recheck(now)
        return True

    monkeypatch.setattr(Replica, "_dispatch", dispatch_and_step)
    monkeypatch.setattr(Consensus, "on_vote", vote_and_step)
    monkeypatch.setattr(LanesOutput, "availability_changed", property(lambda _: True, lambda _, value: None))


@pytest.mark.release
def test_stepping_after_every_event_gives_the_same_traces(monkeypatch: pytest.MonkeyPatch) -> None:
    expected = get_traces()
    force_steps(monkeypatch)
    assert get_traces() == expected


@pytest.mark.release
def test_ignoring_lane_changes_gives_different_traces(monkeypatch: pytest.MonkeyPatch) -> None:
    expected = get_traces()
    monkeypatch.setattr(LanesOutput, "availability_changed", property(lambda _: False, lambda _, value: None))
    assert get_traces() != expected
