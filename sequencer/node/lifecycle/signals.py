"""Shut a node or devnet down gracefully on SIGINT, SIGTERM or SIGHUP, and forcibly on a second signal.

Outside the event loop, a signal sets a flag or ends the process. An exception raised by the handler could be swallowed
by library code or interrupt cleanup.
"""

import os
import signal
import sys
import threading
import traceback
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from types import FrameType

STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


def list_stop_signals() -> list[signal.Signals]:
    """Return the signals to handle. A process that was started with `nohup` keeps ignoring SIGHUP."""
    is_nohup = signal.getsignal(signal.SIGHUP) is signal.SIG_IGN
    return [number for number in STOP_SIGNALS if not (is_nohup and number is signal.SIGHUP)]


@dataclass(slots=True)
class StopFlag:
    """Records a stop signal that arrived outside the event loop."""

    is_set: bool = False


@contextmanager
def defer_signals() -> Iterator[StopFlag]:
    """Make stop signals set the yielded flag instead of terminating the process. Use on the main thread only."""
    stop = StopFlag()

    def on_signal(number: int, frame: FrameType | None) -> None:
        stop.is_set = True

    with _handle_stop_signals(on_signal):
        yield stop


@contextmanager
def handle_node_signals() -> Iterator[None]:
    """Print the stack of every thread on SIGUSR1, and exit with status 0 on a stop signal.

    Exiting at once is safe, because the event loop installs its own handlers before the node opens its store.
    """
    signal.signal(signal.SIGUSR1, _print_stacks)
    with _handle_stop_signals(lambda number, frame: os._exit(0)):
        yield


def _print_stacks(number: int, frame: FrameType | None) -> None:
    """Print the stack of every thread.

    Unlike `faulthandler`, which often prints no stack at all on Python 3.13, this reads the frames under the GIL.
    """
    names = {thread.ident: thread.name for thread in threading.enumerate()}
    stacks = [
        f"Thread {names.get(ident, ident)} (most recent call last):\n{''.join(traceback.format_stack(top))}\n"
        for ident, top in sys._current_frames().items()  # It is documented despite its name.
    ]
    with suppress(OSError):  # A closed standard error must not stop the node.
        os.write(2, "".join(stacks).encode(errors="replace"))  # The interrupted code may be writing to `sys.stderr`.


@contextmanager
def _handle_stop_signals(on_signal: Callable[[int, FrameType | None], None]) -> Iterator[None]:
    previous = {number: signal.signal(number, on_signal) for number in list_stop_signals()}
    try:
        yield
    finally:
        for number, handler in previous.items():
            signal.signal(number, handler)


async def run_until_signal(work: Callable[[], Awaitable[None]], force_stop: Callable[[], None], stop: StopFlag) -> None:
    """Run `work` until it returns or a signal cancels it. A signal already recorded in `stop` also counts.

    `work` may clean up in a shielded scope. Each further signal calls `force_stop`, which must not block.
    """
    import trio

    with trio.open_signal_receiver(*list_stop_signals()) as signals:
        async with trio.open_nursery() as nursery:
            scope = trio.CancelScope()

            async def listen() -> None:
                async for _ in signals:
                    if scope.cancel_called:
                        force_stop()
                    scope.cancel()

            nursery.start_soon(listen)
            if stop.is_set:
                scope.cancel()
            with scope:
                await work()
            nursery.cancel_scope.cancel()
