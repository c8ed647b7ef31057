"""Find the chain of each call of a transaction that made cross-chain calls, and select the calls of one chain.

The engine's tracers know nothing of chains. A *crossing* is the frame that begins on another chain. It is a child of a
call to the contract `Calls`, whose first argument is that chain's id. Calls can be nested more deeply than Python or a
JSON parser can recurse, so a tree is a list of frames in the order in which they began.
"""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any

import msgspec
from msgspec import Raw

from sequencer.api.encoding import to_hex
from sequencer.protocol.ethereum.cross_chain import CALLS_ADDRESS, SWITCH_ADDRESS

UNDONE_REMOTELY = "reverted on another chain"
"""The error of a call that succeeded, but was undone by a caller that the trace omits."""
_CALLS = to_hex(CALLS_ADDRESS)
_TOKEN = re.compile(rb'(\{"from":|[{}])|"(?:[^"\\]++|\\.)*+"')
"""Captures the start of a frame or any other brace, and skips strings."""


@dataclass(slots=True)
class TracedCall:
    """A call, creation or self-destruct."""

    depth: int
    fields: dict[str, Any]
    """The frame's JSON object in geth's or Parity's format, without the calls that it made."""
    chain_id: int = 0

    @property
    def action(self) -> dict[str, Any]:
        """The object that has `from`, `to` and `input`."""
        action: dict[str, Any] = self.fields.get("action", self.fields)
        return action


def read_nested(json: bytes, chain_id: int) -> list[TracedCall]:
    """Parse the result of the `callTracer` for a transaction of this chain."""
    frames = list[TracedCall]()
    start = 0
    stack: list[tuple[TracedCall, list[bytes]]] = []
    is_in_log = False
    for token in _TOKEN.finditer(json):
        if token[1] == b'{"from":':
            if stack:
                stack[-1][1].append(json[start : token.start()] + b"null")
            frames.append(TracedCall(len(stack), {}))
            stack.append((frames[-1], []))
            start = token.start()
        elif token[1] == b"}" and not is_in_log:
            frame, parts = stack.pop()
            frame.fields = msgspec.json.decode(b"".join([*parts, json[start : token.end()]]))
            frame.fields.pop("calls", None)
            start = token.end()
        elif token[1]:
            is_in_log = token[1] == b"{"
    return _assign_chains(frames, chain_id)


def read_flat(json: bytes | Raw, chain_id: int) -> list[TracedCall]:
    """Parse the calls, in Parity's format, of a transaction of this chain."""
    calls = map(msgspec.json.decode, msgspec.json.decode(json, type=list[Raw]))
    return _assign_chains([TracedCall(len(call.pop("traceAddress")), call) for call in calls], chain_id)


def _assign_chains(frames: list[TracedCall], chain_id: int) -> list[TracedCall]:
    for frame, parent in _pair_with_parents(frames):
        frame.chain_id = chain_id if parent is None else parent.chain_id
        if parent is None or parent.action.get("to") != _CALLS:
            continue
        # `Calls` is the sender of its own local calls, and a contract that delegates to it remains the sender.
        if frame.action.get("from") not in (None, _CALLS, parent.action["from"]):
            frame.chain_id = int(parent.action["input"][10:74] or "0", 16)
    return frames


def _pair_with_parents(frames: Sequence[TracedCall]) -> Iterator[tuple[TracedCall, TracedCall | None]]:
    stack: list[TracedCall | None] = [None]
    for frame in frames:
        stack[frame.depth + 1 :] = [frame]
        yield frame, stack[frame.depth]


def select_chain(frames: Sequence[TracedCall], chain_id: int, root: TracedCall | None) -> list[TracedCall]:
    """Return the tree as one chain saw it. `root` stands for the transaction if that belongs to another chain.

    A crossing that leaves the chain becomes the call to the switch that caused it, and the calls that came back before
    it returned become its children.
    """
    selected = [] if root is None else [root]
    # For each open frame: the new depth of its children, and whether an omitted frame undoes them.
    stack = [(len(selected), False)]
    for frame, parent in _pair_with_parents(frames):
        depth, is_undone = stack[frame.depth]
        if frame.chain_id == chain_id:
            fields = {"error": UNDONE_REMOTELY} | frame.fields if is_undone else frame.fields
        elif parent is not None and parent.chain_id == chain_id:
            fields = _describe_switch_call(frame)
        else:
            stack[frame.depth + 1 :] = [(depth, is_undone or "error" in frame.fields)]
            continue
        selected.append(TracedCall(depth, fields, chain_id))
        stack[frame.depth + 1 :] = [(depth + 1, False)]
    return selected


def _describe_switch_call(crossing: TracedCall) -> dict[str, Any]:
    request = "".join(crossing.action[name][2:] for name in ("from", "to", "input"))
    action = crossing.action | {
        "from": _CALLS,
        "to": to_hex(SWITCH_ADDRESS),
        "input": f"0x{crossing.chain_id:064x}{request}",
    }
    action.pop("logs", None)
    if "action" in crossing.fields:
        return crossing.fields | {"action": action}
    return action


def renumber_logs(frames: Sequence[TracedCall]) -> None:
    """Close the gaps that the logs of other chains leave in the `index` of the `callTracer`'s logs."""
    logs = (log for frame in frames for log in frame.fields.get("logs", ()))
    for index, log in enumerate(sorted(logs, key=lambda log: int(log["index"], 16))):
        log["index"] = hex(index)


def write_nested(frames: Sequence[TracedCall]) -> bytes:
    """Return the JSON of a tree in the format of the `callTracer`."""
    parts = []
    for frame, next_depth in zip(frames, [*(frame.depth for frame in frames[1:]), 0], strict=True):
        json = msgspec.json.encode(frame.fields)
        if next_depth > frame.depth:
            parts.append(json[:-1] + b',"calls":[')
        else:
            parts.append(json + b"]}" * (frame.depth - next_depth) + (b"," if next_depth else b""))
    return b"".join(parts)


def write_flat(frames: Sequence[TracedCall]) -> bytes:
    """Return the JSON of a tree in Parity's format. This updates the frames' positions."""
    for frame, parent in _pair_with_parents(frames):
        frame.fields |= {"subtraces": 0, "traceAddress": []}
        if parent is not None:
            frame.fields["traceAddress"] = [*parent.fields["traceAddress"], parent.fields["subtraces"]]
            parent.fields["subtraces"] += 1
    return msgspec.json.encode([frame.fields for frame in frames])
