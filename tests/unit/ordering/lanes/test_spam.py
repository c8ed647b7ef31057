"""Deterministic throttling of lanes that carry inadmissible items (L9)."""

import random

import pytest

from sequencer.ordering.lanes.spam import WINDOW_BLOCKS, ItemClass, SpamWindow
from sequencer.protocol.primitives import LaneLimits

LAG = 8
ADVANCE = 4
LANES = 4
FAST = (ADVANCE,) * LANES
SLOW = (1,) * LANES
Items = list[tuple[int, ItemClass]]


def make_block(*counts: tuple[int, int]) -> Items:
    """Return a block's items, given the (admitted, rejected) counts of each lane."""
    return [
        (lane, item_class)
        for lane, (good, bad) in enumerate(counts)
        for item_class, count in ((ItemClass.ADMITTED, good), (ItemClass.REJECTED, bad))
        for _ in range(count)
    ]


def make_window(blocks: list[Items], base: int = 0) -> SpamWindow:
    """Return the window of a node that executed `blocks` on top of height `base`."""
    window = SpamWindow(base, LAG, ADVANCE, LANES)
    for items in blocks:
        window.on_executed(items)
    return window


@pytest.mark.parametrize(("bad", "limit"), [(0, 4), (2, 4), (3, 1), (20, 1)])
def test_L9_lane_is_throttled_if_more_than_a_tenth_of_its_items_are_inadmissible(bad: int, limit: int) -> None:
    window = make_window([make_block((20 - bad, bad), (5, 0)), *([[]] * LAG)])
    assert window.get_limits(1 + LAG).proposing == (limit, 4, 4, 4)


@pytest.mark.parametrize(("late", "limit"), [(6, 4), (7, 4), (8, 1)])
def test_L9_duplicates_count_as_spam_only_beyond_the_allowance(late: int, limit: int) -> None:
    """Three relayed items allow six duplicates. Among 14 items, one more is below a tenth and two more are above."""
    relayed = [(1, ItemClass.RELAYED)] * 3
    own = [(0, ItemClass.ADMITTED)] * (14 - late) + [(0, ItemClass.DUPLICATE)] * late
    window = make_window([relayed + own, *([[]] * LAG)])
    assert window.get_limits(1 + LAG).proposing == (limit, 4, 4, 4)


def test_L9_window_ends_a_fixed_number_of_blocks_below_the_parent() -> None:
    window = make_window([make_block((0, 1)), *([[]] * (WINDOW_BLOCKS + LAG - 1))])
    slow = [parent for parent in range(1, window.executed + 1) if window.get_limits(parent).proposing[0] == 1]
    assert slow == list(range(1 + LAG, 1 + LAG + WINDOW_BLOCKS))[: len(slow)]
    window.on_executed([])
    assert window.get_limits(WINDOW_BLOCKS + LAG + 1) == LaneLimits(FAST, FAST)


def test_L9b_node_behind_the_window_delays_votes_and_throttles_its_proposals() -> None:
    assert make_window([[]] * 3).get_limits(4 + LAG) == LaneLimits(SLOW, None)


def test_L9b_node_started_from_a_snapshot_throttles_only_its_proposals_until_the_window_fills() -> None:
    window = make_window([make_block((0, 1))] * (WINDOW_BLOCKS + LAG - 1), base=1_000)
    assert window.get_limits(1_000 + WINDOW_BLOCKS + LAG - 1) == LaneLimits(SLOW, FAST)
    window.on_executed([])
    assert window.get_limits(1_000 + WINDOW_BLOCKS + LAG) == LaneLimits((1, 4, 4, 4), (1, 4, 4, 4))


@pytest.mark.parametrize("seed", range(20))
def test_L9_all_nodes_that_know_the_window_compute_the_same_limits(seed: int) -> None:
    rng = random.Random(seed)
    blocks = [
        make_block(*((rng.randrange(12), rng.randrange(3)) for _ in range(LANES)))
        for _ in range(2 * WINDOW_BLOCKS + LAG)
    ]
    parent = rng.randrange(WINDOW_BLOCKS + LAG, len(blocks))
    base = rng.randrange(parent - LAG - WINDOW_BLOCKS + 1)
    early = make_window(blocks[:parent])
    late = make_window(blocks[base:parent], base)
    behind = make_window(blocks[: parent - LAG])
    limits = {window.get_limits(parent) for window in (early, late, behind)}
    assert len(limits) == 1
    assert limits.pop().voting is not None


def test_L9_I11_window_size_is_bounded() -> None:
    window = make_window([make_block((1, 1))] * 500)
    assert (window.size, window.executed) == (window.max_size, 500)
