"""Request the proofs of epoch changes from untrusted peers (E6).

A node needs them when a peer claims to know a later epoch, and when it has executed its epoch's closing block but could
not assemble the proof itself. The replica verifies the responses.
"""

from __future__ import annotations

from sequencer.protocol.host.effects import Send
from sequencer.protocol.host.peer_messages import GetEpochChanges
from sequencer.protocol.primitives import Epoch, Instant, ValidatorId

RESPONSE_TIMEOUT_MS = 500
POLL_INTERVAL_MS = 100
"""The time between requests for the end of the current epoch, which no peer may have yet."""


class EpochSync:
    """Sends one request at a time, choosing peers round-robin."""

    def __init__(self) -> None:
        self._claims: dict[ValidatorId, Epoch] = {}
        """The newest epoch that each connected peer claims to know."""
        self._pending: ValidatorId | None = None
        self._pending_claim: Epoch = 0
        """What the peer of the pending request had claimed when it was sent."""
        self._last_peer: ValidatorId = -1
        self._next_ms = 0
        self._is_needed = False
        self._highest_claim: Epoch = 0

    def on_connected(self, peer: ValidatorId) -> None:
        self._claims[peer] = 0

    def on_disconnected(self, peer: ValidatorId) -> None:
        self._claims.pop(peer, None)
        if self._pending == peer:
            self._pending = None
            self._next_ms = 0

    def on_claim(self, peer: ValidatorId, epoch: Epoch) -> None:
        """Record that a peer claims to know the committee of `epoch`."""
        if peer in self._claims:
            self._claims[peer] = max(epoch, self._claims[peer])
            self._highest_claim = max(epoch, self._highest_claim)

    def on_response(self, peer: ValidatorId, is_useful: bool, now: Instant) -> None:
        """Continue at once after a useful response. Otherwise pause, and discard the claim unless it is newer."""
        if peer == self._pending:
            self._pending = None
            self._next_ms = 0 if is_useful else now.mono_ms + POLL_INTERVAL_MS
            if not is_useful and self._claims[peer] == self._pending_claim:
                self._claims[peer] = 0

    def poll(self, newest: Epoch, awaited: Epoch | None, now: Instant) -> Send | None:
        """Return the next request if one is due.

        Args:
            newest: The newest epoch whose committee this node knows.
            awaited: The current epoch if the node lacks only the proof of its end.
            now: The current time.
        """
        if awaited is None and self._highest_claim <= newest:
            self._is_needed = False
            return None
        self._highest_claim = max(self._claims.values(), default=0)
        first = newest if awaited is None else awaited
        # A false claim must not keep an awaited proof from being requested elsewhere.
        candidates = [peer for peer, claim in sorted(self._claims.items()) if awaited is not None or claim > newest]
        self._is_needed = bool(candidates)
        if not candidates or now.mono_ms < self._next_ms:
            return None
        self._pending = self._last_peer = next((peer for peer in candidates if peer > self._last_peer), candidates[0])
        self._pending_claim = self._claims[self._pending]
        self._next_ms = now.mono_ms + RESPONSE_TIMEOUT_MS
        return Send(self._pending, GetEpochChanges(first))

    def get_timer(self) -> int | None:
        """Return the monotonic time in milliseconds at which `poll` is next due, if any."""
        return self._next_ms if self._is_needed else None
