"""Suspend a machine's worker jobs at the sync where they hang, so that nobody sees what they would do after it.

A job normally runs in one piece on the event loop. While the syncs of its machine hang, it gets a thread instead, which
runs only while the event loop waits for it. It stops at a sync, or at a lock that a suspended job holds. Jobs that need
neither, such as reads, complete as usual.
"""

import threading
from _thread import allocate_lock
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future
from contextvars import copy_context
from importlib import import_module
from typing import Any

import trio


class _ThreadState(threading.local):
    worker: Worker | None = None


this_thread = _ThreadState()


class Worker:
    """The thread of one job, which takes turns with the event loop."""

    def __init__(self, stall: Stall, job: Callable[[], object]) -> None:
        self.stall = stall
        self.is_suspended = False
        self.outcome: Future[Any] = Future()
        self._turn_started = allocate_lock()
        self._turn_started.acquire()
        self._turn_ended = allocate_lock()
        self._turn_ended.acquire()
        # The job may cut the power, which cancels tasks, so its thread must count as that of the event loop.
        run_context = import_module("trio._core._run").GLOBAL_RUN_CONTEXT
        loop_state = dict(vars(run_context))

        def run() -> None:
            self._turn_started.acquire()
            vars(run_context).update(loop_state)
            this_thread.worker = self
            try:
                self.outcome.set_result(job())
            except BaseException as error:  # noqa: BLE001  # The waiting task raises it.
                self.outcome.set_exception(error)
            self._turn_ended.release()

        threading.Thread(target=copy_context().run, args=(run,), daemon=True).start()

    def give_turn(self) -> None:
        """Let the job run until it ends or is suspended."""
        self._turn_started.release()
        self._turn_ended.acquire()

    def suspend(self) -> None:
        """End the turn of the calling job, and return at its next one."""
        self.is_suspended = True
        self._turn_ended.release()
        self._turn_started.acquire()
        self.is_suspended = False


class Stall:
    """A period in which the syncs of one machine hang."""

    def __init__(self, on_loop_blocked: Callable[[], None]) -> None:
        """Start the period.

        The event loop of a world cannot be suspended. If a task must wait for the disk, all jobs therefore complete at
        once. `on_loop_blocked` is called before that, and must hide their results until the period ends.
        """
        self._on_loop_blocked = on_loop_blocked
        self._is_blocking = True
        self._suspended: deque[Worker] = deque()
        self._ended = trio.Event()

    async def run[T](self, job: Callable[[], T]) -> T:
        """Do a job. If it is suspended, return its result once the period has ended."""
        worker = Worker(self, job)
        self._give_turn(worker)
        if not self._is_blocking:
            self._complete_jobs()
        if not worker.outcome.done():
            await self._ended.wait()
        result: T = worker.outcome.result()
        return result

    def wait(self) -> None:
        """Block the calling job or task, which needs a sync or the lock of a suspended job."""
        if this_thread.worker is not None:
            this_thread.worker.suspend()
        elif self._is_blocking:
            self._on_loop_blocked()
            self._complete_jobs()

    def end(self) -> None:
        """Complete the suspended jobs, and wake the tasks that wait for them."""
        self._complete_jobs()
        self._ended.set()

    def _complete_jobs(self) -> None:
        self._is_blocking = False
        # If a job has ended the period, the code that gave it its turn completes the others.
        while self._suspended and this_thread.worker is None:
            self._give_turn(self._suspended.popleft())

    def _give_turn(self, worker: Worker) -> None:
        worker.give_turn()
        if not worker.outcome.done():
            self._suspended.append(worker)
