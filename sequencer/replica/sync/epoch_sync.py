"""Request the proofs of epoch changes from untrusted peers (E6b).

A node needs them when a peer claims to know a later epoch, and when it has executed its epoch's closing block but could
not assemble the proof itself. The replica verifies the responses.

For example, this node knows the committee of epoch 3, and a peer's HELLO claims epoch 6. `poll` asks that peer for the
changes from epoch 3 on. Each proof is verified with one committee and names the next, so three proofs lead to epoch 6.
If the response brings nothing new, the peer's claim is forgotten.
"""

from sequencer.protocol.host.effects import Send
from sequencer.protocol.host.peer_messages import GetEpochChanges
from sequencer.protocol.host.response_timer import postpone
from sequencer.protocol.primitives import Epoch, Instant, ValidatorId
from sequencer.replica.sync.source_selection import choose_next_peer

RESPONSE_TIMEOUT_MS = 500
MAX_RESPONSE_MS = 4_000
"""The longest wait for a response whose bytes keep arriving."""
POLL_INTERVAL_MS = 100
"""The time between requests for the end of the current epoch, which no peer may have yet."""


class EpochSync:
    """Requests proofs of epoch changes, one request at a time, from each suitable peer in turn."""

    def __init__(self) -> None:
        self._claims: dict[ValidatorId, Epoch] = {}
        """The newest epoch that each connected peer claims to know."""
        self._pending: ValidatorId | None = None
        self._pending_claim: Epoch = 0
        """What the peer of the pending request had claimed when it was sent."""
        self._last_peer: ValidatorId = -1
        self._next_ms = 0
        self._limit_ms = 0
        """The time up to which arriving bytes can postpone the next request."""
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

    def on_bytes(self, peer: ValidatorId, size: int, now: Instant) -> None:
        """Postpone the timeout if `size` more bytes have arrived from the peer that was asked."""
        if peer == self._pending:
            self._next_ms = postpone(
                self._next_ms, size, now_ms=now.mono_ms, timeout_ms=RESPONSE_TIMEOUT_MS, limit_ms=self._limit_ms
            )

    def on_response(self, peer: ValidatorId, is_useful: bool, now: Instant) -> None:
        """Note a peer's response, and allow the next request at once if the response had a needed proof.

        Otherwise the next request waits, and the peer's claim is forgotten unless it has since claimed a later epoch.
        """
        if peer == self._pending:
            self._pending = None
            self._next_ms = 0 if is_useful else now.mono_ms + POLL_INTERVAL_MS
            if not is_useful and self._claims[peer] == self._pending_claim:
                self._claims[peer] = 0

    def poll(self, newest: Epoch, awaited: Epoch | None, now: Instant) -> Send | None:
        """Return the next request for epoch changes, if one is due.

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
        self._last_peer = choose_next_peer(candidates, self._last_peer)
        self._pending = self._last_peer
        self._pending_claim = self._claims[self._pending]
        self._next_ms = now.mono_ms + RESPONSE_TIMEOUT_MS
        # An awaited proof is a single one, and a faulty peer must not delay the start of the next epoch.
        self._limit_ms = now.mono_ms + MAX_RESPONSE_MS if awaited is None else self._next_ms
        return Send(self._pending, GetEpochChanges(first))

    def get_timer(self) -> int | None:
        """Return the monotonic time in milliseconds at which `poll` is next due, if any."""
        return self._next_ms if self._is_needed else None
