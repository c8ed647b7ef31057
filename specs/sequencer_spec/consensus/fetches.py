"""To whom and when one validator sends requests for missing batches (L6, I14).

The model does not limit the number of chains, and it does not fetch ahead of the next block to deliver.
"""

from __future__ import annotations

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
    """The progress of fetching one lane from `missing` down to position `above` + 1."""

    lane: int
    missing: Tip
    above: int
    due_ms: int
    sources: list[int] = field(default_factory=list)
    is_delivery: bool = False
    attempts: int = 0
    asked: set[int] = field(default_factory=set)
    """The receivers of the latest attempt."""


class Fetches:
    """The running fetches. `find_missing(lane, tip, above)` returns the highest batch of a range that is not held."""

    def __init__(self, host: Host, find_missing: Callable[[int, Tip, int], Tip | None]) -> None:
        self.host, self.find_missing = host, find_missing
        self.running: list[Fetch] = []
        self.last_served: dict[int, set[int]] = {}

    def find(self, lane: int, missing: Tip) -> Fetch | None:
        """Return the fetch that waits for a batch."""
        return next((each for each in self.running if (each.lane, each.missing) == (lane, missing)), None)

    def start(self, lane: int, tip: Tip, above: int, sources: Iterable[int], due_ms: int, is_delivery: bool) -> None:
        """Start a fetch at `due_ms`, or add the sources to one that waits for the same batch."""
        self.update()
        if (missing := self.find_missing(lane, tip, above)) is None:
            return
        if (fetch := self.find(lane, missing)) is None:
            self.running.append(fetch := Fetch(lane, missing, above, due_ms))
        if is_delivery:
            fetch.is_delivery = True
            sources = sorted(sources, key=lambda peer: peer not in self.last_served.get(lane, ()))
        fetch.sources = [peer for peer in dict.fromkeys([*fetch.sources, *sources]) if peer != self.host.index]

    def update(self) -> None:
        """End the fetches that are complete, redundant or exhausted. One that has made progress continues at once."""
        for fetch in list(self.running):
            missing = self.find_missing(fetch.lane, fetch.missing, fetch.above)
            if missing is None:
                self.running.remove(fetch)
                if fetch.is_delivery and fetch.asked:
                    self.last_served[fetch.lane] = fetch.asked
            elif missing != fetch.missing and (other := self.find(fetch.lane, missing)):
                self.running.remove(fetch)
                other.sources = [*dict.fromkeys([*other.sources, *fetch.sources])]
            elif missing != fetch.missing:
                fetch.due_ms = self.host.now_ms if fetch.attempts else fetch.due_ms
                fetch.missing, fetch.attempts = missing, 0
            elif fetch.attempts >= MAX_VOTE_ATTEMPTS and not fetch.is_delivery and self.host.has_passed(fetch.due_ms):
                self.running.remove(fetch)

    def has_capacity(self, peer: int) -> bool:
        """Return whether a further request to the peer may be outstanding."""
        outstanding = sum(peer in each.asked and each.due_ms > self.host.now_ms for each in self.running)
        return outstanding < MAX_REQUESTS_PER_PEER

    def act(self) -> None:
        """Make the attempts that are due."""
        self.update()
        for fetch in self.running:
            if not self.host.has_passed(fetch.due_ms):
                continue
            turns = range(PEERS_PER_ATTEMPT * fetch.attempts, PEERS_PER_ATTEMPT * (fetch.attempts + 1))
            fetch.asked = set(filter(self.has_capacity, (fetch.sources[turn % len(fetch.sources)] for turn in turns)))
            request = GetBatches(fetch.lane, fetch.missing.digest, fetch.above + 1, fetch.missing.position)
            for peer in sorted(fetch.asked):
                self.host.send(peer, request)
            if fetch.asked:
                fetch.attempts += 1
                fetch.due_ms = self.host.now_ms + self.host.genesis.parameters.fetch_retry_ms
                self.host.has_passed(fetch.due_ms)
