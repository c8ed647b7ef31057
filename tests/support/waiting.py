"""Polling helper for asynchronous tests."""

from __future__ import annotations

from collections.abc import Callable

import trio


async def wait_until(condition: Callable[[], object], seconds: float = 60) -> None:
    """Poll `condition` on every scheduler pass until it is true, and fail after `seconds`."""
    with trio.fail_after(seconds):
        while not condition():
            await trio.lowlevel.checkpoint()
