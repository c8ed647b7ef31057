"""Take the nodes of a cluster through an upgrade in place, as each node and its operator would (U1, U3, U4)."""

from __future__ import annotations

import random
from collections import Counter
from dataclasses import replace

from sequencer.execution.continuation.export import VerifiedExport
from sequencer.execution.continuation.genesis import verify_continuation
from sequencer.execution.continuation.plan import UpgradePlan, derive_genesis
from sequencer.execution.engine.snapshot import EngineSnapshot
from sequencer.protocol.host.events import LastEpochChanged
from sequencer.protocol.primitives import Epoch
from sequencer.testing.simulation.executors.behaviours import Executor
from sequencer.testing.simulation.runtime.clock import NodeClock
from sequencer.testing.simulation.runtime.node import SimulatedNode
from sequencer.testing.simulation.runtime.scheduler import MILLISECOND, SECOND
from sequencer.testing.simulation.upgrades.cluster import Cluster
from sequencer.testing.simulation.upgrades.disks import export_disk, replay_disk
from sequencer.testing.simulation.upgrades.draws import DOWNTIMES_MS

POLL_US = (50 * MILLISECOND, 1_500 * MILLISECOND)
"""The range of the time between two checks of whether a node has halted."""
LEFT_BEHIND_US = 3 * SECOND
"""This long after the first export, a node that has not reached the halt is given that export."""
MAX_RESTART_US = SECOND
POWER_FAILURES = (0, 0, 1, 3)
"""How many attempts to continue a store are cut short."""


class Rollout:
    """Gives plans with the same last epoch to nodes, and moves each node to the genesis that it derives."""

    def __init__(self, cluster: Cluster, last_epoch: Epoch, counts: Counter[str]) -> None:
        self.export: VerifiedExport | None = None
        """The first export that a node has made, without the state of any external rollup."""
        self.waiting: dict[SimulatedNode, UpgradePlan] = {}
        """The nodes that have a plan and have not applied it."""
        self._cluster = cluster
        self._last_epoch = last_epoch
        self._counts = counts
        self._exported_us = 0
        cluster.wall_base_ms += cluster.rng.choice(DOWNTIMES_MS)
        cluster.behind.clear()

    def give_plan(self, node: SimulatedNode, plan: UpgradePlan) -> None:
        """Schedule an upgrade on a node.

        A node that is past the plan's last epoch restarts. It refuses the plan if it has a later block or finalize
        vote.
        """
        if node.epoch > self._last_epoch:
            self._counts["upgrade_late_plan"] += 1
            self._cluster.stop(node)
            if self._may_move(node):
                self._set_last_epoch(node, self._last_epoch)
            else:
                self._counts["upgrade_refused"] += 1
            self._cluster.start(node)
        else:
            self._set_last_epoch(node, self._last_epoch)
        if node.config.last_epoch is not None:
            self.waiting[node] = plan
            self._schedule_poll(node)

    def cancel(self, node: SimulatedNode) -> None:
        """Withdraw a node's plan, unless it has applied it."""
        if self.waiting.pop(node, None) is not None:
            self._counts["upgrade_cancelled"] += 1
            self._set_last_epoch(node, None)

    def _set_last_epoch(self, node: SimulatedNode, epoch: Epoch | None) -> None:
        node.config = replace(node.config, last_epoch=epoch)
        node.handle(LastEpochChanged(epoch))

    def _may_move(self, node: SimulatedNode) -> bool:
        """Return whether the disk of a stopped node has no finalize vote and no block after the last epoch."""
        node.store.start()
        has_voted = node.store.opened.has_voted_to_finalize(self._last_epoch + 1)
        node.store.close()
        return not has_voted and node.epoch <= self._last_epoch

    def _schedule_poll(self, node: SimulatedNode) -> None:
        self._cluster.scheduler.call_after(self._cluster.rng.randint(*POLL_US), self._poll, node)

    def _poll(self, node: SimulatedNode) -> None:
        if node not in self.waiting:
            return
        now_us = self._cluster.scheduler.now_us
        if node.epoch > self._last_epoch:  # State sync has shown that the others have carried on.
            self.cancel(node)
        elif (export := self._export_at_halt(node)) is not None:
            if self.export is None:
                self.export = replace(export, snapshot=replace(export.snapshot, external_states=()))
                self._exported_us = now_us
            self._counts["upgrade_own_export"] += 1
            self._cluster.stop(node)
            self._move(node, export, export.snapshot)
        elif self.export is not None and now_us >= self._exported_us + LEFT_BEHIND_US:
            self._counts["upgrade_left_behind"] += 1
            self._cluster.stop(node)
            self._move(
                node,
                self.export,
                self._read_own_state(node, self.export) if isinstance(node, Executor) else self.export.snapshot,
            )
        else:
            self._schedule_poll(node)

    def _export_at_halt(self, node: SimulatedNode) -> VerifiedExport | None:
        if node.replica is None or not node.replica.get_statistics().has_stopped:
            return None
        change = node.store.opened.reader.epoch_changes.get(self._last_epoch)
        if change is None or node.store.durable.height < change.commitment.height:
            return None
        return export_disk(node, change.certificate)

    def _read_own_state(self, node: Executor, export: VerifiedExport) -> EngineSnapshot | None:
        """Return an executor's newest state, since another node's export lacks its rollup."""
        height = node.store.durable.height
        if height < export.commitment.height:
            self._cluster.behind.add(node)
        engine = replay_disk(node, height) if height else None
        if engine is None:
            return None
        return EngineSnapshot.from_bytes(engine.take_snapshot())

    def _move(self, node: SimulatedNode, export: VerifiedExport, snapshot: EngineSnapshot | None) -> None:
        cluster = self._cluster
        genesis = derive_genesis(self.waiting.pop(node), export)
        verify_continuation(genesis, export)
        for _ in range(cluster.rng.choice(POWER_FAILURES)):
            self._counts["upgrade_power_failure"] += 1
            node.store.interrupt_continuation(genesis, snapshot, random.Random(cluster.rng.random()))
        node.store.continue_with(genesis, snapshot)
        node.config = replace(node.config, genesis=genesis, last_epoch=None)
        node.clock = NodeClock(cluster.scheduler, cluster.wall_base_ms)
        cluster.scheduler.call_after(cluster.rng.randint(1, MAX_RESTART_US), cluster.start, node)
