"""A cache through which all clients that watch a chain share the work of reading and formatting each block."""

from collections.abc import Awaitable, Callable, Hashable
from dataclasses import dataclass, field
from typing import Any, NamedTuple, cast

import trio
from cachetools import LRUCache

from sequencer.node.http.cpu_budget import hold_worker_thread, without_cpu_waits

MAX_RESULTS = 512
MAX_BYTES = 8 << 20


class _Result(NamedTuple):
    value: Any
    size: int


@dataclass(slots=True)
class _Computation:
    """Work in progress. If it ends with neither a result nor an error, its task was cancelled."""

    ended: trio.Event = field(default_factory=trio.Event)
    result: _Result | None = None
    error: Exception | None = None


class SharedResults:
    """Keeps the most recently used results. A key must be small, and must always stand for the same result."""

    def __init__(self, max_bytes: int = MAX_BYTES) -> None:
        min_size = max_bytes / MAX_RESULTS
        self._results: LRUCache[Hashable, _Result] = LRUCache(max_bytes, lambda result: max(result.size, min_size))
        self._running: dict[Hashable, _Computation] = {}

    async def compute[T](self, key: Hashable, work: Callable[[], Awaitable[T]], measure: Callable[[Any], int]) -> T:
        """Return the cached result for `key`, or compute it with `work` once the client is within its CPU budget."""
        while (result := await self._find(key)) is None:
            async with hold_worker_thread():
                if key not in self._results and key not in self._running:
                    return await self._run(key, work, measure)
        return cast(T, result.value)

    async def fetch[T](
        self, key: Hashable, work: Callable[[], Awaitable[T]], measure: Callable[[Any], int] | None
    ) -> T:
        """Return the result for `key`, which callers must not modify. Concurrent callers share one call of `work`.

        `measure` returns the size of a result in bytes. Without it, the result is not kept for later callers. An
        error or a result of None is never kept.
        """
        result = await self._find(key)
        if result is None:
            return await self._run(key, work, measure)
        return cast(T, result.value)

    async def _find(self, key: Hashable) -> _Result | None:
        while (computation := self._running.get(key)) is not None:
            await computation.ended.wait()
            if computation.error is not None:
                raise computation.error
            if computation.result is not None:
                return computation.result
        return self._results.get(key)

    async def _run[T](self, key: Hashable, work: Callable[[], Awaitable[T]], measure: Callable[[Any], int] | None) -> T:
        computation = _Computation()
        self._running[key] = computation
        try:
            with without_cpu_waits():  # This client's debt must not delay the others.
                value = await work()
        except Exception as error:
            computation.error = error
            raise
        finally:
            del self._running[key]
            computation.ended.set()
        computation.result = _Result(value, 0)
        if value is not None and measure is not None:
            size = measure(value)
            if size <= self._results.maxsize:
                self._results[key] = _Result(value, size)
        return value
