"""Call geth for a user, and charge that user's CPU budget for the time that geth takes."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any, TypeAlias
from weakref import WeakValueDictionary

import trio

from sequencer.node.executor.geth.connection import Geth
from sequencer.node.http.cpu_budget import get_client, hold_external_slot
from sequencer.node.rpc.backend import UnavailableError
from sequencer.node.rpc.eth.sources.batching import Batcher
from sequencer.node.rpc.eth.sources.forwarded import convert_error
from sequencer.sdk.errors import ResponseError, UnreachableError

_Call: TypeAlias = tuple[str, list[Any]]
"""A method and its parameters."""

MAX_CONCURRENT_READS = 4
"""The number of users' requests that geth serves at once, which leaves it free for verdicts and blocks."""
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
                    async with hold_external_slot(self._slots, call_count=1):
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
        async with hold_external_slot(self._slots, call_count=len(calls)):
            return await self._geth.call_batch(calls)
