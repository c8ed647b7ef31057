"""The interface through which consensus queries the lanes. `lanes.Lanes` implements it.

A lane is one validator's chain of batches, a tip identifies one batch, and a cut holds one tip per lane. Validators
announce the batches that they hold with HAVE messages. A tip is supported once a quorum has announced it (L5).

A lane's floor is its finalized position.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol

from sequencer.protocol.primitives import Cut, Height, LaneLimits, SupportedPosition, Tip, ValidatorIndex


class Availability(Protocol):
    """Non-blocking queries about the batches held by this node and its peers."""

    def is_available(self, lane: ValidatorIndex, tip: Tip, floor: Tip) -> bool:
        """Return whether this node holds (floor, tip] or a weak quorum of peers has announced the tip (V6)."""

    def has_supported_tips_above(self, parent: Cut) -> bool:
        """Return whether any lane has a supported tip above the parent's cut (L5)."""

    def get_supported_tips(self) -> dict[ValidatorIndex, SupportedPosition]:
        """Return the highest supported position of each lane where it is not yet finalized (L5, V8)."""

    def get_proposable_cut(self, parent: Cut, limits: Sequence[int], is_stable: bool) -> Cut:
        """Return the highest cut that this validator may propose on `parent` (P2, L8).

        Lane i advances by at most `limits[i]` batches. Supported tips and the validator's own tip are always eligible.
        While `is_stable` (recent views have succeeded), so is any held tip of a lane without a penalty.
        """

    def has_weakly_held_batches_above(self, parent: Cut) -> bool:
        """Return whether a weak quorum, counting this validator, holds batches above the parent's cut (P4)."""

    def get_lane_limits(self, parent: Height) -> LaneLimits:
        """Return how many batches per lane a child of the block at height `parent` may add (L9)."""

    def fetch(self, lane: ValidatorIndex, tip: Tip, floor: Tip, sources: Sequence[ValidatorIndex], now_ms: int) -> None:
        """Request the batches (floor, tip] of a valid proposal from `sources` (L6)."""

    def on_view_entered(self) -> None:
        """Allow fetches for earlier views to be evicted (L6)."""

    def report_late(self, lane: ValidatorIndex) -> None:
        """Penalize a lane whose missing batches delayed this validator's vote (L8)."""
