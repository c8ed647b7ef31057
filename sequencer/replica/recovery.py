"""Rebuild a replica's execution state and chain position from the store (R1, D1).

`Components` calls `recover` at startup and after state sync. A validator that has lost data it signed could equivocate
by accident, so it restarts as an observer, which follows the chain without signing.

A lane is one validator's hash chain of batches.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Container
from dataclasses import dataclass

from sequencer.consensus.finality import Anchor
from sequencer.consensus.rollback import ROLLBACK_REASON
from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.replica.config import ReplicaConfig
from sequencer.replica.snapshot_schedule import SnapshotSchedule
from sequencer.types.batch import decode_payload
from sequencer.types.block import FinalizedBlock
from sequencer.types.executed import ExecutedBlock
from sequencer.types.primitives import Tip
from sequencer.types.recovery import RecordKind, RecoveredState

MAX_REINDEXED_BLOCKS = 64
"""The number of replayed blocks that are indexed again, in case a crash lost the latest index writes."""


@dataclass(frozen=True, slots=True)
class StartupState:
    """The state from which the components start."""

    engine: ExecutionEngine
    anchor: Anchor
    replayed: tuple[ExecutedBlock, ...]
    """The most recent replayed blocks in order of height."""
    snapshot_schedule: SnapshotSchedule
    """Includes the replayed blocks, which count towards the next snapshot."""
    own_tip: Tip | None
    """The latest batch in this validator's lane, or None if all of its batches have been delivered."""
    observer_reason: str | None
    """The reason why this validator must not sign, if any."""


def recover(
    config: ReplicaConfig,
    recovery: RecoveredState,
    on_replayed: Callable[[FinalizedBlock, ExecutedBlock], None],
    restored: ExecutionEngine | None = None,
) -> StartupState:
    """Load the snapshot and replay the blocks above it, calling `on_replayed` for each.

    If `restored` is an engine already loaded from the same snapshot, it is reused.

    Raises:
        StoreError: The snapshot is corrupt.
        InvariantViolation: `on_replayed` found that a result differs from one this validator signed.
    """
    if restored is None or restored.header != recovery.snapshot_header:
        restored = _restore_engine(config, recovery)
    engine = restored
    replayed: deque[ExecutedBlock] = deque(maxlen=MAX_REINDEXED_BLOCKS)
    schedule = SnapshotSchedule(engine, config.snapshot_interval_heights, config.snapshot_limits)
    for block in recovery.blocks:
        executed = execute_block(config, engine, block, recovery.get_admitted_items(block.header))
        replayed.append(executed)
        schedule.record(block, executed)
        on_replayed(block, executed)
    head = engine.header
    # The store may have no block with a finalization: in a synced range only the last block needs one, and blocks below
    # the snapshot may be pruned (R2, L7).
    finalized = recovery.finalized_header or recovery.snapshot_header or config.genesis.header
    own_tip, observer_reason = _find_own_tip(config, recovery, head.cut)
    if any(record.kind is RecordKind.ROLLBACK for record in recovery.votes):
        observer_reason = ROLLBACK_REASON
    return StartupState(
        engine,
        Anchor(head, finalized, recovery.finalization, recovery.headers),
        tuple(replayed),
        schedule,
        own_tip,
        recovery.observer_reason or observer_reason,
    )


def execute_block(
    config: ReplicaConfig, engine: ExecutionEngine, block: FinalizedBlock, admitted: Container[int] = ()
) -> ExecutedBlock:
    """Check and execute a whole stored block synchronously.

    `admitted` holds the indices of items that this node admitted in an earlier execution of the same block. Admission
    requires valid signatures, so those are not verified again. A finalized block can also contain forged items.
    """
    items = [item for batch in block.batches for item in decode_payload(batch.payload)]
    engine.begin(
        block.header, [(item, config.check_item(item, is_verified=i in admitted)) for i, item in enumerate(items)]
    )
    while not engine.step(max(1, len(items))):
        pass
    return engine.finish()


def _restore_engine(config: ReplicaConfig, recovery: RecoveredState) -> ExecutionEngine:
    if recovery.snapshot is None or recovery.snapshot_header is None:
        return ExecutionEngine(config.genesis, config.external_rollups, config.vms)
    return ExecutionEngine.restore(
        config.genesis, recovery.snapshot, recovery.snapshot_header, config.external_rollups, config.vms
    )


def _find_own_tip(
    config: ReplicaConfig, recovery: RecoveredState, cut: tuple[Tip, ...]
) -> tuple[Tip | None, str | None]:
    """Return this validator's latest undelivered batch, and an observer reason if a signed batch is lost (L1, D1)."""
    if config.index is None:
        return None, None
    tips = {batch.header.position: batch.digest for batch in recovery.batches if batch.header.lane == config.index}
    signed = {record.number: record.digest for record in recovery.votes if record.kind is RecordKind.OWN_BATCH}
    for position in sorted(signed):
        if position > cut[config.index].position and tips.get(position) != signed[position]:
            return None, f"this validator signed batch {position}, but it is missing from the store"
    if not tips:
        return None, None
    top = max(tips)
    # mutant: own_tip_not_restored
    return (Tip(top, tips[top]), None) if top > cut[config.index].position else (None, None)
