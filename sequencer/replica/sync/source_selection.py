"""Select the peer from which a node requests finalized blocks, which is called its *source* (R2).

A node keeps its source for as long as that peer supplies blocks first. Once per second it makes a *comparison*: it
sends its open request to another peer as well, and continues with whichever delivers first. The node thus ends up with
a near peer that finalizes early. It needs no measurement of delays, and a peer that is slow on purpose can hold it back
only until the next comparison.

For example, a full node's source is 300 ms away, and another validator is in the same building. At a comparison, both
get the request for block 40. The near one's response arrives first, so the request for block 41 goes to it.

Copies of large responses would fill the link of a node that is catching up. When a comparison is due, such a node
turns to the next peer instead, and it copies a request only if the response arrives too slowly.
"""

from __future__ import annotations

import math
from collections.abc import Sequence

from sequencer.protocol.primitives import ValidatorId

COMPARISON_INTERVAL_MS = 1_000
MAX_COMPARED_PEERS = 3
"""A comparison includes a third of the other peers, up to this number, so that faulty ones rarely fill it."""


def choose_next_peer(candidates: Sequence[ValidatorId], previous: ValidatorId) -> ValidatorId:
    """Return the peer whose turn follows that of `previous`. `candidates` must be sorted and not empty."""
    for peer in candidates:
        if peer > previous:
            return peer
    return candidates[0]


class SourceSelector:
    """Chooses the source, and the peers with which it is compared. All lists of candidates must be sorted."""

    def __init__(self) -> None:
        self.source: ValidatorId | None = None
        self.comparison_ms: int | None = None
        """The monotonic time of the next comparison, or None before the first request."""
        self._last_source: ValidatorId = -1
        self._last_compared: ValidatorId = -1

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

    def rotate_if_due(self, now_ms: int) -> None:
        """Move on to the next candidate in place of a comparison, if one is due."""
        if self.comparison_ms is not None and now_ms >= self.comparison_ms:
            self.reset()

    def on_first_response(self, peer: ValidatorId) -> None:
        """Continue with a peer that has supplied a block before the source."""
        self.source = peer
        self._last_source = peer

    def on_failure(self, peer: ValidatorId) -> None:
        """Move on to the next candidate if `peer` is the source."""
        if self.source == peer:
            self.source = None

    def reset(self) -> None:
        """Forget the source and the next comparison."""
        self.source = None
        self.comparison_ms = None
