"""Filters, which report what has happened since their last poll. A subscription is a filter that the server polls.

A filter stores only a position in the chain, so nothing accumulates for a client that stops polling. Blocks are final,
unless a test control discards them. A filter then reports their logs again as `removed`, and continues from there.
"""

import secrets
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from itertools import takewhile
from typing import Protocol, cast

import trio

from sequencer.api import ethereum as api
from sequencer.api.errors import ErrorCode, RpcError
from sequencer.api.methods import NoParams
from sequencer.node.http.cpu_budget import get_client
from sequencer.node.http.limits import FairPool
from sequencer.node.rpc.eth.chain import make_error
from sequencer.node.rpc.eth.logs import MAX_BLOCK_RANGE, LogMatcher
from sequencer.node.rpc.eth.objects import Json, run_on_block
from sequencer.node.rpc.eth.sources.interface import ChainSource
from sequencer.node.rpc.eth.sources.local import LocalSource
from sequencer.protocol.errors import DecodeError

FILTER_IDLE_SECONDS = 300.0
"""A filter that is not polled for this long is removed, as in geth."""
FILTER_UNITS = 32
MAX_FILTER_UNITS = 32_768
"""The capacity for filters and subscriptions. Each takes `FILTER_UNITS`, and one unit per address and topic."""
MAX_HEADERS_PER_POLL = 1_024
MAX_REMOVABLE_BLOCKS = 4_096
"""On a development network, a filter remembers this many of the blocks from which it has reported logs."""


class EventCursor(Protocol):
    """A position in a stream of events."""

    units: int

    async def poll(self) -> Sequence[object]:
        """Return a bounded number of further events. If the call fails or is cancelled, the position stays."""


class _RevertWatch:
    """Moves a position back when a test control has discarded blocks (A44d)."""

    def __init__(self, source: ChainSource) -> None:
        self.chain = source.chain if isinstance(source, LocalSource) and source.chain.has_controls else None
        """The chain to watch for discarded blocks, or None if all blocks are final."""
        self._seen = self._observe()

    def _observe(self) -> tuple[int, int]:
        if self.chain:
            return (self.chain.backend.count_reverts(), self.chain.backend.get_durable_height())
        return (0, 0)

    async def rewind(self, position: int) -> int:
        """Return the lower of a block number and that of the first block that was discarded since the last call."""
        count, height = self._seen
        now = self._observe()
        if self.chain is not None and count != now[0]:
            position = min(position, self.chain.head.number + 1)
            replaced = await self.chain.backend.find_first_sealed(self.chain.rollup.id, height)
            position = min(position, replaced or position)
        self._seen = now
        return position


class BlockCursor:
    """Reports each block after `head`."""

    units = FILTER_UNITS

    def __init__(self, source: ChainSource, head: int, describe: Callable[[Json], object]) -> None:
        self._source = source
        self._describe = describe
        self._next = head + 1
        self._reverts = _RevertWatch(source)

    async def poll(self) -> Sequence[object]:
        self._next = await self._reverts.rewind(self._next)
        head = await self._source.get_head_number()
        headers = await self._source.read_headers(range(self._next, min(head + 1, self._next + MAX_HEADERS_PER_POLL)))
        self._next += len(headers)
        return list(map(self._describe, headers))


class LogCursor:
    """Reports the matching logs of the blocks after `head`. As in geth, the range only restricts which ones count."""

    def __init__(self, source: ChainSource, head: int, criteria: api.LogCriteria) -> None:
        if criteria.block_hash is not None:
            raise DecodeError("$.filter.blockHash", "cannot be watched; use eth_getLogs")
        first = criteria.from_block if isinstance(criteria.from_block, int) else 0
        self._last = criteria.to_block if isinstance(criteria.to_block, int) else 2**63
        if first > self._last:
            raise DecodeError("$.filter", "invalid block range params: fromBlock is after toBlock")
        self.criteria = criteria
        self._source = source
        self._matcher = LogMatcher(criteria)
        self._first = first
        self._next = max(head + 1, first)
        self._reverts = _RevertWatch(source)
        self._reported: deque[tuple[int, bytes]] = deque()
        """The number and the hash of each block with reported logs, if a test control could discard it."""
        self._forgotten = -1
        """The number of the last block that did not fit into that queue."""
        self.units = FILTER_UNITS + self._matcher.size

    async def poll(self) -> Sequence[object]:
        self._next = max(await self._reverts.rewind(self._next), self._first)
        discarded = list(takewhile(lambda change: change[0] >= self._next, reversed(self._reported)))
        removed = [log for _, digest in reversed(discarded) for log in await self._read_removed(digest)]
        stop = min(await self._source.get_head_number(), self._last, self._next + MAX_BLOCK_RANGE) + 1
        logs, self._next = await self._source.search_logs(self._matcher, range(self._next, stop))
        for _ in discarded:
            self._reported.pop()
        if self._reverts.chain is not None:
            blocks = {int(str(log["blockNumber"]), 16): cast(bytes, log["blockHash"]) for log in logs}
            self._reported += blocks.items()
        while len(self._reported) > MAX_REMOVABLE_BLOCKS:
            self._forgotten, _ = self._reported.popleft()
        return removed + logs

    async def _read_removed(self, digest: bytes) -> list[Json]:
        chain = self._reverts.chain
        assert chain is not None
        block = await chain.backend.find_block(chain.rollup.id, digest, may_be_discarded=True)
        if block is None or self._next <= self._forgotten:
            raise make_error("filter not found: a revert has discarded more logs than it can report; create a new one")
        return [log | {"removed": True} for log in (await run_on_block(block, self._matcher.collect))[0]]


