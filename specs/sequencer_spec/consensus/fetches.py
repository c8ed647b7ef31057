"""To whom and when one validator sends requests for missing batches (L6b, I14).

The model does not limit the number of chains, and it does not fetch ahead of the next block to deliver.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field

from sequencer_spec.consensus.host import Host
from sequencer_spec.peer_messages import GetBatches
from sequencer_spec.types.block import Tip

PEERS_PER_ATTEMPT = 2
MAX_REQUESTS_PER_PEER = 8
MAX_VOTE_ATTEMPTS = 8


@dataclass
class Fetch:
    """The progress of fetching one lane's batches from `missing` down to position `above` + 1 (L6)."""

    lane: int
    missing: Tip
    above: int
    due_ms: int
    sources: list[int] = field(default_factory=list)
    is_delivery: bool = False
    is_staggered: bool = False
    """Whether the first two sources are asked in separate attempts, because the block is old."""
    attempts: int = 0
    asked: set[int] = field(default_factory=set)
    """The receivers of the latest attempt."""

    def list_turns(self) -> range:
        """Return the places of the next attempt's receivers in the endless repetition of the sources (L6b)."""
        if self.is_staggered and self.attempts < PEERS_PER_ATTEMPT:
            return range(self.attempts, self.attempts + 1)
        asked_pairs = self.attempts - 1 if self.is_staggered else self.attempts
        return range(PEERS_PER_ATTEMPT * asked_pairs, PEERS_PER_ATTEMPT * (asked_pairs + 1))

    def add_sources(self, peers: Iterable[int]) -> None:
        """Add new peers at the end of those that the fetch asks for its batches (L6b)."""
        for peer in peers:
            if peer not in self.sources:
                self.sources.append(peer)


class Fetches:
    """The running fetches of batches (L6).

    `find_missing(lane, tip, above)` returns the highest batch of a range that the validator does not hold.
    """

    def __init__(self, host: Host, find_missing: Callable[[int, Tip, int], Tip | None]) -> None:
        """Start without any running fetch (L6)."""
        self.host = host
        self.find_missing = find_missing
        self.running: list[Fetch] = []
        self.last_served: dict[int, set[int]] = {}
        """For each lane, the peers that were asked last in its latest successful fetch for delivery."""

    def find(self, lane: int, missing: Tip) -> Fetch | None:
        """Return the running fetch that waits for this batch, if there is one (L6)."""
        for fetch in self.running:
            if fetch.lane == lane and fetch.missing == missing:
                return fetch
        return None

    def start(
        self, lane: int, tip: Tip, above: int, sources: Iterable[int], due_ms: int, is_delivery: bool, is_old: bool
    ) -> None:
        """Start fetching missing batches at `due_ms`, or add the sources to a fetch that waits for them (L6)."""
        self.update()
        missing = self.find_missing(lane, tip, above)
        if missing is None:
            return

        fetch = self.find(lane, missing)
        if fetch is None:
            fetch = Fetch(lane, missing, above, due_ms, is_staggered=is_old)
            self.running.append(fetch)
        if not is_delivery:
            fetch.is_staggered = False

        peers = [peer for peer in sources if peer != self.host.index]
        if is_delivery:
            fetch.is_delivery = True
            last_served = self.last_served.get(lane, set())
            fetch.add_sources(peer for peer in peers if peer in last_served)
        fetch.add_sources(peers)

    def update(self) -> None:
        """End the fetches that have all their batches or no attempts left, and continue the others (L6b)."""
        for fetch in list(self.running):
            missing = self.find_missing(fetch.lane, fetch.missing, fetch.above)
            if missing is None:
                self.running.remove(fetch)
                if fetch.is_delivery and fetch.asked:
                    self.last_served[fetch.lane] = fetch.asked
            elif missing != fetch.missing:
                self.continue_from(fetch, missing)
            elif fetch.attempts >= MAX_VOTE_ATTEMPTS and not fetch.is_delivery and self.host.has_passed(fetch.due_ms):
                self.running.remove(fetch)

    def continue_from(self, fetch: Fetch, missing: Tip) -> None:
        """Move a fetch that has made progress to its next missing batch, or merge it with that batch's fetch (L6)."""
        other = self.find(fetch.lane, missing)
        if other is not None:
            self.running.remove(fetch)
            other.add_sources(fetch.sources)
            return

        if fetch.attempts > 0:  # Otherwise it is still waiting for the owner's push.
            fetch.due_ms = self.host.now_ms
        fetch.missing = missing
        fetch.attempts = 0

    def has_capacity(self, peer: int) -> bool:
        """Return whether a further request for batches to this peer may be outstanding (L6b)."""
        outstanding = [fetch for fetch in self.running if peer in fetch.asked and fetch.due_ms > self.host.now_ms]
        return len(outstanding) < MAX_REQUESTS_PER_PEER

    def act(self) -> None:
        """Request the missing batches of every fetch whose next attempt is due (L6b)."""
        self.update()
        for fetch in self.running:
            if self.host.has_passed(fetch.due_ms):
                self.attempt(fetch)

    def attempt(self, fetch: Fetch) -> None:
        """Request a fetch's batches from its next sources, and schedule the retry (L6b)."""
        peers = [fetch.sources[turn % len(fetch.sources)] for turn in fetch.list_turns()]
        fetch.asked = {peer for peer in peers if self.has_capacity(peer)}
        if not fetch.asked:
            return

        request = GetBatches(fetch.lane, fetch.missing.digest, low=fetch.above + 1, high=fetch.missing.position)
        for peer in sorted(fetch.asked):
            self.host.send(peer, request)

        fetch.attempts += 1
        fetch.due_ms = self.host.now_ms + self.host.genesis.parameters.fetch_retry_ms
        self.host.wake_at(fetch.due_ms)
