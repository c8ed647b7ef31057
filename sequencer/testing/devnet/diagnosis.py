"""Find out why a devnet makes no progress: what each validator awaits, and which nodes lag.

The diagnosis describes one moment, because a scenario may end its faults at any time. It therefore asks all nodes at
once, and takes the time of the latest block from the recorded heights instead of waiting for the next one.
"""

import time
from collections.abc import Collection, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any

from sequencer.api.health import Problem
from sequencer.testing.devnet.node_output import read_disconnections, read_small_limits
from sequencer.testing.reports.model import Diagnosis, ObservedMessage, Report
from sequencer.testing.rpc import CallError, call

if TYPE_CHECKING:
    from sequencer.testing.messages import MessageRecord

ANSWER_SECONDS = 10.0
"""How long a node has to answer. An overloaded node takes several seconds, and only its answer explains its lag."""
STALL_SECONDS = 1.5
"""A chain or a node counts as stalled or lagging after this time, which is three idle blocks by default."""
_IMPLIED_PROBLEMS = (Problem.STALLED, Problem.STARTING, Problem.CATCHING_UP, Problem.NO_PEERS, Problem.NO_QUORUM)
"""The health problems that the diagnosis states in fewer words."""


@dataclass(slots=True)
class _Node:
    """A node's answers, which are empty if it has given none."""

    name: str
    state: str
    status: dict[str, Any] = field(default_factory=dict)
    views: list[dict[str, Any]] = field(default_factory=list)
    """The result of `seq_votes`, if the node is in the committee."""

    @property
    def current_view(self) -> tuple[int, int]:
        return self.views[-1]["epoch"], self.views[-1]["view"]


