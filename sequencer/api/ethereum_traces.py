"""The types of geth's `debug_trace` methods and Parity's `trace_` methods (`specs/node/eth-rpc.md`)."""

from typing import Annotated, Any, Literal, Required, TypeAlias, TypedDict

from msgspec import Meta, Struct

from sequencer.api.encoding import StrictStruct
from sequencer.api.ethereum import (
    Addresses,
    BlockId,
    BlockNumber,
    BlockOverrides,
    CallObject,
    Data,
    Hash,
    Overrides,
    Quantity64,
    QuantityText,
)

MAX_TRACED_CALLS = 100
"""The number of calls in `trace_callMany`."""

TraceTypes: TypeAlias = frozenset[Literal["trace", "stateDiff", "vmTrace"]]
"""The parts of a trace in Parity's format."""


class CallLog(TypedDict):
    """A log in a `CallFrame`."""

    address: str
    topics: list[str]
    data: str
    position: QuantityText
    """The number of calls that the frame has made before it."""


_Caller = TypedDict("_Caller", {"from": str}, total=False)


class CallFrame(_Caller, total=False):
    """A call in the result of the `callTracer`, as parsed JSON with addresses and data in hex.

    Calls can nest deeper than Python can recurse, so do not pass a frame to `from_json`.
    """

    type: Required[str]
    """The opcode, such as `CALL` or `CREATE2`."""
    to: str
    value: QuantityText
    input: str
    output: str
    gasUsed: QuantityText
    error: str
    calls: list[CallFrame]
    logs: list[CallLog]
    undoneLogs: list[CallLog]
    """The logs that the failure of the transaction has discarded."""
    undoneLogsOmitted: bool
    """Set on the outermost call if the transaction ran too long for the node to recover those logs."""
    chainId: QuantityText
    """Present if the trace covers several chains."""


class TraceOptions(Struct, frozen=True, rename="camel", omit_defaults=True):
    """geth's choice of a tracer. Unknown fields, such as `timeout` and `reexec`, are ignored."""

    tracer: str | None = None
    """Without one, the trace lists opcodes as the following fields specify."""
    tracer_config: dict[str, Any] | None = None
    disable_stack: bool | None = None
    disable_storage: bool | None = None
    disable_memory: bool | None = None
    disable_return_data: bool | None = None
    enable_memory: bool | None = None
    enable_return_data: bool | None = None
    limit: Quantity64 | None = None


class CallTraceOptions(TraceOptions, frozen=True):
    """The options of `debug_traceCall`."""

    state_overrides: Overrides | None = None
    block_overrides: BlockOverrides | None = None
    tx_index: Quantity64 | None = None
    """It is not supported and must not be set."""


class DebugTransactionParams(StrictStruct, frozen=True):
    """An included transaction to trace."""

    hash: Hash
    options: TraceOptions | None = None


class DebugBlockParams(StrictStruct, frozen=True):
    """A block to trace."""

    block: BlockId
    options: TraceOptions | None = None


class DebugCallParams(StrictStruct, frozen=True):
    """A call to trace on the state after a block."""

    transaction: CallObject
    block: BlockId | None = None
    options: CallTraceOptions | None = None


class TraceBlockParams(StrictStruct, frozen=True):
    """A block whose calls are to be listed."""

    block: BlockId


class TraceGetParams(StrictStruct, frozen=True):
    """A call of a transaction, by its `traceAddress`."""

    hash: Hash
    indices: tuple[Quantity64, ...]


class TraceCriteria(StrictStruct, frozen=True, rename="camel"):
    """The filter object of `trace_filter`. An empty or missing list of addresses matches every call."""

    from_block: BlockNumber | None = None
    to_block: BlockNumber | None = None
    from_address: Addresses | None = None
    to_address: Addresses | None = None
    mode: Literal["intersection", "union"] | None = None
    """Whether a call must match both lists, which is the default, or either."""
    after: Quantity64 | None = None
    """The number of matching calls to skip."""
    count: Quantity64 | None = None


class TraceFilterParams(StrictStruct, frozen=True):
    """The calls to find."""

    filter: TraceCriteria


class ReplayTransactionParams(StrictStruct, frozen=True):
    """An included transaction to trace."""

    hash: Hash
    types: TraceTypes


class ReplayBlockParams(StrictStruct, frozen=True):
    """A block to trace."""

    block: BlockId
    types: TraceTypes


class TraceCallParams(StrictStruct, frozen=True):
    """A call to trace on the state after a block."""

    transaction: CallObject
    types: TraceTypes
    block: BlockId | None = None
    overrides: Overrides | None = None


class TraceCallsParams(StrictStruct, frozen=True):
    """Calls to trace in order, each on the state that the previous one left."""

    calls: Annotated[tuple[tuple[CallObject, TraceTypes], ...], Meta(max_length=MAX_TRACED_CALLS)]
    block: BlockId | None = None


class TraceRawParams(StrictStruct, frozen=True):
    """A signed transaction to trace without sending it."""

    data: Data
    types: TraceTypes
    block: BlockId | None = None
