"""Handle the signals and exceptions that stop a test tool, so that it can still report what it has found.

Python runs signal handlers only in the main thread. In other threads, these context managers do nothing.
"""

import signal
import sys
import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from types import FrameType

from sequencer.protocol.errors import find_cause

_TERMINATING = (signal.SIGTERM, signal.SIGHUP)


def interrupt_on_termination() -> AbstractContextManager[None]:
    """Make SIGTERM and SIGHUP raise `KeyboardInterrupt`, unless the program already handles or ignores them."""
    return _handle([number for number in _TERMINATING if signal.getsignal(number) == signal.SIG_DFL], _interrupt)


def ignore_interrupts() -> AbstractContextManager[None]:
    """Return a context that ignores Ctrl-C, SIGTERM and SIGHUP, so that a tool can finish its report.

    The work in this context must be bounded in time.
    """
    return _handle((signal.SIGINT, *_TERMINATING), lambda number, frame: None)


def is_failure(error: BaseException | None) -> bool:
    """Return whether an exception makes a test or a script fail, unlike a skip, a successful exit or Ctrl-C."""
    if isinstance(error, BaseExceptionGroup):
        return any(map(is_failure, error.exceptions))
    if isinstance(error, SystemExit):
        return error.code not in (None, 0)
    # A module that nobody has imported has raised nothing.
    if (unittest := sys.modules.get("unittest")) is not None and isinstance(error, unittest.SkipTest):
        return False
    if (pytest := sys.modules.get("pytest")) is not None and isinstance(error, pytest.fail.Exception):
        return not isinstance(error, pytest.xfail.Exception)
    return isinstance(error, Exception)


def describe_error(error: BaseException) -> str:
    """Return what has ended a run early, such as "a signal" or "OSError: disk full"."""
    error = find_cause(error)
    if isinstance(error, KeyboardInterrupt):
        return "a signal"
    return f"{type(error).__name__}: {error}".rstrip(". ")


def _interrupt(number: int, frame: FrameType | None) -> None:
    """Act as Ctrl-C does. While trio runs, only its own handler can raise `KeyboardInterrupt` safely."""
    handler = signal.getsignal(signal.SIGINT)
    (handler if callable(handler) else signal.default_int_handler)(signal.SIGINT, frame)


@contextmanager
def _handle(numbers: Iterable[int], handler: Callable[[int, FrameType | None], None]) -> Iterator[None]:
    with ExitStack() as stack:
        if threading.current_thread() is threading.main_thread():
            for number in numbers:
                stack.callback(signal.signal, number, signal.signal(number, handler))
        yield
