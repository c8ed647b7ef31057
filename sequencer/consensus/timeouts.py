"""Keep the times of the current view: when to propose, give up, repeat, forward. # T1-T4 F1 P4

Compute how long a view may take. # T1

Remember who was heard lately, so that nobody waits for a leader that is not there. # T5

Only verified words count: votes in certificates, proposals, and of a leader that seems silent its newest
vote, which is verified then. Memory: a number and at most one vote per validator.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass

from sequencer.types.committee import Committee
from sequencer.types.parameters import Parameters
from sequencer.types.primitives import ValidatorIndex, View
from sequencer.types.vote import Vote


class ActivityTracker:
    """Counts the views that this node was in since each validator was heard."""

    def __init__(self, committee: Committee, own_index: ValidatorIndex | None) -> None:
        self._committee = committee
        self._own_index = own_index
        self._views_entered = 0
        self._last_active = [0] * committee.size
        self._latest_votes: dict[ValidatorIndex, tuple[int, Vote]] = {}

    def on_view_entered(self) -> None:
        """This node entered a view."""
        self._views_entered += 1

    def record_verified(self, signers: Iterable[ValidatorIndex]) -> None:
        """Verified words of these validators were seen."""
        for signer in signers:
            self._last_active[signer] = self._views_entered

    def record_unverified(self, peer: ValidatorIndex, vote: Vote) -> None:
        """A vote came from its signer; it is verified if it ever matters."""
        self._latest_votes[peer] = self._views_entered, vote

    def is_inactive(self, leader: ValidatorIndex, verify: Callable[[Vote], bool]) -> bool:
        """Tell whether nothing of `leader` was seen for n views, while strong power was. # T5"""
        if leader == self._own_index or self._is_recent(self._last_active[leader]):
            return False
        present = [
            index
            for index in range(self._committee.size)
            if index == self._own_index or self._is_recent(self._last_active[index])
        ]
        if not self._committee.is_quorum(present):
            return False
        views, vote = self._latest_votes.pop(leader, (0, None))
        if vote is not None and self._is_recent(views) and verify(vote):
            self._last_active[leader] = views
        return not self._is_recent(self._last_active[leader])

    def _is_recent(self, views: int) -> bool:
        # mutant: inactive_too_soon
        return self._views_entered - views <= self._committee.size


_MAX_EXPONENT = 40
PROPOSAL_TIMEOUT_FACTOR = 3
"""t_prop = start + 3T. # T2"""
ADVANCE_TIMEOUT_FACTOR = 5
"""t_adv = start + 5T, and T_RETRY = 5T. # T3 T4"""
MAX_GROWTH_VIEWS = 4
"""T grows after so many failures at the latest: in a slow network a hundred validators would else wait for minutes."""

DECAY_FINALIZATIONS = 32
"""Finalizations without growth after which patience falls by one step."""
FINALITY_DELAYS = 2
"""Message delays from a proposal's arrival to its finalization; T is a guess of one. # T6"""


def compute_growth_views(committee: Committee) -> int:
    """Return after how many failures in a row T grows: min(F'+1, 4). # T1"""
    return min(committee.max_faulty_leader_run + 1, MAX_GROWTH_VIEWS)


def compute_growth(view: View, finalized_view: View, committee: Committee) -> int:
    """Return ⌊max(0, k-2) / min(F'+1, 4)⌋ with k = v-1-fin_view: how often a row of views failed. # T1"""
    return max(0, view - 1 - finalized_view - 2) // compute_growth_views(committee)


def compute_view_timeout(
    view: View, finalized_view: View, committee: Committee, parameters: Parameters, patience: int = 0
) -> int:
    """Return T(v) in milliseconds: T_BASE · 1.5^(patience + growth), capped. # T1 T6

    It grows only after F'+1 failures: among that many leaders one is honest, so failure
    means that T is too small or that the network is not yet timely. Where that would take
    long it grows earlier, which costs time only while faulty leaders follow each other.
    """
    # mutant: timeout_constant
    exponent = min(patience + compute_growth(view, finalized_view, committee), _MAX_EXPONENT)
    grown_ms = parameters.view_timeout_base_ms * int(3**exponent) // (1 << exponent)
    return min(grown_ms, parameters.max_view_timeout_ms)


