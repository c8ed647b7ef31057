"""The fragments of a control that is too large for one item (A44f)."""

from typing import NamedTuple

from sequencer_spec.encoding import U64, decode, encode
from sequencer_spec.execution.layout import split_into_chunks
from sequencer_spec.execution.state import ChainState
from sequencer_spec.types.control import Fragment

FRAGMENTS_KEY = "development/parts"


class StoredFragments(NamedTuple):
    """How many fragments of a test control are stored, and in how many chunks (A44f)."""

    control_id: U64
    fragments: U64 = 0
    chunks: U64 = 0


def store_fragment(state: ChainState, fragment: Fragment) -> bool:
    """Store a fragment of a test control if it is the first or the next one, and return whether it is (A44f).

    A first fragment replaces all stored fragments.
    """
    if fragment.index == 0:
        remove_fragments(state)

    value = state.development.get(FRAGMENTS_KEY)
    stored = decode(value, StoredFragments) if isinstance(value, bytes) else StoredFragments(fragment.id)
    if fragment.id != stored.control_id or fragment.index != stored.fragments:
        return False

    chunks = split_into_chunks(fragment.data)
    for number, chunk in enumerate(chunks, stored.chunks):
        state.development[f"{FRAGMENTS_KEY}/{number}"] = chunk
    state.development[FRAGMENTS_KEY] = encode(
        StoredFragments(fragment.id, stored.fragments + 1, stored.chunks + len(chunks))
    )
    return True


def remove_fragments(state: ChainState) -> bytes:
    """Delete the stored fragments of a test control, and return their data joined in order (A44f)."""
    state.development.pop(FRAGMENTS_KEY, None)
    chunks: list[bytes] = []
    while f"{FRAGMENTS_KEY}/{len(chunks)}" in state.development:
        chunk = state.development.pop(f"{FRAGMENTS_KEY}/{len(chunks)}")
        chunks.append(bytes(chunk))
    return b"".join(chunks)
