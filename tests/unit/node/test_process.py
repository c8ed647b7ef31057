"""Garbage collection and signal handling of a node process."""

import os
import signal
from typing import Any

import pytest
import trio
from trio.testing import MockClock, wait_all_tasks_blocked

from sequencer.node.process import (
    GC_INTERVAL_SECONDS,
    GC_INTERVALS_PER_FULL_COLLECTION,
    _run,
    _stop_on_signal,
    collect_garbage,
)
from tests.support.waiting import wait_until


async def test_first_signal_after_stdin_closes_does_not_force_an_exit(
    nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A supervisor may both close standard input and send a signal."""
    exits: list[int] = []
    monkeypatch.setattr(os, "_exit", exits.append)
    scope = trio.CancelScope()
    await nursery.start(_stop_on_signal, scope, [])
    scope.cancel()
    os.kill(os.getpid(), signal.SIGTERM)
    await wait_all_tasks_blocked(0.05)
    assert exits == []
    os.kill(os.getpid(), signal.SIGTERM)
    with trio.fail_after(60):
        while not exits:
            await wait_all_tasks_blocked(0.01)
    assert exits == [1]
    nursery.cancel_scope.cancel()


async def test_second_signal_forces_an_exit_while_shutdown_hangs(monkeypatch: pytest.MonkeyPatch) -> None:
    exits: list[int] = []
    monkeypatch.setattr(os, "_exit", exits.append)

    async def hang_on_shutdown(task_status: Any) -> None:
        os.kill(os.getpid(), signal.SIGTERM)
        try:
            await trio.Event().wait()
        finally:
            with trio.CancelScope(shield=True):
                await wait_all_tasks_blocked()
                assert exits == []
                assert signal.getsignal(signal.SIGTERM) != signal.SIG_DFL
                os.kill(os.getpid(), signal.SIGTERM)
                await wait_until(lambda: exits == [1])

    await _run(hang_on_shutdown, print, [], on_input=None)


async def test_young_collections_are_followed_by_a_full_one(autojump_clock: MockClock) -> None:
    generations: list[int] = []
    with trio.move_on_after(GC_INTERVAL_SECONDS * (GC_INTERVALS_PER_FULL_COLLECTION + 1.5)):
        await collect_garbage(generations.append)
    assert generations == [1] * (GC_INTERVALS_PER_FULL_COLLECTION - 1) + [2, 1]
