"""The rule that sizes a node's windows by measured time (O6, O12).

It works like the congestion window of delay-based TCP. Work takes longer the more of it is under way, at worst in
proportion. If a *load* of 120 has taken 3 s, a load of 80 therefore meets a target of 2 s. The target follows the
*base latency*, which is the shortest time in which the network has ordered a transaction, so distance does not close a
window.

`window` limits the transactions that await a certified block with this rule, and `slot_pacing` the bundles that await
their executors.
"""

from __future__ import annotations

from math import ceil, isqrt
from typing import NamedTuple

MAX_LIMIT = 8_192


class LimitSettings(NamedTuple):
    """What distinguishes one kind of window from another."""

    initial: int
    minimum: int
    base_factor: float
    """How many base latencies the work takes without a queue."""
    queue_ms: int
    """The time that the target allows for queueing."""
    is_damped: bool
    """Whether the limit moves only halfway to its ideal, and adds the square root of the load.

    The root favours small windows, so that nodes that cannot see each other's load converge to similar limits.
    """


class AdaptiveLimit:
    """A limit on the work under way that keeps the latency of that work near a target."""

    def __init__(self, settings: LimitSettings) -> None:
        self.value = settings.initial
        self._settings = settings
        self._base_ms: int | None = None

    @property
    def has_base(self) -> bool:
        """Whether the base latency has been measured."""
        return self._base_ms is not None

    @property
    def base_ms(self) -> int:
        """The base latency, or 0 before it has been measured."""
        return self._base_ms or 0

    @property
    def target_ms(self) -> int:
        """The latency at which the limit neither grows nor shrinks."""
        return int(self.base_ms * self._settings.base_factor) + self._settings.queue_ms

    def update_base(self, sample_ms: int, *, may_rise: bool) -> None:
        """Lower the base latency to a shorter sample. With `may_rise`, a longer one counts if the limit is tiny."""
        if self._base_ms is None or sample_ms < self._base_ms:
            self._base_ms = sample_ms
        elif may_rise and self.value < self._settings.minimum * 3 // 2:
            # So small a load cannot explain the delay, so the network itself has become slower.
            self._base_ms = (self._base_ms + sample_ms) // 2

    def adapt(self, *, load: int, latency_ms: int, used: int, fixed_ms: int = 0) -> None:
        """Move the limit to the load that would have met the target, given the latency of `load`.

        A short latency says nothing about a much larger load, so the limit rises to at most twice what was `used`, or
        to its initial value. `fixed_ms` is a part of the latency that would not grow with the load.
        """
        settings = self._settings
        target_ms = self.target_ms
        if latency_ms > target_ms:
            fixed_ms = 0  # Nothing is known about the cause of an overload, so all of the latency counts.
        exact = load * (target_ms - fixed_ms) / max(1, latency_ms - fixed_ms)
        # Both forms let a tiny limit grow, which rounding down would prevent.
        ideal = (load + int(exact)) // 2 + isqrt(load) if settings.is_damped else ceil(exact)
        if latency_ms <= target_ms:
            ideal = max(ideal, self.value)
        ceiling = max(self.value, settings.initial, 2 * used)
        self.value = max(settings.minimum, min(ideal, ceiling, MAX_LIMIT))
