"""Write the executor's whole state as bytes, and believe such bytes only as far as they hash. # R1

A snapshot holds the digest of its newest commitment, the newest 1,024 commitments with their outcomes
(deps look back so far), every namespace's row with the entries of those that all nodes execute, and what is
undecided. What is read must be a linked chain up to that digest, each outcome root must come out of its
outcomes, the last exec root out of the rows and entries, and the last pending root out of what is
undecided: then nothing in it was changed.

The states of split rollups that the node itself executes come last: no root of the log covers them, so they
are believed only by the node that wrote them.
"""

from __future__ import annotations

from dataclasses import dataclass
from itertools import pairwise
from typing import Annotated, TypeAlias, TypeVar

from msgspec import Meta

from sequencer.codec import (
    CHUNK_LENGTH,
    MAX_ARRAY_LENGTH,
    WireStruct,
    convert,
    decode,
    encode,
    join_chunks,
    split_chunks,
)
from sequencer.errors import DecodeError, StoreError
from sequencer.execution.atomicity.decisions import DEPENDENCY_HEIGHTS, DecidedHeight
from sequencer.execution.atomicity.pending_record import PendingRecord
from sequencer.execution.engine.commitments import compute_exec_root, compute_outcome_root, compute_pending_root
from sequencer.state.state_tree import StateTree, build_tree
from sequencer.types.block import BlockHeader
from sequencer.types.bundle import StateKey, StoredValue
from sequencer.types.commitment import Commitment
from sequencer.types.genesis import Genesis, RollupKind
from sequencer.types.leaves import ExecutionEntry
from sequencer.types.outcome import OutcomeLeaf
from sequencer.types.primitives import Digest, Height, RollupId

SNAPSHOT_FORMAT = "ssq-snapshot-2"
MAX_NAMESPACES = 257
"""256 rollups and the system."""

_T = TypeVar("_T")
_Chunk: TypeAlias = Annotated[tuple[_T, ...], Meta(min_length=1, max_length=CHUNK_LENGTH)]
_Chunked: TypeAlias = Annotated[tuple[_Chunk[_T], ...], Meta(max_length=MAX_ARRAY_LENGTH)]
_StateEntries: TypeAlias = _Chunked[tuple[StateKey, StoredValue]]


class _WireHeight(WireStruct, frozen=True):
    commitment: Commitment
    outcomes: _Chunked[OutcomeLeaf]


class _WireNamespace(WireStruct, frozen=True):
    namespace: RollupId
    resolved_height: Height
    receipt_root: Digest
    outbox_root: Digest
    state: _StateEntries | Digest
    """An external rollup has only its state root here."""


class _WireSnapshot(WireStruct, frozen=True, tag=SNAPSHOT_FORMAT, tag_field="format"):
    commitment_digest: Digest
    decided: Annotated[tuple[_WireHeight, ...], Meta(min_length=1, max_length=DEPENDENCY_HEIGHTS)]
    namespaces: Annotated[tuple[_WireNamespace, ...], Meta(min_length=1, max_length=MAX_NAMESPACES)]
    pending: _Chunked[PendingRecord]
    external_states: Annotated[tuple[tuple[RollupId, Digest, _StateEntries], ...], Meta(max_length=MAX_NAMESPACES)]
    """The id, state root and entries of each rollup. The root serves only to detect corruption."""


@dataclass(frozen=True, slots=True)
class NamespaceSnapshot:
    """One namespace: its row under the exec root, and its whole state."""

    entry: ExecutionEntry
    state: StateTree | None
    """None for a split rollup, whose row may be older than what is settled."""


