"""Let the calls that belong to one transaction wait while all nodes restart, as in an upgrade, or are busy."""

import math
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar

import anyio

from sequencer.api.errors import ErrorCode
from sequencer.protocol.errors import SequencerError
from sequencer.sdk.connection.attempts import choose_submission_error
from sequencer.sdk.connection.routing import Router
from sequencer.sdk.connection.transport import Backoff
from sequencer.sdk.errors import ResponseError, UnreachableError

_deadline: ContextVar[float] = ContextVar("restart_deadline", default=-math.inf)


@contextmanager
def tolerate_restarts(seconds: float) -> Iterator[None]:
    """Make `retry_during_restart` repeat the failed calls of this block, until `seconds` from now."""
    token = _deadline.set(anyio.current_time() + seconds)
    try:
        yield
    finally:
        _deadline.reset(token)


def get_remaining_seconds() -> float:
    """Return how much longer the enclosing `tolerate_restarts` repeats calls."""
    return max(0.0, _deadline.get() - anyio.current_time())


def _is_temporary(error: SequencerError) -> bool:
    if not isinstance(error, ResponseError):
        return isinstance(error, UnreachableError)
    if error.retry_after_ms > 0:
        return True
    # A new genesis has no certified height until enough validators have switched.
    return error.code in (ErrorCode.UNAVAILABLE, ErrorCode.OTHER_GENESIS) or error.data.get("reason") == "future"


async def retry_during_restart[T](
    router: Router, call: Callable[[], Awaitable[T]], *, is_submission: bool = False
) -> T:
    """Make a call, and inside `tolerate_restarts` repeat it while the nodes are unreachable, unavailable or busy.

    It fails at once if no node has ever responded, because the URLs are then probably wrong.
    """
    backoff = Backoff()
    earlier: list[Exception] = []
    while True:
        try:
            return await call()
        except SequencerError as error:
            failure = choose_submission_error(error, earlier) if is_submission else error
            earlier = [failure]
            delay = backoff.next_delay(error.retry_after_ms if isinstance(error, ResponseError) else 0)
            may_recover = router.has_reached_a_node and not router.is_closed
            if not (_is_temporary(error) and may_recover and delay < get_remaining_seconds()):
                if failure is error:
                    raise
                raise failure from error
        await anyio.sleep(delay)
