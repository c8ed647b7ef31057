"""A node's process takes from the system what it needs, and ends as it is told."""

from __future__ import annotations

import os
import resource
import signal

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from sequencer.node.process import DESCRIPTOR_LIMIT, _stop_on_signal, raise_descriptor_limit


def test_connections_leave_descriptors_to_the_store() -> None:
    """Where few are given to who does not ask, 640 clients would take the last, and the next snapshot fail."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (256, hard))
    try:
        raise_descriptor_limit()
        assert resource.getrlimit(resource.RLIMIT_NOFILE) == (min(DESCRIPTOR_LIMIT, hard), hard)
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


async def test_signal_after_standard_input_closed_is_the_first(
    nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Whoever stops a whole tree of processes does both; only a second signal is impatience."""
    exits: list[int] = []
    monkeypatch.setattr(os, "_exit", exits.append)
    scope = trio.CancelScope()
    await nursery.start(_stop_on_signal, scope)
    scope.cancel()
    os.kill(os.getpid(), signal.SIGTERM)
    await wait_all_tasks_blocked(0.05)
    assert exits == []
    os.kill(os.getpid(), signal.SIGTERM)
    with trio.fail_after(5):
        while not exits:
            await wait_all_tasks_blocked(0.01)
    assert exits == [1]
    nursery.cancel_scope.cancel()
