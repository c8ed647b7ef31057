"""Read the inbox of the settlement contract from finalized L1 blocks, and pass it to the replica (B4, B7).

The reader keeps no cursor of its own. Each poll starts from the prefix that the replica has executed or holds, so a
restart, a snapshot or a dropped event needs no special handling.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from itertools import groupby
from typing import Any, NamedTuple, TypeAlias

import eth_abi
import trio
from eth_abi.exceptions import DecodingError
from structlog.typing import FilteringBoundLogger

from sequencer.errors import LocalError, SequencerError
from sequencer.ethereum.hashing import keccak
from sequencer.interop.inbox_relay import MAX_SEGMENTS, InboxPosition, InboxRelay
from sequencer.sdk.transport import Endpoint, RpcCaller
from sequencer.types.events import L1EntriesFinalized, L1FinalityViolated
from sequencer.types.inbox import INBOX_EVENT_TOPIC, Segment, decode_entry, extend_inbox_hash
from sequencer.types.l1 import L1Config

MAX_RETRY_SECONDS = 15.0
MAX_LOG_BLOCKS = 2_000
"""The widest range of one `eth_getLogs`. Providers limit ranges and results, so each failure halves it."""
MAX_RESPONSE_BYTES = 16 << 20

Deliver: TypeAlias = Callable[[L1EntriesFinalized | L1FinalityViolated], None]


class L1Block(NamedTuple):
    """The number of a block and its hash in hexadecimal."""

    number: int
    hash: str


class _Log(NamedTuple):
    block_number: int
    entry_index: int
    entry: bytes
    inbox_hash: bytes


class _FinalityViolationError(Exception):
    """The endpoint contradicts what it, or a quorum of validators, reported as final."""


class L1Reader:
    """Polls one Ethereum JSON-RPC endpoint. No response can stop the node."""

    def __init__(self, l1: L1Config, inbox: InboxRelay, log: FilteringBoundLogger) -> None:
        self._l1 = l1
        self._address = "0x" + l1.contract.hex()
        self._inbox = inbox
        self._log = log
        self._deployment_block: int | None = None
        """None until the endpoint has passed the checks of its chain id and contract."""
        self._log_blocks = MAX_LOG_BLOCKS
        self._idle_at: tuple[L1Block, InboxPosition] | None = None
        self.finalized: L1Block | None = None
        """The highest finalized block that the endpoint has reported."""
        self.finalized_count: int | None = None
        """The number of inbox entries as of that block."""
        self.is_connected = False
        """Whether the latest poll succeeded."""
        self.failures = 0

    async def run(self, url: str, poll_seconds: float, deliver: Deliver) -> None:
        """Poll until cancelled or until the replica has stopped signing segments."""
        async with Endpoint(url, MAX_RESPONSE_BYTES) as endpoint:
            await self.follow(endpoint, poll_seconds, deliver)

    async def follow(self, endpoint: RpcCaller, poll_seconds: float, deliver: Deliver) -> None:
        """Like `run`, with an open endpoint."""
        delay = poll_seconds
        while self._inbox.halt_reason is None:
            try:
                for block in await self.poll(endpoint):
                    deliver(L1EntriesFinalized(block))
            except _FinalityViolationError as violation:
                deliver(L1FinalityViolated(str(violation)))
            except (SequencerError, DecodingError, LookupError, TypeError, ValueError, AttributeError) as error:
                if self.is_connected or not self.failures:
                    self._log.warning("l1_unavailable", reason=f"{type(error).__name__}: {error}"[:512])
                # The next response may come from another server.
                self.is_connected, self._deployment_block = False, None
                self.failures += 1
                delay = max(poll_seconds, min(2 * delay, MAX_RETRY_SECONDS))
            else:
                if not self.is_connected:
                    self._log.info("l1_connected", finalized_count=self.finalized_count)
                self.is_connected, delay = True, poll_seconds
            await trio.sleep(delay)
        self.is_connected = False
        self._log.error("l1_finality_violated", reason=self._inbox.halt_reason)

    async def poll(self, endpoint: RpcCaller) -> list[Segment]:
        """Return the finalized entries that the replica needs next, with one element per L1 block."""
        if self._deployment_block is None:
            self._deployment_block = await self._check_endpoint(endpoint)
        head, position = await _get_block(endpoint, "finalized"), self._inbox.position
        if self._idle_at == (head, position):
            return []
        if self.finalized is not None:
            await _check_unchanged(endpoint, self.finalized)
            if head.number < self.finalized.number:
                return []
        count, blocks = 0, []
        if head.number >= self._deployment_block:
            (count,) = await self._call(endpoint, "inboxCount()", b"", hex(head.number), "uint64")
            if count >= position.entry_count:
                await self._check_prefix(endpoint, head, position)
            if count > position.entry_count and self._inbox.has_room:
                blocks = await self._read_blocks(endpoint, head, position, count)
        await _check_unchanged(endpoint, head)
        self.finalized, self.finalized_count = head, count
        self._idle_at = (head, position) if count <= position.entry_count else None
        return blocks

    async def _check_endpoint(self, endpoint: RpcCaller) -> int:
        """Return the number of the block that created the contract."""
        chain_id = int(await endpoint.call("eth_chainId", []), 16)
        if chain_id != self._l1.chain_id:
            raise LocalError(f"l1.url: serves chain {chain_id}, but the genesis names chain {self._l1.chain_id}")
        if await endpoint.call("eth_getCode", [self._address, "latest"]) == "0x":
            raise LocalError(f"l1.url: the chain has no contract at {self._address}; is the endpoint still syncing?")
        return int((await self._call(endpoint, "deploymentBlock()", b"", "latest", "uint64"))[0])

    async def _check_prefix(self, endpoint: RpcCaller, head: L1Block, position: InboxPosition) -> None:
        count = position.entry_count
        (inbox_hash,) = await self._call(endpoint, "inboxAt(uint64)", count.to_bytes(32), hex(head.number), "bytes32")
        if inbox_hash != position.inbox_hash:
            raise _FinalityViolationError(f"the first {count} inbox entries differ in finalized L1 block {head.number}")

    async def _call(self, endpoint: RpcCaller, function: str, data: bytes, block: str, result: str) -> tuple[Any, ...]:
        call = {"to": self._address, "data": "0x" + (keccak(function.encode())[:4] + data).hex()}
        return eth_abi.decode([result], bytes.fromhex((await endpoint.call("eth_call", [call, block]))[2:]))

    async def _read_blocks(
        self, endpoint: RpcCaller, head: L1Block, position: InboxPosition, count: int
    ) -> list[Segment]:
        """Read whole blocks from the entry at `position` on. The inbox has `count` entries at `head`."""
        start, logs = await self._find_block(endpoint, head, position.entry_count), list[_Log]()
        while start <= head.number and len({log.block_number for log in logs}) < 2:
            end = min(head.number, start + self._log_blocks - 1)
            logs += [log for log in await self._get_logs(endpoint, start, end) if log.entry_index >= position[0]]
            start = end + 1
        blocks = list(_group_by_block(logs, position))
        # Only the next entry proves that a block is complete. A part of one would be cut into other segments.
        if blocks and blocks[-1].end_index != count:
            blocks.pop()
        if not blocks:
            raise LocalError(f"eth_getLogs: omits some of the {count} inbox entries")
        return blocks[:MAX_SEGMENTS]

    async def _find_block(self, endpoint: RpcCaller, head: L1Block, index: int) -> int:
        """Return the number of the block with the entry at `index`. It is usually recent, so search backwards."""
        end, floor = head.number, self._deployment_block or 0
        while end >= floor:
            start = max(floor, end - self._log_blocks + 1)
            for log in await self._get_logs(endpoint, start, end, "0x" + index.to_bytes(32).hex()):
                return log.block_number
            end = start - 1
        raise LocalError(f"eth_getLogs: omits inbox entry {index}; the endpoint must keep the contract's logs")

    async def _get_logs(self, endpoint: RpcCaller, start: int, end: int, *topics: str) -> list[_Log]:
        topic = "0x" + INBOX_EVENT_TOPIC.hex()
        query = {"address": self._address, "fromBlock": hex(start), "toBlock": hex(end), "topics": [topic, *topics]}
        try:
            response = await endpoint.call("eth_getLogs", [query])
        except SequencerError:
            self._log_blocks = max(1, self._log_blocks // 2)
            raise
        self._log_blocks = min(MAX_LOG_BLOCKS, self._log_blocks + 1)
        logs = []
        for log in response:
            number = int(log["blockNumber"], 16)
            is_foreign = log["address"].lower() != self._address or log["topics"][0] != topic
            if is_foreign or log.get("removed") or not start <= number <= end:
                raise LocalError("eth_getLogs: returned a log that does not match the filter")
            entry, inbox_hash = eth_abi.decode(["bytes", "bytes32"], bytes.fromhex(log["data"][2:]))
            logs.append(_Log(number, int(log["topics"][1], 16), entry, inbox_hash))
        return sorted(logs)


async def _get_block(endpoint: RpcCaller, block: str) -> L1Block:
    header = await endpoint.call("eth_getBlockByNumber", [block, False])
    if header is None:
        raise LocalError(f"eth_getBlockByNumber: the endpoint does not have block {block}")
    return L1Block(int(header["number"], 16), header["hash"].lower())


async def _check_unchanged(endpoint: RpcCaller, block: L1Block) -> None:
    if (found := await _get_block(endpoint, hex(block.number))) != block:
        change = f"from {block.hash[:66]} to {found.hash[:66]}"
        raise _FinalityViolationError(f"finalized L1 block {block.number} changed {change}")


def _group_by_block(logs: list[_Log], position: InboxPosition) -> Iterator[Segment]:
    """Check that the logs continue the hash chain from `position`, and yield the entries of each block."""
    count, inbox_hash = position
    for _, group in groupby(logs, key=lambda log: log.block_number):
        first_index, previous_hash, entries = count, inbox_hash, []
        for log in group:
            decode_entry(log.entry)
            inbox_hash = extend_inbox_hash(inbox_hash, (log.entry,))
            if (log.entry_index, log.inbox_hash) != (count, inbox_hash):
                raise LocalError(f"eth_getLogs: inbox entry {log.entry_index} does not continue the hash chain")
            entries.append(log.entry)
            count += 1
        yield Segment(first_index, previous_hash, tuple(entries))
