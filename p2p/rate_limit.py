"""Bound how fast the messages of one session are taken, so that a flood slows down itself and nobody else. Pure.

What is taken too fast waits; nothing is lost. While it waits it keeps its credit, so soon the
peer may send no more.

Bound what each origin of gossip may publish: a bucket of bytes that fills with time. Pure.
"""

from __future__ import annotations

from collections import OrderedDict

from p2p.protocols import (
    GOSSIP_MESSAGE_COST_BYTES,
    GOSSIP_ORIGIN_BURST_BYTES,
    GOSSIP_ORIGIN_BYTES_PER_SECOND,
    MAX_GOSSIP_ORIGINS,
    SESSION_BURST_SECONDS,
)


class OriginBudget:
    """One bucket per origin; at most `MAX_GOSSIP_ORIGINS`, the longest unused one goes first."""

    def __init__(
        self,
        bytes_per_second: int = GOSSIP_ORIGIN_BYTES_PER_SECOND,
        burst_bytes: int = GOSSIP_ORIGIN_BURST_BYTES,
    ) -> None:
        self._bytes_per_second = bytes_per_second
        self._burst_bytes = burst_bytes
        self._buckets: OrderedDict[str, tuple[float, float]] = OrderedDict()

    def take(self, origin: str, size: int, now: float) -> bool:
        """Take the cost of one message of `size` bytes; False, and nothing taken, when too little is left."""
        level, then = self._buckets.get(origin, (float(self._burst_bytes), now))
        level = min(float(self._burst_bytes), level + (now - then) * self._bytes_per_second)
        cost = size + GOSSIP_MESSAGE_COST_BYTES
        is_allowed = cost <= level
        self._buckets[origin] = (level - cost if is_allowed else level, now)
        self._buckets.move_to_end(origin)
        if len(self._buckets) > MAX_GOSSIP_ORIGINS:
            self._buckets.popitem(last=False)
        return is_allowed


class Pace:
    """One session's allowance: each message costs time, by number and by bytes; unused time is saved up to a burst."""

    def __init__(
        self, messages_per_second: int, bytes_per_second: int, burst_seconds: float = SESSION_BURST_SECONDS
    ) -> None:
        self._message_seconds = 1 / messages_per_second
        self._byte_seconds = 1 / bytes_per_second
        self._burst_seconds = burst_seconds
        self._paid_until = float("-inf")

    def take(self, size: int, now: float) -> float:
        """Charge one message of `size` bytes; return for how many seconds it must wait, 0 within the burst."""
        cost = self._message_seconds + size * self._byte_seconds
        self._paid_until = max(self._paid_until, now - self._burst_seconds) + cost
        return max(0.0, self._paid_until - now)
