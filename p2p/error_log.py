"""Record the exceptions that py-libp2p raises on peers' input, without letting a peer flood the log."""

from collections import Counter
from collections.abc import Callable
from typing import Final

import trio

from p2p.rate_limit import RateLimiter

LOG_INTERVAL_SECONDS: Final = 10.0
MAX_ERROR_KINDS: Final = 64
MAX_ERROR_CHARACTERS: Final = 300


def describe_cause(error: BaseException) -> str:
    """Describe the innermost cause of an exception. It can quote a peer's input, so it is escaped and shortened."""
    while error.__cause__ is not None:
        error = error.__cause__
    text = str(error) or type(error).__name__
    return text.encode("unicode_escape").decode()[:MAX_ERROR_CHARACTERS]


class ErrorLog:
    """Counts every error, and logs each combination of event and exception type at most once per interval."""

    def __init__(self, counters: Counter[str], log: Callable[..., object]) -> None:
        self._counters = counters
        self._log = log
        self._limiter = RateLimiter(1 / LOG_INTERVAL_SECONDS, 1, MAX_ERROR_KINDS)

    def record(self, event: str, peer_id: str, error: Exception) -> None:
        self._counters[event] += 1
        if not self._limiter.acquire(f"{event} {type(error)}", 1, trio.current_time()):
            self._log(event, peer=peer_id, error=repr(error)[:MAX_ERROR_CHARACTERS], total=self._counters[event])
