"""JSON-RPC error codes and the exception that carries one. `specs/rpc.md` lists the `data` of each code."""

from __future__ import annotations

import enum
from collections.abc import Mapping

from sequencer.errors import SequencerError


class ErrorCode(enum.IntEnum):
    """The five standard JSON-RPC 2.0 codes, followed by the codes of this API."""

    PARSE_ERROR = -32700
    INVALID_REQUEST = -32600
    """The body is not a JSON-RPC 2.0 request, or the HTTP request was rejected."""
    METHOD_NOT_FOUND = -32601
    INVALID_PARAMS = -32602
    """`data.path` names the missing, unknown or invalid field."""
    INTERNAL_ERROR = -32603
    SERVER_ERROR = -32000
    """An Ethereum method failed. The message starts with geth's wording."""
    NOT_FOUND = -32001
    """`data.reason` is `unknown`, `pruned` or `future`."""
    UNAVAILABLE = -32002
    """The same request may succeed later or on another node."""
    REJECTED = -32003
    """The transaction was rejected for `data.reason` at the field `data.path`."""
    UNSUPPORTED = -32004
    LIMIT_EXCEEDED = -32005
    """`data.limit` names the limit."""
    NOT_EXECUTED = -32006
    """This node does not execute the external rollup. `data.executors` lists the nodes that do."""
    DROPPED = -32007
    """The node gave up on the awaited transaction `data.id`. `data.status` tells why."""
    EXECUTION_REVERTED = 3
    """An Ethereum call reverted. `data` is its output."""
    NOT_FINAL = 4
    """The transaction `data.id` was submitted but did not become final in time."""
    PRUNED_HISTORY = 4444
    """The node does not have an old block of an EVM rollup."""


class RpcError(SequencerError):
    """Raised in the server to send a JSON-RPC error response. `data` may contain bytes and API structs."""

    def __init__(self, code: ErrorCode, message: str, data: Mapping[str, object] | None = None) -> None:
        super().__init__(message)
        self.code = code
        self.data = data


class RevertError(RpcError):
    """An Ethereum call reverted. Its output takes the place of `data` in the response."""

    def __init__(self, message: str, output: bytes) -> None:
        super().__init__(ErrorCode.EXECUTION_REVERTED, message)
        self.output = output


def explain_unknown_id(oldest_height: int) -> str:
    """Explain a failed lookup. A node cannot distinguish an id that it has pruned from one that it has never seen."""
    if oldest_height <= 1:
        return "this node has not seen this id"
    return (
        f"this node has not seen this id or has pruned it (the oldest height kept is {oldest_height}); "
        "ask a node with a longer retention"
    )
