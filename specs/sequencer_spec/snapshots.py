"""The snapshot of the state after a block, and its verification (messages.md, "SnapshotManifest"; R2g)."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Annotated, Any, ClassVar, TypeAlias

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
from sequencer_spec.state_tree import MAX_BUCKET_ENTRIES, TreeProof, compute_state_root, split_branch
from sequencer_spec.types.bundle import Bundle
from sequencer_spec.types.commitment import Commitment, ExecutionEntry
from sequencer_spec.types.outcome import Status
from sequencer_spec.types.primitives import (
    SYSTEM_NAMESPACE,
    Digest,
    Height,
    RollupId,
    StateKey,
    StateValue,
    StoredValue,
)
from sequencer_spec.types.transfer import Transfer

CHUNK_LENGTH = 4_096
MAX_INLINE_STATE_BYTES = 2 << 20
Entries: TypeAlias = tuple[Annotated[tuple[tuple[StateKey, StoredValue], ...], Range(1, CHUNK_LENGTH)], ...]
"""The entries of a state, in chunks."""


def split_chunks[T](values: Sequence[T]) -> tuple[tuple[T, ...], ...]:
    """Return a list in the chunked form that a snapshot holds ("SnapshotManifest")."""
    return tuple(tuple(values[start : start + CHUNK_LENGTH]) for start in range(0, len(values), CHUNK_LENGTH))


def join_chunks[T](chunks: Iterable[Iterable[T]]) -> list[T]:
    """Return the elements of a snapshot's chunked list ("SnapshotManifest")."""
    values: list[T] = []
    for chunk in chunks:
        values.extend(chunk)
    return values


def list_in_tree_order(state: Mapping[str, StateValue], depth: int = 0) -> list[tuple[str, StateValue]]:
    """Return a state's entries as a snapshot lists them, bucket by bucket from the left ("SnapshotManifest")."""
    if len(state) <= MAX_BUCKET_ENTRIES:
        return sorted(state.items())
    return join_chunks(list_in_tree_order(child, depth + 1) for child in split_branch(state, depth))


def _compute_root(state: Entries | Digest) -> Digest:
    """Return the root of a state that a snapshot holds as its entries or only as that root ("SnapshotManifest")."""
    return state if isinstance(state, bytes) else compute_state_root(dict(join_chunks(state)))


@dataclass(frozen=True)
class Baseline:
    """The proof of the system key `baseline`, and the namespace, size and state of each element under it (S12)."""

    proof: TreeProof | None
    states: Annotated[tuple[tuple[RollupId, U64, Entries | Digest], ...], Range(0, 4_002)]

    @property
    def root(self) -> Digest | None:
        """The root of the baseline, or None until the first epoch has ended (S12)."""
        elements = [encode((namespace, size, _compute_root(state))) for namespace, size, state in self.states]
        return compute_root(elements) if elements else None


@dataclass(frozen=True)
class Namespace:
    """A namespace in a snapshot, with the entries of its state unless it is external or large ("SnapshotManifest")."""

    namespace: RollupId
    resolved_height: Height
    receipt_root: Digest
    state: Entries | Digest

    @property
    def entry(self) -> ExecutionEntry:
        """The namespace's execution entry, as the snapshot's content determines it ("Exec root")."""
        root = _compute_root(self.state)
        return ExecutionEntry(self.namespace, self.resolved_height, root, self.receipt_root)


@dataclass(frozen=True)
class PendingRecord:
    """An unresolved bundle or delivery (commitment-roots.md, "Pending root")."""

    bundle: Bundle | None
    transfer: Transfer | None
    height: Height
    index: U32
    time_ms: U64
    tick: U64
    used_ticks: tuple[U64, U64 | None]
    status: Status
    is_forced: bool
    fee: U64
    deposit: U64
    participants: tuple[Any, ...]

    @property
    def leaf(self) -> tuple[Digest, Digest]:
        """The item's id and the record's digest ("Pending root")."""
        item = self.bundle or self.transfer
        assert item is not None
        body = item.id if self.transfer is None else self.transfer
        record = (
            body,
            self.height,
            self.index,
            self.time_ms,
            self.tick,
            self.used_ticks,
            self.status,
            self.is_forced,
            self.fee,
            self.deposit,
            self.participants,
        )
        return item.id, hash_tagged(Tag.PENDING, encode(record))

    def validate(self) -> None:
        """Check that the record has a bundle or a transfer, but not both (commitment-roots.md, "Pending root")."""
        require((self.bundle is None) != (self.transfer is None), "a record has either a bundle or a transfer")


