"""Filter and rate-limit a validator's messages by type, before they are decoded.

The message router keeps one `PeerLimiter` per connection. It drops unsolicited responses, excess HELLOs and
decryption shares, and requests from a peer that has exhausted its byte budget. A dropped message costs no decoding,
signature check or disk read.

HELLO is the first message on a connection, and is sent again in each epoch.
"""

from __future__ import annotations

from collections import Counter

from p2p.rate_limit import TokenBucket
from sequencer.protocol.host.peer_messages import (
    Batches,
    BlockHeaders,
    DecryptionShares,
    EpochChanges,
    GetBatches,
    GetBlockHeaders,
    GetEpochChanges,
    GetSnapshot,
    GetSnapshotChunk,
    GetStateNodes,
    Hello,
    PeerMessage,
    SnapshotChunk,
    SnapshotOffer,
    StateNodes,
    SyncRequest,
    SyncResponse,
)

RESPONSE_BYTES_PER_SECOND = 16 << 20
"""The sustained rate of responses to one peer."""
RESPONSE_BURST_BYTES = 32 << 20
FULL_RATE_PEERS = 4
"""With more peers than this, each peer's budget shrinks so that the total stays constant."""
HEADERS_SHARE = 1 / 4
"""The relative size of the separate budget for headers, so that bulk downloads cannot delay a peer's vote."""
REQUEST_COST_BYTES: dict[type, int] = {
    GetBlockHeaders: 128 << 10,
    GetBatches: 64 << 10,
    SyncRequest: 2 << 20,
    GetEpochChanges: 128 << 10,
    GetSnapshot: 2 << 20,
    GetSnapshotChunk: 64 << 10,
    GetStateNodes: 256 << 10,
}
"""The fixed charge for each request type, which covers disk reads. The response's size is charged in addition."""
HELLOS_PER_SECOND = 4
HELLO_BURST = 8
"""A peer sends at most two HELLOs per epoch, so these limits suit epochs of half a second or more (E6)."""
SHARE_MESSAGES_PER_SECOND = 256
SHARE_MESSAGE_BURST = 1_024
"""A peer sends one message per block. Block sync replaces any that are dropped (H10)."""
MAX_OUTSTANDING_REQUESTS = 256
"""The most responses of one type that are expected from a peer at a time."""

_RESPONSE_TYPES: dict[type, type] = {
    GetBlockHeaders: BlockHeaders,
    GetBatches: Batches,
    SyncRequest: SyncResponse,
    GetEpochChanges: EpochChanges,
    GetSnapshot: SnapshotOffer,
    GetSnapshotChunk: SnapshotChunk,
    GetStateNodes: StateNodes,
}


class PeerLimiter:
    """The request budget and the expected responses of one connected validator."""

    def __init__(self, counters: Counter[str], peers: int = 1) -> None:
        """Create the limiter for one of `peers` validators. Dropped messages are counted in `counters`."""
        share = min(1.0, FULL_RATE_PEERS / max(1, peers))
        self._headers = _make_bucket(share * HEADERS_SHARE)
        self._bulk = _make_bucket(share)
        self._counters = counters
        self._outstanding: Counter[type] = Counter()
        self._rates: dict[type | None, tuple[TokenBucket, str]] = {
            Hello: (TokenBucket(HELLOS_PER_SECOND, HELLO_BURST), "hellos_repeated"),
            DecryptionShares: (TokenBucket(SHARE_MESSAGES_PER_SECOND, SHARE_MESSAGE_BURST), "shares_over_budget"),
        }
        """The types that are limited by count, each with the name of the counter for its dropped messages."""

    def on_sent(self, message: PeerMessage, size: int, now: float) -> None:
        """Record an outgoing message: expect a response to a request, or charge the peer for a response."""
        response_type = _RESPONSE_TYPES.get(type(message))
        if response_type is not None:
            self._outstanding[response_type] = min(self._outstanding[response_type] + 1, MAX_OUTSTANDING_REQUESTS)
        elif type(message) in _RESPONSE_TYPES.values():
            self._get_bucket(type(message)).charge(size, now)

    def admit(self, kind: type | None, now: float) -> bool:
        """Return whether an incoming message of type `kind` should be decoded, and charge for it if it is a request."""
        if kind in self._rates:
            # This is not a violation. A peer that was suspended sends one HELLO for each reconnection that it missed.
            bucket, counter = self._rates[kind]
            if bucket.get_delay(now) > 0:
                self._counters[counter] += 1
                return False
            bucket.charge(1, now)
        elif kind is not None and kind in _RESPONSE_TYPES.values():
            if not self._outstanding[kind]:
                self._counters["responses_unsolicited"] += 1
                return False
            self._outstanding[kind] -= 1
        elif kind in REQUEST_COST_BYTES:
            # The size of the response is not known yet, so any peer that is not in debt is served.
            bucket = self._get_bucket(kind)
            if bucket.get_delay(now) > 0:
                self._counters["requests_over_budget"] += 1
                return False
            bucket.charge(REQUEST_COST_BYTES[kind], now)
        return True

    def _get_bucket(self, kind: type) -> TokenBucket:
        if kind in (GetBlockHeaders, BlockHeaders):
            return self._headers
        return self._bulk


def _make_bucket(share: float) -> TokenBucket:
    return TokenBucket(RESPONSE_BYTES_PER_SECOND * share, RESPONSE_BURST_BYTES * share)
