"""The calls of all legs of a bundle as one tree, with the mailbox messages that connect them (A35)."""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple, TypeAlias

from sequencer.api import methods
from sequencer.api.encoding import read_hex, to_hex
from sequencer.api.ethereum import BundleQueryParams, LegReport
from sequencer.api.ethereum_traces import CallFrame, CallLog
from sequencer.api.results.submissions import BundleStatus
from sequencer.api.results.traces import BundleReceiptResponse, LegTrace
from sequencer.cli.tracing.abi_decoder import AbiDecoder, format_bytes
from sequencer.protocol.chain.genesis import RollupKind
from sequencer.protocol.display import escape
from sequencer.protocol.ethereum.cross_chain import CALLS_ADDRESS
from sequencer.protocol.ethereum.mailbox import MAILBOX_ADDRESS, SENT_TOPIC, TAKEN_TOPIC
from sequencer.protocol.parameters import MAX_LEGS
from sequencer.sdk.connection.transport import RpcCaller
from sequencer.sdk.errors import ResponseError

_NAMES = {to_hex(MAILBOX_ADDRESS): "Mailbox", to_hex(CALLS_ADDRESS): "Calls"}
_CUSTOM_ERROR = re.compile("execution reverted: custom error 0x[0-9a-f]+")


class TracedLeg(NamedTuple):
    """An Ethereum transaction of a decided bundle."""

    position: int
    """The index of its leg among all legs of the bundle."""
    rollup: str
    sender: str | None
    report: LegReport
    """Its entry in the result of `seq_getRawBundle`."""
    calls: CallFrame | None
    problem: str = ""
    """Why the node could not trace a leg that ran."""


async def fetch_legs(node: RpcCaller, receipt: BundleReceiptResponse, digest: str) -> list[TracedLeg]:
    """Return the traces of a bundle's Ethereum transactions, or an empty list if it has none or is undecided.

    `digest` is the id that the user has asked for. In a wrapper of plain transactions, it can select one of them.
    The list is also empty if the node has no report on that id.
    """
    if receipt.status not in (BundleStatus.COMMITTED, BundleStatus.ABORTED):
        return []
    status = await node.request(methods.STATUS, methods.NoParams())
    kinds = {rollup.name: rollup.kind for rollup in status.rollups if rollup.evm_chain_id}
    legs = [leg for leg in receipt.legs or () if leg.rollup in kinds]
    if not legs:
        return []
    bundle_report = await node.request(methods.GET_RAW_BUNDLE, BundleQueryParams(read_hex(digest, "id")))
    if bundle_report is None:
        return []
    traced = []
    for index, report in enumerate(bundle_report["legs"][:MAX_LEGS]):
        leg = legs[index if len(legs) > 1 else 0]  # Plain transactions share one leg.
        calls: CallFrame | None = None
        problem = ""
        if report["status"] != "skipped" and "call" not in report:
            config = {"withLog": True} | ({"allChains": True} if kinds[leg.rollup] is RollupKind.EMBEDDED else {})
            parameters = [to_hex(report["hash"]), {"tracer": "callTracer", "tracerConfig": config}]
            try:
                calls = await node.call("debug_traceTransaction", parameters, f"evm/{leg.rollup}")
            except ResponseError as error:
                problem = error.message
        traced.append(TracedLeg(leg.index, leg.rollup, _find_sender(leg, report, calls), report, calls, problem))
    return traced


def _find_sender(leg: LegTrace, report: LegReport, calls: CallFrame | None) -> str | None:
    """Return the sender of a transaction in hex, or None if it is in a wrapper and the node has not described it."""
    if leg.leg_hash == report["hash"]:
        return to_hex(leg.signer)
    # The signer of a wrapper's leg is its payer.
    if calls:
        return calls["from"]
    return to_hex(report["call"]["sender"]) if "call" in report else None


