"""Connect the simulated nodes that are cut off to peers outside the mesh, as a real node's router does (F9)."""

import random
from collections.abc import Sequence

from sequencer.node.peers.discovery import CHECK_SECONDS, DiscoveredPeers
from sequencer.testing.simulation.runtime.network import SimulatedNetwork
from sequencer.testing.simulation.runtime.node import SimulatedNode
from sequencer.testing.simulation.runtime.scheduler import SECOND, Scheduler


class SimulatedDiscovery:
    """Runs the node's own `DiscoveredPeers` for each node. Its address book holds the followers that it can reach."""

    def __init__(self, scheduler: Scheduler, network: SimulatedNetwork, nodes: Sequence[SimulatedNode]) -> None:
        self._scheduler = scheduler
        self._network = network
        self._nodes = nodes
        self._choices = [DiscoveredPeers() for _ in nodes]

    def run(self) -> None:
        """Update the routes now and periodically from now on."""
        self._scheduler.call_after(int(CHECK_SECONDS * SECOND), self.run)
        for node in self._nodes:
            is_cut_off = node.replica is not None and node.replica.is_cut_off
            if is_cut_off or node.directory.discovered:
                self._update(node, is_cut_off)

    def _update(self, node: SimulatedNode, is_cut_off: bool) -> None:
        choice = self._choices[node.index]
        reachable = []
        for other in self._nodes:
            is_follower = other.directory.knows(node.index) and not node.directory.knows(other.index)
            if is_follower and other.replica is not None and not self._network.is_partitioned(node.index, other.index):
                reachable.append(str(other.index))
                choice.on_block(str(other.index), other.replica.engine.state.height)
        choice.update(
            self._scheduler.now_us / SECOND,
            is_needed=is_cut_off,
            is_cut_off=is_cut_off,
            progress=0 if node.replica is None else node.replica.sync_progress,
            connected=reachable,
            list_candidates=lambda: random.Random(self._scheduler.now_us).sample(reachable, len(reachable)),
        )
        node.directory.is_following |= is_cut_off
        node.directory.discovered = tuple(map(int, choice.names))
        self._network.update_routes(node.index)
