"""The manual clock with which the handlers of step vectors drive a real `Replica`."""

from abc import ABC, abstractmethod
from collections.abc import Iterable

from sequencer.protocol.errors import InvariantViolation
from sequencer.protocol.host.effects import Effect
from sequencer.protocol.host.events import Event, TimerFired
from sequencer.protocol.primitives import Instant
from sequencer.replica.replica import Replica

CLOCK_ORIGIN_MS = 10**9
"""The monotonic time at the genesis. It is large because a real clock does not start at 0."""
MAX_TIMERS_PER_STEP = 10_000


class ReplicaDriver(ABC):
    """Passes events to a replica and fires its timers. A case's times are milliseconds since the genesis."""

    _replica: Replica
    _time_ms: int

    @property
    @abstractmethod
    def _now(self) -> Instant: ...

    @abstractmethod
    def _perform(self, effects: Iterable[Effect]) -> None:
        """Perform the effects at once and in order (G5)."""

    def _handle(self, event: Event) -> None:
        self._perform(self._replica.handle(event, self._now))

    def _advance(self, time_ms: int) -> None:
        for _ in range(MAX_TIMERS_PER_STEP):
            timer_ms = self._replica.get_timer()
            if timer_ms is None or timer_ms > CLOCK_ORIGIN_MS + time_ms:
                self._time_ms = time_ms
                return
            self._time_ms = max(self._time_ms, timer_ms - CLOCK_ORIGIN_MS)
            self._handle(TimerFired())
        raise InvariantViolation(f"the replica's timer is still due after firing {MAX_TIMERS_PER_STEP} times")