def name_custom_error(lines: Sequence[str], legs: Sequence[TracedLeg], decoder: AbiDecoder) -> list[str]:
    """Return the lines of a trace with the failed leg's custom error decoded, or unchanged if there is no such error.

    The node knows no ABIs, so it reports the error in hex.
    """
    for leg in legs:
        if _CUSTOM_ERROR.fullmatch(error := leg.report.get("error", "")):
            reason = decoder.describe_error(leg.report.get("revertData", b""))
            return [line.replace(error, escape(f"execution reverted with {reason}")) for line in lines]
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


class _Log(NamedTuple):
    fields: CallLog
    is_undone: bool


_Step: TypeAlias = CallFrame | _Log | str
"""An inner call, a log, or the words that say how a call ended."""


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
        stack: list[tuple[_Node, _Step]] = [(root, leg.calls)] if leg.calls else []
        while stack:
            parent, step = stack.pop()
            if isinstance(step, _Log):
                parent.children.append(self._add_log(step))
            elif isinstance(step, str):
                parent.children.append(_Node(step))
            else:
                node = _Node(self._describe_call(step), chain_id=step.get("chainId"))
                if parent.chain_id not in (None, node.chain_id):
                    node.text = f"on chain {int(step['chainId'], 16)}: {node.text}"
                parent.children.append(node)
                stack += [(node, inner_step) for inner_step in reversed(self._list_steps(step))]
        return root

    def mark_untaken(self) -> None:
        for message in self._open.values():
            message.node.text += ", which no later leg takes"

    def _describe_attempt(self, report: LegReport) -> _Node:
        """Return the outermost call and the error of a transaction in an aborted wrapper, which has no trace."""
        call = report["call"]
        frame = CallFrame(type="CREATE", value=call["value"], input=to_hex(call["input"]))
        if call["to"]:
            frame["type"] = "CALL"
            frame["to"] = to_hex(call["to"])
        node = _Node(self._describe_call(frame))
        if revert_data := report.get("revertData"):
            node.children.append(_Node(f"reverts with {self._decoder.describe_error(revert_data)}"))
        elif "error" in report:
            node.children.append(_Node(report["error"]))
        return node

    def _list_steps(self, frame: CallFrame) -> list[_Step]:
        """Return a frame's logs, calls and ending in the order in which they happened."""
        logs = [_Log(log, is_undone=False) for log in frame.get("logs", ())]
        logs += [_Log(log, is_undone=True) for log in frame.get("undoneLogs", ())]
        positioned: list[tuple[int, _Step]] = [(int(log.fields["position"], 16), log) for log in logs]
        positioned += enumerate(frame.get("calls", ()))
        steps = [step for _, step in sorted(positioned, key=lambda pair: pair[0])]
        if ending := self._describe_ending(frame):
            steps.append(ending)
        return steps

    def _describe_call(self, frame: CallFrame) -> str:
        kind = frame["type"].lower()
        data = _to_bytes(frame.get("input"))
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

    def _describe_ending(self, frame: CallFrame) -> str:
        error = frame.get("error")
        output = _to_bytes(frame.get("output"))
        if error == "execution reverted":
            return f"reverts with {self._decoder.describe_error(output)}"
        if error not in (None, "bundle aborted"):
            return f"halts: {error}"
        if not output or frame["type"].startswith("CREATE"):
            return ""
        return f"returns {self._decoder.describe_output(_to_bytes(frame.get('input')), output)}"

    def _add_log(self, log: _Log) -> _Node:
        topics = [_to_bytes(topic) for topic in log.fields["topics"]]
        data = _to_bytes(log.fields["data"])
        if log.is_undone:
            return _Node(f"emits {self._decoder.describe_log(topics, data)}, which is undone")
        if _to_bytes(log.fields["address"]) == MAILBOX_ADDRESS and len(topics) == 2:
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


def _to_bytes(text: str | None) -> bytes:
    """Return the bytes of a field in hex, which are empty if the tracer has omitted it."""
    return bytes.fromhex(text[2:]) if text else b""


def _draw(root: _Node) -> Iterator[str]:
    stack = [(root, "", "")]
    while stack:
        node, branch, indent = stack.pop()
        yield branch + node.text
        for index, child in enumerate(reversed(node.children)):
            stack.append((child, indent + ("├─ " if index else "└─ "), indent + ("│  " if index else "   ")))
