"""Combine concurrent reads from another server, because an HTTP request costs more than simulating a transfer."""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field

import trio

from sequencer.api.ethereum import MAX_SIMULATED_BUNDLES
from sequencer.node.rpc.backend import UnavailableError
from sequencer.protocol.errors import SequencerError

MAX_GATHER_SECONDS = 0.05
"""The longest time for which a batch waits for the previous one, which may be slow or have a long way to go."""


@dataclass
class _Batch[RequestT, ResultT]:
    requests: list[RequestT]
    is_open: bool = True
    results: Sequence[ResultT] | None = None
    abandoned_after: float = 0.0
    """The seconds for which the batch was unanswered when its sender was cancelled."""
    done: trio.Event = field(default_factory=trio.Event)


class Batcher[RequestT, ResultT]:
    """Sends a request at once if none is under way, and otherwise together with those that arrive meanwhile.

    The first caller of a batch sends it. If that fails or is cancelled, each caller sends its request alone, so that
    no client gets another one's error. Requests must therefore be safe to repeat. A caller that has less time left
    than a cancelled batch has taken gets `UnavailableError`, because its request would only slow the server further.
    """

    def __init__(self, send: Callable[[Sequence[RequestT]], Awaitable[Sequence[ResultT]]]) -> None:
        """Use `send`, which must return one result for each request, in order."""
        self._send = send
        self._latest: _Batch[RequestT, ResultT] | None = None

    async def call(self, request: RequestT) -> ResultT:
        """Return the result of a request, or raise what `send` raises for that request alone."""
        batch = self._latest
        if batch is not None and batch.is_open and len(batch.requests) < MAX_SIMULATED_BUNDLES:
            index = len(batch.requests)
            batch.requests.append(request)
            await batch.done.wait()
        else:
            index = 0
            batch = _Batch([request])
            await self._gather_and_send(batch)
        if batch.results is not None:
            return batch.results[index]
        if trio.current_effective_deadline() - trio.current_time() < batch.abandoned_after:
            raise UnavailableError("the rollup's executor or execution client is too slow; retry later")
        (result,) = await self._send([request])
        return result

    async def _gather_and_send(self, batch: _Batch[RequestT, ResultT]) -> None:
        started_at = trio.current_time()
        previous = self._latest
        self._latest = batch
        try:
            if previous is None:
                await trio.lowlevel.checkpoint()  # The tasks that are runnable now can still join.
            else:
                with trio.move_on_after(MAX_GATHER_SECONDS):
                    await previous.done.wait()
            del previous  # Its results may be large.
            batch.is_open = False
            if len(batch.requests) == 1:
                batch.results = await self._send(batch.requests)
            else:
                with suppress(SequencerError):
                    batch.results = await self._send(batch.requests)
        except trio.Cancelled:
            batch.abandoned_after = trio.current_time() - started_at
            raise
        finally:
            batch.done.set()
            if self._latest is batch:
                self._latest = None
