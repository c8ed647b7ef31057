"""Check that no in-memory table of a replica exceeds its declared bound, and that its queues drain (I11).

The simulator polls the tables periodically, and the flood tests poll them after every message.
"""

from collections import defaultdict
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

from sequencer.protocol.bounds import TableBounds, select_queue_sizes
from sequencer.protocol.errors import InvariantViolation
from sequencer.testing.simulation.checkers.history import RunHistory
from sequencer.testing.simulation.checkers.liveness import OwedProgress

if TYPE_CHECKING:
    from sequencer.testing.simulation.runtime.node import SimulatedNode


class BoundsChecker:
    """Compares table sizes with their bounds and records the high-water marks (I11)."""

    def __init__(self, history: RunHistory) -> None:
        self._history = history
        self.largest: TableBounds = defaultdict(lambda: (0, 1))
        """Per table name: the (size, bound) pair with the highest utilization so far."""

    def check(self, nodes: Sequence[SimulatedNode]) -> None:
        """Check the tables of every running replica."""
        for node in nodes:
            if node.replica is not None and node.is_running:
                self.check_tables(node.index, node.replica.get_bounds(node.get_instant()))
                try:
                    node.replica.check_mempool()  # Its bounds mean nothing if it miscounts its entries.
                except InvariantViolation as error:
                    self._history.report("I11", node.replica.engine.state.height, node.index, str(error), "")

    def check_tables(self, node: int, bounds: TableBounds) -> None:
        """Check one replica's tables, given as a map from name to (size, bound)."""
        for name, (size, bound) in bounds.items():
            if not 0 <= size <= bound:
                self._history.report("I11", size, node, f"table {name} has size {size}, limit {bound}", "")
            seen, limit = self.largest[name]
            if size * limit >= seen * bound:
                self.largest[name] = (size, bound)


class LeakChecker:
    """Requires each queue to be empty at some time after the network has come to owe nothing else (I11).

    The queues need not be empty together, because blocks and the executors' heartbeats never stop.
    """

    def __init__(self, list_nodes: Callable[[], Sequence[SimulatedNode]]) -> None:
        self._list_nodes = list_nodes
        self._drained: set[tuple[int, str]] = set()

    def list_obligations(self) -> list[OwedProgress]:
        """Return an obligation for each queue that no call has found empty."""
        obligations = []
        for node in self._list_nodes():
            if node.replica is None:
                continue
            for name, size in select_queue_sizes(node.replica.get_bounds(node.get_instant())).items():
                if size == 0:
                    self._drained.add((node.index, name))
                elif (node.index, name) not in self._drained:
                    detail = f"queue {name} still has size {size}"
                    obligations.append(OwedProgress("I11", detail, node.replica.engine.state.height, node.index))
        return obligations
