"""The state with which a continuation starts (U3).

A *continuation* is a network whose genesis names a *predecessor*, the network whose state it inherits. That state can
be far larger than a genesis, so the genesis holds only its hash, and nodes read it from a file of its own.
"""

from __future__ import annotations

from collections.abc import Mapping
from itertools import pairwise
from typing import Annotated, TypeAlias

from msgspec import Meta

from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.codec import CHUNK_LENGTH, decode, encode, join_chunks, split_chunks
from sequencer.protocol.crypto.hashing import Tag, hash_tagged
from sequencer.protocol.errors import DecodeError, LocalError
from sequencer.protocol.primitives import SYSTEM_NAMESPACE, Digest, RollupId, StateKey, StateValue, StoredValue

MAX_EXPORT_BYTES = 2 << 30
"""Limit on the file of an export, and so on the inherited state."""

States: TypeAlias = dict[RollupId, dict[str, StateValue]]
"""The entries of each namespace."""

_Chunk: TypeAlias = Annotated[tuple[tuple[StateKey, StoredValue], ...], Meta(min_length=1, max_length=CHUNK_LENGTH)]
_Encoded: TypeAlias = tuple[tuple[RollupId, tuple[_Chunk, ...]], ...]


def encode_states(states: Mapping[RollupId, Mapping[str, StateValue]]) -> bytes:
    """Return the canonical encoding of some namespaces. It omits zero and empty values, which stand for absent keys."""
    return encode(
        [
            (namespace, split_chunks(sorted(entry for entry in entries.items() if entry[1])))
            for namespace, entries in sorted(states.items())
        ]
    )


def decode_states(data: bytes, path: str) -> States:
    """Invert `encode_states`, or raise `DecodeError`."""
    states: States = {}
    for namespace, chunks in decode(data, _Encoded, path):
        entries = join_chunks(chunks)
        if namespace <= max(states, default=-1) or any(left[0] >= right[0] for left, right in pairwise(entries)):
            raise DecodeError(path, "must have strictly ascending namespaces and keys")
        states[namespace] = dict(entries)
    return states


def compute_state_hash(data: bytes) -> Digest:
    """Return the hash by which a genesis names encoded states."""
    return hash_tagged(Tag.INHERITED_STATE, data)


def read_inherited_state(genesis: Genesis, data: bytes | None) -> States:
    """Decode the state that the genesis of a continuation names, or raise `LocalError` if `data` is anything else."""
    assert genesis.predecessor is not None
    if data is None or compute_state_hash(data) != genesis.predecessor.state_hash:
        raise LocalError("the inherited state is missing or is not the one in the genesis", check="inherited.hash")
    try:
        states = decode_states(data, "inherited_state")
    except DecodeError as error:
        raise LocalError(str(error), check="inherited.format") from None
    if list(states) != [SYSTEM_NAMESPACE, *(rollup.id for rollup in genesis.rollups)]:
        raise LocalError("inherited_state: must hold the system state and every rollup", check="inherited.namespaces")
    return states
