"""Perform the replica's calls on an execution client, and restore the blocks that the client loses (A37).

The replica decides what a rollup's blocks contain, but cannot do I/O. A client may lose its latest blocks in a crash,
so each block is saved in the `RollupBlockStore` before the client sees it.

For example, the store has the blocks up to 10 when the client is killed and falls back to block 7. The next call or
periodic check fails, and the replica responds with `OpenClient`. That call replays blocks 8 to 10 and returns block 10
as the head.
"""

import math
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass

import trio
from structlog.typing import FilteringBoundLogger

from sequencer.node.extensions.execution_clients.adapter import Adapter, QuotedClientError, clean_message
from sequencer.node.extensions.execution_clients.block_store import BLOCKS_FILE, RollupBlockStore, StoredRollupBlock
from sequencer.node.extensions.execution_clients.block_transfer import PageSource, download_blocks
from sequencer.protocol.errors import DecodeError, LocalError, SequencerError, StoreError
from sequencer.protocol.host.events import ExecutionClientResponded
from sequencer.protocol.host.execution_api import (
    RECENT_HASHES,
    ClientBlock,
    ClientHead,
    CommitBlock,
    ExecutionCall,
    ExecutionCallError,
    ExecutionCallResult,
    FetchBlocks,
    OpenClient,
    TryBlock,
)
from sequencer.protocol.primitives import Digest
from sequencer.sdk.errors import ResponseError

PROBE_SECONDS = 1.0
"""An idle client is checked this often, so that it is rebuilt before the next bundle needs it."""
MIN_RETRY_SECONDS = 0.05
MAX_RETRY_SECONDS = 2.0
START_FAILURE = "the client failed to start"
"""Begins the error of an `OpenClient`, unless it has timed out. A devnet looks for it in the executor's health."""


@dataclass(frozen=True, eq=False)
class IdlePeriod:
    """A time between two calls, in which the client has exactly the state after the last stored block."""

    number: int
    client_hash: Digest | None
    """The hash that the client has given that block, unless it is block 0."""


