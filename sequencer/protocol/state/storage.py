"""The interface to the database that holds the tree nodes of large states (R1, R2i).

The core reads it directly, because a transaction cannot wait for an event, but all writes are effects. Every node is
checked against the digest in its parent, so a faulty database can stop a replica but cannot change a result.
"""

from collections.abc import Sequence
from typing import NamedTuple, Protocol, TypeAlias

from sequencer.protocol.primitives import Digest, RollupId
from sequencer.protocol.state.state_tree import StateTree

MAX_INLINE_STATE_BYTES = 2 << 20
"""A snapshot contains the entries of a state up to this size (A28e), and only the root of a larger one."""

NodeId: TypeAlias = tuple[bytes, Digest]
"""A node's path of child indexes from the root, and its digest."""
StateRoot: TypeAlias = tuple[RollupId, Digest]
"""A namespace and the root of one version of its state."""
StateList: TypeAlias = Sequence[tuple[RollupId, StateTree]]
"""States with their namespaces. The version in a baseline (S12) precedes the current one."""


class SplitSnapshot(NamedTuple):
    """An encoded snapshot, and the states of which it contains only the roots."""

    data: bytes
    states: StateList


class CapturedSnapshot(Protocol):
    """An immutable capture of the execution state."""

    def __bytes__(self) -> bytes:
        """Encode the snapshot with all states in full."""

    def split(self, max_inline_bytes: int, /) -> SplitSnapshot:
        """Encode the snapshot without the states above a size. This is slow, and any thread may do it at any time."""


class PartialState(Protocol):
    """A state that is being downloaded. Nothing is pruned while this object is referenced."""

    def read(self, node: NodeId) -> bytes | None:
        """Return a node's preimage if it is stored and intact."""


class StateStorage(Protocol):
    """Read access to the stored versions of all large states."""

    max_inline_bytes: int
    """`MAX_INLINE_STATE_BYTES`, except in tests."""

    def open(self, namespace: RollupId, root: Digest) -> StateTree:
        """Return a completely stored version, or raise `DamagedStateError`."""

    def unload(self, namespace: RollupId, state: StateTree) -> StateTree:
        """Return an equal tree that keeps in memory only what the newest snapshot lacks."""

    def open_partial(self, namespace: RollupId) -> PartialState:
        """Return a view of the stored nodes, which a download need not request."""

    def check(self) -> None:
        """Raise `DamagedStateError` if any load has failed. Call this before publishing a result.

        A VM may have caught the original exception and reported a failed transaction instead.
        """
