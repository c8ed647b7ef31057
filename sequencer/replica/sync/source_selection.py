"""Select the peer from which a node requests finalized blocks, which is called its *source* (R2c).

A node keeps its source for as long as that peer supplies blocks first. Once per second it makes a *comparison*: it
sends its open request to another peer as well, and continues with whichever delivers first. The node thus ends up with
a near peer that finalizes early. It needs no measurement of delays, and a peer that is slow on purpose can hold it back
only until the next comparison.

For example, a full node's source is 300 ms away, and another validator is in the same building. At a comparison, both
get the request for block 40. The near one's response arrives first, so the request for block 41 goes to it.

Copies of large responses would fill the link of a node that is catching up. When a comparison is due, such a node
turns to the next peer that has not proved slower, and it copies a request only if the response arrives too slowly.
"""

import math
from collections.abc import Sequence
from typing import NamedTuple

from sequencer.protocol.primitives import ValidatorId

COMPARISON_INTERVAL_MS = 1_000
MAX_COMPARED_PEERS = 3
"""A comparison includes a third of the other peers, up to this number, so that faulty ones rarely fill it."""
MIN_RELATIVE_RATE = 3 / 4
"""A peer whose latest large response had less than this part of the best peer's rate loses its turns."""
RATE_MEMORY_MS = 300_000
"""Such a peer gets another turn after this time, because it may only have shared the link with another response."""


def choose_next_peer(candidates: Sequence[ValidatorId], previous: ValidatorId) -> ValidatorId:
    """Return the peer whose turn follows that of `previous`. `candidates` must be sorted and not empty."""
    for peer in candidates:
        if peer > previous:
            return peer
    return candidates[0]


class _RateRecord(NamedTuple):
    bytes_per_second: int
    until_ms: int


class SourceSelector:
    """Chooses the source, and the peers with which it is compared. All lists of candidates must be sorted."""

    def __init__(self) -> None:
        self.source: ValidatorId | None = None
        self.comparison_ms: int | None = None
        """The monotonic time of the next comparison, or None before the first request."""
        self._last_source: ValidatorId = -1
        self._last_compared: ValidatorId = -1
        self._rates: dict[ValidatorId, _RateRecord] = {}
        """The rate of each peer's latest large response."""

    def choose(self, candidates: Sequence[ValidatorId], now_ms: int) -> ValidatorId:
        """Return the source if it is one of the `candidates`, and otherwise make the next of them the source."""
        if self.comparison_ms is None:
            self.comparison_ms = now_ms + COMPARISON_INTERVAL_MS
        if self.source is None or self.source not in candidates:
            self._last_source = choose_next_peer(candidates, self._last_source)
            self.source = self._last_source
        return self.source

    def choose_compared(self, candidates: Sequence[ValidatorId], now_ms: int, *, limit: int) -> list[ValidatorId]:
        """Begin a comparison, and return up to `limit` peers in turn. The `candidates` must not include the source."""
        self.comparison_ms = now_ms + COMPARISON_INTERVAL_MS
        compared = []
        for _ in range(min(math.ceil(len(candidates) / 3), limit)):
            self._last_compared = choose_next_peer(candidates, self._last_compared)
            compared.append(self._last_compared)
        return compared

    def record_rate(self, peer: ValidatorId, rate: int, now_ms: int) -> None:
        """Remember the bytes per second at which a peer has answered a request, or 0 if it was too late."""
        self._rates = {other: record for other, record in self._rates.items() if record.until_ms > now_ms}
        self._rates[peer] = _RateRecord(rate, now_ms + RATE_MEMORY_MS)

    def rotate_if_due(self, candidates: Sequence[ValidatorId], now_ms: int) -> None:
        """Move on to the next candidate that is not known to be slow, in place of a comparison that is due."""
        if self.comparison_ms is None or now_ms < self.comparison_ms:
            return
        rates = {
            peer: rate for peer, (rate, until_ms) in self._rates.items() if peer in candidates and until_ms > now_ms
        }
        min_rate = MIN_RELATIVE_RATE * max(rates.values(), default=0)
        fast = [peer for peer in candidates if peer not in rates or rates[peer] > min_rate]
        self.reset()
        self.choose(fast or candidates, now_ms)

    def on_first_response(self, peer: ValidatorId) -> None:
        """Continue with a peer that has supplied a block before the source."""
        self.source = peer
        self._last_source = peer

    def on_failure(self, peer: ValidatorId) -> None:
        """Move on to the next candidate if `peer` is the source."""
        if peer in self._rates:
            # Its earlier rate must not keep the others from their turns.
            self._rates[peer] = self._rates[peer]._replace(bytes_per_second=0)
        if self.source == peer:
            self.source = None

    def reset(self) -> None:
        """Forget the source and the next comparison."""
        self.source = None
        self.comparison_ms = None
