"""Collect a control that is too large for one item. The system state holds the parts of one control at a time.

development/parts       the control's id, its number of parts so far, and their number of chunks
development/parts/<n>   the n-th chunk
"""

from __future__ import annotations

from typing import NamedTuple

from sequencer.protocol.codec import U64, decode, encode
from sequencer.protocol.ethereum.state import read_bytes
from sequencer.protocol.items.control import Part
from sequencer.protocol.primitives import MAX_VALUE_BYTES
from sequencer.protocol.state.journal import Journal

_KEY = "development/parts"


class _Progress(NamedTuple):
    id: U64 = 0
    parts: U64 = 0
    chunks: U64 = 0


def add_part(system: Journal, part: Part) -> bool:
    """Store a part, or return false if it does not follow the stored ones. A first part replaces those."""
    if part.index == 0:
        take_parts(system)
    progress = _read_progress(system)
    if part.index and (part.id, part.index) != (progress.id, progress.parts):
        return False
    starts = range(0, len(part.data), MAX_VALUE_BYTES)
    for chunk, start in enumerate(starts, progress.chunks):
        system.set(f"{_KEY}/{chunk}", part.data[start : start + MAX_VALUE_BYTES])
    system.set(_KEY, encode(_Progress(part.id, part.index + 1, progress.chunks + len(starts))))
    return True


def take_parts(system: Journal) -> bytes:
    """Delete the stored parts, and return their concatenated data."""
    keys = [f"{_KEY}/{chunk}" for chunk in range(_read_progress(system).chunks)]
    data = b"".join(read_bytes(system, key) for key in keys)
    for key in (*keys, _KEY):
        system.set(key, None)
    return data


def _read_progress(system: Journal) -> _Progress:
    stored = read_bytes(system, _KEY)
    return decode(stored, _Progress, _KEY) if stored else _Progress()
