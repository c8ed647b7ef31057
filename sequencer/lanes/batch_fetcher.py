"""Ask for batches that a valid proposal or a finalized block names. # L6"""

from __future__ import annotations

from collections import Counter, OrderedDict
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from sequencer.types.effects import Send
from sequencer.types.peer_messages import MAX_BATCHES_PER_RESPONSE, GetBatches
from sequencer.types.primitives import Position, Tip, ValidatorIndex

MAX_BATCH_FETCHES = 64
"""Chains asked for at once; a further one waits until it is wanted again."""
PEERS_PER_ATTEMPT = 2
"""Peers asked in parallel."""
MAX_REQUESTS_PER_PEER = 8
"""Requests that one peer is asked at once; what it would be asked beyond that waits T_FETCH."""
MAX_DELIVERY_ATTEMPTS = 64
"""A fetch for delivery is given up after this many tries, enough to ask everybody in the largest committee; who still
needs it wants it again."""
MAX_VOTE_ATTEMPTS = 8
"""The same of a fetch for a vote: a leader may have made the tip up, and asking for that must not hold up the rest."""


@dataclass(slots=True)
class _BatchFetch:
    """One chain, from the tip that was named down to the floor."""

    tip: Tip
    floor: Position
    sources: tuple[ValidatorIndex, ...]
    attempts: int
    due_ms: int
    is_delivery: bool
    requested: Tip
    """The batch from which on the last request asked: the highest that is missing."""
    peers: tuple[ValidatorIndex, ...] = ()
    """Whom the last request went to."""
    needs_recheck: bool = False
    """Batches of the lane came since it was looked at."""
    is_stale: bool = False
    """It is for a vote in a view that has ended."""

    @property
    def max_attempts(self) -> int:
        """Return after how many tries it is given up."""
        return MAX_DELIVERY_ATTEMPTS if self.is_delivery else MAX_VOTE_ATTEMPTS

    def is_in_flight(self, missing: Tip, now_ms: int) -> bool:
        """Tell whether the last request asked for this batch, and may still be answered."""
        return self.attempts > 0 and self.requested == missing and self.due_ms > now_ms


