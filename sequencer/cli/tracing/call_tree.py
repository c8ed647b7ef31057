"""The calls of all legs of a bundle as one tree, with the mailbox messages that connect them (A35)."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple, TypeAlias

from sequencer.api.encoding import to_hex
from sequencer.api.results.traces import BundleReceiptResponse
from sequencer.cli.tracing.abi_decoder import AbiDecoder, format_bytes
from sequencer.cli.tracing.bundle_trace import escape
from sequencer.protocol.ethereum.cross_chain import CALLS_ADDRESS
from sequencer.protocol.ethereum.mailbox import MAILBOX_ADDRESS, SENT_TOPIC, TAKEN_TOPIC
from sequencer.protocol.parameters import MAX_LEGS
from sequencer.sdk.errors import ResponseError
from sequencer.sdk.transport import RpcCaller

_NAMES = {to_hex(MAILBOX_ADDRESS): "Mailbox", to_hex(CALLS_ADDRESS): "Calls"}
_CUSTOM_ERROR = re.compile("execution reverted: custom error 0x[0-9a-f]+")
_Frame: TypeAlias = Mapping[str, Any]
"""A call in the format of geth's `callTracer`."""


class TracedLeg(NamedTuple):
    """An Ethereum transaction of a decided bundle."""

    position: int
    """The index of its leg among all legs of the bundle."""
    rollup: str
    sender: str | None
    report: Mapping[str, Any]
    """Its entry in the result of `seq_getRawBundle`."""
    calls: _Frame | None
    problem: str = ""
    """Why the node could not trace a leg that ran."""


async def fetch_legs(node: RpcCaller, receipt: BundleReceiptResponse, digest: str) -> list[TracedLeg]:
    """Trace the Ethereum transactions in a `seq_getBundleReceipt` response.

    `digest` is the id that the user has asked for. In a wrapper of plain transactions, it can select one of them.
    """
    if receipt.status.value not in ("committed", "aborted"):
        return []
    rollups = (await node.call("seq_status", {}))["rollups"]
    kinds = {rollup["name"]: rollup["kind"] for rollup in rollups if rollup.get("evm_chain_id")}
    legs = [leg for leg in receipt.legs or () if leg.rollup in kinds]
    report = await node.call("seq_getRawBundle", [digest]) if legs else None
    traced = []
    for index, outcome in enumerate(report["legs"][:MAX_LEGS] if report else ()):
        leg = legs[index if len(legs) > 1 else 0]  # Plain transactions share one leg.
        calls = None
        problem = ""
        if outcome["status"] != "skipped" and "call" not in outcome:
            config = {"withLog": True} | ({"allChains": True} if kinds[leg.rollup] == "embedded" else {})
            parameters = [outcome["hash"], {"tracer": "callTracer", "tracerConfig": config}]
            try:
                calls = await node.call("debug_traceTransaction", parameters, f"evm/{leg.rollup}")
            except ResponseError as error:
                problem = error.message
        if to_hex(leg.leg_hash) == outcome["hash"]:
            sender = to_hex(leg.signer)
        else:  # The signer of a wrapper's leg is its payer.
            sender = calls["from"] if calls else outcome.get("call", {}).get("sender")
        traced.append(TracedLeg(leg.index, leg.rollup, sender, outcome, calls, problem))
    return traced


def name_custom_error(lines: Sequence[str], legs: Sequence[TracedLeg], decoder: AbiDecoder) -> list[str]:
    """Decode the failed leg's custom error in the lines of a trace. The node knows no ABIs, so it reports hex."""
    for leg in legs:
        if _CUSTOM_ERROR.fullmatch(error := leg.report.get("error", "")):
            decoded = escape(f"execution reverted with {decoder.describe_error(_read_hex(leg.report, 'revertData'))}")
            return [line.replace(error, decoded) for line in lines]
    return list(lines)


def format_tree(legs: Sequence[TracedLeg], is_committed: bool, decoder: AbiDecoder) -> list[str]:
    """Return the lines of the tree."""
    builder = _TreeBuilder(decoder)
    roots = [builder.add_leg(leg, is_committed) for leg in legs]
    if all(leg.calls for leg in legs):
        builder.mark_untaken()
    return [escape(line) for root in roots for line in _draw(root)]


@dataclass
class _Node:
    text: str
    children: list[_Node] = field(default_factory=list)
    chain_id: str | None = None
    """The chain of a call, if its leg ran on several."""


class _Message(NamedTuple):
    number: int
    origin: str
    node: _Node


