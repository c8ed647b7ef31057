"""Choose and run the continuations of one seed."""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence

from sequencer.execution.continuation.export import VerifiedExport
from sequencer.execution.continuation.plan import derive_genesis
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.items.bundle import SET_KEYS
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.primitives import Digest, Epoch
from sequencer.protocol.private_keys import PrivateKeys
from sequencer.replica.config import ReplicaConfig
from sequencer.testing.simulation.checkers.history import RunHistory
from sequencer.testing.simulation.checkers.liveness import Obligation, run_until_nothing_is_owed
from sequencer.testing.simulation.executors.behaviours import Executor
from sequencer.testing.simulation.runtime.node import SimulatedNode
from sequencer.testing.simulation.runtime.scheduler import SECOND
from sequencer.testing.simulation.runtime.signatures import SimulatedScheme
from sequencer.testing.simulation.upgrades.checker import ContinuationChecker
from sequencer.testing.simulation.upgrades.cluster import Cluster
from sequencer.testing.simulation.upgrades.disks import StoppedExecutor, export_newest, read_executor
from sequencer.testing.simulation.upgrades.draws import draw_plan, draw_recovery
from sequencer.testing.simulation.upgrades.rollout import Rollout
from sequencer.testing.simulation.vms import VMS

ABANDONED_SHARE = 0.2
"""The probability that no executor of a rollup takes part in a new cluster."""
BUSY_US = 4 * SECOND
"""For this long after its start, a continuation gets submissions and its nodes crash."""
REPLAYED_HEIGHTS = 12
"""A continuation is sent the items of this many blocks of the original network, and of as many earlier ones."""
MAX_AWAITED_TICKS = 24
"""A run does not wait for a later deadline, since the longest takes hundreds of short epochs."""
SECOND_UPGRADE_SHARE = 0.4
LATER_RECOVERY_SHARE = 0.25
DISAGREEMENT_SHARE = 0.5
"""The share of the seeds that end with a plan on which the operators do not agree."""


