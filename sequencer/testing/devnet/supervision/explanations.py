"""Describe the active faults in sentences, and decide which symptoms of each node they explain.

A *symptom* is the code of a health problem or a warning, or one of the states `dead`, `paused` and `unresponsive`.
Faults explain a lack of progress only where the guarantees promise none, so a stall during a tolerated fault remains
unexplained.
"""

from collections.abc import Collection, Mapping, Sequence

from msgspec import structs

from sequencer.api.health import Problem
from sequencer.testing.devnet.assumptions import find_promises
from sequencer.testing.devnet.fault_types import Fault, FaultKind

_LAG_SYMPTOMS = (
    Problem.STARTING,
    Problem.STALLED,
    Problem.CATCHING_UP,
    Problem.EXECUTION_LAGGING,
    Problem.CERTIFICATES_LAGGING,
)
_PEER_SYMPTOMS = (Problem.NO_PEERS, Problem.NO_QUORUM)
_L1_SYMPTOMS = (Problem.INBOX_STUCK, Problem.CHECKPOINTS_STUCK)
_OWN_SYMPTOMS: Mapping[FaultKind, str] = {
    "kill": "dead",
    "power_cut": "dead",
    "disk_errors": "dead",
    "pause": "paused",
    "stall_writes": "unresponsive",
    "cpu_cost": "unresponsive",
    "clock_skew": "block_time_ahead",
}


def find_explained_symptoms(
    faults: Sequence[Fault], nodes: Collection[str], powers: Mapping[str, int]
) -> dict[str, set[str]]:
    """Return the symptoms that the faults can cause on each node.

    Args:
        faults: The active faults.
        nodes: The names of all nodes, whether or not they run.
        powers: The voting power of each validator by name. It is empty if the committee is unknown.
    """
    symptoms: dict[str, set[str]] = {node: set() for node in nodes}
    for fault in faults:
        for node in fault.nodes or nodes:
            if fault.kind.startswith("l1_"):
                symptoms[node].update(_L1_SYMPTOMS)
            elif fault.kind in _OWN_SYMPTOMS:
                symptoms[node].add(_OWN_SYMPTOMS[fault.kind])
    if not powers:
        return symptoms
    # A validator that is down without a fault counts as correct, so that no fault is blamed for its absence.
    promises = find_promises(nodes={*nodes, *powers}, faults=faults, powers=powers, executors={})
    for node in nodes:
        if node not in promises.connected:
            symptoms[node].update(_LAG_SYMPTOMS, _PEER_SYMPTOMS, _L1_SYMPTOMS)
        elif node in promises.indirect:
            symptoms[node].add(Problem.NO_QUORUM)
    return symptoms


def summarize_faults(faults: Sequence[Fault], nodes: Collection[str]) -> list[str]:
    """Return a sentence for each fault. Faults that differ only in their node share one."""
    targets: dict[Fault, list[str]] = {}
    for fault in faults:
        targets.setdefault(structs.replace(fault, nodes=()), []).extend(fault.nodes)
    return [_make_sentence(fault, names, len(nodes)) for fault, names in targets.items()]


def _make_sentence(fault: Fault, targets: Sequence[str], node_count: int) -> str:
    names = _join_names(targets)
    is_plural = len(targets) > 1
    share = f"{100 * (fault.fraction or 0):g}%"
    match fault.kind:
        case "kill":
            return f"{names} {'were' if is_plural else 'was'} killed."
        case "pause":
            return f"{names} {'are' if is_plural else 'is'} paused."
        case "power_cut" if fault.at_sync is None:
            return f"{names} lost power."
        case "power_cut":
            return f"A power cut is set for file sync {fault.at_sync} of {names}."
        case "partition":
            return _describe_partition(fault, includes_all=len(targets) == node_count)
        case "hold":
            return f"The network holds {fault.messages}."
        case "drop":
            return f"The network drops {fault.messages}."
        case "delay":
            receiver = f" to {fault.to}" if fault.to else ""
            return f"Traffic from {names}{receiver} is delayed by {fault.milliseconds:,g} ms."
        case "loss":
            return f"{share} of the traffic from {names} is lost."
        case "rpc_loss":
            return f"{share} of the answers from {names} to clients are lost."
        case "bandwidth":
            return f"The bandwidth of {names} is limited to {fault.bytes_per_second:,} bytes/s."
        case "clock_skew":
            seconds = fault.seconds or 0
            return f"The time on {names} is {abs(seconds):,.12g} s {'ahead' if seconds > 0 else 'behind'}."
        case "cpu_cost":
            return f"Each unit of work takes {fault.milliseconds:,g} ms on {names}."
        case "disk_errors":
            return f"File syncs fail on {names}."
        case "stall_writes":
            return f"File syncs hang on {names}."
        case "l1_errors":
            return f"The L1 provider throttles {share} of all calls."
        case "l1_log_limit":
            return f"The L1 provider limits log queries to {fault.blocks:,} blocks."
        case "l1_loss":
            return f"The L1 provider loses {share} of its responses to {fault.method or 'all methods'}."
        case "l1_lag":
            return f"Half of the L1 provider's answers are {fault.blocks:,} blocks old."
        case "l1_outage":
            return "The L1 provider is down."


def _describe_partition(fault: Fault, *, includes_all: bool) -> str:
    first, *others = map(_join_names, fault.groups)
    if includes_all and len(fault.groups[-1]) > len(fault.groups[0]):
        others[-1] = "the other nodes"
    if fault.one_way:
        return f"A partition blocks traffic from {first} to {', and from all of those to '.join(others)}."
    return f"A partition separates {first} from {', and all of those from '.join(others)}."


def _join_names(names: Sequence[str]) -> str:
    if len(names) < 2:
        return "".join(names)
    return f"{', '.join(names[:-1])} and {names[-1]}"
