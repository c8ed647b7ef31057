"""Connect the simulated nodes that are cut off to peers outside the mesh, as a real node's router does (F9)."""

from __future__ import annotations

from collections.abc import Sequence

from sequencer.node.peers.fallback import CHECK_SECONDS, FallbackRotation
from sequencer.testing.simulation.runtime.network import SimulatedNetwork
from sequencer.testing.simulation.runtime.node import SimulatedNode
from sequencer.testing.simulation.runtime.scheduler import SECOND, Scheduler


class SimulatedFallbacks:
    """Runs the node's own `FallbackRotation` for each node of a network."""

    def __init__(self, scheduler: Scheduler, network: SimulatedNetwork, nodes: Sequence[SimulatedNode]) -> None:
        self._scheduler = scheduler
        self._network = network
        self._nodes = nodes
        self._rotations = [FallbackRotation() for _ in nodes]

    def run(self) -> None:
        """Update the routes now and periodically from now on."""
        self._scheduler.call_after(int(CHECK_SECONDS * SECOND), self.run)
        for node in self._nodes:
            is_cut_off = node.replica is not None and node.replica.is_cut_off
            if is_cut_off or node.directory.fallback is not None:
                self._update(node, is_cut_off)

    def _update(self, node: SimulatedNode, is_cut_off: bool) -> None:
        rotation = self._rotations[node.index]
        for other in self._nodes:
            is_follower = other.directory.knows(node.index) and not node.directory.knows(other.index)
            if is_follower and other.is_running and not self._network.is_partitioned(node.index, other.index):
                rotation.on_connected(str(other.index))
            else:
                rotation.on_disconnected(str(other.index))
        progress = 0 if node.replica is None else node.replica.sync_progress
        rotation.update(is_cut_off, progress, self._scheduler.now_us / SECOND)
        node.directory.is_following |= is_cut_off
        node.directory.fallback = None if rotation.current is None else int(rotation.current)
        self._network.update_routes(node.index)
