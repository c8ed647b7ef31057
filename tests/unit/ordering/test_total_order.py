"""The order of batches depends only on the finalized chain (O2, O3)."""

from __future__ import annotations

from dataclasses import replace

import pytest

from sequencer.ordering.total_order import compute_batch_order, compute_lane_order
from tests.support.core.committee import SigningCommittee, name_digest

SIGNERS = SigningCommittee()
HEADER = SIGNERS.child(SIGNERS.root)
SEED = name_digest("seed")
LANES = [SIGNERS.chain(lane, count) for lane, count in enumerate((3, 0, 1, 2))]


def test_O3_lane_order_is_a_permutation() -> None:
    assert sorted(compute_lane_order(SEED, HEADER)) == [0, 1, 2, 3]


def test_O3_lane_order_matches_the_test_vector() -> None:
    assert compute_lane_order(bytes(32), replace(HEADER, view=7)) == (3, 0, 2, 1)


@pytest.mark.parametrize("field", ["height", "time_ms", "parent_view"])
def test_O3_height_timestamp_and_parent_view_do_not_affect_the_lane_order(field: str) -> None:
    headers = [replace(HEADER, **{field: number}) for number in range(20)]  # type: ignore[arg-type] # numbers
    assert len({compute_lane_order(SEED, header) for header in headers}) == 1


def test_O3_cut_does_not_affect_the_lane_order() -> None:
    other = replace(HEADER, cut=HEADER.cut[::-1])
    assert compute_lane_order(SEED, other) == compute_lane_order(SEED, HEADER)


def test_O3_grinding_the_parent_digest_does_not_affect_the_lane_order() -> None:
    headers = [replace(HEADER, parent_digest=name_digest(str(number))) for number in range(60)]
    assert len({compute_lane_order(SEED, header) for header in headers}) == 1


def test_O3_every_lane_is_first_for_some_seed_and_for_some_view() -> None:
    assert {compute_lane_order(name_digest(str(number)), HEADER)[0] for number in range(60)} == {0, 1, 2, 3}
    assert {compute_lane_order(SEED, replace(HEADER, view=view))[0] for view in range(60)} == {0, 1, 2, 3}


def test_O3_batches_are_interleaved_round_robin() -> None:
    order = compute_lane_order(SEED, HEADER)
    expected = [(step, lane) for step in range(3) for lane in order if step < len(LANES[lane])]
    batches = compute_batch_order(SEED, HEADER, LANES)
    assert [(batch.header.position - 1, batch.header.lane) for batch in batches] == expected


def test_O3_every_batch_appears_once() -> None:
    batches = compute_batch_order(SEED, HEADER, LANES)
    assert sorted(b.digest for b in batches) == sorted(b.digest for lane in LANES for b in lane)


def test_O3_empty_block_has_no_batches() -> None:
    assert compute_batch_order(SEED, HEADER, [[], [], [], []]) == ()
