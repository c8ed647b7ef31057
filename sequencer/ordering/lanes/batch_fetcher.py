"""Fetching of missing batches (L6).

`Lanes` starts a fetch when it lacks batches needed to vote on a proposal or to deliver a finalized block to execution.
A fetch follows one lane from the newest wanted batch down to a floor, the highest position that is not needed.

Each attempt asks two peers, so that a faulty one causes no delay. A node that is catching up would then download
everything twice. Its fetches are *staggered*: they ask their first two peers in separate attempts.
"""

from collections import Counter, OrderedDict
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from sequencer.protocol.host.effects import Send
from sequencer.protocol.host.peer_messages import MAX_BATCHES_PER_RESPONSE, GetBatches
from sequencer.protocol.host.response_timer import MIN_BYTES_PER_SECOND, SOLE_SENDER_BYTES_PER_SECOND, postpone
from sequencer.protocol.primitives import Epoch, Position, Tip, ValidatorIndex

MAX_BATCH_FETCHES = 64
"""Limit on concurrent fetches. The caller must repeat a request that did not fit."""
PEERS_PER_ATTEMPT = 2
MAX_REQUESTS_PER_PEER = 8
"""Limit on in-flight requests per peer. Further requests wait until a fetch ends, or for the next retry."""
MAX_DELIVERY_ATTEMPTS = 65
"""Attempts before a fetch for delivery ends. They suffice to try every peer of the largest committee."""
MAX_VOTE_ATTEMPTS = 8
"""Attempts before a fetch for a vote ends. The limit is low because the leader may have invented the batch."""
MAX_ATTEMPT_FACTOR = 8
"""While responses are arriving, an attempt lasts up to this many retry intervals."""

FindMissing = Callable[[ValidatorIndex, Tip, Position], Tip | None]


@dataclass(slots=True)
class _BatchFetch:
    """The progress of fetching the batches (floor, tip] of one lane."""

    tip: Tip
    floor: Position
    sources: tuple[ValidatorIndex, ...]
    attempts: int
    due_ms: int
    is_delivery: bool
    is_staggered: bool
    requested: Tip
    """The highest batch that was missing at the last attempt."""
    peers: tuple[ValidatorIndex, ...] = ()
    """The recipients of the last attempt."""
    awaited_since_ms: int = 0
    """The time of the last attempt, or of the response that was ahead of its own."""
    needs_recheck: bool = False
    """Whether batches of this lane have arrived since the last poll."""
    is_postponed: bool = False
    """Whether the last attempt sent nothing, because its peers had too many requests in flight."""
    is_stale: bool = False
    """Whether the fetch was for a vote in a view that has ended."""

    @property
    def max_attempts(self) -> int:
        return MAX_DELIVERY_ATTEMPTS if self.is_delivery else MAX_VOTE_ATTEMPTS

    @property
    def asks_one_peer(self) -> bool:
        """Whether the last attempt was one of the first two of a staggered fetch."""
        return self.is_staggered and self.attempts <= PEERS_PER_ATTEMPT

    def begin_attempt(self) -> set[ValidatorIndex]:
        """Count another attempt, and return the peers whose turn it is."""
        self.attempts += 1
        if self.asks_one_peer:
            turns = range(self.attempts - 1, self.attempts)
        else:
            pairs = self.attempts - 1 if self.is_staggered else self.attempts
            turns = range((pairs - 1) * PEERS_PER_ATTEMPT, pairs * PEERS_PER_ATTEMPT)
        return {self.sources[turn % len(self.sources)] for turn in turns}

    def is_due(self, missing: Tip, now_ms: int) -> bool:
        """Return whether to send a request, because the delay has passed or a response has made progress."""
        return self.due_ms <= now_ms or (self.attempts > 0 and self.requested != missing)

    def is_in_flight(self, missing: Tip, now_ms: int) -> bool:
        """Return whether a request for `missing` has been sent and has not timed out."""
        return self.attempts > 0 and self.requested == missing and self.due_ms > now_ms


