"""The clock and the mining mode of a development network."""

from __future__ import annotations

from collections.abc import Callable
from functools import lru_cache
from typing import NamedTuple

from sequencer.protocol.codec import U64, decode, encode
from sequencer.protocol.items.control import MAX_SECONDS
from sequencer.protocol.primitives import Height, StateValue

SETTINGS_KEY = "development/settings"


class Clock(NamedTuple):
    """A clock that showed `value_ms` at the sequencer's time `set_ms`. The default shows the sequencer's time."""

    value_ms: U64 = 0
    set_ms: U64 = 0
    is_stopped: bool = False

    def read(self, time_ms: int) -> int:
        """Return the clock's time in milliseconds at a time of the sequencer. It ends at `MAX_SECONDS`."""
        return min(self.value_ms + (0 if self.is_stopped else time_ms - self.set_ms), 1_000 * MAX_SECONDS)


class Settings(NamedTuple):
    """What test controls have changed. Every other network has the defaults."""

    clock: Clock = Clock()
    is_automatic: bool = True
    """Whether mempools pass on Ethereum transactions at once."""
    interval: U64 = 0
    """The seconds after which every rollup seals a block, or 0 for never."""
    due_ms: U64 = 0
    """The sequencer's time at which that happens next."""
    release_height: Height = 0
    """The latest height after which mempools were to pass on the transactions that they hold."""
    snapshot_count: U64 = 0
    """The number of snapshots ever taken."""
    revert_count: U64 = 0

    def to_bytes(self) -> bytes:
        return encode(self)


def read_settings(read: Callable[[str], StateValue | None]) -> Settings:
    """Return the settings in a system state."""
    value = read(SETTINGS_KEY)
    return _decode_settings(value) if isinstance(value, bytes) else Settings()


@lru_cache(maxsize=4)  # A mempool reads them for every transaction.
def _decode_settings(value: bytes) -> Settings:
    return decode(value, Settings, SETTINGS_KEY)
