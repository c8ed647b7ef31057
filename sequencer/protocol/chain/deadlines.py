"""The limits on waiting, which follow from the timeout and from the longest run of faulty leaders (A8e, A55)."""

from dataclasses import dataclass

from sequencer.protocol.parameters import MAX_BLOCKS_PER_TICK, MAX_WAIT_TICKS

MAX_CATCH_UP_TICKS = 7
"""The cap on the uncounted time that the deadline clock remembers.

Each further tick would also lengthen the waits of a large committee whose leaders are all correct.
"""
DECISION_TICKS = 3
"""The ticks that responsive executors need to get their verdict ordered."""
MAX_GRACE_TICKS = MAX_WAIT_TICKS // 2
MAX_PENDING_HEIGHTS = MAX_WAIT_TICKS * MAX_BLOCKS_PER_TICK
"""The most blocks for which an item is pending, whatever the parameters and however an upgrade changes them."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DeadlineRules:
    """A network's limits on waiting, in ticks of the deadline clock."""

    catch_up_ticks: int
    """The most uncounted time that the clock remembers (A55)."""
    grace_ticks: int
    """The time that executors may need for a verdict despite faulty leaders. Timeouts are this far apart (A8f)."""
    timeout_ticks: int
    """The time for which a bundle may keep others waiting for its own rollups (A8e)."""

    @property
    def max_wait_ticks(self) -> int:
        """The time within which every item is decided. It covers the timeout of one other bundle, and its own."""
        return min(2 * (self.timeout_ticks + self.grace_ticks), MAX_WAIT_TICKS)

    @property
    def max_age_ticks(self) -> int:
        """The time after which a bundle is overdue whatever it has waited for, so that it times out soon enough."""
        return self.max_wait_ticks - self.grace_ticks

    @property
    def silence_ticks(self) -> int:
        """The time without a certificate after which a rollup is silent (A13)."""
        return (self.timeout_ticks + self.grace_ticks) // 3


def make_deadline_rules(timeout_ticks: int, faulty_run: int) -> DeadlineRules:
    """Return the limits for a network's parameter `timeout_ticks` and its longest run of faulty leaders."""
    # This is one tick for each correct leader in a round of 3 * faulty_run + 1 leaders.
    catch_up_ticks = min(2 * faulty_run + 1, MAX_CATCH_UP_TICKS)
    # The first faulty leader can order a bundle, and the others can keep it from becoming final for a tick each. The
    # clock then catches up, and the executors must still have time.
    grace_ticks = min(faulty_run - 1 + catch_up_ticks + DECISION_TICKS, MAX_GRACE_TICKS)
    return DeadlineRules(
        catch_up_ticks=catch_up_ticks,
        grace_ticks=grace_ticks,
        timeout_ticks=max(timeout_ticks, 2 * grace_ticks),
    )
