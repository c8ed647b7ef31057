"""Read the entries of the settlement contract's inbox from its logs (B3, B4).

The contract knows the block of each entry and the hash of each prefix. A scan therefore skips the blocks without
entries, and notices when a server that lags returns too few logs.
"""

from collections.abc import Awaitable, Callable, Iterator
from itertools import groupby
from typing import Any

from sequencer.protocol.errors import SequencerError
from sequencer.protocol.items.extensions.inbox import INBOX_EVENT_TOPIC, InboxRange, decode_entry, extend_inbox_hash
from sequencer.protocol.primitives import Digest
from sequencer.sdk.abi import decode_result
from sequencer.sdk.bridge.l1 import L1Client, L1Error, L1FailureKind, L1Log, classify_failure

MAX_LOG_BLOCKS = 2_000
PROBE_AFTER_QUERIES = 64
"""A refusal limits the range for this many queries. It may have been due to lag, or to an unusual number of logs."""


class InboxScanner:
    """Fetches pages of entries, and learns how many blocks the endpoints search in one query."""

    def __init__(self, l1: L1Client, address: bytes, read: Callable[..., Awaitable[Any]]) -> None:
        """Create a scanner for the contract at `address`, whose view functions `read` calls."""
        self._l1 = l1
        self._address = address
        self._read = read
        self.range_blocks = MAX_LOG_BLOCKS
        """The number of blocks that the next query covers at most."""
        self._queries_until_probe = 0

    async def read_page(self, index: int, previous_hash: Digest, count: int, block: int) -> list[InboxRange]:
        """Return the entries of at least one whole L1 block, from `index` on, as one range for each block.

        A caller that continues after the last range never repeats work after a failure.

        Args:
            previous_hash: The inbox hash before the entry at `index`.
            count: The number of entries in the state of `block`, which must exceed `index`.

        Raises:
            SequencerError: No attempt produced entries that the contract confirms.
        """
        start = await self._read("entryBlock(uint64)(uint64)", index, block=block)

        async def attempt() -> list[InboxRange]:
            logs = await self._get_logs(start, block)
            found = list(_group_by_block(logs, index, previous_hash))
            # A part of a block would be cut into other ranges than the whole, so it must not be returned.
            end = found[-1][1].end_index if found else count
            if end < count and await self._read("entryBlock(uint64)(uint64)", end, block=block) <= found[-1][0]:
                found.pop()
            if not found:
                problem = f"{self._l1.url}: eth_getLogs omits inbox entries of block {start}"
                raise L1Error(f"{problem}; the endpoint lags behind or has pruned its logs", "missing_logs")
            last = found[-1][1]
            inbox_hash, _ = await self._read("inboxAt(uint64)(bytes32,uint64)", last.end_index, block=block)
            if inbox_hash != last.inbox_hash:
                raise L1Error(f"{self._l1.url}: eth_getLogs contradicts the contract's inbox hash", "invalid_logs")
            return [inbox_range for _, inbox_range in found]

        return await self._l1.retry(attempt)

    async def _get_logs(self, start: int, limit: int) -> list[L1Log]:
        """Query as many blocks from `start` as the endpoint accepts. Rate limits and outages do not narrow it."""
        while True:
            end = min(limit, start + self.range_blocks - 1)
            query = {"address": self._address, "topics": [INBOX_EVENT_TOPIC], "fromBlock": hex(start)}
            try:
                logs = await self._l1.query_once(list[L1Log], "eth_getLogs", query | {"toBlock": hex(end)})
                break
            except SequencerError as error:
                is_too_wide = classify_failure(error) is L1FailureKind.REFUSED or error.check == "timeout"
                if not is_too_wide or end <= start:
                    raise
                self.range_blocks = (end - start + 1) // 2
                self._queries_until_probe = PROBE_AFTER_QUERIES
                if classify_failure(error) is not L1FailureKind.REFUSED:
                    raise
        if self._queries_until_probe:
            self._queries_until_probe -= 1
        else:
            self.range_blocks = min(2 * self.range_blocks, MAX_LOG_BLOCKS)
        for log in logs:
            is_entry = log.address == self._address and len(log.topics) == 2 and log.topics[0] == INBOX_EVENT_TOPIC
            if not is_entry or log.removed or not start <= log.block_number <= end:
                raise L1Error(f"{self._l1.url}: eth_getLogs returned a log outside the filter", "invalid_logs")
        return logs


def _group_by_block(logs: list[L1Log], index: int, inbox_hash: Digest) -> Iterator[tuple[int, InboxRange]]:
    """Yield the number and the entries of each block, from the entry at `index` up to the first one that is missing."""
    by_index = {int.from_bytes(log.topics[1]): log for log in logs}
    end = index
    while end in by_index:
        end += 1
    for number, group in groupby(
        (by_index[position] for position in range(index, end)), key=lambda log: log.block_number
    ):
        entries = tuple(decode_result("()(bytes,bytes32)", log.data)[0] for log in group)
        for entry in entries:
            decode_entry(entry)
        yield number, InboxRange(index, inbox_hash, entries)
        index = index + len(entries)
        inbox_hash = extend_inbox_hash(inbox_hash, entries)
