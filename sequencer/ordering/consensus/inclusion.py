"""The inclusion rule, which detects proposals that censor a lane (V8).

A batch is supported once a quorum has announced that it holds the batch. The voter withholds its vote if a proposal
does not advance a lane whose next batch has been supported for `inclusion_views` views.
"""

from collections import deque
from collections.abc import Mapping

from sequencer.protocol.primitives import Cut, SupportedPosition, ValidatorIndex, View

SUSPENSION_ROUNDS = 64
"""How long the rule is suspended after it has cost a view, in rounds of one view per validator.

A Byzantine peer can make a correct leader look like a censor. Suspension limits the cost to one view in this many.
"""

SupportedTips = Mapping[ValidatorIndex, SupportedPosition]


class InclusionRule:
    """Remembers which batches a quorum held in recent views, to find lanes that a leader should have included."""

    def __init__(self, inclusion_views: int, validators: int) -> None:
        self._inclusion_views = inclusion_views
        self._suspension_views = SUSPENSION_ROUNDS * validators
        self._suspended_until: View = 0
        self._history: deque[tuple[View, SupportedTips]] = deque(maxlen=inclusion_views + 1)

    @property
    def is_enabled(self) -> bool:
        """Whether the genesis enables the inclusion rule."""
        return self._inclusion_views > 0

    def on_view_entered(self, view: View, supported: SupportedTips) -> None:
        """Record how far a quorum holds each lane at the start of `view`."""
        self._history.append((view, supported))

    def suspend(self, view: View) -> None:
        """Turn the inclusion rule off for a while, because withholding a vote made `view` fail or delayed it."""
        self._suspended_until = view + self._suspension_views

    def find_omitted_lane(
        self, view: View, leader: ValidatorIndex, cut: Cut, parent: Cut, supported: SupportedTips
    ) -> ValidatorIndex | None:
        """Return a lane that `cut` should have advanced beyond `parent`, or None.

        A lane must advance if a quorum that includes the leader held its next batch `inclusion_views` views ago. One
        batch is enough, because throttling may forbid more (L9). A lane that is no longer in `supported` has forked and
        is exempt.
        """
        if view < self._suspended_until:
            return None
        old_enough = [tips for entered, tips in self._history if entered + self._inclusion_views <= view]
        if old_enough:
            for lane, tip in old_enough[-1].items():
                required = min(tip.position, parent[lane].position + 1)
                is_still_supported = lane in supported and supported[lane].position >= required
                if leader in tip.holders and is_still_supported and cut[lane].position < required:
                    return lane
        return None