class Upgrades:
    """Runs the continuations of one seed."""

    def __init__(self, seed: int, history: RunHistory, scheme: SimulatedScheme, max_inline_bytes: int) -> None:
        self.counts: Counter[str] = Counter()
        self.rng = random.Random(f"{seed}/upgrades")
        self._history = history
        self._scheme = scheme
        self._verifier = scheme.make_verifier()
        self._max_inline_bytes = max_inline_bytes
        self._export: VerifiedExport | None = None
        self._keeps_validators = False
        self._executors: list[StoppedExecutor] = []
        self._corrupt_rollups: set[int] = set()
        self._inherited: set[Digest] = set()
        """The items that were pending in an export."""
        self._submitted_height = 0

    @property
    def has_export(self) -> bool:
        """Whether `read_disks` has found a certified block."""
        return self._export is not None

    def read_disks(
        self, validators: Sequence[SimulatedNode], executors: Sequence[Executor], *, may_upgrade: bool = True
    ) -> None:
        """Export the end of an epoch for an upgrade or the newest block for a recovery, and roll the executors back."""
        if may_upgrade and self.rng.random() < 0.75:
            closing = export_newest(validators, is_closing=True)
        else:
            closing = None
        self._keeps_validators = closing is not None
        self._export = closing or export_newest(validators, is_closing=False)
        self._executors = []
        if self._export is None:
            return
        height = self._export.commitment.height
        rollups = sorted({node.identity.rollup for node in executors})
        abandoned = {rollup for rollup in rollups if self.rng.random() < ABANDONED_SHARE}
        self._corrupt_rollups.update(node.identity.rollup for node in executors if node.forges)
        for node in executors:
            if node.identity.rollup not in abandoned and (stopped := read_executor(node, height)) is not None:
                self._executors.append(stopped)
                top = node.store.durable.height
                self.counts.update(upgrade_rollback=int(top > height), upgrade_executor_behind=int(top < height))

    def run(self, keys: Sequence[tuple[PrivateKeys, ...]]) -> None:
        """Run the continuations, if `read_disks` has found an export. `keys` are those of the original nodes."""
        if self._export is None:
            return
        self._submitted_height = self._export.commitment.height
        self._checker = ContinuationChecker(self._history, self._verifier, self._submitted_height)
        if self._keeps_validators:
            plan = draw_plan(self.rng, self._export.genesis, self._export.commitment.epoch)
            self.counts["upgrade_of_first_genesis"] += 1
            self._start_cluster(derive_genesis(plan, self._export), keys, self._export)
        else:
            self._recover(self._export)
        for step, probability in (
            (self._upgrade, 1),
            (self._lose_quorum, LATER_RECOVERY_SHARE),
            (self._upgrade, SECOND_UPGRADE_SHARE),
            (self._finish, 1),
            (self._disagree, DISAGREEMENT_SHARE),
        ):
            if self.rng.random() < probability and not self._history.has_failed:
                step()

    def _recover(self, export: VerifiedExport) -> None:
        self.counts["upgrade_recovery"] += 1
        genesis, keys = draw_recovery(self.rng, self._scheme, export, self.counts["upgrade_recovery"])
        self._start_cluster(genesis, keys, export)

    def _start_cluster(self, genesis: Genesis, keys: Sequence[tuple[PrivateKeys, ...]], export: VerifiedExport) -> None:
        self._checker.forget_blocks()
        self._cluster = Cluster(
            rng=self.rng,
            checker=self._checker,
            config=ReplicaConfig(genesis, (), self._verifier, cached_check=self._checker.check_item, vms=VMS),
            keys=keys,
            snapshot=export.snapshot,
            executors=self._executors,
            max_inline_bytes=self._max_inline_bytes,
        )
        self._resume(export)

    def _resume(self, export: VerifiedExport) -> None:
        """Schedule the submissions and crashes of a continuation, and run until its nodes have joined."""
        cluster = self._cluster
        self.counts["upgrade_pending_items"] += len(export.snapshot.pending)
        self._inherited.update(item.id for item in export.snapshot.pending)
        for offset in range(-REPLAYED_HEIGHTS, REPLAYED_HEIGHTS):
            height = self._submitted_height + offset
            ordered = self._history.get_items(height) if height in self._history.log else ()
            # After a recovery, the nodes whose keys the original network registers do not exist.
            if items := tuple(item for item in ordered if SET_KEYS.encode() not in item):
                delay_us = max(0, offset) * BUSY_US // REPLAYED_HEIGHTS
                cluster.scheduler.call_after(delay_us, self.rng.choice(cluster.validators).submit, height, items)
        self._submitted_height += REPLAYED_HEIGHTS
        for node in self.rng.sample(cluster.nodes, 2):
            cluster.scheduler.call_after(self.rng.randrange(BUSY_US), cluster.restart, node)
        self._wait(self._list_absent)

    def _upgrade(self) -> None:
        """Give one plan to all nodes. One of them may get it only after the halt, or be down until then."""
        cluster = self._cluster
        newest = max(cluster.nodes, key=lambda node: node.epoch)
        assert newest.replica is not None
        plan = draw_plan(self.rng, cluster.genesis, newest.epoch)
        following = newest.replica.engine.committees.get_committee(plan.last_epoch + 1)
        late = cluster.find_dispensable(following) if self.rng.random() < 0.5 else None
        rollout = Rollout(cluster, plan.last_epoch, self.counts)
        for node in cluster.nodes:
            if node is not late:
                rollout.give_plan(node, plan)
        absent = self.rng.choice([cluster.find_dispensable(newest.replica.committee), *cluster.executors[:1]])
        is_in_step = all(node.epoch == plan.last_epoch for node in cluster.validators)
        if late is None and absent is not None and is_in_step:
            cluster.stop(absent)
        self._wait_until(lambda: rollout.export is not None, "no node has exported the last epoch")
        if late is not None:
            rollout.give_plan(late, plan)
        self._wait_for_rollout(rollout)
        if rollout.export is None or self._history.has_failed:
            return
        self._checker.compare(cluster.genesis, rollout.export.commitment.height)
        cluster.genesis = derive_genesis(plan, rollout.export)
        if any(node.config.genesis.hash != cluster.genesis.hash for node in cluster.nodes):
            self._checker.report("the nodes have not derived the same genesis from one plan")
        self.counts["upgrade"] += 1
        self._resume(rollout.export)

    def _lose_quorum(self) -> None:
        self._check_executors()
        self.read_disks(self._cluster.validators, self._cluster.executors, may_upgrade=False)
        if self._export is not None:
            self._checker.compare(self._cluster.genesis, self._export.commitment.height)
            self._recover(self._export)

    def _finish(self) -> None:
        """Run until the inherited items are decided, and check the blocks of the last continuation."""
        self._cluster.advance(BUSY_US // 2)
        self._wait(self._list_undecided)
        self._check_executors()
        self._checker.compare(self._cluster.genesis, self._checker.newest_height)

    def _disagree(self) -> None:
        """Give the validators different plans, or none. The checker reports if two geneses then finalize (U1)."""
        cluster = self._cluster
        for executor in cluster.executors:  # They have no part in this, and would only slow the run down.
            cluster.stop(executor)
        last_epoch = max(node.epoch for node in cluster.validators)
        plan = draw_plan(self.rng, cluster.genesis, last_epoch)
        rival = draw_plan(self.rng, cluster.genesis, last_epoch)
        rollout = Rollout(cluster, last_epoch, self.counts)
        self.counts["upgrade_disagreement"] += 1
        informed = self.rng.sample(cluster.validators, len(cluster.validators) - 1)
        late: list[SimulatedNode] = []

        def inform_after_vote(node: SimulatedNode, epoch: Epoch) -> None:
            if epoch > last_epoch and node in late:
                late.remove(node)
                cluster.scheduler.call_after(1, rollout.give_plan, node, plan)

        self._checker.on_finalize_vote = inform_after_vote
        is_late = self.rng.random() < 0.5
        if is_late:
            # This is the worst case: their votes finalize a block, and they are also a quorum of the new genesis.
            late.extend(informed)
        else:
            for node in informed[self.rng.randrange(len(informed)) :]:
                rollout.give_plan(node, self.rng.choice((plan, plan, rival)))
        self._wait_until(
            lambda: rollout.export is not None or any(node.epoch > last_epoch for node in cluster.validators),
            "the last epoch has not ended",
        )
        if not is_late:
            rollout.cancel(self.rng.choice(informed))
        cluster.advance(2 * BUSY_US)

    def _check_executors(self) -> None:
        for node in self._cluster.executors:
            if node.replica and node.replica.engine.disputes and node.identity.rollup not in self._corrupt_rollups:
                self._checker.report(f"the executors of rollup {node.identity.rollup} contradict each other")

    def _wait(self, list_problems: Callable[[], Iterable[str]]) -> None:
        genesis = self._cluster.genesis

        def list_obligations() -> Iterator[Obligation]:
            for problem in list_problems():
                yield Obligation("I30", f"in a continuation, {problem}", genesis.header.height)

        run_until_nothing_is_owed(self._history, self._cluster.advance, [list_obligations])

    def _wait_until(self, is_done: Callable[[], bool], problem: str) -> None:
        self._wait(lambda: () if is_done() else (problem,))

    def _wait_for_rollout(self, rollout: Rollout) -> None:
        nodes = self._cluster.nodes
        self._wait(
            lambda: (
                f"node {node.index} has not moved" for node in nodes if node in rollout.waiting or not node.is_running
            )
        )

    def _list_absent(self) -> Iterator[str]:
        for node in self._cluster.list_expected():
            durable = node.store.durable
            if (
                node.replica is None
                or min(durable.height, durable.certified_height) <= self._cluster.genesis.header.height
            ):
                yield f"node {node.index} has not joined"
            elif node.config.keys and node.replica.observer_reason:
                yield f"node {node.index} does not sign ({node.replica.observer_reason})"

    def _list_undecided(self) -> Iterator[str]:
        yield from self._list_absent()
        for node in self._cluster.list_expected():
            if node.replica is None:
                continue
            engine = node.replica.engine
            undecided = {item.id for item in engine.pending if item.status is Status.PENDING}
            deadlines = (engine.get_deadline(item_id) or 0 for item_id in undecided & self._inherited)
            if any(deadline <= engine.height + MAX_AWAITED_TICKS for deadline in deadlines):
                yield f"node {node.index} has an undecided item from before it"
