"""Let the calls that belong to one transaction wait while all nodes restart, as they do in an upgrade."""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import TypeVar

import anyio

from sequencer.api.errors import ErrorCode
from sequencer.protocol.errors import LocalError
from sequencer.sdk.errors import ClientError, ResponseError, UnreachableError
from sequencer.sdk.routing import Router, may_have_been_processed
from sequencer.sdk.transport import Backoff

_deadline: ContextVar[float] = ContextVar("restart_deadline", default=-math.inf)
_T = TypeVar("_T")


@contextmanager
def tolerate_restarts(seconds: float) -> Iterator[None]:
    """Make `retry_during_restart` repeat the failed calls of this block, until `seconds` from now."""
    token = _deadline.set(anyio.current_time() + seconds)
    try:
        yield
    finally:
        _deadline.reset(token)


def _is_temporary(error: UnreachableError | ResponseError) -> bool:
    if isinstance(error, UnreachableError):
        return True
    # A new genesis has no certified height until enough validators have switched.
    return error.code in (ErrorCode.UNAVAILABLE, ErrorCode.OTHER_GENESIS) or error.data.get("reason") == "future"


async def retry_during_restart(router: Router, call: Callable[[], Awaitable[_T]], *, is_submission: bool = False) -> _T:
    """Make a call, and inside `tolerate_restarts` repeat it while the nodes are unreachable or unavailable.

    It fails at once if no node has ever responded, because the URLs are then probably wrong.
    """
    backoff = Backoff()
    unanswered: ClientError | None = None
    while True:
        try:
            return await call()
        except LocalError as error:
            if unanswered is not None:  # An error such as `OutdatedGenesisError` would imply that nothing runs.
                raise unanswered from error
            raise
        except (UnreachableError, ResponseError) as error:
            delay = backoff.next_delay()
            if not (
                _is_temporary(error) and router.has_reached_a_node and anyio.current_time() + delay < _deadline.get()
            ):
                # A node may have taken an unanswered copy, so a later rejection proves nothing.
                if unanswered is not None and not str(error).startswith("already known"):
                    raise unanswered from error
                raise
            if is_submission and may_have_been_processed(error):
                unanswered = error
        await anyio.sleep(delay)
