"""A simulated run fails if a running count of the replica leaks (I11)."""

import pytest

from sequencer.ordering.lanes.lane import Lane
from sequencer.ordering.lanes.own_lane import OwnLane
from sequencer.protocol.chain.batch import Batch
from sequencer.protocol.primitives import Digest
from sequencer.testing.simulation.checkers.liveness import run_until_nothing_is_owed
from sequencer.testing.simulation.options import SimulationOptions
from sequencer.testing.simulation.runner import run_seed

pytestmark = pytest.mark.release


def test_I11_byte_count_that_does_not_drain_fails_the_run(monkeypatch: pytest.MonkeyPatch) -> None:
    pop_items = OwnLane._pop_items

    def pop_and_leak(lane: OwnLane) -> list[tuple[Digest, bytes]]:
        lane._waiting_bytes += 1
        return pop_items(lane)

    monkeypatch.setattr(OwnLane, "_pop_items", pop_and_leak)
    monkeypatch.setattr(run_until_nothing_is_owed, "__kwdefaults__", {"max_wait_us": 10_000_000})
    (violation,) = run_seed(0, SimulationOptions(plan=())).violations
    assert violation.rule == "I11"
    assert "own_lane_waiting_bytes" in violation.detail


def test_I11_byte_count_that_differs_from_its_table_fails_the_run(monkeypatch: pytest.MonkeyPatch) -> None:
    count_pushed = Lane.count_pushed

    def count_too_much(lane: Lane, batch: Batch) -> None:
        count_pushed(lane, batch)
        lane.pushed_bytes += 1

    monkeypatch.setattr(Lane, "count_pushed", count_too_much)
    violation = run_seed(0, SimulationOptions(plan=())).violations[0]
    assert violation.rule == "I11"
    assert "lane_miscount" in violation.detail
