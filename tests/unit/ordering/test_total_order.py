"""The order of batches depends only on the finalized chain (O2, O3)."""

from dataclasses import replace

import pytest

from sequencer.ordering.total_order import compute_lane_order
from tests.support.core.committee import SigningCommittee, name_digest

SIGNERS = SigningCommittee()
HEADER = SIGNERS.child(SIGNERS.root)
SEED = name_digest("seed")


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
