"""Follow which nodes hold the seats of each external rollup, as standbys are promoted during a run (A52)."""

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any

UNKNOWN_NODE = ""
"""Stands for the holder of a seat that no responding node has claimed."""


class SeatHolders:
    """Derives the holders of the seats from the statuses of the nodes."""

    def __init__(self, executors: Mapping[str, Sequence[str]]) -> None:
        self.executors = {rollup: list(names) for rollup, names in executors.items()}
        """The name of the node in each seat, by rollup. It starts with those of the genesis, and changes in place."""
        self._epochs: Counter[tuple[str, int]] = Counter()
        """The latest epoch about which a node has reported on each seat."""

    def on_status(self, node: str, status: Mapping[str, Any]) -> None:
        """Note the seat that a result of `seq_status` claims or gives up, unless a later epoch is already known."""
        rollup = status.get("executes") or ""
        holders = self.executors.get(rollup, [])
        for position, holder in enumerate(holders):
            has_seat = status["seat"] == position
            if (has_seat or holder == node) and status["epoch"] >= self._epochs[rollup, position]:
                self._epochs[rollup, position] = status["epoch"]
                holders[position] = node if has_seat else UNKNOWN_NODE
