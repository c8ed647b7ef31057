"""The view timeout and its backoff (T1-T6). All durations are in milliseconds."""

from dataclasses import dataclass, field
from statistics import median_high

from sequencer_spec.types.committee import Committee

PROPOSAL_TIMEOUTS = 3
"""A validator waits this many view timeouts for a proposal (T2)."""
CERTIFICATE_TIMEOUTS = 5
"""A validator waits this many view timeouts for a certificate (T3)."""
RETRY_TIMEOUTS = 5
"""The retry interval in view timeouts (T4)."""
MIN_RECENT_VIEWS = 4
MAX_RECENT_VIEWS = 1_024
"""The limits on the number of earlier views that are recent (T5)."""
MAX_STEP = 4
MAX_EXPONENT = 40
"""The limit of the backoff. It takes any base timeout beyond any maximum."""
DECAY_FINALIZATIONS = 32
"""The backoff falls after this many consecutive finalizations without a rise (T6)."""
TOLERATED_UNFINALIZED_VIEWS = 2
"""This many unfinalized views do not count towards the growth of the timeout (T1)."""


def get_timeout_factor(has_proposal: bool) -> int:
    """Return how many view timeouts after the start of a view's timers a validator votes to nullify (T2, T3)."""
    return CERTIFICATE_TIMEOUTS if has_proposal else PROPOSAL_TIMEOUTS


def count_recent_views(entry_times_ms: list[int], base_ms: int) -> int:
    """Return how many views before the current one are recent, given when the validator entered each view (T5)."""
    since_ms = entry_times_ms[-1] - PROPOSAL_TIMEOUTS * base_ms
    views_left = sum(entered_ms > since_ms for entered_ms in entry_times_ms)
    return min(max(views_left, MIN_RECENT_VIEWS), MAX_RECENT_VIEWS)


@dataclass
class ViewTimeout:
    """One validator's estimate of a message delay (T1), with its backoff (T6)."""

    committee: Committee
    base_ms: int
    max_ms: int
    backoff: int = 0
    latencies: list[int] = field(default_factory=list)
    finalizations_without_rise: int = 0

    @property
    def step(self) -> int:
        """The number of failed views after which the timeout grows (T1, T6)."""
        return min(self.committee.max_faulty_leader_run + 1, MAX_STEP)

    def compute(self, view: int, finalized_view: int) -> int:
        """Return the view timeout in `view` (T1)."""
        unfinalized = view - 1 - finalized_view
        growth = max(0, unfinalized - TOLERATED_UNFINALIZED_VIEWS) // self.step
        return self._compute_for_exponent(self.backoff + growth)

    def on_finalized(self, nullified_views: int, latency_ms: int | None) -> None:
        """Update the backoff, given the validator's nullify votes since the previous finalization (T6)."""
        previous_backoff = self.backoff
        sample_count = self.committee.max_faulty_leader_run + 1

        # 1. Failed views raise the backoff until it covers the block's latency.
        if latency_ms:
            for _ in range(nullified_views // self.step):
                if self.backoff < MAX_EXPONENT and not self._covers(self.backoff, latency_ms):
                    self.backoff += 1
            self.latencies = [*self.latencies, latency_ms][-sample_count:]

        # 2. It falls while a lower value covers the median latency.
        if len(self.latencies) == sample_count:
            while self.backoff > 0 and self._covers(self.backoff - 1, median_high(self.latencies)):
                self.backoff -= 1

        # 3. It also falls after many finalizations without a rise.
        if self.backoff > previous_backoff:
            self.finalizations_without_rise = 0
        else:
            self.finalizations_without_rise += 1

        if self.finalizations_without_rise == DECAY_FINALIZATIONS:
            self.backoff = max(0, self.backoff - 1)
            self.finalizations_without_rise = 0

    def _compute_for_exponent(self, exponent: int) -> int:
        """Return the view timeout for an exponent: the base times 1.5 to that power, up to the maximum (T1)."""
        exponent = min(exponent, MAX_EXPONENT)
        return min(int(self.base_ms * 3**exponent // 2**exponent), self.max_ms)

    def _covers(self, exponent: int, latency_ms: int) -> bool:
        """Return whether a block's latency is at most twice the view timeout for a backoff exponent (T6)."""
        return latency_ms <= 2 * self._compute_for_exponent(exponent)
