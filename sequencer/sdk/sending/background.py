"""Run work that several calls of a client depend on, so that the cancellation of one call cannot end it.

A task group would have to enclose all those calls. A client needs no `async with`, and one task may open it while
another closes it, so these tasks belong to the event loop instead.
"""

from collections.abc import Awaitable, Callable
from contextvars import copy_context

import anyio
import trio


class BackgroundTasks:
    """The running tasks of one client."""

    def __init__(self) -> None:
        self.is_closed = False
        self._scopes: dict[anyio.Event, anyio.CancelScope] = {}
        """The scope of each task, by the event that marks its end."""
        self._asyncio_tasks: set[object] = set()
        """asyncio itself keeps only weak references to its tasks."""

    def start(self, work: Callable[[], Awaitable[None]]) -> None:
        """Start a function that raises no error, with a copy of the caller's context variables."""
        scope = anyio.CancelScope()
        ended = anyio.Event()
        self._scopes[ended] = scope

        async def run() -> None:
            try:
                with scope:
                    await work()
            finally:
                del self._scopes[ended]
                ended.set()

        if anyio.get_cancelled_exc_class() is trio.Cancelled:
            trio.lowlevel.spawn_system_task(run, context=copy_context())  # type: ignore[call-arg]  # libp2p installs outdated trio stubs.
            return

        import asyncio  # A program on trio does not need this slow import.

        def forget(task: object) -> None:
            self._asyncio_tasks.remove(task)
            ended.set()  # asyncio can cancel a task before it has started.

        task = asyncio.create_task(run())
        self._asyncio_tasks.add(task)
        task.add_done_callback(forget)

    async def aclose(self) -> None:
        """Cancel the tasks and let them end, even if the caller is cancelled."""
        self.is_closed = True
        for scope in self._scopes.values():
            scope.cancel()
        with anyio.CancelScope(shield=True):
            for ended in list(self._scopes):
                await ended.wait()
