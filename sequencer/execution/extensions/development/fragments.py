"""Collect a control that is too large for one item. The system state holds the fragments of one control at a time.

development/parts       the control's id, its number of fragments so far, and their number of chunks
development/parts/<n>   the n-th chunk
"""

from typing import NamedTuple

from sequencer.protocol.codec import U64, decode, encode
from sequencer.protocol.ethereum.state import read_bytes
from sequencer.protocol.items.extensions.control import Fragment
from sequencer.protocol.primitives import MAX_VALUE_BYTES
from sequencer.protocol.state.journal import Journal

_KEY = "development/parts"


class _Progress(NamedTuple):
    id: U64 = 0
    fragments: U64 = 0
    chunks: U64 = 0


def add_fragment(system: Journal, fragment: Fragment) -> bool:
    """Store a fragment, or return false if it does not follow the stored ones. A first fragment replaces those."""
    if fragment.index == 0:
        take_fragments(system)
    progress = _read_progress(system)
    if fragment.index and (fragment.id, fragment.index) != (progress.id, progress.fragments):
        return False
    starts = range(0, len(fragment.data), MAX_VALUE_BYTES)
    for chunk, start in enumerate(starts, progress.chunks):
        system.set(f"{_KEY}/{chunk}", fragment.data[start : start + MAX_VALUE_BYTES])
    system.set(_KEY, encode(_Progress(fragment.id, fragment.index + 1, progress.chunks + len(starts))))
    return True


def take_fragments(system: Journal) -> bytes:
    """Delete the stored fragments, and return their concatenated data."""
    keys = [f"{_KEY}/{chunk}" for chunk in range(_read_progress(system).chunks)]
    data = b"".join(read_bytes(system, key) for key in keys)
    for key in (*keys, _KEY):
        system.set(key, None)
    return data


def _read_progress(system: Journal) -> _Progress:
    stored = read_bytes(system, _KEY)
    return decode(stored, _Progress, _KEY) if stored else _Progress()