class BatchFetcher:
    """Outstanding batch fetches, each rotating through its source peers.

    A batch is requested at most once per `retry_ms`, even if several fetches need it (I14).
    """

    def __init__(self, retry_ms: int, epoch: Epoch = 0) -> None:
        self._retry_ms = retry_ms
        self._epoch = epoch
        self._fetches: OrderedDict[tuple[ValidatorIndex, Tip], _BatchFetch] = OrderedDict()
        self._last_responsive: dict[ValidatorIndex, tuple[ValidatorIndex, ...]] = {}
        """Per lane, the peers that completed the last fetch for delivery. The next one tries them first."""
        self._is_delivery_paused = False
        self.arriving_until_ms: int | None = None
        """The latest time to which arriving bytes have extended an attempt that asked one peer."""
        self.rejected = 0
        """The number of fetches rejected or evicted because the table was full."""
        self.postponed = 0
        """The number of requests postponed by the per-peer limit."""

    @property
    def size(self) -> int:
        """The number of outstanding fetches."""
        return len(self._fetches)

    def count_requests(self, now_ms: int) -> Counter[ValidatorIndex]:
        """Return the number of in-flight requests per peer."""
        open_requests = (fetch for fetch in self._fetches.values() if fetch.due_ms > now_ms)
        return Counter(peer for fetch in open_requests for peer in fetch.peers)

    def request(
        self,
        lane: ValidatorIndex,
        tip: Tip,
        floor: Position,
        sources: Sequence[ValidatorIndex],
        due_ms: int,
        is_delivery: bool = False,
        is_staggered: bool = False,
    ) -> None:
        """Schedule a fetch of the batches (floor, tip] for `due_ms`, or add `sources` to an existing fetch.

        If the table is full, a fetch for delivery evicts the oldest fetch for a vote. A fetch for a vote can evict only
        one from an earlier view.
        """
        existing = self._fetches.get((lane, tip))
        if existing is not None:
            existing.sources = tuple(dict.fromkeys((*existing.sources, *sources)))
            existing.is_delivery |= is_delivery
            existing.is_staggered &= is_delivery  # A vote cannot wait for a second attempt.
            existing.is_stale = False
            return
        if len(self._fetches) >= MAX_BATCH_FETCHES:
            self._evict(is_delivery)
        if len(self._fetches) >= MAX_BATCH_FETCHES:
            self.rejected += 1
        elif sources:
            if is_delivery:
                responsive = self._last_responsive.get(lane, ())
                sources = sorted(sources, key=lambda peer: peer not in responsive)
            self._fetches[(lane, tip)] = _BatchFetch(
                tip=tip,
                floor=floor,
                sources=tuple(sources),
                attempts=0,
                due_ms=due_ms,
                is_delivery=is_delivery,
                is_staggered=is_staggered,
                requested=tip,
            )

    def get_lowest_requested(self, lane: ValidatorIndex, tip: Tip) -> Position | None:
        """Return the lowest position requested below `tip`, or None if no request starts at `tip`."""
        matching = (fetch for key, fetch in self._fetches.items() if key[0] == lane and fetch.requested == tip)
        return min((_compute_low(fetch) for fetch in matching), default=None)

    def poll(self, find_missing: FindMissing, now_ms: int) -> list[Send]:
        """Return the requests that are due, and remove completed or exhausted fetches.

        `find_missing(lane, tip, floor)` returns the highest batch that is still missing, or None.
        """
        if not self._fetches:
            return []
        before = len(self._fetches)
        sends = self._poll_due(find_missing, now_ms)
        if len(self._fetches) < before:
            self._resume_postponed(now_ms)
            sends += self._poll_due(find_missing, now_ms)
        return sends

    def _resume_postponed(self, now_ms: int) -> None:
        """Make the postponed attempts due again, because their peers may now have capacity."""
        for fetch in self._fetches.values():
            if fetch.is_postponed:
                fetch.is_postponed = False
                fetch.due_ms = now_ms
                fetch.attempts -= 1

    def _poll_due(self, find_missing: FindMissing, now_ms: int) -> list[Send]:
        sends: list[Send] = []
        due = [
            key
            for key, fetch in self._fetches.items()
            if fetch.needs_recheck or (fetch.due_ms <= now_ms and not self._is_paused(fetch))
        ]
        load = self.count_requests(now_ms) if due else Counter()
        for key in due:
            lane, _ = key
            fetch = self._fetches[key]
            missing = find_missing(lane, fetch.tip, fetch.floor)
            if missing is None or fetch.attempts >= fetch.max_attempts:
                if missing is None and fetch.is_delivery and fetch.peers:
                    self._on_served(lane, fetch.peers, now_ms)
                del self._fetches[key]
            elif (
                not self._is_paused(fetch)
                and fetch.is_due(missing, now_ms)
                and not self._coalesce(lane, fetch, missing, now_ms)
            ):
                sends.extend(self._send_requests(lane, fetch, missing, load, now_ms))
            fetch.needs_recheck = False
        return sends

    def _on_served(self, lane: ValidatorIndex, peers: tuple[ValidatorIndex, ...], now_ms: int) -> None:
        """Note that `peers` have completed a fetch for delivery, behind which their other responses had to wait."""
        self._last_responsive[lane] = peers
        for fetch in self._fetches.values():
            if fetch.is_staggered and fetch.peers == peers:
                fetch.awaited_since_ms = now_ms

    def _is_paused(self, fetch: _BatchFetch) -> bool:
        return fetch.is_delivery and self._is_delivery_paused

    def set_delivery_paused(self, is_paused: bool, now_ms: int) -> None:
        """Stop or resume sending requests for delivery."""
        if self._is_delivery_paused and not is_paused:
            for fetch in self._fetches.values():
                if fetch.is_delivery and fetch.due_ms <= now_ms:
                    fetch.due_ms = now_ms + 1  # A timer must lie in the future.
                    fetch.peers = ()
        self._is_delivery_paused = is_paused

    def on_bytes(self, peer: ValidatorIndex, size: int, now_ms: int) -> None:
        """Postpone the retries of all requests to a peer, whose responses arrive one after the other."""
        for fetch in self._fetches.values():
            asked = fetch.sources[: fetch.attempts] if fetch.asks_one_peer else fetch.peers
            if peer not in asked or fetch.due_ms <= now_ms:
                continue
            is_sole_sender = fetch.is_staggered and fetch.attempts == 1
            fetch.due_ms = postpone(
                fetch.due_ms,
                size,
                now_ms=now_ms,
                timeout_ms=self._retry_ms,
                limit_ms=fetch.awaited_since_ms + MAX_ATTEMPT_FACTOR * self._retry_ms,
                rate=SOLE_SENDER_BYTES_PER_SECOND if is_sole_sender else MIN_BYTES_PER_SECOND,
            )
            if fetch.asks_one_peer:
                self.arriving_until_ms = max(fetch.due_ms, self.arriving_until_ms or 0)

    def on_view_entered(self) -> None:
        """Let new fetches displace those for earlier votes, so that invented batches cannot block the next view."""
        for fetch in self._fetches.values():
            fetch.is_stale = not fetch.is_delivery

    def on_batches_received(self, lane: ValidatorIndex) -> None:
        """Mark the lane's fetches for a recheck at the next poll."""
        for (fetch_lane, _), fetch in self._fetches.items():
            fetch.needs_recheck |= fetch_lane == lane

    def get_timer(self) -> int | None:
        """Return the monotonic time in ms of the next attempt, or None."""
        if not self._fetches:
            return None
        return min([fetch.due_ms for fetch in self._fetches.values() if not self._is_paused(fetch)], default=None)

    def _evict(self, is_delivery: bool) -> None:
        votes = ((key, fetch) for key, fetch in self._fetches.items() if not fetch.is_delivery)
        oldest = next((key for key, fetch in votes if is_delivery or fetch.is_stale), None)
        if oldest is not None:
            self.rejected += 1
            del self._fetches[oldest]

    def _coalesce(self, lane: ValidatorIndex, fetch: _BatchFetch, missing: Tip, now_ms: int) -> bool:
        """Add this fetch's sources to another that is already requesting `missing`. Return whether one exists."""
        for (other_lane, _), other in self._fetches.items():
            if other is not fetch and other_lane == lane and other.is_in_flight(missing, now_ms):
                other.sources = tuple(dict.fromkeys((*other.sources, *fetch.sources)))
                fetch.due_ms = other.due_ms
                fetch.peers = ()
                return True
        return False

    def _send_requests(
        self, lane: ValidatorIndex, fetch: _BatchFetch, missing: Tip, load: Counter[ValidatorIndex], now_ms: int
    ) -> list[Send]:
        """Request the chain from `missing` downwards from the next peers. Progress resets the attempt count."""
        if missing != fetch.requested:
            fetch.requested = missing
            fetch.attempts = 0
        candidates = fetch.begin_attempt()
        fetch.peers = tuple(peer for peer in sorted(candidates) if load[peer] < MAX_REQUESTS_PER_PEER)
        fetch.is_postponed = not fetch.peers
        fetch.awaited_since_ms = now_ms
        fetch.due_ms = now_ms + self._retry_ms
        self.postponed += len(candidates) - len(fetch.peers)
        load.update(fetch.peers)
        request = GetBatches(lane, missing.digest, _compute_low(fetch), missing.position, self._epoch)
        return [Send(peer, request) for peer in fetch.peers]


def _compute_low(fetch: _BatchFetch) -> Position:
    """Return the lowest needed position that fits into one response."""
    return max(fetch.floor + 1, fetch.requested.position - MAX_BATCHES_PER_RESPONSE + 1)
