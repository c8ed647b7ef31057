"""Hold a stranger's snapshot to the certified commitment before anything is built from it. # R2

Promises: whatever the bytes are, this takes no more than a few times their number; what passes is the one
form of the certified state but for how its arrays are written, so reading it takes what the state takes.

Every root is computed from one element at a time, each as long as one may be. No root covers the states of split
rollups that a node keeps for itself, so a stranger's snapshot has none.
"""

from __future__ import annotations

from collections.abc import Iterator

from sequencer.codec import CHUNK_LENGTH, MAX_ARRAY_LENGTH, convert, encode
from sequencer.codec.stream import MAX_SCALAR_BYTES, ValueStream
from sequencer.crypto.merkle import RootBuilder
from sequencer.errors import DecodeError, StoreError
from sequencer.execution.atomicity.decisions import DEPENDENCY_HEIGHTS
from sequencer.execution.atomicity.pending_record import read_pending_leaf
from sequencer.execution.engine.commitments import compute_exec_root, compute_pending_root
from sequencer.execution.engine.snapshot import MAX_NAMESPACES, SNAPSHOT_FORMAT, read_namespace
from sequencer.state.state_tree import StateEntry, compute_ordered_root
from sequencer.types.bundle import MAX_KEY_BYTES, MAX_VALUE_BYTES
from sequencer.types.commitment import Commitment
from sequencer.types.leaves import ExecutionEntry
from sequencer.types.outcome import MAX_REASON_BYTES
from sequencer.types.primitives import Digest

MAX_COMMITMENT_BYTES = 1_024
MAX_OUTCOME_BYTES = MAX_REASON_BYTES + MAX_SCALAR_BYTES
MAX_ENTRY_BYTES = MAX_KEY_BYTES + MAX_VALUE_BYTES + 16


def verify_snapshot(data: bytes, certified: Commitment) -> None:
    """Raise `StoreError` unless the bytes hash to the roots of the certified commitment."""
    try:
        problem = _find_problem(ValueStream(data, "snapshot"), certified)
    except DecodeError as error:
        problem = str(error)
    if problem is not None:
        raise StoreError(f"snapshot of height {certified.height}: {problem}")


def _find_problem(stream: ValueStream, certified: Commitment) -> str | None:
    stream.enter_array(6)
    if [stream.read(MAX_SCALAR_BYTES) for _ in range(2)] != [SNAPSHOT_FORMAT, certified.digest]:
        return "is of another commitment"
    if _read_newest_digest(stream) != certified.digest:
        return "has outcomes or commitments that do not lead to the certified one"
    if compute_exec_root([_read_row(stream) for _ in range(stream.enter_array(MAX_NAMESPACES))]) != certified.exec_root:
        return "has a state that is not under its root"
    if compute_pending_root([read_pending_leaf(stream) for _ in _iterate(stream)]) != certified.pending_root:
        return "has open bundles that are not under their root"
    return None if stream.remaining == encode(()) else "the right state in other than the one form"


def _iterate(stream: ValueStream) -> Iterator[None]:
    """Stop before each element of a list that is split into arrays."""
    for _ in range(stream.enter_array(MAX_ARRAY_LENGTH)):
        for _ in range(stream.enter_array(CHUNK_LENGTH)):
            yield


def _read_newest_digest(stream: ValueStream) -> Digest | None:
    """Return the digest of the last commitment, None if one is not linked or has not the outcomes beside it."""
    newest: Digest | None = None
    for _ in range(stream.enter_array(DEPENDENCY_HEIGHTS)):
        stream.enter_array(2)
        commitment = convert(stream.read(MAX_COMMITMENT_BYTES), Commitment, "commitment")
        outcomes = RootBuilder()
        for _ in _iterate(stream):
            outcomes.append(stream.read_raw(MAX_OUTCOME_BYTES))
        if newest not in (None, commitment.parent) or outcomes.compute_root() != commitment.outcome_root:
            return None
        newest = commitment.digest
    return newest


def _read_row(stream: ValueStream) -> ExecutionEntry:
    stream.enter_array(5)
    fields = [stream.read(MAX_SCALAR_BYTES) for _ in range(4)]
    root = _compute_state_root(stream) if stream.is_at_array else stream.read(MAX_SCALAR_BYTES)
    return read_namespace((*fields, root), "row").entry


def _compute_state_root(stream: ValueStream) -> Digest:
    root = compute_ordered_root(_iterate_entries(stream))
    if root is None:
        raise DecodeError("state", "must be in the order of its tree")
    return root


def _iterate_entries(stream: ValueStream) -> Iterator[StateEntry]:
    """Yield the entries of a state; nine of one key would cost a branch at each of 64 levels."""
    before: str | None = None
    for _ in _iterate(stream):
        entry = _read_entry(stream)
        if entry[0] == before:
            raise DecodeError("state", "must name each key once")
        before = entry[0]
        yield entry


def _read_entry(stream: ValueStream) -> StateEntry:
    """Read as much as its place in the tree needs; an entry that no state may hold is under no certified root."""
    entry = stream.read(MAX_ENTRY_BYTES)
    if type(entry) is not tuple or len(entry) != 2 or type(entry[0]) is not str:
        raise DecodeError("state", "must have keys with values")
    return entry
