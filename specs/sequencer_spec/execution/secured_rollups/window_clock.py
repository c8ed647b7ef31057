"""The clock of challenge windows and of the deadlines of uploads (W11)."""

from dataclasses import dataclass

from sequencer_spec.encoding import encode
from sequencer_spec.execution.layout import MIN_PRICE
from sequencer_spec.execution.vm import State

MAX_CHALLENGE_PRICE = 32
MAX_FULLY_COUNTED_PRICE = 16
COOLDOWN_MS = 10_000
MAX_COOLDOWN_STEP_MS = 400
MIN_STEP_LIMIT_MS = 2_000
HALVING_STOPPED_MS = 60_000
"""The stopped time at which the meter of uploads counts half of each use."""


@dataclass
class WindowClock:
    """The clock shows the block's time minus `delay_ms`. Prices are those of uploads, in billionths (W11)."""

    delay_ms: int = 0
    cooldown_ms: int = 0
    stopped_ms: int = 0

    @property
    def entries(self) -> State:
        """The system key of the window clock, which is absent while all its fields are 0 (W6, W11)."""
        fields = (self.delay_ms, self.cooldown_ms, self.stopped_ms)
        return {"window_clock": encode(fields)} if any(fields) else {}

    def advance(self, elapsed_ms: int, parent_price: int, idle_ms: int) -> None:
        """Advance the window clock to a new block, unless a high price of uploads has stopped it (W11)."""
        self.cooldown_ms -= min(self.cooldown_ms, elapsed_ms, MAX_COOLDOWN_STEP_MS)
        if parent_price > MAX_CHALLENGE_PRICE * MIN_PRICE:
            self.cooldown_ms = COOLDOWN_MS

        step_limit_ms = max(MIN_STEP_LIMIT_MS, 2 * idle_ms)
        step_ms = min(elapsed_ms, step_limit_ms)
        if self.cooldown_ms > 0:
            self.delay_ms += elapsed_ms
            self.stopped_ms += step_ms
        else:
            self.delay_ms += elapsed_ms - step_ms
            self.stopped_ms -= min(self.stopped_ms, step_ms)

    def count_upload(self, amount: int, price: int) -> int:
        """Return what the meter of uploads counts of a use, which at a high price falls with the stopped time (W11)."""
        if price <= MAX_FULLY_COUNTED_PRICE * MIN_PRICE:
            return amount
        return amount * HALVING_STOPPED_MS // (HALVING_STOPPED_MS + self.stopped_ms)
