"""The parts of a control that is too large for one item (A44)."""

from __future__ import annotations

from sequencer_spec.encoding import U64, decode, encode
from sequencer_spec.execution.state import ChainState
from sequencer_spec.types.control import Part
from sequencer_spec.types.primitives import MAX_VALUE_BYTES

PARTS_KEY = "development/parts"


def store_part(state: ChainState, part: Part) -> bool:
    """Store a part if it is a first one or follows the stored ones, and return whether it is stored (A44)."""
    if part.index == 0:
        remove_parts(state)
    stored = state.development.get(PARTS_KEY)
    control_id, parts, chunks = decode(stored, tuple[U64, U64, U64]) if isinstance(stored, bytes) else (part.id, 0, 0)
    if (part.id, part.index) != (control_id, parts):
        return False
    for start in range(0, len(part.data), MAX_VALUE_BYTES):
        state.development[f"{PARTS_KEY}/{chunks}"] = part.data[start : start + MAX_VALUE_BYTES]
        chunks += 1
    state.development[PARTS_KEY] = encode((control_id, parts + 1, chunks))
    return True


def remove_parts(state: ChainState) -> bytes:
    """Delete the stored parts, and return their data (A44)."""
    state.development.pop(PARTS_KEY, None)
    chunks: list[bytes] = []
    while chunk := state.development.pop(f"{PARTS_KEY}/{len(chunks)}", None):
        chunks.append(bytes(chunk))
    return b"".join(chunks)
