"""Inject a plan of faults into a running simulation.

The plan is a list of timed faults, such as crashes and partitions, that the simulator draws from the seed. At the
virtual time `HEAL_US`, the injector restarts every crashed node that no lasting fault keeps down.
A crash's `Survival` mode selects which unsynced disk writes survive it.
"""

import random
from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial

from sequencer.testing.simulation.faults.fault import FaultContext, LastingFaults, SimulatedFault
from sequencer.testing.simulation.faults.plan import ALL_FAULTS, CATALOGUE
from sequencer.testing.simulation.runtime.crash_points import Survival
from sequencer.testing.simulation.runtime.network import SimulatedNetwork
from sequencer.testing.simulation.runtime.node import SimulatedNode
from sequencer.testing.simulation.runtime.scheduler import HEAL_US, Scheduler


class FaultScheduler:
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
        self.lasting = LastingFaults()
        self._seed = seed
        self._scheduler = scheduler
        self._network = network
        self._nodes = nodes
        self._faulty = faulty

    def schedule(self, plan: Sequence[SimulatedFault]) -> None:
        """Schedule the start of each fault and the final recovery."""
        for fault in plan:
            self._scheduler.call_at(fault.start_us, CATALOGUE[fault.kind].inject, fault, self._make_context(fault))
        self._scheduler.call_at(HEAL_US, self._heal)

    def repair_node(self, node: int) -> None:
        """Restart a node that a lasting fault has kept down."""
        self.lasting.down.remove(node)
        self._restart(self._nodes[node])

    def repair_link(self, pair: tuple[int, int]) -> None:
        """End the lasting fault of a link."""
        self._network.heal(self.lasting.broken.pop(pair))

    def _make_context(self, fault: SimulatedFault) -> FaultContext:
        rng = random.Random(f"{self._seed}/fault/{ALL_FAULTS.index(fault.kind)}/{fault.number}")
        record_fired: Callable[..., None] = partial(self._record_fired, fault.kind)
        if CATALOGUE[fault.kind].targets_executors:
            nodes = self._nodes
        else:
            nodes = self._nodes[: self._network.validators]
        return FaultContext(
            scheduler=self._scheduler,
            rng=rng,
            network=self._network,
            nodes=nodes,
            record_fired=record_fired,
            crash=partial(self._crash, rng),
            mark_faulty=self._faulty.add,
            lasting=self.lasting,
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
        if not node.is_running and node.index not in self.lasting.down:
            self.restarts += 1
            node.boot()
            self._network.reconnect_node(node.index)

    def _heal(self) -> None:
        """Cancel the crashes that are still pending, and restart every node that is down."""
        for node in self._nodes:
            node.heal()
            self._restart(node)
