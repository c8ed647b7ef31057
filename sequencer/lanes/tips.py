"""Choose how far into each lane a leader may lead, and tell voters what they may rely on. # L5 P2 V6"""

from __future__ import annotations

from collections.abc import Sequence

from sequencer.lanes.reputation import LaneReputation
from sequencer.lanes.state import LanesState
from sequencer.types.parameters import Parameters
from sequencer.types.primitives import Cut, Position, SupportedPosition, Tip, ValidatorIndex


class TipSelector:
    """The tips of all lanes, as far as they are held, supported or in good standing."""

    def __init__(
        self,
        held: LanesState,
        standing: LaneReputation,
        parameters: Parameters,
        own_index: ValidatorIndex | None,
        is_optimistic: bool,
    ) -> None:
        self._state = held
        self._reputation = standing
        self._age_ms = parameters.tip_age_ms
        self._own_index = own_index
        self._is_optimistic = is_optimistic

    def is_available(self, index: ValidatorIndex, tip: Tip, floor: Tip) -> bool:
        """Tell whether (floor, tip] is held, or weak power of others said HAVE. # V6"""
        lane = self._state.lanes[index]
        if lane.is_on_chain(tip.position, tip.digest) or lane.get_chain(tip, floor.position) is not None:
            return True
        return self._state.haves[index].is_weakly_held(lane, tip.position, tip.digest)

    def has_supported_tips_above(self, parent: Cut) -> bool:
        """Tell whether a lane has a supported tip above the one in `parent`. # L5"""
        return any(
            self._state.lanes[index].top.position > before.position
            and self._select_tip(index, before, 1, self._get_supported_position(index)) != before
            for index, before in enumerate(parent)
        )

    def get_supported_tips(self) -> dict[ValidatorIndex, SupportedPosition]:
        """Return the lanes that have supported tips above the finalized ones. # L5 V8"""
        supported: dict[ValidatorIndex, SupportedPosition] = {}
        for index, lane in enumerate(self._state.lanes):
            position = self._get_supported_position(index) if lane.chain else lane.floor.position
            if position > lane.floor.position:
                holders = self._state.haves[index].find_holders(lane, position)
                supported[index] = SupportedPosition(position, holders)
        return supported

    def get_proposable_cut(self, parent: Cut, limits: Sequence[int], is_calm: bool, now_ms: int) -> Cut:
        """Return per lane the highest tip that a leader proposes. # P2"""
        if not self._has_batches_above(parent):
            return parent
        return tuple(
            self._select_tip(index, before, limit, self._get_proposable_position(index, is_calm, now_ms))
            for index, (before, limit) in enumerate(zip(parent, limits, strict=True))
        )

    def _has_batches_above(self, parent: Cut) -> bool:
        """Tell whether any lane is held beyond the parent's cut; most of the time none is."""
        return any(lane.top.position > before.position for lane, before in zip(self._state.lanes, parent, strict=True))

    def has_weakly_held_batches_above(self, parent: Cut) -> bool:
        """Tell whether weak power, this validator included, holds batches of some lane above `parent`. # P4"""
        return any(
            not self._reputation.is_frozen(index)
            and self._state.haves[index].is_weakly_held_above(
                self._state.lanes[index], before.position, self._own_index
            )
            for index, before in enumerate(parent)
        )

    def _get_supported_position(self, index: ValidatorIndex) -> Position:
        if self._reputation.is_frozen(index):
            return self._state.lanes[index].floor.position
        return self._state.haves[index].get_supported_position(self._state.lanes[index], self._own_index)

    def _get_proposable_position(self, index: ValidatorIndex, is_calm: bool, now_ms: int) -> Position:
        """The own lane always; others optimistically, as long as they and the network behave. # P2 L8"""
        lane = self._state.lanes[index]
        if index == self._own_index:
            return lane.top.position
        supported = self._get_supported_position(index)
        # mutant: optimistic_tip_after_timeout
        if not (self._is_optimistic and is_calm and self._reputation.is_trusted(index)):
            return supported  # of a frozen lane nothing
        return max(supported, lane.get_aged_position(now_ms - self._age_ms))

    def _select_tip(self, index: ValidatorIndex, before: Tip, limit: int, highest: Position) -> Tip:
        lane = self._state.lanes[index]
        # mutant: lane_advance_unbounded.1
        position = min(highest, before.position + limit)
        # After a restart the parent may lie below the floor: more was executed than the newest F known shows. # R1
        if position <= max(before.position, lane.floor.position):
            return before
        tip = Tip(position, lane.chain[position])
        return before if lane.get_chain(tip, before.position) is None else tip
