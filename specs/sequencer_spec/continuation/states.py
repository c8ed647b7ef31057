"""The encoding and the hash of the states of several namespaces (U3)."""

from __future__ import annotations

from typing import TypeAlias

from sequencer_spec.encoding import DecodeError, decode, encode, require
from sequencer_spec.execution.vm import State
from sequencer_spec.hashing import Tag, hash_tagged
from sequencer_spec.snapshots import Entries, join_chunks, split_chunks
from sequencer_spec.types.primitives import Digest, RollupId

States: TypeAlias = dict[RollupId, State]


def encode_states(states: States) -> bytes:
    """Return the encoding, which omits zero and empty values."""
    present = {namespace: sorted(each for each in state.items() if each[1]) for namespace, state in states.items()}
    return encode([(namespace, split_chunks(present[namespace])) for namespace in sorted(present)])


def decode_states(data: bytes) -> States:
    """Reverse `encode_states`, or raise `DecodeError`."""
    namespaces = decode(data, tuple[tuple[RollupId, Entries], ...])
    states: States = {namespace: dict(join_chunks(chunks)) for namespace, chunks in namespaces}
    require(encode_states(states) == data, "namespaces and keys must be strictly ascending", DecodeError)
    return states


def hash_states(data: bytes) -> Digest:
    """Return the hash by which a genesis or an executor names encoded states."""
    return hash_tagged(Tag.INHERITED_STATE, data)
