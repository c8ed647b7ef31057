"""Wait for an outcome with calls that the node holds, and decide when to ask another node instead."""

import math
from collections.abc import Awaitable, Callable

import anyio

from sequencer.api.results.submissions import OutcomeResponse, ReceiptResponse
from sequencer.sdk.connection.attempts import is_behind
from sequencer.sdk.connection.transport import Backoff
from sequencer.sdk.errors import ResponseError

MAX_TURN_FACTOR = 4
"""A turn grows to at most this many times its first length."""
ANSWER_SHARE = 1 / 3
"""The further part of a turn for which a client awaits the answer to a call that was held for the whole turn."""
MAX_PAUSE_SECONDS = 2.0
RETRY_GRID_SECONDS = 0.05


async def sleep_until_retry(due_at: float) -> None:
    """Wait until a retry is due. Pauses end at multiples of `RETRY_GRID_SECONDS`, so that retries share a request."""
    if due_at > anyio.current_time():
        due_at = math.ceil(due_at / RETRY_GRID_SECONDS) * RETRY_GRID_SECONDS
    await anyio.sleep_until(due_at)


class WaitPacer:
    """Spaces the calls of one wait if the node does not hold them, as when it has too many waiting calls.

    The interval doubles with each call. A call that was held has already outlasted it, so the next follows at once.
    """

    def __init__(self) -> None:
        self._backoff = Backoff(MAX_PAUSE_SECONDS)
        self._called_at = anyio.current_time()

    async def pause(self, hint_ms: int = 0) -> None:
        """Wait until the next call is due, and for at least the time that the node has suggested."""
        due_at = self._called_at + self._backoff.next_delay()
        if hint_ms > 0:
            await anyio.sleep(self._backoff.next_delay(hint_ms))
        await sleep_until_retry(due_at)
        self._called_at = anyio.current_time()


class Turns:
    """Times the turns in which a client gives its nodes a chance, one after another.

    Turns double after each round, so that a slow network gets fewer calls and a slow answer arrives in the end. A
    client with one node abandons no call, because it could only repeat it there.
    """

    def __init__(self, failover_seconds: float, node_count: int) -> None:
        self.seconds = failover_seconds
        """The length of the current turn."""
        self._max_seconds = MAX_TURN_FACTOR * failover_seconds
        self._node_count = node_count
        self._ended = 0

    def limit_calls(self) -> anyio.CancelScope:
        """Return a scope that abandons the calls of a turn that starts now, once their answers are overdue."""
        return anyio.move_on_after(math.inf if self._node_count == 1 else (1 + ANSWER_SHARE) * self.seconds)

    def advance(self) -> None:
        """Record that a turn has passed without a result."""
        self._ended += 1
        if self._ended % self._node_count == 0:
            self.seconds = min(2 * self.seconds, self._max_seconds)


async def wait_for_outcome[OutcomeT: (OutcomeResponse, ReceiptResponse)](
    ask: Callable[[], Awaitable[OutcomeT]], deadline: float, pacer: WaitPacer
) -> OutcomeT | None:
    """Return a node's answer once it is conclusive, or its latest one at `deadline`, or None if it was too busy.

    `ask` makes a call that the node may hold until `deadline`. Its errors pass through, unless the node is only busy.
    """
    outcome = None
    while True:
        hint_ms = 0
        try:
            outcome = await ask()
            if outcome.is_conclusive:
                return outcome
        except ResponseError as error:
            if not error.is_retryable or is_behind(error):
                raise
            hint_ms = error.retry_after_ms
        await pacer.pause(hint_ms)
        if anyio.current_time() >= deadline:
            return outcome
