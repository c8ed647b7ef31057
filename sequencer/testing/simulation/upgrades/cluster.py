"""The nodes that resume from an export, and the network between them."""

from __future__ import annotations

import random
from collections.abc import Sequence
from dataclasses import replace

from sequencer.execution.engine.snapshot import EngineSnapshot
from sequencer.protocol.committee import Committee
from sequencer.protocol.host.effects import SaveSnapshot
from sequencer.protocol.host.events import Event
from sequencer.protocol.private_keys import PrivateKeys
from sequencer.replica.config import ReplicaConfig
from sequencer.testing.simulation.executors.behaviours import Executor
from sequencer.testing.simulation.runtime.fallback import SimulatedFallbacks
from sequencer.testing.simulation.runtime.network import DelayProfile, Route, SimulatedNetwork
from sequencer.testing.simulation.runtime.node import Environment, SimulatedNode
from sequencer.testing.simulation.runtime.peers import find_route
from sequencer.testing.simulation.runtime.scheduler import MILLISECOND, Scheduler
from sequencer.testing.simulation.upgrades.checker import ContinuationChecker
from sequencer.testing.simulation.upgrades.disks import StoppedExecutor
from sequencer.testing.simulation.upgrades.draws import DOWNTIMES_MS


class Cluster:
    """Running nodes that can be on different geneses. Only those on the same one exchange messages."""

    def __init__(
        self,
        *,
        rng: random.Random,
        checker: ContinuationChecker,
        config: ReplicaConfig,
        keys: Sequence[tuple[PrivateKeys, ...]],
        snapshot: EngineSnapshot,
        executors: Sequence[StoppedExecutor],
        max_inline_bytes: int,
    ) -> None:
        """Start the executors, and a validator or candidate for each entry of `keys`."""
        self.rng = rng
        self.checker = checker
        self.scheduler = Scheduler()
        self.genesis = config.genesis
        """The newest genesis on which all operators have agreed."""
        self.wall_base_ms = self.genesis.time_ms + rng.choice(DOWNTIMES_MS)
        """The wall clock at virtual time 0. Each downtime adds to it."""
        seed = self.genesis.hash.hex()
        self._network = SimulatedNetwork(
            self.scheduler, seed, len(keys), DelayProfile(5_000, 10_000, 100_000), len(executors)
        )
        environment = Environment(
            scheduler=self.scheduler,
            seed=seed,
            network=self._network,
            observer=checker,
            publish=self._gossip,
            wall_base_ms=self.wall_base_ms,
            check_item=checker.check_item,
            owners={key.signer.public_key: index for index, own in enumerate(keys) for key in own},
            max_inline_bytes=max_inline_bytes,
        )
        self.validators = [
            SimulatedNode(environment, replace(config, keys=own), index, 0) for index, own in enumerate(keys)
        ]
        dispensable = self.find_dispensable(self.genesis.committee)
        for validator in self.validators:
            self._prepare(validator, None if validator is dispensable else snapshot)
        self.executors: list[Executor] = []
        for index, stopped in enumerate(executors, len(keys)):
            executor = Executor(environment, replace(config, executor=stopped.identity), index, 0)
            self._prepare(executor, stopped.snapshot)
            if executor.geth is not None:
                executor.geth.blocks = stopped.geth_blocks
            self.executors.append(executor)
        for executor in self.executors:
            rollup = executor.identity.rollup
            executor.others = [
                other for other in self.executors if other is not executor and other.identity.rollup == rollup
            ]
        self.nodes = [*self.validators, *self.executors]
        self.behind = {node for node in self.executors if node.store.durable.height < self.genesis.header.height}
        """The executors that entered the newest genesis without the exported state."""
        self._network.find_route = self._find_route
        for node in self.nodes:
            node.boot()
        self._network.attach(list(self.nodes))
        SimulatedFallbacks(self.scheduler, self._network, self.nodes).run()

    def _prepare(self, node: SimulatedNode, snapshot: EngineSnapshot | None) -> None:
        if snapshot is not None and (last := snapshot.decided[-1].commitment).height:
            with node.store.borrow() as store:
                store.save_snapshot(SaveSnapshot(replace(self.genesis.header, height=last.height), snapshot, last))

    def advance(self, duration_us: int) -> None:
        """Let virtual time pass."""
        self.scheduler.run_until(self.scheduler.now_us + duration_us)

    def stop(self, node: SimulatedNode) -> None:
        """Cut the power of a node."""
        node.crash()
        self._network.drop_node(node.index)

    def start(self, node: SimulatedNode) -> None:
        """Start a stopped node."""
        node.boot()
        self._network.reconnect_node(node.index)

    def restart(self, node: SimulatedNode) -> None:
        """Cut the power of a node and start it again, unless it is stopped."""
        if node.is_running:
            self.stop(node)
            self.start(node)

    def find_dispensable(self, committee: Committee) -> SimulatedNode | None:
        """Return the node of a member without which the committee still has a quorum, if there is one."""
        for node in self.validators:
            index, _ = node.config.find_member(committee)
            if index is not None and not committee.is_weak_quorum((index,)):
                return node
        return None

    def list_expected(self) -> list[SimulatedNode]:
        """Return the nodes that must join. An executor that is behind needs enough others with the state (A49)."""
        current = [node for node in self.executors if node not in self.behind]
        return [*self.validators, *(node for node in self.executors if node in current or _can_download(node, current))]

    def _find_route(self, source: int, target: int) -> Route:
        if self.nodes[source].config.genesis.hash != self.nodes[target].config.genesis.hash:
            return Route(None, is_mesh=False)
        return find_route(source, self.nodes[source].directory, target, self.nodes[target].directory)

    def _gossip(self, origin: int, event: Event) -> None:
        genesis_hash = self.nodes[origin].config.genesis.hash

        def deliver(node: SimulatedNode) -> None:
            if node.config.genesis.hash == genesis_hash:
                node.handle(event)

        for node in self.nodes:
            if node.index != origin:
                self.scheduler.call_after(self.rng.randint(1, 50) * MILLISECOND, deliver, node)


def _can_download(node: Executor, current: Sequence[Executor]) -> bool:
    engines = [other.replica.engine for other in current if other.replica is not None]
    if not engines:
        return False
    seats = max(engines, key=lambda engine: engine.height).genesis.item_rules.executor_sets.get(node.identity.rollup)
    keys = {executor.identity.signer.public_key for executor in current}
    if seats is None or node.identity.signer.public_key not in seats.public_keys:
        return False  # The key that this node replaces cannot vouch for a state.
    return len(keys.intersection(seats.public_keys)) >= seats.threshold
