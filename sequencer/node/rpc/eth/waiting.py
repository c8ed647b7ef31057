"""Hold a call of an Ethereum endpoint until an outcome exists, whether it came over HTTP or a WebSocket."""

from __future__ import annotations

from collections.abc import Callable
from contextvars import ContextVar

import trio

from sequencer.node.rpc.request_slots import limit_wait

HOLD_SHARE = 0.5
"""The part of `max_request_seconds` for which a read is held. The rest is left for asking other servers."""

may_hold: ContextVar[Callable[[trio.CancelScope], bool]] = ContextVar("may_hold", default=lambda scope: True)
"""Tells a WebSocket that the current call is about to wait in a scope, and returns whether there is room for that."""


def hold_call(seconds: float) -> trio.CancelScope:
    """Return a scope that ends the enclosed wait as `limit_wait` does, and let a WebSocket go on to its next call."""
    if seconds <= 0:
        return trio.move_on_after(0)
    scope = limit_wait(seconds)
    if not may_hold.get()(scope):
        scope.cancel()
    return scope
