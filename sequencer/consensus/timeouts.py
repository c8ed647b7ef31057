"""Compute how long a view may take. # T1"""

from __future__ import annotations

from sequencer.types.committee import Committee
from sequencer.types.parameters import Parameters
from sequencer.types.primitives import View

_EXPONENT_MAX = 40
PROPOSAL_FACTOR = 3
"""t_prop = start + 3T. # T2"""
ADVANCE_FACTOR = 5
"""t_adv = start + 5T, and T_RETRY = 5T. # T3 T4"""
GROWTH_VIEWS_MAX = 4
"""T grows after so many failures at the latest: in a slow network a hundred validators would else wait for minutes."""

CALM_FINALIZATIONS = 32
"""Finalizations without growth after which patience falls by one step."""
FINALITY_DELAYS = 2
"""Message delays from a proposal's arrival to its finalization; T is a guess of one. # T6"""


def compute_growth_views(committee: Committee) -> int:
    """Return after how many failures in a row T grows: min(F'+1, 4). # T1"""
    return min(committee.leader_gap_max + 1, GROWTH_VIEWS_MAX)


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
    exponent = min(patience + compute_growth(view, finalized_view, committee), _EXPONENT_MAX)
    grown_ms = parameters.view_timeout_base_ms * int(3**exponent) // (1 << exponent)
    return min(grown_ms, parameters.view_timeout_max_ms)


class Patience:
    """Remembers how slow the network has shown itself, so that not every block pays for it anew. # T6

    In a network slower than T_BASE a reset at every finalization would cost F'+1 failed views
    per step of growth for each block. What was needed is kept, and given back slowly. Views fail for other
    reasons, too, like silent leaders and withheld votes; so T grows no further than the finalized block needed, and
    falls at once to what half of the newest F'+1 needed: a liar can make its own block slow, and none too quick.
    """

    def __init__(self) -> None:
        self.steps = 0
        """Exponent added to every view's growth."""
        self._calm = 0
        self._newest_ms: list[int] = []
        """How long the newest F'+1 blocks took of which that is known."""

    def on_finalized(self, given_up: int, took_ms: int, committee: Committee, parameters: Parameters) -> None:
        """A view was finalized `took_ms` after its proposal came, two message delays; 0 if that is not known.

        Of the views up to it and above the one finalized before, this validator gave up `given_up`; views that it
        was not there for, as in catch-up, teach it nothing.
        """
        leaders = committee.leader_gap_max + 1
        # mutant: runaway_backoff.1
        before, growth = self.steps, given_up // compute_growth_views(committee)
        while self.steps < min(before + growth, _EXPONENT_MAX):
            # mutant: runaway_backoff.2
            if took_ms <= _compute_time_for_finality(self.steps, committee, parameters):
                break
            self.steps += 1
        if took_ms > 0:
            self._newest_ms = [*self._newest_ms, took_ms][-leaders:]
        while self.steps > 0 and len(self._newest_ms) == leaders:
            median_ms = sorted(self._newest_ms)[leaders // 2]
            # mutant: runaway_backoff.3
            if median_ms > _compute_time_for_finality(self.steps - 1, committee, parameters):
                break
            self.steps -= 1
        self._calm = 0 if self.steps > before else self._calm + 1
        if self._calm == CALM_FINALIZATIONS:
            self.steps, self._calm = max(0, self.steps - 1), 0


def _compute_time_for_finality(steps: int, committee: Committee, parameters: Parameters) -> int:
    """Return how long a block may take from its proposal's arrival before T at these steps is too short."""
    return FINALITY_DELAYS * compute_view_timeout(0, 0, committee, parameters, steps)
