"""The snapshot of the state after a block, and its verification (messages.md, "SnapshotManifest"; R2)."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Annotated, Any, ClassVar, TypeAlias, TypeVar

from sequencer_spec.encoding import U32, U64, Range, decode, encode, is_ascending, require
from sequencer_spec.execution.dependencies import (
    LOOK_BACK_HEIGHTS,
    LOOK_BACK_MS,
    LOOK_BACK_OUTCOMES,
    MAX_LOOK_BACK_HEIGHTS,
)
from sequencer_spec.execution.quotas import get_stored_size
from sequencer_spec.hashing import Tag, hash_tagged
from sequencer_spec.merkle import compute_root
from sequencer_spec.state_tree import MAX_BUCKET_ENTRIES, TreeProof, compute_state_root, get_digit
from sequencer_spec.types.bundle import Bundle
from sequencer_spec.types.commitment import Commitment, ExecutionEntry
from sequencer_spec.types.outcome import Status
from sequencer_spec.types.primitives import Digest, Height, RollupId, StateKey, StateValue, StoredValue
from sequencer_spec.types.transfer import Transfer

CHUNK_LENGTH = 4_096
MAX_INLINE_STATE_BYTES = 2 << 20
Entries: TypeAlias = tuple[Annotated[tuple[tuple[StateKey, StoredValue], ...], Range(1, CHUNK_LENGTH)], ...]
"""The entries of a state, in chunks."""
_T = TypeVar("_T")


def split_chunks(values: Sequence[_T]) -> tuple[tuple[_T, ...], ...]:
    """Return the chunks of a list."""
    return tuple(tuple(values[start : start + CHUNK_LENGTH]) for start in range(0, len(values), CHUNK_LENGTH))


def join_chunks(chunks: Iterable[Iterable[_T]]) -> list[_T]:
    """Reverse `split_chunks`."""
    return [value for chunk in chunks for value in chunk]


def list_in_tree_order(state: Mapping[str, StateValue], depth: int = 0) -> list[tuple[str, StateValue]]:
    """Return the entries bucket by bucket, from the left of the state tree to its right."""
    if len(state) <= MAX_BUCKET_ENTRIES:
        return sorted(state.items())
    digits = {key: get_digit(key, depth) for key in state}
    children = ({key: state[key] for key in state if digits[key] == digit} for digit in range(16))
    return join_chunks(list_in_tree_order(child, depth + 1) for child in children)


def _compute_root(state: Entries | Digest) -> Digest:
    return state if isinstance(state, bytes) else compute_state_root(dict(join_chunks(state)))


@dataclass(frozen=True)
class Baseline:
    """The proof of the system key `baseline`, and the namespace, size and state of each element under it (S12)."""

    proof: TreeProof | None
    states: Annotated[tuple[tuple[RollupId, U64, Entries | Digest], ...], Range(0, 4_002)]

    @property
    def root(self) -> Digest | None:
        elements = [encode((namespace, size, _compute_root(state))) for namespace, size, state in self.states]
        return compute_root(elements) if elements else None


@dataclass(frozen=True)
class Namespace:
    """The fields of an element under the exec root, with the entries of a state that is not external or large."""

    namespace: RollupId
    resolved_height: Height
    receipt_root: Digest
    state: Entries | Digest

    @property
    def entry(self) -> ExecutionEntry:
        root = _compute_root(self.state)
        return ExecutionEntry(self.namespace, self.resolved_height, root, self.receipt_root)


@dataclass(frozen=True)
class PendingRecord:
    """An unresolved bundle or delivery (objects.md, "Pending root")."""

    bundle: Bundle | None
    transfer: Transfer | None
    height: Height
    index: U32
    time_ms: U64
    tick: U64
    deadline: U64
    status: Status
    is_forced: bool
    fee: U64
    deposit: U64
    participants: tuple[Any, ...]

    @property
    def leaf(self) -> tuple[Digest, Height, Digest]:
        """The element under the pending root."""
        item = self.bundle or self.transfer
        assert item is not None
        fields = (self.height, self.index, self.time_ms, self.tick, self.deadline, self.status)
        rest = (self.is_forced, self.fee, self.deposit, self.participants)
        digest = hash_tagged(Tag.PENDING, encode((self.transfer or item.id, *fields, *rest)))
        return item.id, self.deadline if self.status is Status.PENDING else 0, digest

    def validate(self) -> None:
        require((self.bundle is None) != (self.transfer is None), "a record has either a bundle or a transfer")


@dataclass(frozen=True)
class Snapshot:
    """What a node needs to continue after a block."""

    KIND: ClassVar = "ssq-snapshot-4"
    commitment_digest: Digest
    decided: Annotated[tuple[tuple[Commitment, tuple[tuple[Any, ...], ...]], ...], Range(1, 8_192)]
    """The recent commitments, each with the chunks of its outcome leaves (A16)."""
    namespaces: tuple[Namespace, ...]
    pending: tuple[tuple[PendingRecord, ...], ...]
    baseline: Baseline
    external_states: Annotated[tuple[Any, ...], Range(0, 0)] = ()

    @property
    def states(self) -> dict[RollupId, dict[str, StateValue]]:
        """The system state and those of the embedded rollups."""
        return {
            each.namespace: dict(join_chunks(each.state)) for each in self.namespaces if isinstance(each.state, tuple)
        }

    @property
    def exec_root(self) -> Digest:
        return compute_root([encode(each.entry) for each in self.namespaces])

    @property
    def pending_root(self) -> Digest:
        return compute_root([encode(leaf) for leaf in sorted(each.leaf for each in join_chunks(self.pending))])


def verify_snapshot(data: bytes, certified: Commitment) -> Snapshot:
    """Return the snapshot, or raise `InvalidError` unless it hashes to the roots of the commitment (R2)."""
    snapshot: Snapshot = decode(data, Snapshot)
    require(snapshot.commitment_digest == certified.digest, "the snapshot names another commitment")
    require(snapshot.decided[-1][0] == certified, "the commitments end with another one")
    for (parent, _), (child, _) in pairwise(snapshot.decided):
        require(child.parent == parent.digest, "the commitments are not a chain")
    for commitment, outcomes in snapshot.decided:
        require(compute_root([*map(encode, join_chunks(outcomes))]) == commitment.outcome_root, "wrong outcomes")
    states = [each.state for each in snapshot.namespaces] + [state for _, _, state in snapshot.baseline.states]
    for state in (each for each in states if isinstance(each, tuple)):
        require(join_chunks(state) == list_in_tree_order(dict(join_chunks(state))), "a state is not in tree order")
    require(snapshot.exec_root == certified.exec_root, "wrong states")
    require(snapshot.pending_root == certified.pending_root, "wrong pending items")
    require(is_ascending((each.height, each.index) for each in join_chunks(snapshot.pending)), "not in log order")
    require(snapshot.decided[0][0].height == 0 or _is_full(snapshot.decided), "the history is too short")
    require(not _is_full(snapshot.decided[1:]), "the history is too long")
    if (proof := snapshot.baseline.proof) is not None:
        require(proof.compute_root("baseline") == snapshot.namespaces[0].entry.state_root, "wrong baseline proof")
        require(proof.get_value("baseline") == snapshot.baseline.root, "wrong baseline")
    else:
        require(not snapshot.baseline.states and "baseline" not in snapshot.states.get(0, {}), "no baseline proof")
    return snapshot


def _is_full(decided: Sequence[tuple[Commitment, Sequence[Sequence[Any]]]]) -> bool:
    """Return whether no outcome before these heights can satisfy a dependency after them (A16)."""
    if len(decided) >= LOOK_BACK_HEIGHTS and decided[-1][0].time_ms - decided[0][0].time_ms >= LOOK_BACK_MS:
        return True
    outcomes = sum(len(chunk) for _, chunks in decided for chunk in chunks)
    return len(decided) >= MAX_LOOK_BACK_HEIGHTS or outcomes >= LOOK_BACK_OUTCOMES


def check_state_forms(
    snapshot: Snapshot, system: Mapping[str, StateValue], external: Collection[RollupId]
) -> list[tuple[RollupId, Digest]]:
    """Return the namespace and root of each large state, or raise `InvalidError` if a state has the wrong form."""
    current = [(each.namespace, get_stored_size(system, each.namespace), each.state) for each in snapshot.namespaces]
    large = []
    for namespace, size, state in (*current, *snapshot.baseline.states):
        is_large = size > MAX_INLINE_STATE_BYTES
        require(isinstance(state, bytes) == (is_large or namespace in external), "a state has the wrong form")
        large += [(namespace, _compute_root(state))] if is_large else []
    return large
