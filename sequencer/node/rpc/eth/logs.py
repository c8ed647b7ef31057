"""The search for logs, which serves `eth_getLogs`, filters and subscriptions."""

from collections.abc import Sequence
from functools import cached_property
from hashlib import sha256
from typing import Any

from sequencer.api import ethereum as api
from sequencer.api.errors import ErrorCode, RpcError
from sequencer.node.http.cpu_budget import cpu_checkpoint
from sequencer.node.http.jsonrpc import SharedJson, measure_objects
from sequencer.node.rpc.eth.chain import EthChain, make_error
from sequencer.node.rpc.eth.objects import BlockFormatter, Json, run_on_block
from sequencer.protocol.codec import encode
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.ethereum.block import Log, compute_bloom_bits

MAX_BLOCK_RANGE = 100_000
"""Limit on the blocks with logs that one query spans."""
MAX_RESULT_BYTES = 4 << 20
"""The estimated size of the JSON at which a search stops, unless `max_response_bytes` is higher. It is about 6,000
token transfers.
"""
MAX_BLOOM_ALTERNATIVES = 128
"""The most alternative addresses or topics that are tested against Bloom filters.

Hashing more alternatives would take long, and most Bloom filters would match one of them anyway.
"""
_LOG_JSON_BYTES = 600


class LogMatcher:
    """Matches logs against the addresses and topics of a filter object."""

    def __init__(self, criteria: api.LogCriteria) -> None:
        self.criteria = criteria
        self._alternatives = [choices or frozenset() for choices in (criteria.address, *(criteria.topics or ()))]
        selective = [values for values in self._alternatives if 0 < len(values) <= MAX_BLOOM_ALTERNATIVES]
        self._bloom_bits = [[compute_bloom_bits(value) for value in values] for values in selective]
        self.size = sum(map(len, self._alternatives))
        """The number of addresses and topics."""

    @cached_property
    def digest(self) -> bytes:
        """A hash that is equal for filters with the same addresses and topics."""
        return sha256(encode([sorted(values) for values in self._alternatives])).digest()

    def may_match(self, bloom: int) -> bool:
        """Return whether a block with this Bloom filter can contain a match."""
        return bloom != 0 and all(any(bloom & bits == bits for bits in options) for options in self._bloom_bits)

    def matches(self, log: Log) -> bool:
        values = (log.address, *log.topics)
        pairs = zip(values, self._alternatives, strict=False)
        return len(values) >= len(self._alternatives) and all(
            not wanted or actual in wanted for actual, wanted in pairs
        )

    def collect(self, formatter: BlockFormatter) -> tuple[list[Json], int]:
        """Return a block's matching logs and their estimated size in JSON."""
        found = list[Json]()
        size = 0
        for index, included in enumerate(formatter.block.transactions):
            if logs := [(offset, log) for offset, log in enumerate(included.logs) if self.matches(log)]:
                found += formatter.format_logs(index, logs)
                size += sum(_LOG_JSON_BYTES + 2 * len(log.data) for _, log in logs)
        return found, size


async def search_logs(chain: EthChain, matcher: LogMatcher, numbers: range) -> tuple[list[Json], int]:
    """Return the matches in a prefix of whole blocks, and the end of that prefix. Only the size limit shortens it."""
    found: list[Json] = []
    start = numbers.start
    size = 0
    max_size = max(MAX_RESULT_BYTES, chain.limits.max_response_bytes)
    while start < numbers.stop and size <= max_size:
        await cpu_checkpoint()
        if chain.is_recent(start):
            shared, added = await _search_recent_block(chain, matcher, start)
            found += shared
            size += added
            start += 1
            continue
        blocks, start = await chain.read_blocks(range(start, numbers.stop), matcher.may_match)
        for block in blocks:
            await cpu_checkpoint()
            logs, added = await run_on_block(block, matcher.collect)
            found += logs
            size += added
            if size > max_size:
                return found, block.header.number + 1
    return found, start


async def _search_recent_block(chain: EthChain, matcher: LogMatcher, number: int) -> tuple[Sequence[Json], int]:
    """Return a recent block's matching logs and their size. Equal filters share one cached result."""
    header = chain.backend.get_recent_header(chain.rollup.id, number)
    if header is not None and not matcher.may_match(int.from_bytes(header.logs_bloom)):
        return (), 0

    def collect(formatter: BlockFormatter) -> tuple[Sequence[Json], int]:
        logs, size = matcher.collect(formatter)
        return [SharedJson(log) for log in logs], size

    async def search() -> tuple[Sequence[Json], int]:
        return await run_on_block(await chain.read_block(number), collect)

    return await chain.share(("logs", number, matcher.digest), search, lambda result: measure_objects(result[0]))


async def get_logs(chain: EthChain, params: api.LogParams) -> list[Json]:
    """Return all matching logs. Raise an error if the range is invalid, too wide or partly pruned, or has too many."""
    criteria = params.filter
    matcher = LogMatcher(params.filter)
    if criteria.block_hash is not None:
        if (criteria.from_block, criteria.to_block) != (None, None):
            raise DecodeError("$.filter", "cannot specify both blockHash and fromBlock/toBlock")
        if await chain.is_upstream(criteria.block_hash):
            return await _ask_upstream(chain, criteria, blockHash=criteria.block_hash)
        if (block := await chain.get_block(criteria.block_hash)) is None:
            raise make_error("unknown block")
        return (await run_on_block(block, matcher.collect))[0]
    first = chain.resolve_number(criteria.from_block)
    last = chain.resolve_number(criteria.to_block)
    if first > last and isinstance(criteria.to_block, int):
        raise DecodeError("$.filter", "invalid block range params: fromBlock is after toBlock")
    if last > chain.head.number:
        raise DecodeError("$.filter.toBlock", f"block range extends beyond current head block {chain.head.number}")
    numbers = range(max(first, chain.first_local_number), last + 1)
    count_blocks = chain.backend.count_blocks_with_logs
    if (
        len(numbers) > MAX_BLOCK_RANGE
        and await count_blocks(chain.rollup.id, numbers, MAX_BLOCK_RANGE + 1) > MAX_BLOCK_RANGE
    ):
        message = f"exceed maximum block range: {MAX_BLOCK_RANGE}; split the range into several queries"
        raise RpcError(ErrorCode.LIMIT_EXCEEDED, message, {"limit": "block_range"})
    found, end = await search_logs(chain, matcher, numbers)
    if end <= last:
        message = f"query returned more than {len(found) - 1} results; try the block range [{first:#x}, {end - 1:#x}]"
        raise RpcError(ErrorCode.LIMIT_EXCEEDED, message, {"limit": "results"})
    if first < chain.first_local_number:
        last = min(last, chain.first_local_number - 1)
        return await _ask_upstream(chain, criteria, fromBlock=hex(first), toBlock=hex(last)) + found
    return found


async def _ask_upstream(chain: EthChain, criteria: api.LogCriteria, **query: object) -> list[Json]:
    """Ask a forked rollup's provider for the logs that match `query` in blocks up to the pin."""
    assert chain.upstream is not None
    query["topics"] = [sorted(topic) if topic else None for topic in criteria.topics or ()]
    if criteria.address:
        query["address"] = sorted(criteria.address)
    return await chain.upstream.provider.forward(chain.upstream.pin, list[dict[str, Any]], "eth_getLogs", query)
