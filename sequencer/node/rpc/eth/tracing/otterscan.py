"""Otterscan's `ots_` methods that describe one block or transaction. `address_search` has those that search."""

from typing import NamedTuple

import msgspec
from msgspec import Raw, Struct, field

from sequencer.api.encoding import encode_json, to_hex
from sequencer.api.ethereum import EthAccountParams, EthBlockParams, HashParams
from sequencer.api.otterscan import BlockPageParams
from sequencer.node.http.cpu_budget import run_metered_thread
from sequencer.node.rpc.eth import queries
from sequencer.node.rpc.eth.chain import EthChain, in_execution_slot, make_error
from sequencer.node.rpc.eth.objects import BlockFormatter, Json, run_on_block
from sequencer.node.rpc.eth.tracing.recorder import Recorder, TransactionTrace, encode
from sequencer.protocol.ethereum.block import MAX_REVERT_DATA_BYTES
from sequencer.protocol.ethereum.transaction import ADDRESS_BYTES
from sequencer.vm.extensions.ethereum.execution import Tracer

API_LEVEL = 8
SELECTOR_BYTES = 4
_OPERATION_TYPES = {"CALL": 0, "SELFDESTRUCT": 1, "CREATE": 2, "CREATE2": 3}
_NO_ADDRESS = to_hex(bytes(ADDRESS_BYTES))
_NO_ISSUANCE = {"blockReward": "0x0", "uncleReward": "0x0", "issuance": "0x0"}


class OtterscanFrame(NamedTuple):
    """A call, creation or self-destruct within a transaction. Addresses, amounts and data are in hex."""

    opcode: str
    depth: int
    sender: str
    recipient: str
    """The zero address for a creation that failed."""
    value: str
    input: str
    output: str
    is_undone: bool
    """Whether it failed, one of its callers did, or its bundle aborted."""


class _Action(Struct, rename="camel"):
    sender: str = field(default="", name="from")
    to: str = ""
    value: str = ""
    input: str = "0x"
    call_type: str = ""
    init: str = ""
    creation_method: str = ""
    address: str = ""
    refund_address: str = ""
    balance: str = ""


class _Result(Struct):
    output: str = "0x"
    code: str = ""
    address: str = _NO_ADDRESS


class _ParityCall(Struct, rename="camel"):
    action: _Action
    trace_address: Raw
    result: _Result | None = None
    error: str | None = None


class _ParityTrace(Struct):
    trace: list[_ParityCall]


def make_frame_tracer(chain: EthChain) -> Tracer:
    """Return the tracer for `list_frames`. Parity's format is flat, so deep calls cannot exceed the recursion limit."""
    return Tracer(True, encode_json(["trace"]), chain.limits.max_trace_bytes)


def list_frames(trace: TransactionTrace) -> list[OtterscanFrame]:
    """Return a transaction's frames in the order in which they began."""
    if not trace.json:
        return []
    frames = []
    undone_by_depth = [trace.is_undone]
    for call in msgspec.json.decode(trace.json, type=_ParityTrace).trace:
        action = call.action
        result = call.result or _Result()
        depth = len(msgspec.json.decode(call.trace_address))
        undone_by_depth[depth + 1 :] = [undone_by_depth[depth] or call.error is not None]
        frame = OtterscanFrame(
            opcode=(action.call_type or action.creation_method or "selfdestruct").upper(),
            depth=depth,
            sender=action.sender or action.address,
            recipient=action.to or action.refund_address or result.address,
            value=action.value or action.balance,
            input=action.init or action.input,
            output=result.code or result.output,
            is_undone=undone_by_depth[-1],
        )
        frames.append(frame)
    return frames


async def trace_transaction(chain: EthChain, params: HashParams) -> Raw:
    """Return every frame of an included transaction."""

    def describe(frame: OtterscanFrame) -> Json:
        ends = {"from": frame.sender, "to": frame.recipient, "value": frame.value}
        return {"type": frame.opcode, "depth": frame.depth, **ends, "input": frame.input, "output": frame.output}

    frames = await _replay(chain, params.hash)
    return await run_metered_thread(lambda: encode(list(map(describe, frames))))


async def list_operations(chain: EthChain, params: HashParams) -> list[Json]:
    """Return the transfers of ether, creations and self-destructs of a transaction that took effect."""
    return [
        {"type": _OPERATION_TYPES[frame.opcode], "from": frame.sender, "to": frame.recipient, "value": frame.value}
        for frame in await _replay(chain, params.hash)
        if frame.opcode in _OPERATION_TYPES and not frame.is_undone and (frame.opcode, frame.value) != ("CALL", "0x0")
    ]


async def get_error(chain: EthChain, params: HashParams) -> bytes | str:
    """Return the output of a transaction that reverted, and no bytes for any other."""
    await chain.backend.wait_until_stored()
    block = await chain.find_block(params.hash)
    if block is None or (index := block.find_transaction(params.hash)) is None:
        return b""
    if len(stored := block.transactions[index].revert_data) < MAX_REVERT_DATA_BYTES:
        return stored
    return (await _replay(chain, params.hash))[0].output


async def has_code(chain: EthChain, params: EthAccountParams) -> bool:
    """Return whether an account has code."""
    return bool(await queries.get_code(chain, params))


async def get_header(chain: EthChain, params: EthBlockParams) -> Json | None:
    """Return a block without its transactions, or None for an unknown block."""
    block = await chain.get_block(params.block)
    return None if block is None else await run_on_block(block, _summarize)


async def get_block_details(chain: EthChain, params: EthBlockParams) -> Json | None:
    """Return a block without its transactions, and the fees that they paid, or None for an unknown block."""

    def describe(formatter: BlockFormatter) -> Json:
        base_fee = formatter.block.header.base_fee_per_gas
        included = formatter.block.transactions
        fees = sum(included[i].gas_used * formatter.decode(i).get_gas_price(base_fee) for i in formatter.indices)
        return {"block": _summarize(formatter), "issuance": _NO_ISSUANCE, "totalFees": hex(fees)}

    block = await chain.get_block(params.block)
    return None if block is None else await run_on_block(block, describe)


async def get_block_transactions(chain: EthChain, params: BlockPageParams) -> Json | None:
    """Return a page of a block's transactions and their receipts, or None for an unknown block.

    Each input is cut to its selector.
    """

    def describe(formatter: BlockFormatter) -> Json:
        page = formatter.indices[params.page * params.size :][: params.size]
        transactions = [
            formatter.format_transaction(i) | {"input": formatter.decode(i).data[:SELECTOR_BYTES]} for i in page
        ]
        receipts = [format_dated_receipt(formatter, i) for i in page]
        return {"fullblock": _summarize(formatter) | {"transactions": transactions}, "receipts": receipts}

    block = await chain.get_block(params.block)
    return None if block is None else await run_on_block(block, describe)


def format_dated_receipt(formatter: BlockFormatter, index: int) -> Json:
    """Return a receipt with its block's timestamp."""
    return formatter.format_receipt(index) | {"timestamp": hex(formatter.block.header.timestamp)}


def _summarize(formatter: BlockFormatter) -> Json:
    fields = formatter.format_block(is_hydrated=False)
    del fields["transactions"]
    return fields | {"totalDifficulty": "0x0", "transactionCount": len(formatter.indices)}


@in_execution_slot
async def _replay(chain: EthChain, digest: bytes) -> list[OtterscanFrame]:
    if (trace := await Recorder(chain).trace_transaction(digest, make_frame_tracer(chain))) is None:
        raise make_error(f"transaction {to_hex(digest)} not found")
    return await run_metered_thread(lambda: list_frames(trace))
