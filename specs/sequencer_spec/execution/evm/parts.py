"""The parts of a control that is too large for one item (A44)."""

from __future__ import annotations

from typing import NamedTuple

from sequencer_spec.encoding import U64, decode, encode
from sequencer_spec.execution.layout import split_into_chunks
from sequencer_spec.execution.state import ChainState
from sequencer_spec.types.control import Part

PARTS_KEY = "development/parts"


class StoredParts(NamedTuple):
    """How many parts of a test control are stored, and in how many chunks (A44)."""

    control_id: U64
    parts: U64 = 0
    chunks: U64 = 0


def store_part(state: ChainState, part: Part) -> bool:
    """Store a part of a test control if it is the first or the next one, and return whether it is (A44).

    A first part replaces all stored parts.
    """
    if part.index == 0:
        remove_parts(state)

    value = state.development.get(PARTS_KEY)
    stored = decode(value, StoredParts) if isinstance(value, bytes) else StoredParts(part.id)
    if part.id != stored.control_id or part.index != stored.parts:
        return False

    chunks = split_into_chunks(part.data)
    for number, chunk in enumerate(chunks, stored.chunks):
        state.development[f"{PARTS_KEY}/{number}"] = chunk
    state.development[PARTS_KEY] = encode(StoredParts(part.id, stored.parts + 1, stored.chunks + len(chunks)))
    return True


def remove_parts(state: ChainState) -> bytes:
    """Delete the stored parts of a test control, and return their data joined in order (A44)."""
    state.development.pop(PARTS_KEY, None)
    chunks: list[bytes] = []
    while f"{PARTS_KEY}/{len(chunks)}" in state.development:
        chunk = state.development.pop(f"{PARTS_KEY}/{len(chunks)}")
        chunks.append(bytes(chunk))
    return b"".join(chunks)
