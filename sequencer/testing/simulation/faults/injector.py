"""Inject a plan of faults into a running simulation.

The plan is a list of timed faults, such as crashes and partitions, that the simulator draws from the seed. All faults
end by the virtual time `HEAL_US`. The injector then restarts every crashed node, so that the checkers can require
progress. A crash's `Survival` mode selects which unsynced disk writes survive it.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial

from sequencer.testing.simulation.faults.fault import Fault, FaultContext
from sequencer.testing.simulation.faults.plan import ALL_FAULTS, CATALOGUE
from sequencer.testing.simulation.runtime.crash_points import Survival
from sequencer.testing.simulation.runtime.network import SimulatedNetwork
from sequencer.testing.simulation.runtime.node import SimulatedNode
from sequencer.testing.simulation.runtime.scheduler import HEAL_US, Scheduler


class FaultInjector:
    """Schedules faults and counts how often they affect correct validators.

    `faulty` is the set of validators that are exempt from the invariants. It is shared with the checkers, and a fault
    adds a validator to it when that validator loses votes undetectably.
    """

    def __init__(
        self,
        seed: int,
        scheduler: Scheduler,
        network: SimulatedNetwork,
        nodes: Sequence[SimulatedNode],
        faulty: set[int],
    ) -> None:
        self.fired: Counter[str] = Counter()
        """How often each kind of fault affected a correct validator."""
        self.restarts = 0
        self._seed = seed
        self._scheduler = scheduler
        self._network = network
        self._nodes = nodes
        self._faulty = faulty

    def schedule(self, plan: Sequence[Fault]) -> None:
        """Schedule the start of each fault and the final recovery."""
        for fault in plan:
            self._scheduler.call_at(fault.start_us, CATALOGUE[fault.kind].inject, fault, self._make_context(fault))
        self._scheduler.call_at(HEAL_US, self._heal)

    def _make_context(self, fault: Fault) -> FaultContext:
        rng = random.Random(f"{self._seed}/fault/{ALL_FAULTS.index(fault.kind)}/{fault.number}")
        record_fired: Callable[..., None] = partial(self._record_fired, fault.kind)
        nodes = self._nodes if CATALOGUE[fault.kind].targets_executors else self._nodes[: self._network.validators]
        return FaultContext(
            self._scheduler, rng, self._network, nodes, record_fired, partial(self._crash, rng), self._faulty.add
        )

    def _record_fired(self, kind: str, *nodes: int) -> None:
        if self._faulty.isdisjoint(nodes):
            self.fired[kind] += 1

    def _crash(self, rng: random.Random, index: int, survival: Survival, restart_us: int) -> bool:
        node = self._nodes[index]
        if not node.is_running or self._scheduler.now_us >= HEAL_US:
            return False
        node.crash(survival, rng)
        self._network.drop_node(index)
        self._scheduler.call_at(max(restart_us, self._scheduler.now_us + 1), self._restart, node)
        return True

    def _restart(self, node: SimulatedNode) -> None:
        if not node.is_running:
            self.restarts += 1
            node.boot()
            self._network.reconnect_node(node.index)

    def _heal(self) -> None:
        """Cancel the crashes that are still pending, and restart every node that is down."""
        for node in self._nodes:
            node.heal()
            self._restart(node)
