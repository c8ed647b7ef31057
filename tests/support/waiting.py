"""Wait for a state that no event announces."""

from __future__ import annotations

from collections.abc import Callable

import trio


async def wait_until(condition: Callable[[], object]) -> None:
    """Return when the condition holds; fails after 20 s. It is asked at every turn: a slow machine is never idle."""
    with trio.fail_after(20):
        while not condition():
            await trio.lowlevel.checkpoint()
