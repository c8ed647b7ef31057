"""The storage interface of the node's driver (D1, D2, R1).

The replica does no I/O. It returns *effects* that request reads and writes, and the driver passes them to a `Store`.
"""

from collections.abc import Sequence
from typing import Protocol, TypeAlias

from sequencer.protocol.host.effects import (
    InstallSnapshot,
    PersistBatch,
    PersistBlock,
    PersistClaims,
    PersistEpoch,
    PersistEpochChange,
    PersistVote,
    RaiseAlarm,
    SaveSnapshot,
    StoreCommitmentCertificate,
    StoreEvidence,
    StoreExecution,
    StoreStateNodes,
    StoreStates,
)
from sequencer.protocol.host.peer_messages import MAX_SYNC_HEADERS
from sequencer.protocol.host.recovery import RecoveredState
from sequencer.protocol.host.stored_data import ServingStore
from sequencer.protocol.primitives import Height

PersistEffect: TypeAlias = (
    PersistVote
    | PersistBatch
    | PersistBlock
    | PersistClaims
    | PersistEpochChange
    | PersistEpoch
    | InstallSnapshot
    | RaiseAlarm
)
"""A write that must be durable before any later effect, such as sending a vote, is performed."""

StoreEffect: TypeAlias = (
    PersistEffect | StoreExecution | StoreStates | StoreCommitmentCertificate | StoreEvidence | StoreStateNodes
)
"""Any write. The last five need not be durable, because their data can be recomputed or fetched from peers."""


class Store(ServingStore, Protocol):
    """A node's persistent state.

    Methods block, and different threads may call them at the same time.
    """

    def load(self) -> RecoveredState:
        """Return the state from which a replica starts, omitting votes in finalized views (R1, R2).

        Call this before the first `perform`, and again after an `InstallSnapshot`.
        """

    def perform(self, effects: Sequence[StoreEffect]) -> None:
        """Write the effects as one group, and return once every `PersistEffect` among them is durable.

        Raises:
            StoreError: This or an earlier write failed. Messages that depend on the effects must not be sent.
        """

    def save_snapshot(self, effect: SaveSnapshot) -> None:
        """Durably save a snapshot, or raise `StoreError`. The blocks up to its height must already be durable."""

    def close(self) -> None:
        """Close all files and release the directory lock."""


def list_header_only_heights(from_height: Height, count: int, proven_height: Height) -> tuple[Height, ...]:
    """Return the heights whose headers link `count` blocks to the next finalization, at `proven_height` (R2d).

    The intermediate heights are truncated to fit one response, but `proven_height` is always included.
    """
    until_height = min(proven_height, from_height + MAX_SYNC_HEADERS)
    return (*range(from_height + count, until_height), proven_height)
