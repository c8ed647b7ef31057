"""Otterscan's searches by address. The node has no index of addresses, so they bisect states or replay blocks."""

from collections.abc import Callable
from contextlib import suppress
from functools import partial

from msgspec import Raw

from sequencer.api import otterscan as api
from sequencer.api.encoding import encode_json, to_hex
from sequencer.api.errors import RpcError
from sequencer.node.http.cpu_budget import cpu_checkpoint, run_metered_thread
from sequencer.node.rpc.eth.chain import EthChain, in_execution_slot, make_error
from sequencer.node.rpc.eth.objects import BlockFormatter, Json, run_on_block
from sequencer.node.rpc.eth.tracing.otterscan import (
    OtterscanFrame,
    format_dated_receipt,
    list_frames,
    make_frame_tracer,
)
from sequencer.node.rpc.eth.tracing.recorder import Recorder, encode, require_block
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.ethereum.block import EvmBlock
from sequencer.protocol.ethereum.state import EMPTY_CODE_HASH, EvmAccount, read_account

UNITS_PER_CPU_SECOND = 2_000
"""The units of work that a search can do in a second of CPU time. Reading a block is one unit."""
MAX_UNITS = 25_000
REPLAY_UNITS = 10
"""The cost of replaying a transaction, apart from its gas."""
GAS_PER_UNIT = 50_000
READ_AHEAD_BLOCKS = 16


async def search_before(chain: EthChain, params: api.SearchParams) -> Raw:
    """Return the latest transactions of an address below a block, newest first."""
    head = chain.head.number
    start = min(params.block - 1, head) if params.block else head
    found, is_complete = await _search(chain, params, range(start, chain.first_number, -1))
    return _join(found, is_newest=start == head, is_oldest=is_complete)


async def search_after(chain: EthChain, params: api.SearchParams) -> Raw:
    """Return the earliest transactions of an address above a block, newest first."""
    found, is_complete = await _search(
        chain, params, range(max(params.block, chain.first_number) + 1, chain.head.number + 1)
    )
    return _join(found[::-1], is_newest=is_complete, is_oldest=params.block == 0)


async def find_by_nonce(chain: EthChain, params: api.NonceParams) -> bytes | None:
    """Return the hash of the included transaction that has this sender and nonce, or None if none is found."""
    wanted = params.address, params.nonce

    def find(formatter: BlockFormatter) -> bytes | None:
        own = (i for i in formatter.indices if formatter.block.transactions[i].sender == params.address)
        return next(
            (
                transaction.hash
                for transaction in map(formatter.decode, own)
                if (transaction.sender, transaction.nonce) == wanted
            ),
            None,
        )

    block = await _find_change(chain, params.address, lambda account: account.nonce > params.nonce)
    return None if block is None else await run_on_block(block, find)


async def find_creator(chain: EthChain, params: api.ContractParams) -> Json | None:
    """Return the transaction that created a contract, and the account or contract that did so.

    Return None if no creation is found.
    """
    if (block := await _find_change(chain, params.address, _has_code)) is None:
        return None
    address = to_hex(params.address)
    for included, frames in zip(block.transactions, await _replay(chain, block), strict=True):
        for frame in frames:
            if frame.opcode.startswith("CREATE") and frame.recipient == address and not frame.is_undone:
                return {"hash": included.hash, "creator": frame.sender}
    return None


def _has_code(account: EvmAccount) -> bool:
    return account.code_hash != EMPTY_CODE_HASH


async def _find_change(chain: EthChain, address: bytes, is_changed: Callable[[EvmAccount], bool]) -> EvmBlock | None:
    """Bisect for the first block after which an account satisfies `is_changed`, which must then stay true.

    Return None if the account has never or always satisfied it.

    Raises:
        RpcError: The change is older than the states that the node has.
    """

    async def holds_after(number: int) -> bool:
        await cpu_checkpoint()
        state = await chain.read_state(number)
        return state is not None and is_changed(read_account(chain.add_upstream(state), address))

    low = chain.first_number
    high = chain.head.number
    if not await holds_after(high) or await holds_after(low):
        return None
    while high - low > 1:
        middle = (low + high) // 2
        if await holds_after(middle):
            high = middle
        else:
            low = middle
    await chain.get_state(low)  # Without this state, the change may have happened in any earlier block.
    return await require_block(chain, high)


