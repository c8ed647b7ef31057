"""The clock and the mining mode of a development network."""

from collections.abc import Callable
from functools import lru_cache
from typing import NamedTuple

from sequencer.protocol.codec import U64, decode, encode
from sequencer.protocol.items.extensions.control import MAX_SECONDS
from sequencer.protocol.primitives import StateValue

SETTINGS_KEY = "development/settings"


class DevelopmentClock(NamedTuple):
    """A clock that showed `value_ms` at the sequencer's time `set_ms`. The default shows the sequencer's time."""

    value_ms: U64 = 0
    set_ms: U64 = 0
    is_stopped: bool = False


class Settings(NamedTuple):
    """The clock and mining mode that test controls have set. A network without controls has the defaults."""

    clock: DevelopmentClock = DevelopmentClock()
    is_automatic: bool = True
    """Whether endpoints mine Ethereum transactions at once."""
    interval_ms: U64 = 0
    """The time after which every rollup seals a block, or 0 for never."""
    due_ms: U64 = 0
    """The sequencer's time at which that happens next."""
    timestamp_interval: U64 | None = None
    """If set, the clock does not run, and advances by this many seconds for each block."""
    snapshot_count: U64 = 0
    """The number of snapshots ever taken."""
    revert_count: U64 = 0
    """The number of times that blocks were discarded, by a revert or a reset."""
    reset_count: U64 = 0

    def read_clock(self, time_ms: int) -> int:
        """Return the clock's time in milliseconds at a time of the sequencer. It ends at `MAX_SECONDS`."""
        is_running = not self.clock.is_stopped and self.timestamp_interval is None
        return min(self.clock.value_ms + is_running * (time_ms - self.clock.set_ms), 1_000 * MAX_SECONDS)

    def compute_block_time(self, time_ms: int, interval: int = 0) -> int:
        """Return the time of the next block in milliseconds. A positive `interval` replaces `timestamp_interval`."""
        step = 0 if self.clock.is_stopped else interval or self.timestamp_interval or 0
        return min(self.read_clock(time_ms) + 1_000 * step, 1_000 * MAX_SECONDS)

    def to_bytes(self) -> bytes:
        return encode(self)


def read_settings(read: Callable[[str], StateValue | None]) -> Settings:
    """Return the settings in a system state."""
    value = read(SETTINGS_KEY)
    if isinstance(value, bytes):
        return _decode_settings(value)
    return Settings()


@lru_cache(maxsize=4)  # An endpoint reads them for every transaction.
def _decode_settings(value: bytes) -> Settings:
    return decode(value, Settings, SETTINGS_KEY)
