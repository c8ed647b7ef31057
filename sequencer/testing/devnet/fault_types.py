"""The description of a fault for users, and the settings that the active faults imply for one node."""

import math
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Literal, TypeAlias

from msgspec import Struct, field

FaultKind: TypeAlias = Literal[
    "kill",
    "power_cut",
    "pause",
    "partition",
    "hold",
    "drop",
    "delay",
    "loss",
    "bandwidth",
    "rpc_loss",
    "clock_skew",
    "cpu_cost",
    "disk_errors",
    "stall_writes",
    "l1_errors",
    "l1_log_limit",
    "l1_loss",
    "l1_lag",
    "l1_outage",
]


class Fault(Struct, frozen=True, omit_defaults=True):
    """An active fault. Only the fields that belong to its kind are set. Faults of the L1 provider have no nodes."""

    kind: FaultKind
    nodes: tuple[str, ...]
    groups: tuple[tuple[str, ...], ...] = ()
    one_way: bool | None = None
    to: str | None = None
    """The receiver, if a delay affects only one link."""
    milliseconds: float | None = None
    fraction: float | None = None
    bytes_per_second: int | None = None
    seconds: float | None = None
    at_sync: int | None = None
    blocks: int | None = None
    method: str | None = None
    messages: str | None = None
    """A phrase for the messages that it holds or drops."""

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
    """The limit for each direction. 0 means unlimited."""
    rpc_loss: float = 0.0
    """The fraction of its clients' calls that the node carries out, but does not answer."""
    clock_skew_seconds: float = 0.0
    cpu_cost_seconds: float = 0.0
    """The processor time for each unit of work, which `Devnet.cpu_cost` defines."""
    has_disk_errors: bool = False
    has_stalled_writes: bool = False
    link_delay_seconds: dict[str, float] = field(default_factory=dict)
    """The delays of single links by the receiver's peer ids, which add to `delay_seconds`."""
    user_nodes: tuple[tuple[frozenset[str], NodeFaults], ...] = ()
    """The peer ids and the link faults of users' nodes, which this node applies to its connections with them."""

    def get_delay_seconds(self, peer_id: str) -> float:
        """Return the delay of what the node sends to a peer, which is infinite during a partition."""
        if peer_id in self.unreachable_peer_ids:
            return math.inf
        return self.delay_seconds + self.link_delay_seconds.get(peer_id, 0.0)


def get_node_faults(
    name: str, faults: Sequence[Fault], peer_ids: Mapping[str, Iterable[str]], user_nodes: Iterable[str] = ()
) -> NodeFaults:
    """Combine the faults that affect a node. `peer_ids` has the ids of each node's hosts."""
    own = [fault for fault in faults if name in fault.nodes]
    unreachable = {other for fault in own for other in fault.list_unreachable(name)}
    delays = {fault.to: (fault.milliseconds or 0) / 1000 for fault in own if fault.kind == "delay"}
    return NodeFaults(
        unreachable_peer_ids=frozenset(peer_id for other in unreachable for peer_id in peer_ids[other]),
        delay_seconds=delays.get(None, 0.0),
        link_delay_seconds={peer_id: delays[other] for other in delays if other for peer_id in peer_ids[other]},
        loss=sum(fault.fraction or 0 for fault in own if fault.kind == "loss"),
        rpc_loss=sum(fault.fraction or 0 for fault in own if fault.kind == "rpc_loss"),
        bytes_per_second=sum(fault.bytes_per_second or 0 for fault in own),
        clock_skew_seconds=sum(fault.seconds or 0 for fault in own),
        cpu_cost_seconds=sum(fault.milliseconds or 0 for fault in own if fault.kind == "cpu_cost") / 1000,
        has_disk_errors=any(fault.kind == "disk_errors" for fault in own),
        has_stalled_writes=any(fault.kind == "stall_writes" for fault in own),
        user_nodes=tuple(_get_user_node_faults(user_node, name, faults, peer_ids) for user_node in user_nodes),
    )


def _get_user_node_faults(
    user_node: str, peer: str, faults: Sequence[Fault], peer_ids: Mapping[str, Iterable[str]]
) -> tuple[frozenset[str], NodeFaults]:
    """Return the peer ids of a user's node, and the faults that one of its peers applies on its behalf.

    The peers cannot share its bandwidth, so each gets an equal part.
    """
    own = get_node_faults(user_node, faults, peer_ids)
    ids = frozenset(peer_ids[user_node])
    peer_id = min(peer_ids[peer])
    return ids, NodeFaults(
        unreachable_peer_ids=ids if peer_id in own.unreachable_peer_ids else frozenset(),
        delay_seconds=own.delay_seconds + own.link_delay_seconds.get(peer_id, 0.0),
        loss=own.loss,
        bytes_per_second=math.ceil(own.bytes_per_second / (len(peer_ids) - 1)),
    )


class ProviderFaults(Struct, frozen=True):
    """The complete fault settings of the L1 provider. Rates are fractions of all calls."""

    error_rate: float = 0.0
    """Calls that are refused as over a rate limit."""
    max_log_blocks: int = 0
    """The widest range of `eth_getLogs`. 0 means unlimited."""
    loss_rate: float = 0.0
    """Calls that are carried out, but answered with HTTP 502."""
    lost_method: str = ""
    """The only method to which `loss_rate` applies, if any."""
    lag_blocks: int = 0
    """Half of the calls are answered by a server that is this far behind."""
    is_down: bool = False


def get_provider_faults(faults: Sequence[Fault]) -> ProviderFaults:
    """Combine the faults that affect the L1 provider."""
    by_kind = defaultdict(lambda: Fault("l1_outage", ()), {fault.kind: fault for fault in faults})
    return ProviderFaults(
        error_rate=by_kind["l1_errors"].fraction or 0.0,
        max_log_blocks=by_kind["l1_log_limit"].blocks or 0,
        loss_rate=by_kind["l1_loss"].fraction or 0.0,
        lost_method=by_kind["l1_loss"].method or "",
        lag_blocks=by_kind["l1_lag"].blocks or 0,
        is_down=any(fault.kind == "l1_outage" for fault in faults),
    )


def describe_fault(fault: Mapping[str, Any]) -> str:
    """Format the JSON of a fault or of another verb, for example as `delay val0 milliseconds=200`."""
    if "messages" in fault:
        return f"{fault['kind']} {fault['messages']}"
    separator = " -/-> " if fault.get("one_way") else " | "
    nodes = separator.join(",".join(group) for group in fault.get("groups") or [fault["nodes"]])
    if fault.get("to"):
        nodes += f" -> {fault['to']}"
    values = (f"{key}={value:.12g}" for key, value in fault.items() if type(value) in (int, float))
    return " ".join(filter(None, (fault["kind"], nodes, *values, fault.get("method"))))
