"""The description of a fault for users, and the settings that the active faults imply for one node."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Literal, TypeAlias

from msgspec import Struct

FaultKind: TypeAlias = Literal["kill", "pause", "partition", "delay", "loss", "bandwidth", "clock_skew", "disk_errors"]


class Fault(Struct, frozen=True, omit_defaults=True):
    """An active fault. Only the fields that belong to its kind are set."""

    kind: FaultKind
    nodes: tuple[str, ...]
    groups: tuple[tuple[str, ...], ...] = ()
    one_way: bool | None = None
    milliseconds: float | None = None
    fraction: float | None = None
    bytes_per_second: int | None = None
    seconds: float | None = None

    def list_unreachable(self, sender: str) -> list[str]:
        """Return the nodes that this fault keeps `sender` from reaching."""
        for index, group in enumerate(self.groups):
            if sender in group:
                others = self.groups[index + 1 :] if self.one_way else self.groups
                return [name for other in others if other != group for name in other]
        return []


class NodeFaults(Struct, frozen=True):
    """The complete fault settings of one node. The supervisor sends them as a line of JSON."""

    unreachable_peer_ids: frozenset[str] = frozenset()
    delay_seconds: float = 0.0
    loss: float = 0.0
    bytes_per_second: int = 0
    """0 means unlimited."""
    clock_skew_seconds: float = 0.0
    has_disk_errors: bool = False


def get_node_faults(name: str, faults: Sequence[Fault], peer_ids: Mapping[str, Iterable[str]]) -> NodeFaults:
    """Combine the faults that affect a node. `peer_ids` has the ids of each node's hosts."""
    own = [fault for fault in faults if name in fault.nodes]
    unreachable = {other for fault in own for other in fault.list_unreachable(name)}
    return NodeFaults(
        frozenset(peer_id for other in unreachable for peer_id in peer_ids[other]),
        sum(fault.milliseconds or 0 for fault in own) / 1000,
        sum(fault.fraction or 0 for fault in own),
        sum(fault.bytes_per_second or 0 for fault in own),
        sum(fault.seconds or 0 for fault in own),
        any(fault.kind == "disk_errors" for fault in own),
    )


def describe_fault(fault: Mapping[str, Any]) -> str:
    """Format the JSON of a fault or of another verb, for example as `delay val0 milliseconds=200`."""
    separator = " -/-> " if fault.get("one_way") else " | "
    nodes = separator.join(",".join(group) for group in fault.get("groups") or [fault["nodes"]])
    values = (f"{key}={value:.12g}" for key, value in fault.items() if type(value) in (int, float))
    return " ".join((fault["kind"], nodes, *values)).strip()
