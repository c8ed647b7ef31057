"""A pytest plug-in that makes a hanging trio test fail alone, and shows where its tasks wait.

pytest-timeout raises its error from a signal handler. Within trio's scheduler, that leaves the run unfinished, and no
later test of the process can start one. This plug-in lets the signal cancel the run instead. A signal does not depend
on trio's clock, and it also reaches fixtures and tests that call `trio.run` themselves.
"""

import signal
import traceback
from collections.abc import Generator, Iterable
from itertools import takewhile
from textwrap import indent
from types import FrameType
from typing import Any

import pytest
import trio

MAX_TEARDOWN_SECONDS = 60
"""The time that the other fixtures of a test get after it has hung."""
MAX_CLEANUP_SECONDS = 10
"""The time that the tasks get to end after their cancellation."""

_REPORT = pytest.StashKey[str]()
_abandoned: list[object] = []
"""The tasks that never ended. Their cleanup would otherwise run, and fail, during a later test."""


@pytest.hookimpl(wrapper=True)
def pytest_timeout_set_timer(item: pytest.Item, settings: Any) -> Generator[None, object, object]:
    """Put a handler for trio in front of the one that pytest-timeout installs."""
    result = yield
    raise_timeout = signal.getsignal(signal.SIGALRM)
    if not callable(raise_timeout):
        return result

    def on_alarm(number: int, frame: FrameType | None) -> None:
        try:
            raise_timeout(number, frame)  # It returns if a debugger is active.
        except pytest.fail.Exception as timeout:
            run = _find_run(frame)
            if run is None:
                raise
            signal.setitimer(signal.ITIMER_REAL, min(settings.timeout, MAX_CLEANUP_SECONDS))
            root = trio.lowlevel.current_root_task()
            assert root is not None
            if _REPORT not in item.stash:
                item.stash[_REPORT] = f"{timeout}\nRunning:\n{_describe_running(frame)}Tasks:\n{_describe_task(root)}"
                trio.lowlevel.current_trio_token().run_sync_soon(root.child_nurseries[0].cancel_scope.cancel)
                return
            # Either a task never yields and gets this error, or the tasks are shielded and the run is given up.
            if not run.gi_running:
                _abandoned.append(root)
                with pytest.warns(RuntimeWarning, match="abandoned"):
                    run.close()
            raise

    signal.signal(signal.SIGALRM, on_alarm)
    return result


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Report the hang in place of whatever the cancellation has raised."""
    report = yield
    if _REPORT in item.stash:
        report.outcome = "failed"
        report.longrepr = item.stash[_REPORT]
        del item.stash[_REPORT]
        if callable(signal.getsignal(signal.SIGALRM)):
            signal.setitimer(signal.ITIMER_REAL, MAX_TEARDOWN_SECONDS)
    return report


def _find_run(frame: FrameType | None) -> Any:
    """Return the generator with trio's scheduler, or None if `frame` is outside `trio.run`."""
    for caller, _ in traceback.walk_stack(frame):
        if caller.f_code is trio.run.__code__:
            return caller.f_locals.get("gen")
    return None


def _describe_running(frame: FrameType | None) -> str:
    """Return the stack from `trio.run` to the interrupted `frame`. trio cannot give that of a task while it runs."""
    frames = takewhile(lambda entry: entry[0].f_code is not trio.run.__code__, traceback.walk_stack(frame))
    return _format_frames(reversed(list(frames)))


def _describe_task(task: trio.lowlevel.Task) -> str:
    """Return the stacks of a task and its descendants."""
    lines = [_format_frames(task.iter_await_frames())]
    for nursery in task.child_nurseries:
        lines += sorted(indent(_describe_task(child), "  ") for child in nursery.child_tasks)
    return f"{task.name}\n{''.join(lines)}"


def _format_frames(frames: Iterable[tuple[FrameType, int]]) -> str:
    """Format frames and their line numbers as a traceback, without the frames of trio itself."""
    shown = [
        (frame, line)
        for frame, line in frames
        if not frame.f_globals.get("__name__", "").startswith(("trio.", "pytest_trio."))
    ]
    return "".join(traceback.StackSummary.extract(shown).format())