class PendingCursor:
    """Reports the hashes of the transactions that enter the rollup's pool."""

    units = FILTER_UNITS

    def __init__(self, source: ChainSource, seen: int) -> None:
        self._source = source
        self._seen = seen

    @classmethod
    async def open(cls, source: ChainSource) -> PendingCursor:
        return cls(source, (await source.list_arrivals(None))[1])

    async def poll(self) -> Sequence[object]:
        hashes, self._seen = await self._source.list_arrivals(self._seen)
        return hashes


@dataclass(eq=False)
class Filter:
    """A client's installed filter or subscription.

    It holds a place in a `FairPool`, which calls `abort` to give that place to another client.
    """

    cursor: EventCursor
    abort: Callable[[], None]
    client: str = field(default_factory=get_client)
    polled_at: float = field(default_factory=trio.current_time)
    lock: trio.Lock = field(default_factory=trio.Lock)

    def reserve(self, pool: FairPool) -> None:
        """Take a place in the pool, or raise `RpcError`."""
        if not pool.try_hold(self, self.cursor.units):
            message = "too many filters and subscriptions; remove those that are no longer needed"
            raise RpcError(ErrorCode.LIMIT_EXCEEDED, message, {"limit": "filters"})


def make_filter_id() -> int:
    """Return an id that other clients cannot guess. It has 32 hex digits, which some libraries rely on."""
    return 1 << 127 | secrets.randbits(127)


class FilterTable:
    """The polled filters of one rollup, and the methods that use them."""

    def __init__(self) -> None:
        self.pool = FairPool("filters", MAX_FILTER_UNITS)
        """The capacity for filters, which they share with the rollup's subscriptions."""
        self._filters: dict[int, Filter] = {}

    def remove_idle(self) -> None:
        """Free the places of expired filters."""
        cutoff = trio.current_time() - FILTER_IDLE_SECONDS
        for filter_id in [key for key, installed in self._filters.items() if installed.polled_at <= cutoff]:
            self._remove(filter_id)

    def _add(self, cursor: EventCursor) -> str:
        self.remove_idle()
        filter_id = make_filter_id()
        added = Filter(cursor, lambda: self._remove(filter_id))
        added.reserve(self.pool)
        self._filters[filter_id] = added
        return hex(filter_id)

    def _remove(self, filter_id: int) -> None:
        self.pool.release(self._filters.pop(filter_id))

    def _get(self, filter_id: int) -> Filter:
        self.remove_idle()
        if (found := self._filters.get(filter_id)) is None:
            raise make_error("filter not found")
        found.polled_at = trio.current_time()
        return found

    async def watch_logs(self, source: ChainSource, params: api.LogParams) -> str:
        return self._add(LogCursor(source, await source.get_head_number(), params.filter))

    async def watch_blocks(self, source: ChainSource, params: NoParams) -> str:
        return self._add(BlockCursor(source, await source.get_head_number(), lambda header: header["hash"]))

    async def watch_pending(self, source: ChainSource, params: api.PendingFilterParams) -> str:
        if params.hydrated:
            raise DecodeError("$.hydrated", "is not supported; pass the hashes to eth_getTransactionByHash")
        return self._add(await PendingCursor.open(source))

    async def get_changes(self, source: ChainSource, params: api.FilterParams) -> Sequence[object]:
        found = self._get(params.id)
        async with found.lock:
            return await found.cursor.poll()

    async def get_logs(self, source: ChainSource, params: api.FilterParams) -> list[Json]:
        cursor = self._get(params.id).cursor
        if not isinstance(cursor, LogCursor):
            raise make_error("filter not found")
        return await source.get_logs(cursor.criteria)

    async def uninstall(self, source: ChainSource, params: api.FilterParams) -> bool:
        self.remove_idle()
        if is_known := params.id in self._filters:
            self._remove(params.id)
        return is_known
