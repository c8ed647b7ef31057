"""The window clock, which advances only while a challenge can get through (W11).

Challenge windows and the deadlines of uploads are times on this clock. It follows block time, except that it leaves out
halts, and stops while uploads are expensive. The system state holds by how much it trails block time, so an ordinary
block writes nothing.
"""

from sequencer.protocol.codec import U64, WireStruct, decode
from sequencer.protocol.parameters import Parameters
from sequencer.protocol.pricing import MIN_PRICE
from sequencer.protocol.primitives import ReadState

WINDOW_CLOCK_KEY = "window_clock"
MAX_CHALLENGE_PRICE = 32
"""The highest price of uploads at which the clock runs, as a multiple of the lowest fee."""
MAX_STEP_MS = 2_000
"""The most that one block adds to the clock, unless the network is configured for slower blocks."""
COOLDOWN_MS = 10_000
"""How long the clock stays stopped after the price has fallen. Without this, an attacker could raise the price only in
the few blocks in which a watcher's attempts arrive."""
MAX_COOLDOWN_STEP_MS = 400
"""The most that one block takes off the cooldown, which therefore also lasts 25 blocks."""
ESCALATION_MS = 60_000
"""Each such time for which the clock has been stopped adds the initial cost per second of keeping it stopped."""


class WindowClock(WireStruct, frozen=True):
    """The state of the clock in one block."""

    delay_ms: U64 = 0
    """The block time that the clock has not counted."""
    cooldown_ms: U64 = 0
    """How much longer uploads must stay affordable before the clock runs again."""
    stopped_ms: U64 = 0
    """The time for which prices have stopped the clock, less the time for which it has run since."""

    @property
    def is_stopped(self) -> bool:
        return self.cooldown_ms > 0

    def get_time(self, block_time_ms: int) -> int:
        """Return the time on the clock in milliseconds, given the timestamp of the block."""
        return block_time_ms - self.delay_ms

    def advance(self, elapsed_ms: int, upload_price: int, parameters: Parameters) -> WindowClock:
        """Return the clock of the next block. `upload_price` is the price at the end of this one, in billionths."""
        step_ms = min(elapsed_ms, max(MAX_STEP_MS, 2 * parameters.idle_ms))
        if upload_price > MAX_CHALLENGE_PRICE * MIN_PRICE:
            cooldown_ms = COOLDOWN_MS
        else:
            cooldown_ms = max(0, self.cooldown_ms - min(elapsed_ms, MAX_COOLDOWN_STEP_MS))
        if cooldown_ms:
            return WindowClock(self.delay_ms + elapsed_ms, cooldown_ms, self.stopped_ms + step_ms)
        return WindowClock(self.delay_ms + elapsed_ms - step_ms, 0, max(0, self.stopped_ms - step_ms))

    def count_upload(self, paid_bytes: int, upload_price: int) -> int:
        """Return how many of the bytes for which an upload pays also raise the price.

        Near the price that stops the clock, that share shrinks for as long as the clock is stopped. Whoever keeps it
        stopped must then buy more bytes every second, while a challenge costs no more than before.
        """
        if 2 * upload_price <= MAX_CHALLENGE_PRICE * MIN_PRICE:
            return paid_bytes
        return paid_bytes * ESCALATION_MS // (ESCALATION_MS + self.stopped_ms)


def read_window_clock(read: ReadState) -> WindowClock:
    """Return the clock from the system state."""
    value = read(WINDOW_CLOCK_KEY)
    if isinstance(value, bytes):
        return decode(value, WindowClock, WINDOW_CLOCK_KEY)
    return WindowClock()
