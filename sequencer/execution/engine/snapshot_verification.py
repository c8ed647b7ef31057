"""Verifies a snapshot from an untrusted peer against a certified commitment before it is decoded (R2g).

Decoding arbitrary bytes can take 30 times their size in memory. State sync therefore first calls `verify_snapshot`,
which streams over the bytes and recomputes every root from one size-limited element at a time. A snapshot that passes
holds exactly the certified data, so decoding it is safe.

The snapshot must not contain states of external rollups, because no commitment covers them.

It is certified once a quorum has signed it.
"""

from collections.abc import Iterator

from sequencer.execution.atomicity.decision_records import MAX_DEPENDENCY_HEIGHTS
from sequencer.execution.atomicity.stored_records import read_pending_leaf
from sequencer.execution.engine.baseline import BASELINE_KEY, hash_baseline
from sequencer.execution.engine.commitments import compute_exec_root, compute_pending_root
from sequencer.execution.engine.snapshot import MAX_BASELINE_STATES, MAX_NAMESPACES, SNAPSHOT_FORMAT, read_namespace
from sequencer.protocol.chain.commitment import Commitment
from sequencer.protocol.codec import CHUNK_LENGTH, MAX_ARRAY_LENGTH, U64, WireStruct, convert, encode
from sequencer.protocol.codec.stream import MAX_SCALAR_BYTES, ValueStream
from sequencer.protocol.crypto.merkle import RootBuilder
from sequencer.protocol.errors import DecodeError, StoreError, VerificationError
from sequencer.protocol.items.bundle import MAX_KEY_BYTES
from sequencer.protocol.items.leaves import ExecutionEntry
from sequencer.protocol.items.outcome import MAX_REASON_BYTES
from sequencer.protocol.primitives import MAX_VALUE_BYTES, Digest, RollupId
from sequencer.protocol.state.state_tree import StateEntry, compute_ordered_root
from sequencer.protocol.state.tree_proof import TreeProof

MAX_COMMITMENT_BYTES = 1_024
MAX_OUTCOME_BYTES = MAX_REASON_BYTES + MAX_SCALAR_BYTES
MAX_ENTRY_BYTES = MAX_KEY_BYTES + MAX_VALUE_BYTES + 16
MAX_PROOF_BYTES = 48 << 10
"""Enough for a full bucket below 64 branches."""


class _BaselineRoot(WireStruct, frozen=True):
    namespace: RollupId
    size: U64
    root: Digest


def verify_snapshot(data: bytes, certified: Commitment) -> None:
    """Raise `StoreError` unless the bytes hash to the roots of the certified commitment."""
    try:
        problem = _find_problem(ValueStream(data, "snapshot"), certified)
    except (DecodeError, VerificationError) as error:
        problem = str(error)
    if problem is not None:
        raise StoreError(f"snapshot of height {certified.height}: {problem}")


def _find_problem(stream: ValueStream, certified: Commitment) -> str | None:
    stream.enter_array(7)
    if [stream.read(MAX_SCALAR_BYTES) for _ in range(2)] != [SNAPSHOT_FORMAT, certified.digest]:
        return "commitment_digest: differs from the certified commitment, or the format is unknown"
    if _read_newest_digest(stream) != certified.digest:
        return "decided: the outcomes and commitments do not lead to the certified commitment"
    entries = [_read_namespace_entry(stream) for _ in range(stream.enter_array(MAX_NAMESPACES))]
    if compute_exec_root(entries) != certified.exec_root:
        return "namespaces: the states do not match exec_root"
    if compute_pending_root([read_pending_leaf(stream) for _ in _iterate_chunked(stream)]) != certified.pending_root:
        return "pending: the items do not match pending_root"
    if not _is_baseline_of(stream, entries[0].state_root):
        return "baseline: the states do not match the system state"
    if stream.remaining == encode(()):
        return None
    return "external_states: must be empty in a canonical snapshot"


def _iterate_chunked(stream: ValueStream) -> Iterator[None]:
    """Yield once before each element of a chunked list. The caller must consume the element."""
    for _ in range(stream.enter_array(MAX_ARRAY_LENGTH)):
        for _ in range(stream.enter_array(CHUNK_LENGTH)):
            yield


def _read_newest_digest(stream: ValueStream) -> Digest | None:
    """Return the last commitment's digest, or None if a parent link or an outcome root is wrong."""
    newest: Digest | None = None
    for _ in range(stream.enter_array(MAX_DEPENDENCY_HEIGHTS)):
        stream.enter_array(2)
        commitment = convert(stream.read(MAX_COMMITMENT_BYTES), Commitment, "commitment")
        outcomes = RootBuilder()
        for _ in _iterate_chunked(stream):
            outcomes.append(stream.read_raw(MAX_OUTCOME_BYTES))
        if newest not in (None, commitment.parent) or outcomes.compute_root() != commitment.outcome_root:
            return None
        newest = commitment.digest
    return newest


def _read_namespace_entry(stream: ValueStream) -> ExecutionEntry:
    stream.enter_array(4)
    fields = [stream.read(MAX_SCALAR_BYTES) for _ in range(3)]
    return read_namespace((*fields, _read_state_root(stream)), "namespaces").entry


def _is_baseline_of(stream: ValueStream, system_root: Digest) -> bool:
    """Read the baseline of the claims from the stream, and return whether the system state commits to it.

    An empty baseline needs no proof here, because `read_snapshot` compares it with the system state.
    """
    stream.enter_array(2)
    untyped = stream.read(MAX_PROOF_BYTES)
    roots = []
    for _ in range(stream.enter_array(MAX_BASELINE_STATES)):
        stream.enter_array(3)
        roots.append((stream.read(MAX_SCALAR_BYTES), stream.read(MAX_SCALAR_BYTES), _read_state_root(stream)))
    if untyped is None:
        return not roots
    proof = convert(untyped, TreeProof, "baseline.proof")
    typed = [convert(root, _BaselineRoot, "baseline.states") for root in roots]
    return proof.compute_root(BASELINE_KEY) == system_root and proof.get_value(BASELINE_KEY) == hash_baseline(typed)


def _read_state_root(stream: ValueStream) -> object:
    if stream.is_at_array:
        return _compute_state_root(stream)
    return stream.read(MAX_SCALAR_BYTES)


def _compute_state_root(stream: ValueStream) -> Digest:
    root = compute_ordered_root(_iterate_entries(stream))
    if root is None:
        raise DecodeError("state", "must be in tree order")
    return root


def _iterate_entries(stream: ValueStream) -> Iterator[StateEntry]:
    """Yield a state's entries, rejecting repeated keys because nine copies would force 64 levels of branches."""
    previous_key: str | None = None
    for _ in _iterate_chunked(stream):
        entry = _read_entry(stream)
        if entry[0] == previous_key:
            raise DecodeError("state.key", "is a duplicate")
        previous_key = entry[0]
        yield entry


def _read_entry(stream: ValueStream) -> StateEntry:
    """Read a key and value. The value needs no validation, since an invalid one cannot match a certified root."""
    entry = stream.read(MAX_ENTRY_BYTES)
    if type(entry) is not tuple or len(entry) != 2 or type(entry[0]) is not str:
        raise DecodeError("state", "must consist of [key, value] pairs")
    return entry
