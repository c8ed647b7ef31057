"""Decide from the statuses of its nodes whether a devnet serves again after its faults have ended."""

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any

from sequencer.api.health import Problem, is_ready
from sequencer.testing.rpc import CallError, call

PROBLEMS_OF_SEATS = frozenset(
    {Problem.ALARM, Problem.FROZEN, Problem.JAILED, Problem.MISSING_KEY, Problem.NOT_SIGNING, Problem.WRONG_KEY}
)
"""The health problems that say only that one node does not sign. A resumed experiment can have them for good."""
CONFIRMATION_BLOCKS = 2
"""The blocks for which the service must last.

A node's health shows a stall only after some seconds. A bundle from before the healing can also still time out and
suspend its rollup (A13), until the verdict of the returned executors is ordered.
"""


class Recovery:
    """Follows the recovery of the correct nodes. Poll `is_complete`, and read `obstacle` if it takes too long."""

    def __init__(self, nodes: Sequence[Mapping[str, Any]], executors: Mapping[str, Sequence[str]]) -> None:
        """Take the entries of `fault_list` for the nodes that serve RPC, and the genesis executors of each rollup."""
        self.obstacle = ""
        """The reason why `is_complete` has last returned False."""
        self._byzantine_counts = Counter(node["rollup"] for node in nodes if node["is_byzantine"])
        # An honest executor stops once the others have certified a lie (A12).
        untrusted = {rollup for rollup, names in executors.items() if 2 * self._byzantine_counts[rollup] >= len(names)}
        self._urls = {
            node["name"]: node["rpc"] for node in nodes if not node["is_byzantine"] and node["rollup"] not in untrusted
        }
        self._is_confirming = False
        self._target_height: int | None = None

    def is_complete(self) -> bool:
        """Return whether the nodes have caught up, and have then served for `CONFIRMATION_BLOCKS` further blocks."""
        statuses = []
        for name, url in self._urls.items():
            try:
                statuses.append(call(url, "seq_status"))
            except CallError as error:
                self.obstacle = f"{name} does not answer: {error}"
                return False
        head = max((status["height"] for status in statuses), default=0)
        if self._target_height is None:
            self._target_height = head
        self.obstacle = self._find_obstacle(statuses, self._target_height)
        if self.obstacle:
            return False
        if self._is_confirming:
            return True
        self._is_confirming = True
        self._target_height = head + CONFIRMATION_BLOCKS
        return self.is_complete()

    def _find_obstacle(self, statuses: Sequence[Mapping[str, Any]], target_height: int) -> str:
        """Return why some node does not serve at the target height, or an empty string if all do."""
        seat_counts = Counter(status["executes"] for status in statuses if status["seat"] is not None)
        for status in statuses:
            name = status["name"]
            problems = set(status["problems"]) - PROBLEMS_OF_SEATS
            if not is_ready(problems, status["height"]):
                return f"{name} has the problems {sorted(problems)}"
            if status["height"] < target_height:
                return f"{name} has not reached height {target_height}"
            for rollup in status["rollups"]:
                has_honest_majority = seat_counts[rollup["name"]] > self._byzantine_counts[rollup["name"]]
                if rollup["is_suspended"] and has_honest_majority:
                    return f"{rollup['name']} is still suspended on {name}"
        return ""