class BatchFetcher:
    """Outstanding fetches, by lane and tip; each is rotated over its sources every T_FETCH.

    Nobody is asked for a batch sooner than T_FETCH after the last time, however many chains lead down to it. # I14
    """

    def __init__(self, retry_ms: int) -> None:
        self._retry_ms = retry_ms
        self._fetches: OrderedDict[tuple[ValidatorIndex, Tip], _BatchFetch] = OrderedDict()
        self._last_responsive: dict[ValidatorIndex, tuple[ValidatorIndex, ...]] = {}
        """By lane who was asked last for a chain that became whole: delivery asks them first the next time."""
        self.rejected = 0
        """Fetches that the full table did not take, or gave up for one that delivery needs."""
        self.postponed = 0
        """Requests that waited because their peers are asked enough."""

    @property
    def size(self) -> int:
        """Return how many chains are being asked for."""
        return len(self._fetches)

    def count_requests(self, now_ms: int) -> Counter[ValidatorIndex]:
        """Return how many requests each peer may still answer."""
        open_requests = (wanted for wanted in self._fetches.values() if wanted.due_ms > now_ms)
        return Counter(peer for wanted in open_requests for peer in wanted.peers)

    def request(
        self,
        lane: ValidatorIndex,
        tip: Tip,
        floor: Position,
        sources: Sequence[ValidatorIndex],
        due_ms: int,
        is_delivery: bool = False,
    ) -> None:
        """Start to fetch (floor, tip] at `due_ms`; more sources may join a fetch that runs.

        When the table is full, what delivery needs displaces the oldest fetch for a vote, and one for a vote the oldest
        of an earlier view.
        """
        held = self._fetches.get((lane, tip))
        if held is not None:
            held.sources = tuple(dict.fromkeys((*held.sources, *sources)))
            held.is_delivery |= is_delivery
            held.is_stale = False
            return
        if len(self._fetches) >= MAX_BATCH_FETCHES:
            self._evict(is_delivery)
        if len(self._fetches) >= MAX_BATCH_FETCHES:
            self.rejected += 1
        elif sources:
            if is_delivery:
                helpful = self._last_responsive.get(lane, ())
                sources = sorted(sources, key=lambda peer: peer not in helpful)
            self._fetches[(lane, tip)] = _BatchFetch(tip, floor, tuple(sources), 0, due_ms, is_delivery, tip)

    def get_lowest_requested(self, lane: ValidatorIndex, tip: Tip) -> Position | None:
        """Return the lowest position asked for from `tip` downwards; None if no request starts there."""
        asked = (wanted for key, wanted in self._fetches.items() if key[0] == lane and wanted.requested == tip)
        return min((_compute_low(wanted) for wanted in asked), default=None)

    def poll(self, find_missing: Callable[[ValidatorIndex, Tip, Position], Tip | None], now_ms: int) -> list[Send]:
        """Return the requests that are due; chains that have become whole are dropped."""
        if not self._fetches:
            return []
        sends: list[Send] = []
        due = [key for key, wanted in self._fetches.items() if wanted.due_ms <= now_ms or wanted.needs_recheck]
        load = self.count_requests(now_ms) if due else Counter()
        for key in due:
            wanted = self._fetches[key]
            missing = find_missing(key[0], wanted.tip, wanted.floor)
            if missing is None or wanted.attempts >= wanted.max_attempts:
                if missing is None and wanted.is_delivery and wanted.peers:
                    self._last_responsive[key[0]] = wanted.peers
                del self._fetches[key]
            elif not wanted.is_in_flight(missing, now_ms) and not self._coalesce(key[0], wanted, missing, now_ms):
                sends.extend(self._send_requests(key[0], wanted, missing, load, now_ms))
            wanted.needs_recheck = False
        return sends

    def on_view_entered(self) -> None:
        """What votes needed until now gives way to what the next one needs: a leader may have made its tips up."""
        for wanted in self._fetches.values():
            wanted.is_stale = not wanted.is_delivery

    def on_batches_received(self, lane: ValidatorIndex) -> None:
        """Batches of the lane came: look at its fetches with the next poll."""
        for (wanted_lane, _), wanted in self._fetches.items():
            wanted.needs_recheck |= wanted_lane == lane and wanted.attempts > 0

    def get_timer(self) -> int | None:
        """Return when the next request is due."""
        return min([wanted.due_ms for wanted in self._fetches.values()]) if self._fetches else None

    def _evict(self, is_delivery: bool) -> None:
        votes = ((key, wanted) for key, wanted in self._fetches.items() if not wanted.is_delivery)
        oldest = next((key for key, wanted in votes if is_delivery or wanted.is_stale), None)
        if oldest is not None:
            self.rejected += 1
            del self._fetches[oldest]

    def _coalesce(self, lane: ValidatorIndex, wanted: _BatchFetch, missing: Tip, now_ms: int) -> bool:
        """Let another chain that asks for the same batch ask this one's sources too; False if none does."""
        for (other_lane, _), other in self._fetches.items():
            if other is not wanted and other_lane == lane and other.is_in_flight(missing, now_ms):
                other.sources = tuple(dict.fromkeys((*other.sources, *wanted.sources)))
                wanted.due_ms, wanted.peers = other.due_ms, ()
                return True
        return False

    def _send_requests(
        self, lane: ValidatorIndex, wanted: _BatchFetch, missing: Tip, load: Counter[ValidatorIndex], now_ms: int
    ) -> list[Send]:
        """Ask two peers for the chain from the highest missing batch on; progress starts the tries anew."""
        if missing != wanted.requested:
            wanted.requested, wanted.attempts = missing, 0
        first = wanted.attempts * PEERS_PER_ATTEMPT
        turn = {wanted.sources[(first + step) % len(wanted.sources)] for step in range(PEERS_PER_ATTEMPT)}
        wanted.peers = tuple(peer for peer in sorted(turn) if load[peer] < MAX_REQUESTS_PER_PEER)
        wanted.attempts += 1
        wanted.due_ms = now_ms + self._retry_ms
        self.postponed += len(turn) - len(wanted.peers)
        load.update(wanted.peers)
        request = GetBatches(lane, missing.digest, _compute_low(wanted), missing.position)
        return [Send(peer, request) for peer in wanted.peers]


def _compute_low(wanted: _BatchFetch) -> Position:
    """Return the lowest position that one request may ask for."""
    return max(wanted.floor + 1, wanted.requested.position - MAX_BATCHES_PER_RESPONSE + 1)
