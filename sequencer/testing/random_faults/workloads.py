"""Call each of a user's functions over and over, in a thread of its own."""

import inspect
import sys
import threading
import time
import traceback
from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial

from sequencer.testing.devnet.errors import DevnetError

PAUSE_SECONDS = 0.01
"""The pause between two calls. Without it, a workload that never waits would keep virtual time from advancing."""
MAX_FINISH_SECONDS = 120.0
"""The time that the running calls have once the faults have ended."""


class Workloads:
    """The threads of one call of `inject_faults`. The first exception sets `stopped`, which ends them all."""

    def __init__(self, workloads: Sequence[Callable[[], object]], stopped: threading.Event) -> None:
        """Prepare the threads, or raise `DevnetError` if a workload is no function."""
        for workload in workloads:
            _check_workload(workload)
        self.calls = Counter(dict.fromkeys(map(_get_name, workloads), 0))
        """The finished calls by the name of the workload."""
        self.error: BaseException | None = None
        self._stopped = stopped
        self._threads = [
            threading.Thread(target=self._repeat, args=(workload,), name=_get_name(workload), daemon=True)
            for workload in workloads
        ]
        self._lock = threading.Lock()

    def start(self) -> None:
        for thread in self._threads:
            thread.start()

    def _repeat(self, workload: Callable[[], object]) -> None:
        try:
            while not self._stopped.wait(PAUSE_SECONDS):
                result = workload()
                if inspect.iscoroutine(result) or inspect.isgenerator(result):
                    result.close()
                    remedy = "pass a function that does its work when it is called, such as `lambda: trio.run(pay)`"
                    raise DevnetError(
                        f"workloads: {_get_name(workload)} has returned without running; {remedy}", "usage"
                    )
                with self._lock:
                    self.calls[_get_name(workload)] += 1
        except BaseException as error:  # noqa: BLE001 - `pytest.fail` raises no `Exception`.
            with self._lock:
                self.error = self.error or error
            self._stopped.set()

    def finish(self) -> None:
        """Wait for the running calls. If one does not return in time, `error` says where it waits."""
        deadline = time.monotonic() + MAX_FINISH_SECONDS
        for thread in self._threads:
            thread.join(max(0.0, deadline - time.monotonic()))
            if thread.is_alive() and self.error is None:
                problem = f"the workload {thread.name} has not returned {MAX_FINISH_SECONDS:g} s after the last fault"
                self.error = TimeoutError(
                    f"{problem}; let it return after one piece of work, and give its requests a shorter timeout, "
                    "because a node that loses power closes no connection"
                )
                if frame := sys._current_frames().get(thread.ident or 0):
                    self.error.add_note(f"It is here:\n{''.join(traceback.format_stack(frame)).rstrip()}")


def _check_workload(workload: object) -> None:
    if not callable(workload):
        remedy = "pass the function itself, without parentheses"
        raise DevnetError(f"workloads: expected a function, got {workload!r}; {remedy}", "usage")


def _get_name(workload: Callable[..., object]) -> str:
    if isinstance(workload, partial):
        return _get_name(workload.func)
    return str(getattr(workload, "__name__", type(workload).__name__))
