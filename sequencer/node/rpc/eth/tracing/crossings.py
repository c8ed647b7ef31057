"""Name the chain of each frame in the trace of a transaction that made cross-chain calls.

The engine's tracers know nothing of chains. A *crossing* is the frame that begins on another chain. It is a child of a
call to the contract `Calls`, whose first argument is that chain's id.
"""

from __future__ import annotations

import re
from dataclasses import dataclass

import msgspec
from msgspec import Raw, Struct, field

from sequencer.api.encoding import to_hex
from sequencer.protocol.ethereum.cross_chain import CALLS_ADDRESS

_CALLS = to_hex(CALLS_ADDRESS)
_TOKEN = re.compile(rb'"(from|to|input)":"(0x[0-9a-f]{0,72})[0-9a-f]*+"|"(?:[^"\\]++|\\.)*+"|([{}])')
"""Matches a member of a frame, any other string, or a brace. Of the input, it captures the selector and one word."""


@dataclass(slots=True)
class _Frame:
    chain_id: int
    sender: str = ""
    to: str = ""
    input: str = ""

    def find_child_chain(self, sender: str) -> int:
        """Return the chain of a child that has this sender."""
        # `Calls` is the sender of its own local calls, and a contract that delegates to it remains the sender.
        is_crossing = self.to == _CALLS and sender not in (_CALLS, self.sender)
        return int(self.input[10:74], 16) if is_crossing else self.chain_id


def label_nested_calls(json: bytes, chain_id: int) -> bytes:
    """Add `chainId` to the frames of the `callTracer`, which can be nested too deeply for a JSON parser."""
    stack = [_Frame(chain_id)]

    def visit(token: re.Match[bytes]) -> bytes:
        name, value, brace = token.groups()
        if brace == b"{":
            stack.append(_Frame(chain_id))
        elif brace == b"}":
            stack.pop()
        elif name == b"to":
            stack[-1].to = value.decode()
        elif name == b"input":
            stack[-1].input = value.decode()
        elif name == b"from":
            frame = stack[-1]
            frame.sender, frame.chain_id = value.decode(), stack[-2].find_child_chain(value.decode())
            return b'"chainId":"%#x",%s' % (frame.chain_id, token[0])
        return token[0]

    return _TOKEN.sub(visit, json)


class _Action(Struct):
    sender: str = field(default="", name="from")
    to: str = ""
    input: str = ""


class _FlatCall(Struct, rename="camel"):
    action: _Action
    trace_address: list[int]


def label_flat_calls(json: bytes | Raw, chain_id: int) -> bytes:
    """Add `chainId` to each element of a JSON array of calls in Parity's format."""
    stack, labelled = [_Frame(chain_id)], []
    for raw in msgspec.json.decode(json, type=list[Raw]):
        call = msgspec.json.decode(raw, type=_FlatCall)
        action, parent = call.action, stack[len(call.trace_address)]
        frame = _Frame(parent.find_child_chain(action.sender), action.sender, action.to, action.input[:74])
        stack[len(call.trace_address) + 1 :] = [frame]
        labelled.append(b'{"chainId":"%#x",%s' % (frame.chain_id, bytes(raw)[1:]))
    return b"[%s]" % b",".join(labelled)
