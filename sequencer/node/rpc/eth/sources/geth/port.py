"""Call geth for a user, and charge that user's CPU budget for the time that geth takes."""

from __future__ import annotations

import time
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager
from typing import Any, TypeAlias
from weakref import WeakValueDictionary

import trio

from sequencer.node.executor.geth.connection import Geth
from sequencer.node.http.cpu_budget import (
    charge_gradually,
    get_client,
    hold_worker_thread,
    without_cpu_waits,
)
from sequencer.node.rpc.backend import UnavailableError
from sequencer.node.rpc.eth.sources.batching import Batcher
from sequencer.node.rpc.eth.sources.forwarded import convert_error
from sequencer.sdk.errors import ResponseError, UnreachableError

_Call: TypeAlias = tuple[str, list[Any]]
"""A method and its parameters."""

MAX_CONCURRENT_READS = 4
"""The number of users' requests that geth serves at once, which leaves it free for verdicts and blocks."""
FREE_SECONDS = 0.003
"""The duration of a call that is not charged, because a call without any work can take that long."""
MAX_OWN_DELAY_SECONDS = 0.05
"""The most time by which this node's other tasks are assumed to have delayed a response."""
START_SECONDS = 30.0
"""For this long after the node has started, a call waits for a geth that is not listening yet."""
START_POLL_SECONDS = 0.1
_INDEXING = "transaction indexing is in progress"


@contextmanager
def convert_errors() -> Iterator[None]:
    """Turn geth's failures into `RpcError` or `UnavailableError`."""
    try:
        yield
    except UnreachableError:
        problem = "the execution client does not respond, or its response is too large"
        raise UnavailableError(f"{problem}; retry later or ask for less") from None
    except ResponseError as error:
        raise convert_error(error) from None


class GethPort:
    """geth's JSON-RPC port. The methods raise `RpcError` or `UnavailableError`."""

    def __init__(self, geth: Geth) -> None:
        self.started_by = trio.current_time() + START_SECONDS
        """The time until which calls wait for geth to start."""
        self._geth = geth
        self._slots = trio.Semaphore(MAX_CONCURRENT_READS)
        self._batchers: WeakValueDictionary[str, Batcher[_Call, Any]] = WeakValueDictionary()

    async def call(self, method: str, params: list[Any]) -> Any:
        """Call a method and return its result."""
        with convert_errors():
            while True:
                try:
                    async with self._hold_slot(call_count=1):
                        return await self._geth.call(method, params)
                except UnreachableError as error:
                    if error.check != "connect" or trio.current_time() > self.started_by:
                        raise
                except ResponseError as error:
                    if error.message == _INDEXING:  # geth says this of an unknown hash until it has indexed a block.
                        return None
                    raise
                await trio.sleep(START_POLL_SECONDS)

    async def call_batched(self, method: str, params: list[Any]) -> Any:
        """Like `call`, but share the request with the same user's concurrent calls."""
        batcher = self._batchers.setdefault(get_client(), Batcher(self._send_batch))
        return await batcher.call((method, params))

    async def _send_batch(self, calls: Sequence[_Call]) -> list[Any]:
        if len(calls) == 1:
            return [await self.call(*calls[0])]
        async with self._hold_slot(call_count=len(calls)):
            return await self._geth.call_batch(calls)

    @asynccontextmanager
    async def _hold_slot(self, call_count: int) -> AsyncIterator[None]:
        async with hold_worker_thread():
            await self._slots.acquire()
            started = time.perf_counter()
            own_started = time.thread_time()
            try:
                with without_cpu_waits():
                    yield
            finally:
                self._slots.release()
                own_delay = min(time.thread_time() - own_started, MAX_OWN_DELAY_SECONDS)
                await charge_gradually(time.perf_counter() - started - own_delay - call_count * FREE_SECONDS)
