"""Check liveness after the injected faults have healed, and check that only faulty peers are banned.

The simulator calls `check_after_heal` some time after the faults end, and each `check_end` at the end of the run.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import TYPE_CHECKING

from sequencer.protocol.chain.vote import Certificate
from sequencer.protocol.host.effects import BanPeer, Effect
from sequencer.protocol.host.events import Event
from sequencer.protocol.host.peer_messages import PeerMessage
from sequencer.protocol.host.recovery import RecordKind, VoteRecord
from sequencer.replica.sync.peer_rotation import ROTATION_INTERVAL_MS
from sequencer.testing.simulation.checkers.epoch_history import EpochHistory
from sequencer.testing.simulation.checkers.history import RunHistory
from sequencer.testing.simulation.runtime.node import Observer
from sequencer.testing.simulation.runtime.store import StoreRecord

if TYPE_CHECKING:
    from sequencer.protocol.errors import SequencerError
    from sequencer.testing.simulation.runtime.node import SimulatedNode
    from sequencer.testing.simulation.runtime.store import StoreRecord

HEIGHTS_AFTER_HEAL = 3
"""Number of new blocks that every validator must deliver after the faults heal."""
STALL_WINDOW_MS = 16_000
"""The last part of a run, which must also produce `HEIGHTS_AFTER_HEAL` blocks. An idle network makes twice as many."""
MAX_FORGED = 12
"""A validator that sends this many invalid certificates must be banned for at least one of them."""
DRAINING_BLOCKS = 8
"""Number of recent blocks over which the progress of a backlogged lane is measured."""


class ProgressChecker(Observer):
    """Checks that every validator delivers new blocks and catches up after the faults heal (I12)."""

    def __init__(self, history: RunHistory) -> None:
        self._history = history
        self._healed_at = 0

    def record_heal(self) -> None:
        """Record the height at which the faults ended."""
        self._healed_at = max(self._history.log, default=0)

    def check_after_heal(self, nodes: Sequence[SimulatedNode]) -> None:
        """Check that every validator has delivered new blocks since the faults ended."""
        goal = self._healed_at + HEIGHTS_AFTER_HEAL
        for node in nodes:
            delivered = max(node.store.durable.blocks, default=0)
            if delivered < goal:
                self._history.report("I12", delivered, node.index, f"reached height {delivered}, expected {goal}")

    def check_end(self, nodes: Sequence[SimulatedNode]) -> None:
        """Check that the network is still producing blocks and that no validator lags."""
        newest = max(self._history.log, default=0)
        if self._count_recent_blocks() < HEIGHTS_AFTER_HEAL:
            self._history.report("I12", newest, -1, f"the network stalled at height {newest}")
        for node in nodes:
            delivered = max(node.store.durable.blocks, default=0)
            source = None if node.replica is None else node.replica.get_statistics().following
            # A faulty peer can withhold blocks from a follower until that turns to the next one (R2).
            is_misled = source is not None and node.directory.get_node(source) in self._history.faulty
            withheld = self._count_recent_blocks(ROTATION_INTERVAL_MS) if is_misled else 0
            if delivered < newest - max(HEIGHTS_AFTER_HEAL, withheld):
                self._history.report("I12", delivered, node.index, f"delivered {delivered} of {newest} heights")

    def _count_recent_blocks(self, window_ms: int = STALL_WINDOW_MS) -> int:
        """Return the number of blocks produced in the last `window_ms`."""
        oldest_ms = self._history.genesis.time_ms + self._history.now_us // 1_000 - window_ms
        return sum(block.header.time_ms > oldest_ms for block in self._history.log.values())


class InclusionChecker(Observer):
    """Checks that every batch that an honest validator created before `deadline_us` is delivered (I13)."""

    def __init__(self, history: RunHistory, deadline_us: int) -> None:
        self._history = history
        self._deadline_us = deadline_us
        self._required: dict[int, int] = {}
        """Per lane: the highest position that its owner logged before the deadline."""

    def on_durable(self, node: SimulatedNode, votes: Sequence[VoteRecord], records: Sequence[StoreRecord]) -> None:
        for record in votes:
            if record.kind is RecordKind.OWN_BATCH and self._history.now_us <= self._deadline_us:
                self._required[node.index] = max(record.number, self._required.get(node.index, 0))

    def check_end(self, nodes: Sequence[SimulatedNode]) -> None:
        """Check that the last delivered block covers the required position of every lane."""
        newest = self._history.log[max(self._history.log)].header.cut if self._history.log else ()
        for lane, required in sorted(self._required.items()):
            if nodes[lane].store.is_corrupted:
                continue
            has_batch = any(
                header.lane == lane and header.position == required
                for header in (self._history.batches[digest] for digest in nodes[lane].store.durable.batches)
            )
            position = newest[lane].position if newest else 0
            if has_batch and position < required and not self._is_draining(lane):
                self._history.report("I13", position, lane, f"own batch {required} was never delivered", "position")

    def _is_draining(self, lane: int) -> bool:
        """Return whether the lane is advancing at half the maximum rate or more, so that it is merely backlogged."""
        log = self._history.log
        newest = log[max(log)].header
        before = log.get(newest.height - DRAINING_BLOCKS)
        allowed = DRAINING_BLOCKS * self._history.genesis.parameters.max_lane_advance
        return before is not None and 2 * (newest.cut[lane].position - before.header.cut[lane].position) >= allowed


class NodeHealthChecker(Observer):
    """Checks that honest nodes do not ban each other, raise an alarm, stop signing or fail (C1, C2, D1)."""

    def __init__(self, history: RunHistory) -> None:
        self._history = history

    def on_started(self, node: SimulatedNode) -> None:
        is_observer = node.replica is not None and node.replica.observer_reason is not None
        if node.replica is not None and is_observer and not node.store.is_corrupted:
            detail = f"restarted as an observer with an intact disk: {node.replica.observer_reason}"
            self._history.report("D1", 0, node.index, detail)

    def on_durable(self, node: SimulatedNode, votes: Sequence[VoteRecord], records: Sequence[StoreRecord]) -> None:
        if not node.store.is_corrupted and any(vote.kind is RecordKind.ROLLBACK for vote in votes):
            self._history.report("D3", 0, node.index, "reported a rollback with an intact disk")

    def on_banned(self, node: SimulatedNode, peer: int, reason: str) -> None:
        if peer in self._history.faulty:
            return
        self._history.report("C1", 0, node.index, f"banned honest validator {peer}: {reason}")

    def on_alarm(self, node: SimulatedNode, reason: str) -> None:
        self._history.report("C2", 0, node.index, f"raised an alarm: {reason}")

    def on_error(self, node: SimulatedNode, error: SequencerError) -> None:
        self._history.report("STOPPED", 0, node.index, f"{type(error).__name__}: {error}")


class BanChecker(Observer):
    """Checks that a validator that repeatedly sends invalid certificates is banned by some node (C2).

    A single one may go unpunished, because replicas do not verify certificates for irrelevant views.
    """

    received_types = (Certificate,)

    def __init__(self, history: EpochHistory) -> None:
        self._history = history
        self._forged: Counter[int] = Counter()
        """The number of invalid certificates received from each sender."""
        self._forger: int | None = None
        """The sender of the invalid certificate that is being handled."""
        self._banned: set[int] = set()

    def on_received(self, node: SimulatedNode, peer: int, message: PeerMessage) -> None:
        if not isinstance(message, Certificate) or peer not in self._history.faulty:
            return
        if not self._history.is_valid_certificate(message):
            self._forged[peer] += 1
            self._forger = peer

    def on_handled(self, node: SimulatedNode, event: Event | None, effects: tuple[Effect, ...]) -> None:
        """Count a ban when the replica decides it, because a disk sync in progress delays the effect."""
        forger, self._forger = self._forger, None
        if forger is not None and any(isinstance(effect, BanPeer) for effect in effects):
            self._banned.add(forger)

    def check_end(self) -> None:
        """Report repeat offenders that were never banned."""
        for peer, count in self._forged.items():
            if count >= MAX_FORGED and peer not in self._banned:
                detail = f"validator {peer} sent {count} invalid certificates and was not banned"
                self._history.report("C2", 0, -1, detail)