class _Match:
    """The JSON of a transaction that involves the address, and of its receipt."""

    def __init__(self, formatter: BlockFormatter, index: int) -> None:
        self.transaction = Raw(encode_json(formatter.format_transaction(index)))
        self.receipt = Raw(encode_json(format_dated_receipt(formatter, index)))


async def _search(chain: EthChain, params: api.SearchParams, numbers: range) -> tuple[list[list[_Match]], bool]:
    """Return the matches of each block in a prefix of `numbers`, and whether that prefix is all of them.

    A client continues at the block of the last match. An obstacle therefore only shortens a page that has matches, and
    the request for the next page reports it.
    """
    if params.size == 0:
        raise DecodeError("$.size", "must be at least 1")
    limits = chain.limits
    found = list[list[_Match]]()
    count = 0
    size = 0
    units_left = min(MAX_UNITS, UNITS_PER_CPU_SECOND * limits.cpu_share * limits.max_request_seconds)
    ahead: dict[int, EvmBlock] = {}
    try:
        for position, number in enumerate(numbers):
            if count >= params.size or size > limits.max_response_bytes:
                return found, False
            if units_left <= 0:
                last = number - numbers.step
                # Foundry takes the code of an exceeded limit for throttling, and would repeat the whole search.
                raise make_error(f"no transaction found up to the limit of one search; continue with block {last}")
            await cpu_checkpoint()
            if position % READ_AHEAD_BLOCKS == 0:
                ahead = await _read_ahead(chain, numbers[position : position + READ_AHEAD_BLOCKS])
            block = ahead.get(number) or await require_block(chain, number)
            units_left -= 1 + REPLAY_UNITS * len(block.transactions) + block.header.gas_used // GAS_PER_UNIT
            if block.transactions and (matches := await _match_block(chain, block, params.address)):
                found.append(matches)
                count += len(matches)
                size += sum(len(match.transaction) + len(match.receipt) for match in matches)
    except RpcError:
        if not found:
            raise
        return found, False
    return found, True


async def _read_ahead(chain: EthChain, numbers: range) -> dict[int, EvmBlock]:
    """Read as many of these blocks as one query yields, and return them by number.

    Errors are ignored, because a missing block matters only once the search reaches it.
    """
    with suppress(RpcError):
        blocks, _ = await chain.read_blocks(range(min(numbers), max(numbers) + 1))
        return {block.header.number: block for block in blocks}
    return {}


async def _match_block(chain: EthChain, block: EvmBlock, address: bytes) -> list[_Match]:
    """Return a block's transactions that involve an address, newest first."""

    def list_direct(formatter: BlockFormatter) -> set[int]:
        transactions = enumerate(map(formatter.decode, formatter.indices))
        return {
            i
            for i, transaction in transactions
            if address in (transaction.sender, transaction.to or transaction.created_address)
        }

    indices = await run_on_block(block, list_direct)
    text = to_hex(address)
    if len(indices) < len(block.transactions):
        traces = enumerate(await _replay(chain, block))
        indices |= {i for i, frames in traces if any(text in (frame.sender, frame.recipient) for frame in frames)}
    return await run_on_block(block, lambda formatter: [*map(partial(_Match, formatter), sorted(indices)[::-1])])


@in_execution_slot
async def _replay(chain: EthChain, block: EvmBlock) -> list[list[OtterscanFrame]]:
    traces = await Recorder(chain).trace_block(block, make_frame_tracer(chain))
    return await run_metered_thread(lambda: list(map(list_frames, traces)))


def _join(blocks: list[list[_Match]], is_newest: bool, is_oldest: bool) -> Raw:
    matches = [match for block in blocks for match in block]
    lists = {"txs": [match.transaction for match in matches], "receipts": [match.receipt for match in matches]}
    return encode({**lists, "firstPage": is_newest, "lastPage": is_oldest})
