"""Selection of the lane tips that a leader proposes, and the voter's availability check (L5, P2, V6).

A tip identifies one batch of a lane, and a cut holds one tip per lane. A tip is supported once a quorum has announced
it with HAVE. An optimistic tip is one that the leader proposes earlier. That saves a message delay but may force voters
to fetch the batch. `Lanes` delegates the queries of consensus to this module.

A lane's floor is its finalized position. It is penalized for late batches and frozen if it forks.
"""

from __future__ import annotations

from collections.abc import Sequence

from sequencer.ordering.lanes.reputation import LaneReputation
from sequencer.ordering.lanes.state import LanesState
from sequencer.protocol.primitives import Cut, Position, SupportedPosition, Tip, ValidatorIndex


class TipSelector:
    """Read-only queries over the held batches, the peers' HAVEs and lane reputation."""

    def __init__(self, state: LanesState, reputation: LaneReputation, own_index: ValidatorIndex | None) -> None:
        self._state = state
        self._reputation = reputation
        self._own_index = own_index

    def is_available(self, index: ValidatorIndex, tip: Tip, floor: Tip) -> bool:
        """Return whether this node holds (floor, tip] or a weak quorum of peers has announced the tip (V6)."""
        lane = self._state.lanes[index]
        if lane.is_on_chain(tip.position, tip.digest) or lane.get_chain(tip, floor.position) is not None:
            return True
        return self._state.haves[index].is_weakly_held(tip)

    def has_supported_tips_above(self, parent: Cut) -> bool:
        """Return whether any lane has a supported tip above the parent's cut (L5)."""
        return any(
            self._state.lanes[index].top.position > before.position
            and self._select_tip(index, before, 1, self._get_supported_position(index)) != before
            for index, before in enumerate(parent)
        )

    def get_supported_tips(self) -> dict[ValidatorIndex, SupportedPosition]:
        """Return the highest supported position of each lane where it is not yet finalized (L5, V8)."""
        supported: dict[ValidatorIndex, SupportedPosition] = {}
        for index, lane in enumerate(self._state.lanes):
            position = self._get_supported_position(index) if lane.chain else lane.floor.position
            if position > lane.floor.position:
                holders = self._state.haves[index].find_holders(position)
                supported[index] = SupportedPosition(position, holders)
        return supported

    def get_proposable_cut(self, parent: Cut, limits: Sequence[int], is_stable: bool) -> Cut:
        """Return the highest proposable cut in which lane i advances by at most `limits[i]` batches (P2)."""
        if not self._has_batches_above(parent):
            return parent
        return tuple(
            self._select_tip(index, before, limit, self._get_proposable_position(index, is_stable))
            for index, (before, limit) in enumerate(zip(parent, limits, strict=True))
        )

    def _has_batches_above(self, parent: Cut) -> bool:
        return any(lane.top.position > before.position for lane, before in zip(self._state.lanes, parent, strict=True))

    def has_weakly_held_batches_above(self, parent: Cut) -> bool:
        """Return whether a weak quorum, counting this validator, holds batches above the parent's cut (P4)."""
        return any(
            not self._reputation.is_frozen(index) and self._state.haves[index].is_weakly_held_above(before.position)
            for index, before in enumerate(parent)
        )

    def _get_supported_position(self, index: ValidatorIndex) -> Position:
        if self._reputation.is_frozen(index):
            return self._state.lanes[index].floor.position
        return self._state.haves[index].get_supported_position()

    def _get_proposable_position(self, index: ValidatorIndex, is_stable: bool) -> Position:
        """Return the lane's highest proposable position (P2, L8).

        Another validator's tip may be optimistic only while recent views have succeeded and its lane has no penalty.
        """
        lane = self._state.lanes[index]
        if index == self._own_index:
            return lane.top.position
        supported = self._get_supported_position(index)
        # mutant: optimistic_tip_after_timeout
        if not (is_stable and self._reputation.is_trusted(index)):
            return supported  # For a frozen lane this is the finalized position.
        return lane.top.position

    def _select_tip(self, index: ValidatorIndex, before: Tip, limit: int, highest: Position) -> Tip:
        """Return the highest fully held tip up to `highest` and at most `limit` above `before`, or else `before`."""
        lane = self._state.lanes[index]
        # mutant: lane_advance_unbounded.1
        position = min(highest, before.position + limit)
        # After a restart, execution can be ahead of the known finalization, so the parent may be below the floor (R1).
        if position <= max(before.position, lane.floor.position):
            return before
        tip = Tip(position, lane.chain[position])
        return before if lane.get_chain(tip, before.position) is None else tip