class TimeoutBackoff:
    """Remembers how slow the network has shown itself, so that not every block pays for it anew. # T6

    In a network slower than T_BASE a reset at every finalization would cost F'+1 failed views
    per step of growth for each block. What was needed is kept, and given back slowly. Views fail for other
    reasons, too, like silent leaders and withheld votes; so T grows no further than the finalized block needed, and
    falls at once to what half of the newest F'+1 needed: a liar can make its own block slow, and none too quick.
    """

    def __init__(self) -> None:
        self.exponent = 0
        """Exponent added to every view's growth."""
        self._stable_finalizations = 0
        self._latencies_ms: list[int] = []
        """How long the newest F'+1 blocks took of which that is known."""

    def on_finalized(self, given_up: int, took_ms: int, committee: Committee, parameters: Parameters) -> None:
        """A view was finalized `took_ms` after its proposal came, two message delays; 0 if that is not known.

        Of the views up to it and above the one finalized before, this validator gave up `given_up`; views that it
        was not there for, as in catch-up, teach it nothing.
        """
        leaders = committee.max_faulty_leader_run + 1
        # mutant: runaway_backoff.1
        before, growth = self.exponent, given_up // compute_growth_views(committee)
        while self.exponent < min(before + growth, _MAX_EXPONENT):
            # mutant: runaway_backoff.2
            if took_ms <= _compute_time_for_finality(self.exponent, committee, parameters):
                break
            self.exponent += 1
        if took_ms > 0:
            self._latencies_ms = [*self._latencies_ms, took_ms][-leaders:]
        while self.exponent > 0 and len(self._latencies_ms) == leaders:
            median_ms = sorted(self._latencies_ms)[leaders // 2]
            # mutant: runaway_backoff.3
            if median_ms > _compute_time_for_finality(self.exponent - 1, committee, parameters):
                break
            self.exponent -= 1
        self._stable_finalizations = 0 if self.exponent > before else self._stable_finalizations + 1
        if self._stable_finalizations == DECAY_FINALIZATIONS:
            self.exponent, self._stable_finalizations = max(0, self.exponent - 1), 0


def _compute_time_for_finality(steps: int, committee: Committee, parameters: Parameters) -> int:
    """Return how long a block may take from its proposal's arrival before T at these steps is too short."""
    return FINALITY_DELAYS * compute_view_timeout(0, 0, committee, parameters, steps)


@dataclass(slots=True)
class ViewClock:
    """Monotonic milliseconds of one view; a new view gets a new clock."""

    entered_ms: int
    timeout_ms: int
    """T(v). # T1"""
    idle_ms: int
    """T_IDLE."""
    is_leader_inactive: bool = False
    """The leader was not heard for n views: nobody waits for its proposal. # T5"""
    work_since_ms: int | None = None
    """Since when a leader could have ordered something, or has. # T2 T3"""
    propose_ms: int | None = None
    """When this leader proposes. # P4"""
    recheck_ms: int | None = None
    """When the passing of time alone may make the proposal votable. # V7"""
    retry_ms: int | None = None
    """When the vote that closes the view is sent again. # T4"""
    forward_ms: int | None = None
    """When the leader is told how this node got here. # F1"""

    def start_retry(self, now_ms: int) -> None:
        """Repeat the closing vote T_RETRY from now. # T4"""
        # mutant: resend_too_soon
        self.retry_ms = now_ms + ADVANCE_TIMEOUT_FACTOR * self.timeout_ms

    def shorten(self, timeout_ms: int, now_ms: int) -> None:
        """Go on as if the view had been entered now with this T, if that is less: an earlier one was finalized. # T1"""
        if timeout_ms >= self.timeout_ms:
            return
        self.entered_ms, self.timeout_ms = now_ms, timeout_ms
        if self.work_since_ms is not None:
            self.work_since_ms = now_ms
        if self.retry_ms is not None:
            self.retry_ms = min(self.retry_ms, now_ms + ADVANCE_TIMEOUT_FACTOR * timeout_ms)
        if self.forward_ms is not None:
            self.forward_ms = min(self.forward_ms, now_ms + timeout_ms // 2)

    def get_next_timeout(self, is_proposed: bool) -> int:
        """Return when the vote that closes the view is due, for the first time or again. # T2 T3 T4"""
        return self.compute_deadline(is_proposed) if self.retry_ms is None else self.retry_ms

    def compute_deadline(self, is_proposed: bool) -> int:
        """Return when the view is given up: t_prop while nothing is proposed, else t_adv. # T2 T3

        Both run from the moment at which a leader could have ordered something or has proposed, and
        at the latest from T_IDLE after the entry, when it proposes an empty block.
        """
        if self.is_leader_inactive and not is_proposed:
            return self.entered_ms  # T5
        latest_start_ms = self.entered_ms + self.idle_ms
        start_ms = latest_start_ms if self.work_since_ms is None else min(self.work_since_ms, latest_start_ms)
        # mutant: no_nullify, timeout_too_short, timeout_too_long, certificate_not_awaited
        return start_ms + (ADVANCE_TIMEOUT_FACTOR if is_proposed else PROPOSAL_TIMEOUT_FACTOR) * self.timeout_ms


def make_view_clock(
    view: View, finalized_view: View, committee: Committee, parameters: Parameters, patience: int, now_ms: int
) -> ViewClock:
    """Return the clock of a view that is entered now."""
    timeout_ms = compute_view_timeout(view, finalized_view, committee, parameters, patience)
    return ViewClock(now_ms, timeout_ms, parameters.idle_ms)
