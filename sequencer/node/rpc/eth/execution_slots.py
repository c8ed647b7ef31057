"""Limit the memory of the EVM calls that clients run at once.

A call holds about three bytes for each unit of gas that it has spent, and its cost is not known in advance. Every call
therefore starts in one of many *small* slots. It moves to one of a few *large* slots when it has run for
`SMALL_SLICES`, or when its trace exceeds `SMALL_TRACE_BYTES`.

A call that finds no large slot drops what it has computed, waits without any slot, and then starts again. Large calls
thus hold no memory while they wait, and small calls never queue behind them.
"""

from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import ExitStack, asynccontextmanager, contextmanager, suppress
from contextvars import ContextVar
from dataclasses import dataclass
from typing import NamedTuple
from weakref import WeakValueDictionary

import anyio

from sequencer.node.http.cpu_budget import count_limit_hit, get_client, get_method


class SlotLimits(NamedTuple):
    """The number of calls of one size that may run at once."""

    name: str
    total: int
    per_method: int
    """A flood of `eth_call` from many addresses must leave slots for the estimates of wallets."""
    per_address: int
    """One address must not take all slots while it waits for its CPU budget."""


SMALL = SlotLimits("small_calls", total=32, per_method=16, per_address=4)
LARGE = SlotLimits("large_calls", total=3, per_method=2, per_address=2)
"""All calls share one thread, so further slots would add memory and no throughput."""
SMALL_SLICES = 16
"""The slices that a small call may run. Each has at most 100,000 gas of one transaction."""
SMALL_TRACE_BYTES = 512 << 10


class OutgrownError(Exception):
    """The current call needs a large slot. `ExecutionSlots.run` starts it again once it has one."""


class _Pool:
    """The slots of one size."""

    def __init__(self, limits: SlotLimits) -> None:
        self._limits = limits
        self._all = _make_semaphore(limits.total)
        self._by_method: WeakValueDictionary[str, anyio.Semaphore] = WeakValueDictionary()
        self._by_client: WeakValueDictionary[str, anyio.Semaphore] = WeakValueDictionary()

    def _list_semaphores(self) -> list[anyio.Semaphore]:
        """Return what the current call must acquire. It waits for its own limits before it takes a shared slot."""
        return [
            self._by_client.setdefault(get_client(), _make_semaphore(self._limits.per_address)),
            self._by_method.setdefault(get_method(), _make_semaphore(self._limits.per_method)),
            self._all,
        ]

    def has_room(self) -> bool:
        return all(semaphore.value for semaphore in self._list_semaphores())

    def take(self, releases: ExitStack) -> None:
        """Take a free slot until `releases` is closed."""
        for semaphore in self._list_semaphores():
            semaphore.acquire_nowait()
            releases.callback(semaphore.release)

    async def wait_and_take(self, releases: ExitStack) -> None:
        """Wait for a slot, and keep it until `releases` is closed."""
        semaphores = self._list_semaphores()
        if not all(semaphore.value for semaphore in semaphores):
            count_limit_hit(self._limits.name)
        for semaphore in semaphores:
            await semaphore.acquire()
            releases.callback(semaphore.release)


def _make_semaphore(value: int) -> anyio.Semaphore:
    return anyio.Semaphore(value, fast_acquire=True)  # Unlike that of trio, it does not yield if it is free.


@dataclass(slots=True)
class _Slot:
    """The slot of a running call."""

    releases: ExitStack
    large_pool: _Pool
    is_large: bool
    slices: int = 0


_current: ContextVar[_Slot | None] = ContextVar("execution_slot", default=None)


class ExecutionSlots:
    """The small and the large slots of one node."""

    def __init__(self) -> None:
        self._small = _Pool(SMALL)
        self._large = _Pool(LARGE)

    async def run[T](self, call: Callable[[], Awaitable[T]]) -> T:
        """Run a call in a slot. It may be started twice, so it must change nothing before its last use of the EVM."""
        with suppress(OutgrownError):
            async with self._hold(is_large=False):
                return await call()
        async with self._hold(is_large=True):
            return await call()

    @asynccontextmanager
    async def _hold(self, *, is_large: bool) -> AsyncIterator[None]:
        with ExitStack() as releases:
            await (self._large if is_large else self._small).wait_and_take(releases)
            with _current.set(_Slot(releases, self._large, is_large)):
                yield


def is_call_small() -> bool:
    """Return whether the current task holds a small slot."""
    slot = _current.get()
    return slot is not None and not slot.is_large


def count_slice() -> None:
    """Count a slice of the current call, and move it to a large slot if it needs one. Raises `OutgrownError`."""
    slot = _current.get()
    if slot is None or slot.is_large:
        return
    slot.slices += 1
    if slot.slices > SMALL_SLICES:
        if not slot.large_pool.has_room():
            raise OutgrownError
        slot.releases.close()
        slot.large_pool.take(slot.releases)
        slot.is_large = True


@contextmanager
def as_trial() -> Iterator[None]:
    """Forget the slices of the enclosed work when it ends, because the caller keeps none of its memory."""
    slot = _current.get()
    slices = slot.slices if slot else 0
    yield
    if slot:
        slot.slices = slices
