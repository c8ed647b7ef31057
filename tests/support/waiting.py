"""Polling helpers for asynchronous tests."""

from collections.abc import Callable

import trio
from trio.testing import MockClock

from sequencer.testing.devnet.virtual.scheduler import current

POLL_SECONDS = 0.05


async def pass_virtual_time(seconds: float) -> None:
    """Sleep in a world or on a mock clock, where the speed of the machine cannot matter."""
    assert current.scheduler is not None or isinstance(trio.lowlevel.current_clock(), MockClock), (
        "tests never sleep in real time"
    )
    await trio.sleep(seconds)


def wait_virtual_time(seconds: float) -> None:
    """Like `pass_virtual_time`, for a script thread."""
    trio.run(pass_virtual_time, seconds)


async def sleep_between_polls() -> None:
    """Let other tasks run before the next poll. In a world, time must pass for that, and waiting is free."""
    if current.scheduler is None:
        await trio.lowlevel.checkpoint()
    else:
        await pass_virtual_time(POLL_SECONDS)


async def wait_until(condition: Callable[[], object], seconds: float = 60) -> None:
    """Poll `condition` until it is true, and fail after `seconds`. Outside a world, poll on every scheduler pass."""
    with trio.fail_after(seconds):
        while not condition():
            await sleep_between_polls()
