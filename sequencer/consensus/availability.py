"""State what consensus asks of the lanes, without knowing them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol

from sequencer.types.primitives import Cut, Height, LaneLimits, SupportedPosition, Tip, ValidatorIndex


class Availability(Protocol):
    """Answers from what is held and heard now; never blocks, never changes its mind on what it holds."""

    def is_available(self, lane: ValidatorIndex, tip: Tip, floor: Tip) -> bool:
        """Tell whether the chain (floor, tip] is held, or weak power of others has it. # V6"""

    def has_supported_tips_above(self, parent: Cut) -> bool:
        """Tell whether a lane has a supported tip above the one in `parent`. # L5"""

    def get_supported_tips(self) -> dict[ValidatorIndex, SupportedPosition]:
        """Return the lanes that have supported tips above the finalized ones. # L5 V8"""

    def get_proposable_cut(self, parent: Cut, limits: Sequence[int], is_calm: bool, now_ms: int) -> Cut:
        """Return the highest cut above `parent`, within `limits`, that this validator proposes as leader.

        Beside supported tips: the own lane's, and while `is_calm` those held of lanes in good standing. # P2 L8
        """

    def has_weakly_held_batches_above(self, parent: Cut) -> bool:
        """Tell whether weak power, this validator included, holds batches of some lane above `parent`. # P4"""

    def get_lane_limits(self, parent: Height) -> LaneLimits:
        """Return how far a block on a parent of height `parent` may lead into each lane. # L9"""

    def fetch(self, lane: ValidatorIndex, tip: Tip, floor: Tip, sources: Sequence[ValidatorIndex], now_ms: int) -> None:
        """Ask `sources` for the batches (floor, tip] that a valid proposal names. # L6"""

    def on_view_entered(self) -> None:
        """What was fetched for earlier votes gives way, should there be too much. # L6"""

    def report_late(self, lane: ValidatorIndex) -> None:
        """The lane's tip delayed the own vote by more than T_LATE. # L8"""
