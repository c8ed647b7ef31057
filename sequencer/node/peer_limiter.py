"""Judge, by its number alone, whether a peer may say now what it says. Pure.

Promises: an answer is read only if it was asked for; a peer that has drawn more than its share
of answers is served nothing until time has passed; HELLO is read once per connection. What is
refused here has cost no decoding, no signature check and no disk.
"""

from __future__ import annotations

from collections import Counter

from sequencer.types.peer_messages import (
    Batches,
    BlockHeaders,
    GetBatches,
    GetBlockHeaders,
    GetSnapshot,
    GetSnapshotChunk,
    Hello,
    PeerMessage,
    SnapshotChunk,
    SnapshotOffer,
    SyncRequest,
    SyncResponse,
)

RESPONSE_BYTES_PER_SECOND = 16 << 20
"""Answers that one of up to four peers may draw from this node in the long run; more of them share what four may."""
RESPONSE_BURST_BYTES = 32 << 20
"""The same at once, after a quiet time."""
FULL_RATE_PEERS = 4
"""Peers that may each draw the whole."""
HEADERS_SHARE = 1 / 4
"""Of the same, once more for headers alone: a vote may wait for one of them while a debt for batches is paid back."""
REQUEST_COST_BYTES: dict[type, int] = {
    GetBlockHeaders: 128 << 10,
    GetBatches: 64 << 10,
    SyncRequest: 2 << 20,
    GetSnapshot: 2 << 20,
    GetSnapshotChunk: 64 << 10,
}
"""What a request costs beside its answer, in bytes: 32 blocks are read from the disk one by one."""
MAX_OUTSTANDING_REQUESTS = 256
"""Requests of one kind to one peer for which an answer is still taken."""

_RESPONSE_TYPES: dict[type, type] = {
    GetBlockHeaders: BlockHeaders,
    GetBatches: Batches,
    SyncRequest: SyncResponse,
    GetSnapshot: SnapshotOffer,
    GetSnapshotChunk: SnapshotChunk,
}


class PeerLimiter:
    """One connection with one validator, from its PeerUp on."""

    def __init__(self, counters: Counter[str], peers: int = 1) -> None:
        """`peers`: how many there are; together they must not draw more than this node can give."""
        share = min(1.0, FULL_RATE_PEERS / max(1, peers))
        self._headers, self._bulk = _Allowance(share * HEADERS_SHARE), _Allowance(share)
        self._counters = counters
        self._outstanding: Counter[type] = Counter()
        self._has_hello = False

    def on_sent(self, message: PeerMessage, size: int) -> None:
        """A message of `size` bytes leaves: expect its answer, or charge the peer for the one that it asked for."""
        answer = _RESPONSE_TYPES.get(type(message))
        if answer is not None:
            self._outstanding[answer] = min(self._outstanding[answer] + 1, MAX_OUTSTANDING_REQUESTS)
        elif type(message) in _RESPONSE_TYPES.values():
            self._get_allowance(type(message)).charge(size)

    def admit(self, kind: type | None, now: float) -> bool:
        """Tell whether to read a message of this kind; what is refused is counted."""
        if kind is Hello:
            # A peer whose process stood still greets again for each time that the connection broke
            if self._has_hello:
                self._counters["hellos_repeated"] += 1
                return False
            self._has_hello = True
        if kind in _RESPONSE_TYPES.values() and not self._take_answer(kind):
            self._counters["answers_unasked"] += 1
            return False
        if kind in REQUEST_COST_BYTES and not self._get_allowance(kind).take(REQUEST_COST_BYTES[kind], now):
            self._counters["requests_over_budget"] += 1
            return False
        return True

    def _take_answer(self, kind: type | None) -> bool:
        if kind is None or not self._outstanding[kind]:
            return False
        self._outstanding[kind] -= 1
        return True

    def _get_allowance(self, kind: type) -> _Allowance:
        return self._headers if kind in (GetBlockHeaders, BlockHeaders) else self._bulk


class _Allowance:
    """What a peer may still draw, in bytes; it grows with time, and below zero nothing is served."""

    def __init__(self, share: float) -> None:
        self._bytes_per_second = RESPONSE_BYTES_PER_SECOND * share
        self._burst_bytes = self._level = RESPONSE_BURST_BYTES * share
        self._filled_at: float | None = None

    def charge(self, size: int) -> None:
        self._level -= size

    def take(self, cost: int, now: float) -> bool:
        since = now if self._filled_at is None else self._filled_at
        self._level = min(self._burst_bytes, self._level + (now - since) * self._bytes_per_second)
        self._filled_at = now
        if self._level < 0:
            return False
        self._level -= cost
        return True
