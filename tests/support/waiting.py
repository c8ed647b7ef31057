"""Polling helper for asynchronous tests."""

from __future__ import annotations

from collections.abc import Callable

import trio


async def wait_until(condition: Callable[[], object]) -> None:
    """Poll `condition` on every scheduler pass until it is true, and fail after 20 s."""
    with trio.fail_after(20):
        while not condition():
            await trio.lowlevel.checkpoint()
