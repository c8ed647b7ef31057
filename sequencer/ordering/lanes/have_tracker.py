"""Tracking of the batches that peers have announced for one lane (L4, L5).

A HAVE for a tip states that the peer holds that batch and its unfinalized ancestors. A tip is supported if a quorum has
announced it, so a leader can safely propose it. It is weakly held if a weak quorum of peers has announced it. A correct
peer then holds the data, and this validator may vote without it.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator

from sequencer.ordering.lanes.lane import Lane
from sequencer.protocol.committee import Committee
from sequencer.protocol.primitives import Digest, Position, Tip, ValidatorIndex

MAX_HAVES_PER_PEER = 4
"""Several recent tips are stored per peer, because a proposal may name a tip older than the latest HAVE."""


class HaveTracker:
    """Each peer's most recently announced tips of one lane."""

    def __init__(self, committee: Committee) -> None:
        self._committee = committee
        self._tips: dict[ValidatorIndex, deque[Tip]] = {}
        self.holders: frozenset[ValidatorIndex] = frozenset()
        """Peers that had announced the finalized position when it became final. Delivery fetches from them (L6)."""
        self._supported: tuple[int, Position] | None = None
        """The cached (lane version, supported position). A new HAVE clears it."""
        self._weakly_held: tuple[int, Tip, bool] | None = None
        """The cached (lane version, tip, result) of `is_weakly_held`, which a pending vote calls on every event."""

    def record(self, peer: ValidatorIndex, tip: Tip) -> bool:
        """Record a peer's HAVE and return whether it is new."""
        tips = self._tips.setdefault(peer, deque(maxlen=MAX_HAVES_PER_PEER))
        if tip in tips:
            return False
        tips.append(tip)
        self._supported = self._weakly_held = None
        return True

    @property
    def largest_size(self) -> int:
        """The largest number of tips stored for any peer."""
        return max(map(len, self._tips.values()), default=0)

    def prune(self, position: Position) -> None:
        """Update `holders` and discard the tips at or below the newly finalized position."""
        self.holders = frozenset(
            peer for peer, tips in self._tips.items() if any(tip.position >= position for tip in tips)
        )
        for tips in self._tips.values():
            for finalized in [tip for tip in tips if tip.position <= position]:
                tips.remove(finalized)
        self._supported = self._weakly_held = None

    def get_supported_position(self, lane: Lane, own_index: ValidatorIndex | None) -> Position:
        """Return the highest position of the local chain that a quorum holds, or else the finalized position (L5).

        Only announced tips on the local chain count, because the ancestry of other tips is unknown.
        """
        if self._supported is None or self._supported[0] != lane.version:
            self._supported = (lane.version, self._compute_supported_position(lane, own_index))
        return self._supported[1]

    def _compute_supported_position(self, lane: Lane, own_index: ValidatorIndex | None) -> Position:
        power = 0 if own_index is None else self._committee.get_power((own_index,))
        quorum_power = self._committee.total_power - self._committee.fault_power
        if power >= quorum_power:
            return lane.top.position
        for position, peer in sorted(self._iterate_on_chain(lane), reverse=True):
            power += self._committee.get_power((peer,))
            if power >= quorum_power:
                return position
        return lane.floor.position

    def is_weakly_held(self, lane: Lane, position: Position, digest: Digest) -> bool:
        """Return whether a weak quorum of peers has announced this batch or a locally held descendant (L5)."""
        cache_key = (lane.version, Tip(position, digest))
        if self._weakly_held is None or self._weakly_held[:2] != cache_key:
            self._weakly_held = (*cache_key, self._compute_weakly_held(lane, position, digest))
        return self._weakly_held[2]

    def _compute_weakly_held(self, lane: Lane, position: Position, digest: Digest) -> bool:
        is_held = lane.is_on_chain(position, digest)
        holders = [
            peer
            for peer in sorted(self._tips)
            if any(
                tip == (position, digest) or (is_held and tip.position > position and lane.is_on_chain(*tip))
                for tip in self._tips[peer]
            )
        ]
        return self._committee.is_weak_quorum(holders)

    def find_holders(self, lane: Lane, position: Position) -> frozenset[ValidatorIndex]:
        """Return the peers that have announced the local chain up to at least `position` (V8)."""
        return frozenset(peer for best, peer in self._iterate_on_chain(lane) if best >= position)

    def is_weakly_held_above(self, lane: Lane, position: Position, own_index: ValidatorIndex | None) -> bool:
        """Return whether a weak quorum, counting this validator, holds any batch above `position` (P4)."""
        holders = {peer for peer, tips in self._tips.items() if any(tip.position > position for tip in tips)}
        if own_index is not None and lane.top.position > position:
            holders.add(own_index)
        return self._committee.is_weak_quorum(holders)

    def _iterate_on_chain(self, lane: Lane) -> Iterator[tuple[Position, ValidatorIndex]]:
        """Yield (position, peer) for each peer's highest announced tip on the local chain."""
        for peer, tips in self._tips.items():
            best = max((tip.position for tip in tips if lane.is_on_chain(*tip)), default=None)
            if best is not None:
                yield best, peer
