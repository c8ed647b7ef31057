"""Bound what clients may cost: sizes, rates, times and counts, in one place."""

from __future__ import annotations

from dataclasses import dataclass

MAX_ADDRESSES = 4_096
"""Source addresses whose rate is remembered; beyond it the one that was quiet longest is forgotten."""


@dataclass(frozen=True, slots=True)
class RpcLimits:
    """What one node grants all its clients together, or each source address."""

    max_connections: int = 640
    """Open connections; at the limit the one that was idle longest is closed, if none is the new one is. 1..4,096."""
    max_idle_seconds: float = 10.0
    """A connection without a complete request header for this long is closed (covers slow headers). 0.1..600."""
    max_request_seconds: float = 10.0
    """From the header to the answer; then error -32002. 0.1..600."""
    max_write_seconds: float = 10.0
    """One write to a client that does not read; then the connection is closed. 0.1..600."""
    max_header_bytes: int = 16_384
    """Request line and headers; beyond it HTTP 431. 1,024..65,536."""
    max_body_bytes: int = 1 << 20
    """Request body; beyond it HTTP 413. 1,024..16 MiB."""
    large_body_bytes: int = 16_384
    """A body above this takes a share of `body_budget_bytes` while it is read."""
    body_budget_bytes: int = 16 << 20
    """Bytes of large bodies being read at one time; beyond it HTTP 503. ≥ `max_body_bytes`."""
    max_requests: int = 64
    """Requests being answered at one time, a batch counts once; beyond it HTTP 503. 1..1,024."""
    max_streams: int = 64
    """Open event streams; beyond it HTTP 503. 1..1,024."""
    rate_per_second: float = 2_000.0
    """Units granted to a source address per second: one per call, per item and per started KiB of body. > 0."""
    rate_burst: float = 8_000.0
    """Units that a quiet address saves up; ≥ 2,026, so that one full submission passes."""
    max_batch_calls: int = 100
    """Calls of one JSON-RPC batch."""
    max_response_bytes: int = 2 << 20
    """Bytes of one answer, about 20 ms of work; further calls of a batch get -32005, lists are cut and say `next`."""


class CapacityCounter:
    """Counts something that is in use, up to a limit; `take` refuses beyond it and counts refusals."""

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self.used = 0
        self.rejected = 0

    def try_acquire(self, amount: int = 1) -> bool:
        """Take `amount` and tell whether it was there."""
        if self.used + amount > self._limit:
            self.rejected += 1
            return False
        self.used += amount
        return True

    def release(self, amount: int = 1) -> None:
        """Return what was taken."""
        self.used -= amount