class ExecutionClient:
    """Performs the replica's calls one at a time, and reports each failure as an `ExecutionCallError`."""

    def __init__(
        self, adapter: Adapter, store: RollupBlockStore, sources: Mapping[str, PageSource], log: FilteringBoundLogger
    ) -> None:
        """Create the client of one rollup. `sources` has the rollup's other executors by their URLs."""
        self._adapter = adapter
        self._store = store
        self._sources = sources
        self._log = log
        self._client_hash: Digest | None = None
        """The hash that the client has given its head, unless that is block 0."""
        self.idle_period: IdlePeriod | None = None
        """This is None during a call of the replica, and from a failure until the client has been restored."""
        self.head_number: int | None = None
        """The last block that the client has committed. It is None until the client has been opened or restored."""
        self.has_failed = False
        """Whether the latest call or check has failed."""
        self.failure = ""
        """The full reason for the latest failure. Unlike the `ExecutionCallError`, it may quote the client."""
        self.commit_seconds = 0.0
        """The duration of the latest commit."""
        self._commit_delay: tuple[trio.CancelScope, Callable[[], Awaitable[None]]] | None = None
        self._changed = trio.Event()
        # The replica sends one call at a time.
        self._sender, self._calls = trio.open_memory_channel[ExecutionCall](math.inf)

    def submit(self, call: ExecutionCall) -> None:
        """Queue a call. Its result reaches the callback of `run`."""
        self._sender.send_nowait(call)

    async def wait_until_idle(self, min_block: int) -> IdlePeriod:
        """Wait until the client is idle and has committed block `min_block`."""
        await trio.lowlevel.checkpoint()
        while self.idle_period is None or self.idle_period.number < min_block:
            await self._changed.wait()
        return self.idle_period

    async def wait_for_block(self, number: int) -> int:
        """Wait until the client works and has committed a block, and return the number of its head."""
        while self.head_number is None or self.head_number < number:
            await self._changed.wait()
        return self.head_number

    @contextmanager
    def delay_commits(self, until: Callable[[], Awaitable[None]]) -> Iterator[None]:
        """Make the next commit wait until the enclosed code ends or `until` returns. Calls must not overlap."""
        scope = trio.CancelScope()
        self._commit_delay = scope, until
        try:
            yield
        finally:
            self._commit_delay = None
            scope.cancel()

    async def run(self, respond: Callable[[ExecutionClientResponded], None]) -> None:
        """Perform the queued calls and pass their results to `respond`, until cancelled.

        Raises `StoreError` if a block cannot be stored.
        """
        delay = 0.0
        reported = ""
        probe_seconds = math.inf  # The first call opens the client, and comes only once the rollup has started.
        while True:
            call: ExecutionCall | None = None
            with trio.move_on_after(probe_seconds):
                call = await self._calls.receive()
            probe_seconds = PROBE_SECONDS
            if isinstance(call, OpenClient):
                await trio.sleep(delay)
            result = await self.perform(call)
            if isinstance(result, ExecutionCallError):
                delay = min(max(2 * delay, MIN_RETRY_SECONDS), MAX_RETRY_SECONDS)
                if self.failure != reported:
                    self._log.warning("execution_client_failed", reason=self.failure)
                reported = self.failure
            elif not isinstance(call, OpenClient):  # That call succeeds between the attempts at a block.
                delay = 0.0
                reported = ""
            if result is not None:
                respond(ExecutionClientResponded(call, result))

    async def perform(self, call: ExecutionCall | None) -> ExecutionCallResult | None:
        """Perform a call, and return its result or an `ExecutionCallError`.

        If `call` is None, only check that the client has not lost any blocks, and return None if it has not.
        """
        if isinstance(call, CommitBlock) and self._commit_delay is not None:
            scope, until = self._commit_delay
            self._commit_delay = None
            with scope:
                await until()
        if call is not None:
            self.idle_period = None
        result = await self._dispatch(call)
        self.has_failed = isinstance(result, ExecutionCallError)
        if self.has_failed:
            self.idle_period = None
            self.head_number = None
        elif call is not None:
            self.idle_period = IdlePeriod(self._store.last_number, self._client_hash)
            self.head_number = self._store.last_number
            self._changed.set()
            self._changed = trio.Event()
        return result

    async def _dispatch(self, call: ExecutionCall | None) -> ExecutionCallResult | None:
        try:
            match call:
                case OpenClient():
                    await self._adapter.open()
                    return await self._restore()
                case FetchBlocks(number, block_hash):
                    await download_blocks(self._store, self._adapter, self._sources, number, block_hash)
                    return await self._restore()
                case TryBlock(block, first):
                    return await self._adapter.try_block(block, first)
                case CommitBlock(block):
                    started = trio.current_time()
                    await trio.to_thread.run_sync(self._store.begin, block)
                    head = await self._commit(block)
                    self.commit_seconds = trio.current_time() - started
                    return head
                case None:
                    await self._check_is_current()
                    return None
        except StoreError:
            raise
        except (QuotedClientError, ResponseError, DecodeError) as error:
            return self._fail(call, str(error), "the client has sent an error or a wrong answer; see events.jsonl")
        except (SequencerError, OSError) as error:
            may_be_slow = isinstance(error, SequencerError) and error.check == "timeout"
            return self._fail(None if may_be_slow else call, str(error), str(error))
        except (LookupError, TypeError, ValueError, AttributeError, OverflowError) as error:
            problem = "the client sent an unexpected response"
            return self._fail(call, f"{problem}: {error!r}", f"{problem}; see events.jsonl")

    def _fail(self, call: ExecutionCall | None, reason: str, public_reason: str) -> ExecutionCallError:
        """Keep the reason for the log, and return the error that every caller of the node can read in its status."""
        prefix = f"{START_FAILURE}: " if isinstance(call, OpenClient) else ""
        self.failure = clean_message(prefix + reason)
        return ExecutionCallError(clean_message(prefix + public_reason))

    async def _commit(self, block: ClientBlock) -> ClientHead:
        """Commit the store's unfinished block, and store its result."""
        data, failed = await self._adapter.commit(block)
        _, block_hash, self._client_hash = self._adapter.read_hashes(data)
        await trio.to_thread.run_sync(self._store.finish, StoredRollupBlock(block.number, block_hash, data, failed))
        return ClientHead(block.number, (block_hash,), failed)

    async def _check_is_current(self) -> None:
        number, client_hash = await self._adapter.read_head()
        if number != self._store.last_number:
            raise LocalError(f"the client is at block {number}, but has committed block {self._store.last_number}")
        if self._client_hash not in (None, client_hash):
            raise LocalError(f"the client has changed the hash of block {number}")

    def _check_hash(self, stored: StoredRollupBlock, client_hash: Digest) -> None:
        if self._adapter.read_hashes(stored.data).client != client_hash:
            problem = f"the client's block {stored.number} differs, so it has another genesis or is not deterministic"
            remedy = f"{self._adapter.reset_remedy}. If the earlier client was wrong, also delete {BLOCKS_FILE}"
            raise LocalError(f"{problem}; {remedy}, provided that executor.peers have the blocks")
        self._client_hash = client_hash

    async def _restore(self) -> ClientHead:
        """Replay the stored blocks that the client lacks, and finish a commit that a failure has interrupted."""
        store = self._store
        number, client_hash = await self._adapter.read_head()
        unfinished = await trio.to_thread.run_sync(store.get_unfinished)
        is_unfinished = unfinished is not None and unfinished.number == number
        if number and not is_unfinished:
            stored = await trio.to_thread.run_sync(store.get, number)
            if stored is None:
                problem = f"the client's block {number} is not one that this executor has stored"
                raise LocalError(f"{problem}; {self._adapter.reset_remedy}")
            self._check_hash(stored, client_hash)
        for missing in range(number + 1, store.last_number + 1):
            stored = await trio.to_thread.run_sync(store.get, missing)
            assert stored is not None
            self._check_hash(stored, await self._adapter.replay(stored.data))
        if unfinished is not None:
            await self._commit(unfinished)
        await self._check_is_current()
        last = store.last_number
        self._log.info("execution_client_opened", block=last, imported=last - number)
        hashes = await trio.to_thread.run_sync(store.list_hashes, last + 1 - RECENT_HASHES, last)
        head = await trio.to_thread.run_sync(store.get, last)
        return ClientHead(last, tuple(hashes), None if head is None else head.failed)
