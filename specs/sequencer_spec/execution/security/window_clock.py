"""The clock of challenge windows and of the deadlines of uploads (W11)."""

from __future__ import annotations

from dataclasses import dataclass

from sequencer_spec.encoding import encode
from sequencer_spec.execution.vm import State

MAX_CHALLENGE_PRICE = 32


@dataclass
class WindowClock:
    """The clock shows the block's time minus `delay_ms`. Prices are those of uploads, in billionths."""

    delay_ms: int = 0
    cooldown_ms: int = 0
    stopped_ms: int = 0

    @property
    def entries(self) -> State:
        """The key of the system state."""
        fields = (self.delay_ms, self.cooldown_ms, self.stopped_ms)
        return {"window_clock": encode(fields)} if any(fields) else {}

    def advance(self, elapsed_ms: int, parent_price: int, idle_ms: int) -> None:
        """Enter a block that is `elapsed_ms` later than its parent."""
        self.cooldown_ms -= min(self.cooldown_ms, elapsed_ms, 400)
        if parent_price > MAX_CHALLENGE_PRICE * 10**9:
            self.cooldown_ms = 10_000
        step_ms = min(elapsed_ms, max(2_000, 2 * idle_ms))
        if self.cooldown_ms > 0:
            self.delay_ms += elapsed_ms
            self.stopped_ms += step_ms
        else:
            self.delay_ms += elapsed_ms - step_ms
            self.stopped_ms -= min(self.stopped_ms, step_ms)

    def count_upload(self, amount: int, price: int) -> int:
        """Return what the meter counts of a part's use."""
        return amount * 60_000 // (60_000 + self.stopped_ms) if price > 16 * 10**9 else amount