@dataclass(frozen=True, slots=True)
class EngineSnapshot:
    """What an executor continues from."""

    decided: tuple[DecidedHeight, ...]
    """The newest heights, consecutive, at most 1,024."""
    namespaces: tuple[NamespaceSnapshot, ...]
    """Ascending by namespace."""
    pending: tuple[PendingRecord, ...] = ()
    """In log order."""
    external_states: tuple[tuple[RollupId, StateTree], ...] = ()
    """Of split rollups that the writing node executes, ascending."""

    def to_bytes(self) -> bytes:
        """Return the canonical bytes; entries are in the order of their tree."""
        wire = _WireSnapshot(
            self.decided[-1].commitment.digest,
            tuple(_WireHeight(height.commitment, split_chunks(height.outcomes)) for height in self.decided),
            tuple(_dump_namespace(namespace) for namespace in self.namespaces),
            split_chunks(self.pending),
            tuple((rollup, state.root, split_chunks(state.get_entries())) for rollup, state in self.external_states),
        )
        return encode(wire)

    @classmethod
    def from_bytes(cls, data: bytes) -> EngineSnapshot:
        """Read a snapshot, computing every root anew; raises `DecodeError` naming the field."""
        wire = decode(data, _WireSnapshot, "snapshot")
        if wire.decided[-1].commitment.digest != wire.commitment_digest:
            raise DecodeError("snapshot.commitment_digest", "does not match the newest commitment")
        external_states = []
        for index, (rollup, root, entries) in enumerate(wire.external_states):
            state = _load_state(entries, f"snapshot.external_states[{index}].state")
            if state.root != root:
                raise DecodeError(f"snapshot.external_states[{index}].root", "does not match the entries")
            external_states.append((rollup, state))
        return cls(
            tuple(DecidedHeight(height.commitment, join_chunks(height.outcomes)) for height in wire.decided),
            tuple(_load_namespace(entry, f"snapshot.namespaces[{i}]") for i, entry in enumerate(wire.namespaces)),
            join_chunks(wire.pending),
            tuple(external_states),
        )


def read_snapshot(data: bytes, header: BlockHeader, genesis: Genesis) -> EngineSnapshot:
    """Read the state after `header`; raises `StoreError` if the bytes do not hash to what they claim."""
    try:
        snapshot = EngineSnapshot.from_bytes(data)
    except DecodeError as error:
        raise StoreError(f"snapshot of height {header.height}: {error}") from None
    problem = _find_problem(snapshot, header, genesis)
    if problem is not None:
        raise StoreError(f"snapshot of height {header.height}: {problem}")
    return snapshot


def _find_problem(snapshot: EngineSnapshot, header: BlockHeader, genesis: Genesis) -> str | None:
    commitments = [decided.commitment for decided in snapshot.decided]
    newest = commitments[-1]
    if (newest.chain_id, newest.height, newest.block_digest) != (genesis.chain_id, header.height, header.digest):
        return "is of another block"
    if len(commitments) != min(header.height + 1, DEPENDENCY_HEIGHTS):
        return f"holds {len(commitments)} commitments"
    if any(child.parent != parent.digest for parent, child in pairwise(commitments)):
        return "has a gap between its commitments"
    if any(compute_outcome_root(decided.outcomes) != decided.commitment.outcome_root for decided in snapshot.decided):
        return "has outcomes that are not under their root"
    if compute_exec_root([namespace.entry for namespace in snapshot.namespaces]) != newest.exec_root:
        return "has a state that is not under its root"
    if compute_pending_root(snapshot.pending) != newest.pending_root:
        return "has open bundles that are not under their root"
    if any(earlier.position >= later.position for earlier, later in pairwise(snapshot.pending)):
        return "has open bundles that are not in log order"
    if _list_bare(snapshot) != [rollup.id for rollup in genesis.rollups if rollup.kind is RollupKind.EXTERNAL]:
        return "has not the state of every native rollup, and of these alone"
    return None


def _list_bare(snapshot: EngineSnapshot) -> list[RollupId]:
    """Return the namespaces that come without their state."""
    return [namespace.entry.namespace for namespace in snapshot.namespaces if namespace.state is None]


def _dump_namespace(namespace: NamespaceSnapshot) -> _WireNamespace:
    entry = namespace.entry
    state = entry.state_root if namespace.state is None else split_chunks(namespace.state.get_entries())
    return _WireNamespace(entry.namespace, entry.resolved_height, entry.receipt_root, entry.outbox_root, state)


def read_namespace(value: object, path: str) -> NamespaceSnapshot:
    """Validate one namespace of a snapshot, given as an untyped array, or raise `DecodeError`."""
    return _load_namespace(convert(value, _WireNamespace, path), path)


def _load_namespace(wire: _WireNamespace, path: str) -> NamespaceSnapshot:
    if isinstance(wire.state, bytes):
        state, root = None, wire.state
    else:
        state = _load_state(wire.state, f"{path}.state")
        root = state.root
    entry = ExecutionEntry(wire.namespace, wire.resolved_height, root, wire.receipt_root, wire.outbox_root)
    return NamespaceSnapshot(entry, state)


def _load_state(chunks: _StateEntries, path: str) -> StateTree:
    entries = join_chunks(chunks)
    if len(dict(entries)) != len(entries):
        raise DecodeError(path, "must name each key once")
    return build_tree(entries)
