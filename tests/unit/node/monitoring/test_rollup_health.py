"""Roots are overdue only after both block time and blocks have passed."""

from sequencer.node.monitoring.rollup_health import ROOTS_DUE_MS, RootsDeadline
from sequencer.replica.executors.report_pool import RETENTION_HEIGHTS


def test_neither_many_blocks_nor_a_leap_of_block_time_make_roots_overdue_before_their_votes_expire() -> None:
    deadline = RootsDeadline(certified_height=5, seen_ms=0)
    assert not deadline.observe(height=999, time_ms=ROOTS_DUE_MS - 1)
    for height in range(1_000, 1_000 + RETENTION_HEIGHTS):
        assert not deadline.observe(height=height, time_ms=100 * ROOTS_DUE_MS)
    assert deadline.observe(height=1_000 + RETENTION_HEIGHTS, time_ms=100 * ROOTS_DUE_MS)
