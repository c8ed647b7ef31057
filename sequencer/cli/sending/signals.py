"""Keep a signal from ending a command between the outcome of its payment and its exit."""

import signal
from collections.abc import Iterator
from contextlib import contextmanager, suppress

ENDING_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


def ignore_signals() -> None:
    """Let a command that is about to print its outcome finish.

    If it were killed after that, its user could not tell whether a repetition would make another payment.
    """
    with suppress(ValueError):  # Other threads than the main one get no signals.
        for number in ENDING_SIGNALS:
            signal.signal(number, signal.SIG_IGN)


@contextmanager
def restore_signals() -> Iterator[None]:
    """Undo `ignore_signals` after a command, for a program that goes on."""
    handlers = {number: signal.getsignal(number) for number in ENDING_SIGNALS}
    try:
        yield
    finally:
        for number, handler in handlers.items():
            if signal.getsignal(number) is signal.SIG_IGN:
                with suppress(ValueError):  # Only the main thread can have changed the handler.
                    signal.signal(number, handler)
