"""Graceful and forced shutdown on stop signals."""

import signal

import pytest
import trio

from sequencer.node.lifecycle.signals import STOP_SIGNALS, StopFlag, defer_signals, run_until_signal


@pytest.mark.parametrize("number", STOP_SIGNALS)
async def test_signal_cancels_the_work_without_an_error(number: signal.Signals) -> None:

    async def work() -> None:
        signal.raise_signal(number)
        await trio.sleep_forever()

    with trio.fail_after(60):
        await run_until_signal(work, lambda: None, StopFlag())


async def test_second_signal_during_cleanup_forces_the_stop() -> None:
    forced = trio.Event()
    calls = []

    def force_stop() -> None:
        calls.append(True)
        forced.set()

    async def work() -> None:
        try:
            signal.raise_signal(signal.SIGINT)
            await trio.sleep_forever()
        finally:
            with trio.CancelScope(shield=True):
                signal.raise_signal(signal.SIGINT)
                await forced.wait()

    with trio.fail_after(60):
        await run_until_signal(work, force_stop, StopFlag())
    assert calls == [True]


async def test_completed_work_returns_without_a_signal() -> None:
    with trio.fail_after(60):
        await run_until_signal(trio.lowlevel.checkpoint, lambda: None, StopFlag())


@pytest.mark.parametrize("number", STOP_SIGNALS)
def test_signal_before_the_event_loop_cancels_the_work_and_handlers_are_restored(number: signal.Signals) -> None:
    before = signal.getsignal(number)
    with defer_signals() as stop:
        signal.raise_signal(number)
        trio.run(run_until_signal, trio.sleep_forever, lambda: None, stop)
    assert stop.is_set
    assert signal.getsignal(number) is before
