"""To whom and when one validator sends requests for missing batches (L6b, I14).

The model limits neither the number of chains nor the requests to one peer, and it does not fetch ahead of the next
block to deliver.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field

from sequencer_spec.consensus.host import Host
from sequencer_spec.peer_messages import GetBatches
from sequencer_spec.types.block import Tip

PEERS_PER_ATTEMPT = 2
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
    attempts: int = 0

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

    def find(self, lane: int, missing: Tip) -> Fetch | None:
        """Return the running fetch that waits for this batch, if there is one (L6)."""
        for fetch in self.running:
            if fetch.lane == lane and fetch.missing == missing:
                return fetch
        return None

    def start(self, lane: int, tip: Tip, above: int, sources: Iterable[int], due_ms: int, is_delivery: bool) -> None:
        """Start fetching missing batches at `due_ms`, or add the sources to a fetch that waits for them (L6)."""
        self.update()
        missing = self.find_missing(lane, tip, above)
        if missing is None:
            return

        fetch = self.find(lane, missing)
        if fetch is None:
            fetch = Fetch(lane, missing, above, due_ms)
            self.running.append(fetch)
        fetch.is_delivery |= is_delivery
        fetch.add_sources(peer for peer in sources if peer != self.host.index)

    def update(self) -> None:
        """End the fetches that have all their batches or no attempts left, and continue the others (L6b)."""
        for fetch in list(self.running):
            missing = self.find_missing(fetch.lane, fetch.missing, fetch.above)
            if missing is None:
                self.running.remove(fetch)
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

    def act(self) -> None:
        """Request the missing batches of every fetch whose next attempt is due (L6b)."""
        self.update()
        for fetch in self.running:
            if self.host.has_passed(fetch.due_ms):
                self.attempt(fetch)

    def attempt(self, fetch: Fetch) -> None:
        """Request a fetch's batches from its next sources, and schedule the retry (L6b)."""
        turns = range(PEERS_PER_ATTEMPT * fetch.attempts, PEERS_PER_ATTEMPT * (fetch.attempts + 1))
        peers = {fetch.sources[turn % len(fetch.sources)] for turn in turns}
        request = GetBatches(fetch.lane, fetch.missing.digest, low=fetch.above + 1, high=fetch.missing.position)
        for peer in sorted(peers):
            self.host.send(peer, request)

        fetch.attempts += 1
        fetch.due_ms = self.host.now_ms + self.host.genesis.parameters.fetch_retry_ms
        self.host.wake_at(fetch.due_ms)
