"""Validators take turns including an item that all of them know."""

from __future__ import annotations

import pytest

from sequencer.ordering.mempool.ranking import compute_rank
from sequencer.protocol.primitives import Digest, Instant
from sequencer.replica.relays import ranked_inclusion
from sequencer.replica.relays.ranked_inclusion import (
    HEIGHTS_PER_RANK,
    SEEN_HEIGHTS,
    InclusionCandidate,
    RankedInclusion,
)
from tests.support.core.committee import at, name_digest

SIZE = 4
CANDIDATE = InclusionCandidate(name_digest("subject"), name_digest("item"), b"item")


class FakeLane:
    """A lane that accepts items while `has_capacity` is set."""

    def __init__(self) -> None:
        self.has_capacity = True
        self.items: list[bytes] = []

    def add(self, item_id: Digest, item: bytes, now: Instant) -> bool:
        if self.has_capacity:
            self.items.append(item)
        return self.has_capacity


def make_validators() -> dict[int, tuple[RankedInclusion, FakeLane]]:
    """Return each validator's inclusion state and lane, keyed by its rank for `CANDIDATE`."""
    validators: dict[int, tuple[RankedInclusion, FakeLane]] = {}
    for index in range(SIZE):
        lane = FakeLane()
        rank = compute_rank(CANDIDATE.subject, index, SIZE)
        validators[rank] = (RankedInclusion(index, SIZE, lane.add), lane)
    return validators


def test_A9_each_rank_includes_once_after_its_delay() -> None:
    validators = make_validators()
    included: dict[int, int] = {}
    for height in range(10, 10 + SIZE * HEIGHTS_PER_RANK + 4):
        for rank, (inclusion, lane) in validators.items():
            inclusion.include([CANDIDATE], height, at(0))
            if lane.items:
                included.setdefault(rank, height)
    assert included == {rank: 10 + rank * HEIGHTS_PER_RANK for rank in range(SIZE)}
    assert all(lane.items == [b"item"] for _, lane in validators.values())


def test_A9_withdrawn_candidate_loses_its_turn() -> None:
    inclusion, lane = make_validators()[1]
    inclusion.include([CANDIDATE], 10, at(0))
    inclusion.include([], 11, at(0))
    assert inclusion.size == 0
    inclusion.include([CANDIDATE], 12, at(0))
    assert lane.items == []


def test_A14_second_item_of_a_subject_waits_for_the_next_height() -> None:
    inclusion, lane = make_validators()[0]
    other = InclusionCandidate(CANDIDATE.subject, name_digest("item 2"), b"2")
    inclusion.include([CANDIDATE, other], 10, at(0))
    inclusion.include([CANDIDATE, other], 10, at(5))
    assert lane.items == [b"item"]
    inclusion.include([CANDIDATE, other], 11, at(10))
    assert lane.items == [b"item", b"2"]


def test_A9_candidate_added_between_blocks_is_tracked_with_the_existing_ones() -> None:
    inclusion, lane = make_validators()[0]
    other = InclusionCandidate(CANDIDATE.subject, name_digest("item 2"), b"2")
    inclusion.include([other], 10, at(0))
    inclusion.include_more([CANDIDATE], 10, at(5))
    inclusion.include_more([CANDIDATE], 11, at(10))
    assert (lane.items, inclusion.size) == ([b"2", b"item"], 2)
    inclusion.include([CANDIDATE, other], 11, at(15))
    assert lane.items == [b"2", b"item"]


def test_A9_subject_seen_in_another_lane_delays_all_ranks_but_the_first() -> None:
    validators = make_validators()
    included: dict[int, int] = {}
    for height in range(10, 24):
        for rank, (inclusion, lane) in validators.items():
            inclusion.on_seen([CANDIDATE.subject], height)
            inclusion.include([CANDIDATE], height, at(0))
            if lane.items:
                included.setdefault(rank, height)
    assert included == {0: 10, 1: 10 + SEEN_HEIGHTS, 2: 10 + SEEN_HEIGHTS, 3: 10 + SEEN_HEIGHTS}


def test_A9_inclusion_is_retried_if_the_lane_is_full() -> None:
    inclusion, lane = make_validators()[0]
    lane.has_capacity = False
    inclusion.include([CANDIDATE], 10, at(0))
    lane.has_capacity = True
    inclusion.include([CANDIDATE], 11, at(0))
    assert lane.items == [b"item"]


def test_A9_candidate_beyond_the_limit_is_postponed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ranked_inclusion, "MAX_CANDIDATES", 1)
    inclusion, _ = make_validators()[0]
    other = InclusionCandidate(name_digest("other"), name_digest("item 2"), b"2")
    inclusion.include([CANDIDATE, other], 10, at(0))
    assert (inclusion.size, inclusion.postponed) == (1, 1)
    inclusion.include([other], 11, at(0))
    assert (inclusion.size, inclusion.postponed) == (1, 1)


def test_node_without_a_lane_tracks_nothing() -> None:
    inclusion = RankedInclusion(None, SIZE, None)
    inclusion.include([CANDIDATE], 10, at(0))
    assert inclusion.size == 0


def test_A21_every_rank_includes_an_urgent_item() -> None:
    urgent = CANDIDATE._replace(urgent_height=11)
    for rank, (inclusion, lane) in make_validators().items():
        inclusion.on_seen([CANDIDATE.subject], 10)
        inclusion.include([urgent], 10, at(0))
        assert bool(lane.items) is (rank == 0)
        inclusion.include([urgent], 11, at(0))
        inclusion.include([urgent], 12, at(0))
        assert lane.items == [b"item"]
