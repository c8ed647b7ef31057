"""Check liveness by running a network until it owes nothing.

An *obligation* is something that must happen eventually, such as the ordering of an accepted transaction. Each liveness
checker lists its open obligations and knows no deadline, because a raised price, a spent gas budget or a faulty peer
can all cause a permitted delay. A run fails only if an obligation outlasts one generous limit. The method follows the
liveness mode of TigerBeetle's simulator.
"""

from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple, TypeAlias

from sequencer.testing.simulation.checkers.history import RunHistory
from sequencer.testing.simulation.runtime.scheduler import SECOND

MAX_WAIT_US = 300 * SECOND
"""The simulated time after which an open obligation is a violation."""
POLL_INTERVAL_US = SECOND // 2


class OwedProgress(NamedTuple):
    """Something that the network still owes. The fields are those of the `RuleViolation` that it can become."""

    rule: str
    detail: str
    number: int = 0
    node: int = -1
    unit: str = "height"


ListObligations: TypeAlias = Callable[[], Iterable[OwedProgress]]


def run_until_nothing_is_owed(
    history: RunHistory,
    advance: Callable[[int], None],
    checkers: Sequence[ListObligations],
    *,
    max_wait_us: int = MAX_WAIT_US,
) -> None:
    """Let time pass until no checker lists an obligation, or report what is still owed after `max_wait_us`.

    Args:
        history: Receives the first open obligation of each checker. Any other violation in it ends the wait.
        advance: Runs the network for a number of microseconds.
        checkers: The most basic one comes first, because a stalled chain leaves all others waiting too.
        max_wait_us: The simulated time after which an open obligation is a violation.
    """
    waited_us = 0
    while not history.has_failed:
        firsts = (next(iter(list_obligations()), None) for list_obligations in checkers)
        owed = [obligation for obligation in firsts if obligation is not None]
        if not owed:
            return
        if waited_us >= max_wait_us:
            for obligation in owed:
                detail = f"{obligation.detail} after a wait of {waited_us // SECOND} s"
                history.report(obligation.rule, obligation.number, obligation.node, detail, obligation.unit)
            return
        advance(POLL_INTERVAL_US)
        waited_us += POLL_INTERVAL_US
