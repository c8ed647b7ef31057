"""Record the heights and the faults of a devnet's nodes over time, for the report of a run."""

import time
from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any

import msgspec

from sequencer.node.http.jsonrpc import Params
from sequencer.testing.devnet.fault_types import Fault, describe_fault
from sequencer.testing.reports.model import NodeHistory, Span

MAX_POINTS = 1_000
"""When a node has more heights than this, every other one is dropped."""
MAX_ENDED_FAULTS = 4_096
PROVIDER = "L1 provider"


class Timeline:
    """The history since the supervisor started."""

    def __init__(self) -> None:
        self.list_faults: Callable[[], Iterable[Fault]] = tuple
        """Returns the active faults."""
        self._started_at = time.monotonic()
        self._heights: defaultdict[str, list[tuple[float, int]]] = defaultdict(list)
        self._active: dict[Fault, float] = {}
        self._ended: deque[tuple[Sequence[str], Span]] = deque(maxlen=MAX_ENDED_FAULTS)

    def _read_clock(self) -> float:
        return round(time.monotonic() - self._started_at, 3)

    def add_height(self, node: str, height: int) -> None:
        points = self._heights[node]
        now = self._read_clock()
        if len(points) > 1 and points[-1][0] - points[-2][0] < now / MAX_POINTS:
            points.pop()
        if len(points) >= MAX_POINTS:
            del points[1::2]
        points.append((now, height))
        self._follow_faults()

    def add_event(self, event: Mapping[str, Any]) -> None:
        """Record a change of the faults, or an event without a duration, such as a restart."""
        if event["kind"] in ("restart", "kill_client", "exit"):
            self._ended.append((event["nodes"], Span(self._read_clock(), self._read_clock(), describe_fault(event))))
        self._follow_faults()

    def add_action(self, node: str, behaviour: str) -> None:
        """Record that a Byzantine behaviour has acted for the first time since its node started."""
        self._ended.append(((node,), Span(self._read_clock(), self._read_clock(), f"{node} misbehaves as {behaviour}")))

    def _follow_faults(self) -> None:
        active = {fault: self._active.pop(fault, self._read_clock()) for fault in self.list_faults()}
        self._ended += self._list_active()
        self._active = active

    def _list_active(self) -> list[tuple[Sequence[str], Span]]:
        return [
            (fault.nodes or (PROVIDER,), Span(start, self._read_clock(), describe_fault(msgspec.to_builtins(fault))))
            for fault, start in self._active.items()
        ]

    async def serve(self, method: str, params: Params) -> object:
        """Return the seconds so far, and the history of each node that has reported a block or had a fault."""
        self._follow_faults()
        nodes = {name: NodeHistory(name, heights=heights) for name, heights in self._heights.items()}
        for names, span in (*self._ended, *self._list_active()):
            for name in names:
                nodes.setdefault(name, NodeHistory(name)).faults.append(span)
        return msgspec.Raw(msgspec.json.encode((self._read_clock(), list(nodes.values()))))
