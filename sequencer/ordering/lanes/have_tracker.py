"""Tracking of the batches that peers have announced for one lane (L4, L5).

A HAVE for a lane tip states that the peer holds that batch and its unfinalized ancestors. A batch is supported if a
quorum has announced it, so a leader can safely propose it. It is weakly held if a weak quorum of peers has announced
it. A correct peer then holds the data, and this validator may vote without it.

With n validators, each batch is announced n times. Recording an announcement therefore takes constant time, and
consensus is told only about the few that complete a quorum or a weak quorum.
"""

from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import dataclass

from sequencer.ordering.lanes.lane import Lane
from sequencer.protocol.committee import Committee, Tally
from sequencer.protocol.primitives import Position, Tip, ValidatorIndex

MAX_HAVES_PER_PEER = 4
"""The lane tips to remember per peer. A proposal may name one that is older than the latest HAVE."""


@dataclass(slots=True)
class _Progress:
    """The highest position that validators with enough power have reached, or else the finalized position."""

    is_enough: Callable[[int], bool]
    position: Position
    ahead: set[ValidatorIndex]
    """The validators that have reached a higher position. Their power is not enough."""
    ahead_power: int


class HaveTracker:
    """Tracks which batches of one lane each peer has recently announced."""

    def __init__(self, committee: Committee, lane: Lane, own_index: ValidatorIndex | None) -> None:
        self._committee = committee
        self._lane = lane
        self._own_index = own_index
        self._is_quorum_alone = own_index is not None and committee.is_quorum_power(committee.powers[own_index])
        self._announcers: dict[Tip, Tally[int]] = {}
        """The peers that have announced each lane tip, each with the serial number of its announcement."""
        self._serial = 0
        self.holders: frozenset[ValidatorIndex] = frozenset()
        """Peers that had announced the finalized position when it became final. Delivery fetches from them (L6b)."""
        self._version: int | None
        """The version of the lane for which `_supported` and `_weakly_held` are valid."""
        self._update()

    def record(self, peer: ValidatorIndex, tip: Tip) -> bool:
        """Record that a peer has announced an unfinalized batch. Return whether this may allow a vote or a proposal."""
        if self._version != self._lane.version:
            self._update()
        announcers = self._announcers.get(tip)
        if announcers is None:
            announcers = self._announcers[tip] = Tally(self._committee)
        elif peer in announcers:
            return False
        position, digest = tip
        is_on_chain = self._lane.is_on_chain(position, digest)
        was_available = is_on_chain or announcers.is_weak_quorum()
        self._serial += 1
        announcers.add(peer, self._serial)
        if position > self._weakly_held.position:
            self._count_ahead(self._weakly_held, peer)
        if is_on_chain and position > self._supported.position:
            self._count_ahead(self._supported, peer)
        if len(self._announcers) > MAX_HAVES_PER_PEER:
            self._evict(peer)
        return self._version is None or (not was_available and announcers.is_weak_quorum())

    @property
    def largest_size(self) -> int:
        """The largest number of announcements stored for any peer."""
        return max(Counter(peer for peers in self._announcers.values() for peer in peers).values(), default=0)

    def prune(self, position: Position) -> None:
        """Discard the announcements up to a newly finalized position, and note in `holders` who had reached it."""
        self.holders = self._find_announcers(tip for tip in self._announcers if tip.position >= position)
        self._announcers = {tip: peers for tip, peers in self._announcers.items() if tip.position > position}
        self._version = None

    def get_supported_position(self) -> Position:
        """Return the highest position of the local chain that a quorum holds, or else the finalized position (L5).

        Only announced batches on the local chain count, because the ancestry of others is unknown.
        """
        if not self._announcers and not self._is_quorum_alone:
            return self._lane.floor.position  # This is the usual case, because peers defer their HAVEs (L4c).
        if self._version != self._lane.version:
            self._update()
        return self._supported.position

    def is_weakly_held(self, tip: Tip) -> bool:
        """Return whether a weak quorum of peers has announced a batch that is not on the local chain (L5)."""
        return tip in self._announcers and self._announcers[tip].is_weak_quorum()

    def find_holders(self, position: Position) -> frozenset[ValidatorIndex]:
        """Return the peers that have announced the local chain up to at least `position` (V8)."""
        return self._find_announcers(tip for tip in self._list_on_chain() if tip.position >= position)

    def is_weakly_held_above(self, position: Position) -> bool:
        """Return whether a weak quorum, counting this validator, holds any batch above `position` (P4)."""
        if position < self._lane.floor.position:  # This validator holds the finalized batches.
            own = () if self._own_index is None else (self._own_index,)
            return self._committee.is_weak_quorum(self._find_announcers(self._announcers).union(own))
        if self._version != self._lane.version:
            self._update()
        return self._weakly_held.position > position

    def _find_announcers(self, tips: Iterable[Tip]) -> frozenset[ValidatorIndex]:
        return frozenset[ValidatorIndex]().union(*(self._announcers[tip] for tip in tips))

    def _list_on_chain(self) -> list[Tip]:
        return [tip for tip in self._announcers if self._lane.is_on_chain(*tip)]

    def _count_ahead(self, progress: _Progress, peer: ValidatorIndex) -> None:
        if peer not in progress.ahead:
            progress.ahead.add(peer)
            progress.ahead_power += self._committee.powers[peer]
            if progress.is_enough(progress.ahead_power):
                self._version = None

    def _evict(self, peer: ValidatorIndex) -> None:
        """Discard the peer's oldest announcement if it has too many."""
        announced = sorted((peers[peer], tip) for tip, peers in self._announcers.items() if peer in peers)
        if len(announced) <= MAX_HAVES_PER_PEER:
            return
        (_, oldest), *others = announced
        self._announcers[oldest].remove(peer)
        if not self._announcers[oldest]:
            del self._announcers[oldest]
        if not any(tip.position > oldest.position and self._lane.is_on_chain(*tip) for _, tip in others):
            self._version = None  # The peer may have fallen behind a position for which it was counted.

    def _update(self) -> None:
        self._supported = self._compute_progress(self._list_on_chain(), self._committee.is_quorum_power)
        self._weakly_held = self._compute_progress(self._announcers, self._committee.is_weak_quorum_power)
        self._version = self._lane.version

    def _compute_progress(self, tips: Iterable[Tip], is_enough: Callable[[int], bool]) -> _Progress:
        """Return the highest position that enough voting power holds, according to the announcements of `tips`.

        This validator counts as holding its whole local chain.
        """
        reached: dict[Position, set[ValidatorIndex]] = {}
        if self._own_index is not None and self._lane.chain:
            reached[self._lane.top.position] = {self._own_index}
        for tip in tips:
            reached.setdefault(tip.position, set()).update(self._announcers[tip])
        progress = _Progress(is_enough, self._lane.floor.position, set(), 0)
        for position in sorted(reached, reverse=True):
            power = progress.ahead_power + self._committee.get_power(reached[position] - progress.ahead)
            if is_enough(power):
                progress.position = position
                break
            progress.ahead |= reached[position]
            progress.ahead_power = power
        return progress
