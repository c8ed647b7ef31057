"""Select the validator from which a full node requests finalized blocks (R2).

`BlockSync` uses one validator at a time. It switches after any failure and also at a fixed interval, so a slow or
withholding validator can delay the node only briefly.
"""

from __future__ import annotations

from collections.abc import Container, Sequence

from sequencer.protocol.primitives import Instant, ValidatorId

ROTATION_INTERVAL_MS = 10_000
MIN_REQUEST_INTERVAL_MS = 10
"""The shortest time between two requests.

It is below the pace of blocks, and within the 125 requests per second that a server accepts from a follower.
"""
BACKOFF_INTERVAL_MS = 200
"""The interval after `BACKOFF_FAILURES` failures in a row. On the validator mesh, an idle peer responds at once."""
BACKOFF_FAILURES = 4


def choose_next_peer(candidates: Sequence[ValidatorId], previous: ValidatorId) -> ValidatorId:
    """Return the peer whose turn follows that of `previous`. `candidates` must be sorted and not empty."""
    for peer in candidates:
        if peer > previous:
            return peer
    return candidates[0]


class PeerRotation:
    """Chooses which connected validator a full node asks for blocks, taking them in turn at a limited rate."""

    def __init__(self) -> None:
        self.peer: ValidatorId | None = None
        """The validator currently in use."""
        self.next_ms: int = 0
        """The earliest monotonic time of the next request."""
        self._connected: dict[ValidatorId, None] = {}
        self._since_ms: int = 0
        self._failures = 0
        self._last_peer: ValidatorId = -1

    @property
    def connected(self) -> tuple[ValidatorId, ...]:
        """The validators in the rotation."""
        return tuple(self._connected)

    def on_connected(self, peer: ValidatorId) -> None:
        """Add a validator to the rotation."""
        self._connected[peer] = None

    def on_disconnected(self, peer: ValidatorId) -> None:
        """Remove a validator from the rotation."""
        self._connected.pop(peer, None)
        self.on_failure(peer)

    def on_failure(self, peer: ValidatorId) -> None:
        """Move on to the next validator if `peer` is the current one."""
        if self.peer == peer:
            self.peer = None

    def choose(self, now: Instant, pause_ms: int = 0, avoided: Container[ValidatorId] = ()) -> ValidatorId | None:
        """Return the peer for a request, or None if it is too early or no peer is connected.

        The following request is delayed by at least `pause_ms`. An `avoided` peer is chosen only if all are.
        """
        if not self._connected or now.mono_ms < self.next_ms:
            return None
        if self.peer is None:
            self._failures += 1
        else:
            self._failures = 0
        interval_ms = BACKOFF_INTERVAL_MS if self._failures > BACKOFF_FAILURES else MIN_REQUEST_INTERVAL_MS
        self.next_ms = now.mono_ms + max(interval_ms, pause_ms)
        if self.peer is None or now.mono_ms >= self._since_ms + ROTATION_INTERVAL_MS:
            candidates = sorted([peer for peer in self._connected if peer not in avoided] or self._connected)
            self.peer = choose_next_peer(candidates, self._last_peer)
            self._last_peer = self.peer
            self._since_ms = now.mono_ms
        return self.peer

    def get_timer(self) -> int | None:
        """Return the earliest time at which `choose` returns a peer, or None if no peer is connected."""
        return self.next_ms if self._connected else None
