"""Stagger the inclusion of items that every validator knows, so that usually only one lane carries them (A9, A19).

Any validator can put an executor certificate or an accusation in its lane, but only the first copy in the log
takes effect. An item's subject is a digest of the matter that it decides, such as an offence or a rollup's roots.
Copies with different signers or proofs have the same subject.

Hashing the subject with each validator's index ranks the validators. Rank 0 includes the item immediately. Each further
rank waits another `heights_per_rank` blocks, and longer if it sees the subject in another lane. Near a deadline, no
validator waits. A validator includes each item once, and at most one item per subject at each height.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import NamedTuple, TypeAlias

from sequencer.ordering.mempool.interface import AddToLane
from sequencer.ordering.mempool.ranking import compute_rank
from sequencer.protocol.primitives import Digest, Epoch, Height, Instant, ValidatorIndex

HEIGHTS_PER_RANK = 2
"""The default delay in blocks between successive ranks. It is short because verdicts have deadlines."""
SEEN_HEIGHTS = 8
"""The number of blocks to wait after first seeing a subject in another lane."""
MAX_CANDIDATES = 16_384
"""The limit on tracked items. Further candidates are postponed."""


class InclusionCandidate(NamedTuple):
    """An item that would take effect if it were appended to the log now."""

    subject: Digest
    """The key that ranks the validators."""
    item_id: Digest
    item: bytes
    urgent_height: Height | None = None
    """The executed height from which every validator includes the item immediately, if it has a deadline."""
    since: Height | None = None
    """The executed height from which the turns count, if it is not that at which the item becomes a candidate."""


_TurnKey: TypeAlias = tuple[Digest, Height | None]
"""A candidate's `item_id` and `since`."""


@dataclass(slots=True)
class _Turn:
    due: Height
    """The executed height at which this validator may include the item."""
    is_first: bool
    """Whether this validator has rank 0 and therefore ignores other lanes."""
    is_included: bool = False


class RankedInclusion:
    """Tracks this validator's turn for each candidate and adds the item to its lane when the turn comes."""

    def __init__(
        self,
        own_index: ValidatorIndex | None,
        committee_size: int,
        add_to_lane: AddToLane | None,
        heights_per_rank: int = HEIGHTS_PER_RANK,
    ) -> None:
        """Prepare to take turns as the validator `own_index`, which queues an item by calling `add_to_lane`.

        If `own_index` or `add_to_lane` is None, the node has no lane and includes nothing.
        """
        self._heights_per_rank = heights_per_rank
        self._own_index = own_index
        self._committee_size = committee_size
        self._add_to_lane = add_to_lane
        self._epoch: Epoch = 0
        """Rotates the ranks. Turns restart in each epoch, which may be too short to get past a faulty rank 0."""
        self._turns: dict[_TurnKey, _Turn] = {}
        self._height: Height = 0
        self._subjects: set[Digest] = set()
        """The subjects included at `_height`."""
        self._seen: dict[Digest, Height] = {}
        """The height at which each subject was first seen in a batch."""
        self.unreachable: frozenset[ValidatorIndex] = frozenset()
        """The validators whose turns this one does not wait for."""
        self.included = 0
        """The number of items added to the lane."""
        self.postponed = 0
        """The number of times a candidate was postponed by `MAX_CANDIDATES`."""

    @property
    def size(self) -> int:
        """The number of tracked items."""
        return len(self._turns)

    def rebind(
        self, own_index: ValidatorIndex | None, committee_size: int, add_to_lane: AddToLane | None, epoch: Epoch = 0
    ) -> None:
        """Switch to the lane that follows state sync or an epoch change, and start all turns afresh (R2, E5)."""
        self._own_index = own_index
        self._committee_size = committee_size
        self._add_to_lane = add_to_lane
        self._epoch = epoch
        self._seen.clear()
        self._turns.clear()

    def include(self, candidates: Iterable[InclusionCandidate], height: Height, now: Instant) -> None:
        """Replace the tracked candidates and include those that are due at the executed `height`."""
        if self._add_to_lane is None or self._own_index is None:
            return
        previous = self._turns
        self._turns = {}
        for candidate in candidates:
            self._track(candidate, previous, height, now)
        self._seen = {subject: seen for subject, seen in self._seen.items() if height < seen + 2 * SEEN_HEIGHTS}

    def on_seen(self, subjects: Iterable[Digest], height: Height) -> None:
        """Record that a batch already carries items with these subjects."""
        for subject in subjects:
            if len(self._seen) < MAX_CANDIDATES:
                self._seen.setdefault(subject, height)

    def include_more(self, candidates: Iterable[InclusionCandidate], height: Height, now: Instant) -> None:
        """Track additional candidates, keeping the existing ones, and include those that are due."""
        if self._add_to_lane is not None and self._own_index is not None:
            for candidate in candidates:
                self._track(candidate, self._turns, height, now)

    def _track(
        self, candidate: InclusionCandidate, previous: Mapping[_TurnKey, _Turn], height: Height, now: Instant
    ) -> None:
        if height != self._height:
            self._height = height
            self._subjects.clear()
        key = (candidate.item_id, candidate.since)
        turn = previous.get(key) or self._make_turn(candidate, height, len(self._turns))
        if turn is None or self._add_to_lane is None:
            return
        self._turns[key] = turn
        if self._is_due(turn, candidate, height) and self._add_to_lane(candidate.item_id, candidate.item, now):
            turn.is_included = True
            self._subjects.add(candidate.subject)
            self.included += 1

    def _is_due(self, turn: _Turn, candidate: InclusionCandidate, height: Height) -> bool:
        if turn.is_included or candidate.subject in self._subjects:
            return False
        if candidate.urgent_height is not None and height >= candidate.urgent_height:
            return True  # The earlier ranks, or the lane in which the item was seen, may be faulty (A21).
        seen = self._seen.get(candidate.subject)
        return height >= turn.due and (turn.is_first or seen is None or height >= seen + SEEN_HEIGHTS)

    def _make_turn(self, candidate: InclusionCandidate, height: Height, tracked: int) -> _Turn | None:
        assert self._own_index is not None
        if tracked >= MAX_CANDIDATES:
            self.postponed += 1
            return None
        rank = compute_rank(
            candidate.subject, self._own_index, self._committee_size, rotation=self._epoch, unreachable=self.unreachable
        )
        since = height if candidate.since is None else candidate.since
        return _Turn(since + rank * self._heights_per_rank, is_first=rank == 0)