def diagnose(
    listing: Sequence[Mapping[str, Any]],
    timeline: Report,
    *,
    homes: Path,
    programs: Collection[str],
    record: MessageRecord | None,
) -> Diagnosis:
    """Describe the present state of a devnet.

    Args:
        listing: The entries of `fault_list` for the nodes whose answers can be trusted.
        timeline: A report with the heights of the nodes up to now.
        homes: The directory that contains their homes.
        programs: The validators that are a user's programs, and need not serve RPC.
        record: The messages between the nodes, which only a devnet in virtual time has.
    """
    started_at = time.monotonic() - timeline.seconds
    with ThreadPoolExecutor(max(1, len(listing)), "diagnosis") as pool:
        nodes = list(pool.map(_query, listing))
    names = {node.name for node in nodes}
    points = [point for history in timeline.nodes if history.name in names for point in history.heights]
    highest = max((height for _, height in points), default=0)
    reached_at = min((seconds for seconds, height in points if height == highest), default=0)
    due_height = max((height for seconds, height in points if seconds < timeline.seconds - STALL_SECONDS), default=0)
    idle_seconds = timeline.seconds - reached_at
    is_advancing = highest > due_height

    details: list[str] = []
    for node in nodes:
        if not node.status and node.state == "running" and node.name in programs:
            details += _describe_program(node.name, nodes, homes)
            continue
        if not node.status:
            details.append(f"{node.name} is {'not responding' if node.state == 'running' else node.state}.")
            continue
        is_lagging = node.status["height"] < due_height
        if is_lagging:
            details.append(_describe_lag(node, highest, homes / node.name))
        if node.views and (is_lagging or not is_advancing):
            details += _describe_validator(node)
        details += _list_problems(node)

    if is_advancing:
        return Diagnosis(f"Consensus is advancing, and reached height {highest} {idle_seconds:.1f} s ago.", details)
    summary = f"The chain has been at height {highest} for {idle_seconds:.1f} s"
    validators = [node for node in nodes if node.views]
    if not validators:
        return Diagnosis(f"{summary}, and no validator says why.", details)
    # A view needs a quorum, so the stalled one is the highest that over two thirds of these validators have reached.
    validators.sort(key=lambda node: node.current_view)
    stalled = validators[(len(validators) - 1) // 3]
    epoch, view = stalled.current_view
    summary += f". Consensus is in view {view} of epoch {epoch}"
    if final_views := [entry["view"] for entry in stalled.views if "finalize" in entry["certificates"]]:
        summary += f", and the latest final view is {final_views[-1]}"
    diagnosis = Diagnosis(f"{summary}.", details, stalled_view=(epoch, view))
    if record is None:
        return diagnosis
    if not record.list_for_diagram(epoch, view):  # The view has only just begun.
        view -= 1
    messages = record.list_for_diagram(epoch, view, started_at)
    undelivered = _list_undelivered(messages, {node.name for node in validators}, view)
    return diagnosis._replace(details=[*details, *undelivered], view=f"view {view} of epoch {epoch}", messages=messages)


def _list_undelivered(messages: Sequence[ObservedMessage], validators: set[str], view: int) -> list[str]:
    """Name the votes and proposals that some running validator has not received in any copy."""
    receivers: dict[tuple[str, str], set[str]] = {}
    for message in messages:
        kind = message.label.split()[0]
        if kind in ("proposal", "notarize", "nullify", "finalize"):
            noun = kind if kind == "proposal" else f"{kind} vote"
            receivers.setdefault((message.sender, noun), set()).update(message.arrivals)
    return [
        f"The {noun} from {sender} in view {view} has not reached {', '.join(sorted(missing))}."
        for (sender, noun), reached in receivers.items()
        if (missing := validators - reached - {sender})
    ]


def _query(entry: Mapping[str, Any]) -> _Node:
    node = _Node(entry["name"], entry["state"])
    if node.state == "running":
        with suppress(CallError):
            node.status = call(entry["rpc"], "seq_status", max_seconds=ANSWER_SECONDS)
            views = call(entry["rpc"], "seq_votes", max_seconds=ANSWER_SECONDS)
            if views and views[-1].get("waiting"):  # A user's own validator may lack the field.
                node.views = views
    return node


def _describe_program(name: str, nodes: Sequence[_Node], homes: Path) -> Iterator[str]:
    """Say which validators are connected to a program without RPC, and why the first of the others is not."""
    validators = [node for node in nodes if node.views]
    connected = [node.name for node in validators if name in node.status["connected"]]
    yield f"{name} serves no RPC, and is connected to {', '.join(connected) or 'no validator'}."
    if witness := next((node.name for node in validators if node.name not in connected), None):
        for host, reason in read_disconnections(homes / witness, name).items():
            yield f"{witness} reports why its {host} connection to {name} ended: {reason}."


def _describe_lag(node: _Node, highest: int, home: Path) -> str:
    blocks = highest - node.status["height"]
    sentence = f"{node.name} is {blocks} {'block' if blocks == 1 else 'blocks'} behind."
    if (limits := read_small_limits(home)) is not None:
        sentence += f" It runs with the small limits {limits}."
    return sentence


def _describe_validator(node: _Node) -> Iterator[str]:
    """Say what a validator awaits, and give its latest objection to a proposal since the latest final view."""
    epoch, view = node.current_view
    yield f"{node.name}, in view {view} of epoch {epoch}, {node.views[-1]['waiting']}."
    for entry in reversed(node.views):
        if "finalize" in entry["certificates"]:
            return
        if entry["is_objection"]:
            if entry["view"] != view:  # The first sentence already has an objection in the current view.
                yield f"{node.name}, earlier in view {entry['view']}, {entry['abstention']}."
            return


def _list_problems(node: _Node) -> Iterator[str]:
    problems = node.status["problems"]
    if Problem.NO_PEERS in problems or Problem.NO_QUORUM in problems:
        peers = ", ".join(sorted(node.status["connected"]))
        yield f"{node.name} is connected only to {peers}." if peers else f"{node.name} is connected to no validator."
    for code, description in problems.items():
        if code not in _IMPLIED_PROBLEMS:
            yield f"{node.name} has the problem {code}: {description}."
