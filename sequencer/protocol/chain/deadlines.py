"""The limits on deadlines that follow from the longest run of faulty leaders in a committee (A21, A55)."""

from __future__ import annotations

from sequencer.protocol.parameters import MAX_DECIDE_WITHIN

MAX_CATCH_UP_TICKS = 7
"""The cap on the uncounted time that the deadline clock remembers.

Each further tick would also lengthen the waits of a large committee whose leaders are all correct.
"""
DECISION_TICKS = 3
"""The ticks that responsive executors need to get their verdict ordered."""


def compute_catch_up_ticks(faulty_run: int) -> int:
    """Return the most uncounted time that the deadline clock remembers, in ticks.

    This is one tick for each correct leader in a round of 3 * `faulty_run` + 1 leaders.
    """
    return min(2 * faulty_run + 1, MAX_CATCH_UP_TICKS)


def compute_min_decide_within(faulty_run: int) -> int:
    """Return the shortest timeout of a bundle that needs a verdict, in ticks.

    The first faulty leader can order the bundle, and the others can keep it from becoming final for a tick each. The
    clock then catches up, and the executors must still have time.
    """
    return min(faulty_run - 1 + compute_catch_up_ticks(faulty_run) + DECISION_TICKS, MAX_DECIDE_WITHIN)
