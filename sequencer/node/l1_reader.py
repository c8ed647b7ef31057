"""Read the inbox of the settlement contract from finalized L1 blocks, and pass it to the replica (B4, B7).

The reader keeps no cursor of its own. Each poll starts from the prefix that the replica has executed or holds, so a
restart, a snapshot or a dropped event needs no special handling.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from itertools import groupby
from typing import NamedTuple, TypeAlias

import trio
from msgspec import Struct
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.registry import Collector
from structlog.typing import FilteringBoundLogger

from sequencer.api.ethereum import Data, Quantity
from sequencer.api.results import L1ReaderStatus
from sequencer.protocol.chain.l1 import L1Config
from sequencer.protocol.errors import LocalError, SequencerError
from sequencer.protocol.host.events import L1EntriesFinalized, L1FinalityViolated
from sequencer.protocol.items.inbox import INBOX_EVENT_TOPIC, Segment, decode_entry, extend_inbox_hash
from sequencer.replica.relays.inbox_relay import MAX_SEGMENTS, InboxPosition, InboxRelay
from sequencer.sdk.abi import decode_result
from sequencer.sdk.bridge.contract import SettlementContract
from sequencer.sdk.bridge.l1 import L1Client, Log

MAX_RETRY_SECONDS = 15.0
MAX_LOG_BLOCKS = 2_000
"""The widest range of one `eth_getLogs`. Providers limit ranges and results, so each failure halves it."""
MAX_RESPONSE_BYTES = 16 << 20

Deliver: TypeAlias = Callable[[L1EntriesFinalized | L1FinalityViolated], None]


class _Block(Struct, frozen=True):
    number: Quantity
    hash: Data


class _LocatedLog(Log, rename="camel"):
    address: Data
    block_number: Quantity
    removed: bool = False


class _Event(NamedTuple):
    block_number: int
    entry_index: int
    entry: bytes
    inbox_hash: bytes


class FinalityViolationError(Exception):
    """The endpoint contradicts what it, or a quorum of validators, reported as final."""


class L1Reader(Collector):
    """Polls one Ethereum JSON-RPC endpoint. No response can stop the node."""

    def __init__(self, config: L1Config, inbox: InboxRelay, log: FilteringBoundLogger) -> None:
        self._config = config
        self._inbox = inbox
        self._log = log
        self._contract: SettlementContract | None = None
        """None until the endpoint has passed the checks of its chain id and the contract's code."""
        self._deployment_block = 0
        self._log_blocks = MAX_LOG_BLOCKS
        self._idle_at: tuple[_Block, InboxPosition] | None = None
        self._finalized: _Block | None = None
        """The highest finalized block that the endpoint has reported."""
        self._finalized_count: int | None = None
        self._is_connected = False
        self._failures = 0

    def get_status(self) -> L1ReaderStatus:
        """Return the state of the connection. It omits error messages, because a URL can contain an API key."""
        number = None if self._finalized is None else self._finalized.number
        if self._inbox.halt_reason is not None:
            return L1ReaderStatus("halted", number, self._finalized_count)
        return L1ReaderStatus("connected" if self._is_connected else "unavailable", number, self._finalized_count)

    def collect(self) -> Iterator[Metric]:
        status = self.get_status()
        for name, description, value in (
            ("connected", "1 if the latest poll of the L1 succeeded.", status.state == "connected"),
            ("finalized_block", "Highest finalized L1 block seen.", status.finalized_block or 0),
            ("finalized_entries", "Inbox entries in finalized L1 blocks.", status.finalized_count or 0),
        ):
            yield GaugeMetricFamily(f"sequencer_l1_{name}", description, value)
        yield CounterMetricFamily("sequencer_l1_failures", "Failed polls of the L1.", self._failures)

    async def run(self, url: str, poll_seconds: float, deliver: Deliver) -> None:
        """Poll until cancelled or until the replica has stopped signing segments."""
        delay = poll_seconds
        async with L1Client(url, MAX_RESPONSE_BYTES) as l1:
            while self._inbox.halt_reason is None:
                is_success = await self.step(l1, deliver)
                delay = poll_seconds if is_success else max(poll_seconds, min(2 * delay, MAX_RETRY_SECONDS))
                await trio.sleep(delay)
        self._log.error("l1_finality_violated", reason=self._inbox.halt_reason)

    async def step(self, l1: L1Client, deliver: Deliver) -> bool:
        """Deliver the entries that the replica needs next, and return whether the endpoint worked."""
        try:
            for block in await self._poll(l1):
                deliver(L1EntriesFinalized(block))
        except FinalityViolationError as violation:
            deliver(L1FinalityViolated(str(violation)))
        except SequencerError as error:
            if self._is_connected or not self._failures:
                self._log.warning("l1_unavailable", reason=str(error)[:512])
            self._is_connected, self._contract = False, None  # The next response may come from another server.
            self._failures += 1
            return False
        if not self._is_connected:
            self._log.info("l1_connected", finalized_count=self._finalized_count)
        self._is_connected = True
        return True

    async def _poll(self, l1: L1Client) -> list[Segment]:
        if (contract := self._contract) is None:
            contract = await SettlementContract.connect(l1, self._config)
            self._deployment_block, self._contract = await contract.read("deploymentBlock()(uint64)"), contract
        head, position = await _get_block(l1, "finalized"), self._inbox.position
        if self._idle_at == (head, position):
            return []
        if self._finalized is not None:
            await _check_unchanged(l1, self._finalized)
            if head.number < self._finalized.number:
                return []
        count, blocks = 0, []
        if head.number >= self._deployment_block:
            count = await contract.read("inboxCount()(uint64)", block=hex(head.number))
            if count >= position.entry_count:
                await _check_prefix(contract, head, position)
            if count > position.entry_count and self._inbox.has_room:
                blocks = await self._read_blocks(l1, head, position, count)
        await _check_unchanged(l1, head)
        self._finalized, self._finalized_count = head, count
        self._idle_at = (head, position) if count <= position.entry_count else None
        return blocks

    async def _read_blocks(self, l1: L1Client, head: _Block, position: InboxPosition, count: int) -> list[Segment]:
        """Read whole blocks from the entry at `position` on. The inbox has `count` entries at `head`."""
        start, events = await self._find_block(l1, head, position.entry_count), list[_Event]()
        while start <= head.number and len({event.block_number for event in events}) < 2:
            end = min(head.number, start + self._log_blocks - 1)
            events += [each for each in await self._get_events(l1, start, end) if each.entry_index >= position[0]]
            start = end + 1
        blocks = list(_group_by_block(events, position))
        # Only the next entry proves that a block is complete. A part of one would be cut into other segments.
        if blocks and blocks[-1].end_index != count:
            blocks.pop()
        if not blocks:
            raise LocalError(f"eth_getLogs: omits some of the {count} inbox entries")
        self._log_blocks = min(MAX_LOG_BLOCKS, self._log_blocks + 1 + self._log_blocks // 8)
        return blocks[:MAX_SEGMENTS]

    async def _find_block(self, l1: L1Client, head: _Block, index: int) -> int:
        """Return the number of the block with the entry at `index`. It is usually recent, so search backwards."""
        end = head.number
        while end >= self._deployment_block:
            start = max(self._deployment_block, end - self._log_blocks + 1)
            for event in await self._get_events(l1, start, end, index.to_bytes(32)):
                return event.block_number
            end = start - 1
        raise LocalError(f"eth_getLogs: omits inbox entry {index}; the endpoint must keep the contract's logs")

    async def _get_events(self, l1: L1Client, start: int, end: int, *topics: bytes) -> list[_Event]:
        address = self._config.contract
        query = {
            "address": address,
            "fromBlock": hex(start),
            "toBlock": hex(end),
            "topics": [INBOX_EVENT_TOPIC, *topics],
        }
        try:
            logs = await l1.query(list[_LocatedLog], "eth_getLogs", query)
        except SequencerError:
            self._log_blocks = max(1, self._log_blocks // 2)
            raise
        events = []
        for log in logs:
            is_inbox_event = log.address == address and len(log.topics) == 2 and log.topics[0] == INBOX_EVENT_TOPIC
            if not is_inbox_event or log.removed or not start <= log.block_number <= end:
                raise LocalError("eth_getLogs: returned a log that does not match the filter")
            entry, inbox_hash = decode_result("()(bytes,bytes32)", log.data)
            events.append(_Event(log.block_number, int.from_bytes(log.topics[1]), entry, inbox_hash))
        return sorted(events)


async def _get_block(l1: L1Client, tag: str) -> _Block:
    return await l1.query(_Block, "eth_getBlockByNumber", tag, False)


async def _check_unchanged(l1: L1Client, block: _Block) -> None:
    if (found := await _get_block(l1, hex(block.number))) != block:
        change = f"from 0x{block.hash[:32].hex()} to 0x{found.hash[:32].hex()}"
        raise FinalityViolationError(f"finalized L1 block {block.number} changed {change}")


async def _check_prefix(contract: SettlementContract, head: _Block, position: InboxPosition) -> None:
    count = position.entry_count
    inbox_hash, _ = await contract.read("inboxAt(uint64)(bytes32,uint64)", count, block=hex(head.number))
    if inbox_hash != position.inbox_hash:
        raise FinalityViolationError(f"the first {count} inbox entries differ in finalized L1 block {head.number}")


def _group_by_block(events: list[_Event], position: InboxPosition) -> Iterator[Segment]:
    """Check that the events continue the hash chain from `position`, and yield the entries of each block."""
    count, inbox_hash = position
    for _, group in groupby(events, key=lambda event: event.block_number):
        first_index, previous_hash, entries = count, inbox_hash, []
        for event in group:
            decode_entry(event.entry)
            inbox_hash = extend_inbox_hash(inbox_hash, (event.entry,))
            if (event.entry_index, event.inbox_hash) != (count, inbox_hash):
                raise LocalError(f"eth_getLogs: inbox entry {event.entry_index} does not continue the hash chain")
            entries.append(event.entry)
            count += 1
        yield Segment(first_index, previous_hash, tuple(entries))
