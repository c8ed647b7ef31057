"""Keep just enough of a simulated network connected for it to owe progress (I12).

A *hub* is a correct validator that has links to a quorum of correct validators, counting itself. The hub and these
neighbours are the *connected quorum*. When the transient faults end, the simulator requires that

- each committee that is still in use has a connected quorum,
- each executor has a link to that quorum, because its verdicts have deadlines, and
- each other running node has a path of correct nodes to it.

It repairs as few lasting faults as that takes, and repairs more only if a later committee needs it.
"""

import random
from collections import Counter
from collections.abc import Collection, Sequence

from sequencer.testing.simulation.checkers.epoch_history import EpochHistory
from sequencer.testing.simulation.checkers.history import RunHistory
from sequencer.testing.simulation.faults.injector import FaultScheduler
from sequencer.testing.simulation.runtime.node import SimulatedNode
from sequencer.testing.simulation.runtime.scheduler import SECOND, Scheduler


class ConnectedQuorum:
    """Decides which lasting faults stay, and which nodes the liveness checkers can rely on."""

    def __init__(
        self,
        *,
        scheduler: Scheduler,
        rng: random.Random,
        history: RunHistory,
        injector: FaultScheduler,
        validators: Sequence[SimulatedNode],
        executors: Sequence[SimulatedNode],
        faulty_l1_readers: Collection[int],
    ) -> None:
        """Record the nodes from which the connected quorum is chosen.

        `validators` includes the nodes that can become validators, and `executors` has only the honest ones.
        The `faulty_l1_readers` sign inbox entries that are not final, so they do not count towards it (B4).
        """
        self._scheduler = scheduler
        self._rng = rng
        self._history = history
        self._injector = injector
        self._lasting = injector.lasting
        self._validators = validators
        self._executors = executors
        self._faulty_l1_readers = faulty_l1_readers

    def list_running(self) -> list[SimulatedNode]:
        """Return the correct validators and candidates that are not down for good."""
        return self._list_correct(self._lasting.down)

    def has_all_links(self, node: int) -> bool:
        """Return whether no lasting fault has stopped the node or broken one of its links."""
        return node not in self._lasting.down and not any(node in pair for pair in self._lasting.broken)

    def count_faults(self) -> Counter[str]:
        """Return the number of lasting faults that have not been repaired, by kind."""
        return Counter(nodes_left_down=len(self._lasting.down), links_left_broken=len(self._lasting.broken))

    def maintain(self) -> None:
        """Repair the faults that leave the network without a connected quorum, now and once per second from now on."""
        down = self._lasting.down
        broken = self._lasting.broken
        if not down and not broken:
            return
        self._scheduler.call_after(SECOND, self.maintain)
        if self._is_connected(down, broken):
            return
        kept_down: set[int] = set()
        for node in self._rng.sample(sorted(down), len(down)):
            if self._is_connected({*kept_down, node}, ()):
                kept_down.add(node)
            else:
                self._injector.repair_node(node)
        kept_broken: set[tuple[int, int]] = set()
        for pair in self._rng.sample(sorted(broken), len(broken)):
            if self._is_connected(kept_down, {*kept_broken, pair}):
                kept_broken.add(pair)
            else:
                self._injector.repair_link(pair)

    def _list_correct(self, down: Collection[int]) -> list[SimulatedNode]:
        return [node for node in self._validators if node.index not in down and node.index not in self._history.faulty]

    def _is_connected(self, down: Collection[int], broken: Collection[tuple[int, int]]) -> bool:
        """Return whether each committee in use would have a hub that all nodes can reach, given only these faults."""
        validators = self._list_correct(down)
        nodes = [*validators, *self._executors]
        links = {node.index: {other.index for other in nodes if _is_linked(node, other, broken)} for node in nodes}
        signers = {node.index for node in validators if node.replica is None or node.replica.observer_reason is None}
        signers.difference_update(self._faulty_l1_readers)
        first_epoch = min((node.epoch for node in validators), default=0)
        epochs = [epoch for epoch in self._history.epochs.values() if epoch.number >= first_epoch]
        return all(self._has_hub(epoch, signers, links) for epoch in epochs) and _is_one_component(links)

    def _has_hub(self, epoch: EpochHistory, signers: set[int], links: dict[int, set[int]]) -> bool:
        members = signers.intersection(epoch.nodes)
        for hub in members:
            linked = {hub} | (links[hub] & members)
            is_quorum = epoch.is_quorum({epoch.nodes.index(node) for node in linked})
            if is_quorum and all(links[executor.index] & linked for executor in self._executors):
                return True
        return False


def _is_linked(one: SimulatedNode, other: SimulatedNode, broken: Collection[tuple[int, int]]) -> bool:
    """Return whether one of the two nodes knows the other's address, and their link works."""
    is_known = one.directory.knows(other.index) or other.directory.knows(one.index)
    return is_known and (min(one.index, other.index), max(one.index, other.index)) not in broken


def _is_one_component(links: dict[int, set[int]]) -> bool:
    reached: set[int] = set()
    frontier = {min(links)}
    while frontier:
        reached |= frontier
        frontier = {neighbour for node in frontier for neighbour in links[node]} - reached
    return reached == links.keys()