class _TreeBuilder:
    """Builds the printable call tree of each leg. Legs must be added in their order."""

    def __init__(self, decoder: AbiDecoder) -> None:
        self._decoder = decoder
        self._open: dict[bytes, _Message] = {}
        """The messages that have not been taken, by key."""
        self._sent = 0
        self._leg = ""

    def add_leg(self, leg: TracedLeg, is_committed: bool) -> _Node:
        self._leg = f"leg {leg.position} on {leg.rollup}"
        has_no_block = "call" in leg.report
        endings = {
            "succeeded": "succeeded" if is_committed else "succeeded, but was undone when the bundle aborted",
            "failed": "failed" if is_committed else "made the bundle abort",
            "skipped": "had no effect" if has_no_block else "did not run, because the bundle had already aborted",
            None: "was ordered",
        }
        sender = f" from {leg.sender}" if leg.sender else ""
        root = _Node(f"Leg {leg.position} on {leg.rollup}{sender} {endings[leg.report['status']]}.")
        if has_no_block:
            root.children.append(self._describe_attempt(leg.report))
        if leg.problem:
            root.children.append(_Node(f"The node cannot trace it: {leg.problem}."))
        if leg.calls and leg.calls.get("undoneLogsOmitted"):
            root.children.append(_Node("It ran too long for the node to recover the events of its inner calls."))
        # A contract can nest calls deeper than Python can recurse.
        stack = [(root, leg.calls)] if leg.calls else []
        while stack:
            parent, step = stack.pop()
            if "topics" in step:
                parent.children.append(self._add_log(step))
            elif "ending" in step:
                parent.children.append(_Node(step["ending"]))
            else:
                node = _Node(self._describe_call(step), chain_id=step.get("chainId"))
                if parent.chain_id not in (None, node.chain_id):
                    node.text = f"on chain {int(step['chainId'], 16)}: {node.text}"
                parent.children.append(node)
                stack += [(node, child) for child in reversed(self._list_steps(step))]
        return root

    def mark_untaken(self) -> None:
        for message in self._open.values():
            message.node.text += ", which no later leg takes"

    def _describe_attempt(self, report: Mapping[str, Any]) -> _Node:
        """Return the outermost call and the error of a transaction in an aborted wrapper, which has no trace."""
        call = report["call"]
        target = {"type": "CALL"} if call["to"] else {"type": "CREATE", "to": "a contract"}
        node = _Node(self._describe_call(call | target))
        if revert_data := _read_hex(report, "revertData"):
            node.children.append(_Node(f"reverts with {self._decoder.describe_error(revert_data)}"))
        elif "error" in report:
            node.children.append(_Node(report["error"]))
        return node

    def _list_steps(self, frame: _Frame) -> list[_Frame]:
        """Return a frame's logs, calls and ending in order. A log's position is the number of calls before it."""
        steps = [(int(log["position"], 16), log) for log in frame.get("logs", ())]
        steps += [(int(log["position"], 16), log | {"isUndone": True}) for log in frame.get("undoneLogs", ())]
        steps += enumerate(frame.get("calls", ()))
        ending = self._describe_ending(frame)
        return [step for _, step in sorted(steps, key=lambda pair: pair[0])] + ([{"ending": ending}] if ending else [])

    def _describe_call(self, frame: _Frame) -> str:
        kind = frame["type"].lower()
        data = _read_hex(frame, "input")
        value = int(frame.get("value", "0x0"), 16)
        target = _NAMES.get(frame.get("to", ""), frame.get("to", "a contract"))
        if kind.startswith("create"):
            text = f"{kind} {target} from {len(data)} bytes of initcode"
        elif call := self._decoder.describe_call(data):
            text = f"{kind} {target}.{call}"
        else:
            text = f"{kind} {target}" + (f" with the data {format_bytes(data)}" if data else "")
        payment = f", paying {value} wei" if value and kind != "delegatecall" else ""
        gas = f" [{int(frame['gasUsed'], 16)} gas]" if "gasUsed" in frame else ""
        return text + payment + gas

    def _describe_ending(self, frame: _Frame) -> str:
        error = frame.get("error")
        output = _read_hex(frame, "output")
        if error == "execution reverted":
            return f"reverts with {self._decoder.describe_error(output)}"
        if error not in (None, "bundle aborted"):
            return f"halts: {error}"
        if not output or frame["type"].startswith("CREATE"):
            return ""
        return f"returns {self._decoder.describe_output(_read_hex(frame, 'input'), output)}"

    def _add_log(self, log: _Frame) -> _Node:
        topics = [bytes.fromhex(topic[2:]) for topic in log["topics"]]
        data = _read_hex(log, "data")
        if log.get("isUndone"):
            return _Node(f"emits {self._decoder.describe_log(topics, data)}, which is undone")
        if _read_hex(log, "address") == MAILBOX_ADDRESS and len(topics) == 2:
            if topics[0] == SENT_TOPIC:
                self._sent += 1
                node = _Node(f"sends message {self._sent}")
                if (earlier := self._open.get(topics[1])) is None:
                    self._open[topics[1]] = _Message(self._sent, self._leg, node)
                else:
                    node.text += f", which has the same sender, receiver and topic as message {earlier.number}"
                return node
            if topics[0] == TAKEN_TOPIC:
                if (message := self._open.pop(topics[1], None)) is None:
                    return _Node("takes a message from a leg that was not traced")
                message.node.text += f", which {self._leg} takes"
                return _Node(f"takes message {message.number} from {message.origin}")
        return _Node(f"emits {self._decoder.describe_log(topics, data)}")


def _read_hex(fields: _Frame, name: str) -> bytes:
    return bytes.fromhex(fields.get(name, "0x")[2:])


def _draw(root: _Node) -> Iterator[str]:
    stack = [(root, "", "")]
    while stack:
        node, branch, indent = stack.pop()
        yield branch + node.text
        for index, child in enumerate(reversed(node.children)):
            stack.append((child, indent + ("├─ " if index else "└─ "), indent + ("│  " if index else "   ")))