@dataclass(frozen=True)
class Snapshot:
    """The state that a node downloads to continue after a block without executing the earlier ones (R2g)."""

    KIND: ClassVar = "ssq-snapshot-4"
    commitment_digest: Digest
    decided: Annotated[tuple[tuple[Commitment, tuple[tuple[Any, ...], ...]], ...], Range(1, 8_192)]
    """The recent commitments, each with the chunks of its outcome leaves (A16)."""
    namespaces: tuple[Namespace, ...]
    pending: tuple[tuple[PendingRecord, ...], ...]
    baseline: Baseline
    external_states: Annotated[tuple[Any, ...], Range(0, 0)] = ()

    @property
    def height(self) -> Height:
        """The height of the snapshot's block, with which its history ends ("SnapshotManifest")."""
        commitment, _ = self.decided[-1]
        return commitment.height

    @property
    def states(self) -> dict[RollupId, dict[str, StateValue]]:
        """The states whose entries the snapshot holds, as they are neither external nor large ("SnapshotManifest")."""
        states = {}
        for element in self.namespaces:
            if isinstance(element.state, tuple):
                states[element.namespace] = dict(join_chunks(element.state))
        return states

    @property
    def exec_root(self) -> Digest:
        """The exec root of the snapshot's states, which must be the certified one (R2g)."""
        return compute_root([encode(element.entry) for element in self.namespaces])

    @property
    def pending_root(self) -> Digest:
        """The pending root of the snapshot's records, which must be the certified one (R2g)."""
        leaves = sorted(record.leaf for record in join_chunks(self.pending))
        return compute_root([encode(leaf) for leaf in leaves])


def verify_snapshot(data: bytes, certified: Commitment) -> Snapshot:
    """Return the snapshot, or raise `InvalidError` unless it hashes to the roots of the commitment (R2g)."""
    snapshot: Snapshot = decode(data, Snapshot)
    require(snapshot.commitment_digest == certified.digest, "the snapshot names another commitment")
    _verify_history(snapshot, certified)
    _verify_order(snapshot)
    require(snapshot.exec_root == certified.exec_root, "wrong states")
    require(snapshot.pending_root == certified.pending_root, "wrong pending items")
    _verify_baseline(snapshot)
    return snapshot


def _verify_history(snapshot: Snapshot, certified: Commitment) -> None:
    """Check that a snapshot has exactly the certified outcomes that can still satisfy a dependency (R2g, A16)."""
    commitments = [commitment for commitment, _ in snapshot.decided]
    require(commitments[-1] == certified, "the commitments end with another one")
    for parent, child in pairwise(commitments):
        require(child.parent == parent.digest, "the commitments are not a chain")

    for commitment, chunks in snapshot.decided:
        outcomes = [encode(outcome) for outcome in join_chunks(chunks)]
        require(compute_root(outcomes) == commitment.outcome_root, "wrong outcomes")

    require(commitments[0].height == 0 or _is_full(snapshot.decided), "the history is too short")
    require(not _is_full(snapshot.decided[1:]), "the history is too long")


def _verify_order(snapshot: Snapshot) -> None:
    """Check that a snapshot lists states in tree order and pending records in log order ("SnapshotManifest")."""
    states = [element.state for element in snapshot.namespaces]
    states += [state for _, _, state in snapshot.baseline.states]
    for state in states:
        if isinstance(state, tuple):
            entries = join_chunks(state)
            require(entries == list_in_tree_order(dict(entries)), "a state is not in tree order")

    positions = [(record.height, record.index) for record in join_chunks(snapshot.pending)]
    require(is_ascending(positions), "not in log order")


def _verify_baseline(snapshot: Snapshot) -> None:
    """Check that a snapshot's baseline is the one that its system state names, or that neither has one (S12)."""
    baseline = snapshot.baseline
    if baseline.proof is None:
        system = snapshot.states.get(SYSTEM_NAMESPACE, {})
        require(not baseline.states and "baseline" not in system, "no baseline proof")
    else:
        system_root = snapshot.namespaces[0].entry.state_root
        require(baseline.proof.compute_root("baseline") == system_root, "wrong baseline proof")
        require(baseline.proof.get_value("baseline") == baseline.root, "wrong baseline")


def _is_full(decided: Sequence[tuple[Commitment, Sequence[Sequence[Any]]]]) -> bool:
    """Return whether no outcome before these heights can satisfy a dependency after them (A16)."""
    if len(decided) >= LOOK_BACK_HEIGHTS:
        oldest, _ = decided[0]
        newest, _ = decided[-1]
        if newest.time_ms - oldest.time_ms >= LOOK_BACK_MS:
            return True

    outcome_count = sum(len(join_chunks(chunks)) for _, chunks in decided)
    return len(decided) >= MAX_LOOK_BACK_HEIGHTS or outcome_count >= LOOK_BACK_OUTCOMES


def check_state_forms(
    snapshot: Snapshot, system: Mapping[str, StateValue], external: Collection[RollupId]
) -> list[tuple[RollupId, Digest]]:
    """Check that a snapshot has only the root of exactly its external and large states ("SnapshotManifest").

    Return the namespace and the root of each large state, or raise `InvalidError`.
    """
    current = []
    for element in snapshot.namespaces:
        current.append((element.namespace, get_stored_size(system, element.namespace), element.state))

    large = []
    for namespace, size, state in (*current, *snapshot.baseline.states):
        is_large = size > MAX_INLINE_STATE_BYTES
        require(isinstance(state, bytes) == (is_large or namespace in external), "a state has the wrong form")
        if is_large:
            large.append((namespace, _compute_root(state)))
    return large
