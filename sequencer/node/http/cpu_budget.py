"""One CPU budget for all RPC clients, which share the interpreter with consensus.

The CPU time that a client causes is measured and becomes its debt. The budget repays all debts at a fixed total rate,
in equal parts (max-min fairness). A client with too much debt waits, while one that uses less than its part never does.
Busy connections and busy methods may have less debt, so they give way to other calls from the same address.
Calls and subscriptions have separate debts and equal claims to the rate, so that many subscribers cannot delay a call.

A context variable holds the current `Meter`, so any code that runs for a client can call this module's functions.
Outside a connection they neither charge nor wait.
"""

from __future__ import annotations

import math
import time
import types
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Coroutine, Generator, Iterator, Mapping
from contextlib import AbstractContextManager, asynccontextmanager, contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field, replace
from typing import Any, TypeVar
from weakref import WeakValueDictionary

import trio

from p2p.rate_limit import TokenBucket
from sequencer.node.http.metrics import RpcMetrics

BURST_SECONDS = 0.1
"""The debt that all clients of a ledger together may have without waiting."""
BUSY_SHARE = 0.1
"""The fraction of a core above which a connection or a method is busy."""
BUSY_MEMORY_SECONDS = 2.0
"""Roughly how long a connection or method still counts as busy after its load has ended."""
TICK_SECONDS = 0.005
MAX_DEBTORS = 64
"""The number of clients whose debts are tracked separately.

Further clients share one account. Otherwise each new address would get a free call.
"""
MAX_SUBSCRIBER_DEBTORS = 128
"""The number of subscribers whose debts are tracked separately.

Subscribers are in debt after every block, so this equals the default of `RpcLimits.max_streams`.
"""
MAX_SLOWDOWN = 5
FREE_SECONDS = 0.003
"""The duration of a call to another program that is not charged, because a call without any work can take that long."""
MAX_OWN_DELAY_SECONDS = 0.05
"""The most time by which this node's other tasks are assumed to have delayed that program's response."""
_SHARED_ACCOUNT = "*"
_T = TypeVar("_T")


class Stopwatch:
    """Measures how long work occupies its thread.

    On a contended host, that exceeds its CPU time and delays consensus accordingly. The result is capped at a multiple
    of the CPU time, so that a cheap call is not blamed for a long preemption.
    """

    def __init__(self) -> None:
        self._wall = time.perf_counter()
        self._cpu = time.thread_time()

    def read(self) -> float:
        return min(MAX_SLOWDOWN * (time.thread_time() - self._cpu), time.perf_counter() - self._wall)


def _make_usage() -> TokenBucket:
    return TokenBucket(BUSY_SHARE, BURST_SECONDS / 4)


def _divide(credit: float, debts: Mapping[_T, float]) -> Iterator[tuple[_T, float]]:
    """Yield the payment to each debtor. The payments are equal, except that none exceeds its debt."""
    for position, debtor in enumerate(sorted(debts, key=debts.__getitem__)):
        payment = min(debts[debtor], credit / (len(debts) - position))
        credit -= payment
        yield debtor, payment


class _Ledger:
    """The debts and the waiting tasks for one kind of work."""

    def __init__(self, max_debtors: int) -> None:
        self.debts: dict[str, float] = {}
        self.queues: WeakValueDictionary[tuple[str, float], trio.Lock] = WeakValueDictionary()
        self.threads: WeakValueDictionary[tuple[str, float], trio.Lock] = WeakValueDictionary()
        self._max_debtors = max_debtors

    def get_account(self, client: str) -> str:
        if client in self.debts or len(self.debts) < self._max_debtors:
            return client
        return _SHARED_ACCOUNT

    def repay(self, credit: float) -> None:
        debts = self.debts
        self.debts = {
            account: debts[account] - paid for account, paid in _divide(credit, debts) if paid < debts[account]
        }


class CpuBudget:
    """Divides `share` of one core among clients."""

    def __init__(self, share: float, metrics: RpcMetrics) -> None:
        self.method_usage: defaultdict[str, TokenBucket] = defaultdict(_make_usage)
        self._share = share
        self._metrics = metrics
        self._calls = _Ledger(MAX_DEBTORS)
        self._subscriptions = _Ledger(MAX_SUBSCRIBER_DEBTORS)
        self._repaid_at = trio.current_time()

    def charge(self, meter: Meter, seconds: float) -> None:
        self._repay()
        ledger = self._get_ledger(meter)
        account = ledger.get_account(meter.client)
        ledger.debts[account] = ledger.debts.get(account, 0) + seconds
        self._metrics.cpu_seconds.inc(seconds)

    async def wait(self, meter: Meter) -> None:
        """Return once the client is within its budget. If it already is, this does not yield to other tasks."""
        ledger = self._get_ledger(meter)
        while self._estimate_delay(meter, max_debt := meter.max_debt) > 0:
            self._metrics.cpu_waits.inc()
            async with ledger.queues.setdefault((ledger.get_account(meter.client), max_debt), trio.Lock()):
                while meter.max_debt >= max_debt:  # Otherwise the method has become busy and belongs in another queue.
                    # Many queues poll less often, but a small debt must not wait for their long interval.
                    interval = min(TICK_SECONDS * len(ledger.queues), self._estimate_delay(meter, max_debt))
                    # Sleeping first lets the previous waiter's work, which is probably similar, be charged.
                    await trio.sleep(max(TICK_SECONDS, interval, 2 * meter.peak_seconds))
                    if self._estimate_delay(meter, max_debt) <= 0:
                        return

    def get_thread_lock(self, meter: Meter) -> trio.Lock:
        """Return the lock that limits a client's calls of one priority to one worker thread."""
        return self._get_ledger(meter).threads.setdefault((meter.client, meter.max_debt), trio.Lock())

    def _get_ledger(self, meter: Meter) -> _Ledger:
        return self._subscriptions if meter.is_subscription else self._calls

    def _estimate_delay(self, meter: Meter, max_debt: float) -> float:
        """Return about how many seconds the client must wait until it is within its budget, or at most 0 if it is."""
        self._repay()
        ledger = self._get_ledger(meter)
        return (ledger.debts.get(ledger.get_account(meter.client), 0) * len(ledger.debts) - max_debt) / self._share

    def _repay(self) -> None:
        elapsed = trio.current_time() - self._repaid_at
        if elapsed < TICK_SECONDS:
            return
        self._repaid_at += elapsed
        totals = {ledger: sum(ledger.debts.values()) for ledger in (self._calls, self._subscriptions)}
        for ledger, credit in _divide(elapsed * self._share, totals):
            ledger.repay(credit if credit < totals[ledger] else math.inf)  # Rounding must not leave tiny debts.


@dataclass
class Allowance:
    """CPU time that a call may use before its client is charged."""

    left_seconds: float
    is_earned: bool = False
    """Whether the call has had a transaction accepted, so that the client does not owe the time that it has used."""


@dataclass
class Meter:
    """Says which client pays for the CPU time of a connection. Behind a proxy, that changes with each request."""

    budget: CpuBudget
    client: str
    may_wait: bool = True
    is_subscription: bool = False
    peak_seconds: float = 0.0
    """The largest recent charge, which decays with each further one."""
    connection_usage: TokenBucket = field(default_factory=_make_usage)
    method_usage: TokenBucket = field(default_factory=_make_usage)
    """The CPU use of the connection's latest method, by all clients."""
    allowance: Allowance | None = None

    @property
    def max_debt(self) -> float:
        now = trio.current_time()
        busy = sum(usage.get_delay(now) > 0 for usage in (self.connection_usage, self.method_usage))
        return BURST_SECONDS * 0.25**busy

    def charge(self, seconds: float) -> None:
        if self.allowance is not None and seconds <= self.allowance.left_seconds:
            self.allowance.left_seconds -= seconds
            return
        self.budget.charge(self, seconds)
        self.peak_seconds = max(min(seconds, BURST_SECONDS), 0.99 * self.peak_seconds)
        now = trio.current_time()
        for usage in (self.connection_usage, self.method_usage):
            if usage.get_delay(now) < BUSY_MEMORY_SECONDS:
                usage.charge(seconds, now)


CURRENT_METER: ContextVar[Meter | None] = ContextVar("meter", default=None)


def get_client() -> str:
    """Return the address of the current client, or an empty string outside a connection."""
    meter = CURRENT_METER.get()
    return meter.client if meter else ""


def attribute_cpu(method: str) -> None:
    """Count the current connection's further work towards `method`, which must come from a fixed set."""
    if meter := CURRENT_METER.get():
        meter.method_usage = meter.budget.method_usage[method]


def charge_cpu(seconds: float) -> None:
    """Charge the current client for CPU time."""
    if meter := CURRENT_METER.get():
        meter.charge(seconds)


async def charge_gradually(seconds: float) -> None:
    """Charge the current client for finished work in small parts, and wait for its budget between them.

    One large debt would also stop the cheap calls from that address, which may be a node that relays for many users.
    """
    try:
        while seconds > 2 * TICK_SECONDS:
            charge_cpu(TICK_SECONDS)
            seconds -= TICK_SECONDS
            await wait_for_cpu()
    finally:
        charge_cpu(max(0, seconds))


async def wait_for_cpu() -> None:
    """Wait until the current client is within its budget. Call this immediately before expensive work."""
    if (meter := CURRENT_METER.get()) and meter.may_wait:
        await meter.budget.wait(meter)


async def cpu_checkpoint() -> None:
    """Let other tasks run, and then wait until the current client is within its CPU budget."""
    await trio.lowlevel.checkpoint()
    await wait_for_cpu()


def without_cpu_waits() -> AbstractContextManager[None]:
    """Charge but do not delay the enclosed work. This prevents priority inversion while a shared lock is held."""
    meter = CURRENT_METER.get()
    return _use_meter(meter and replace(meter, may_wait=False))


def without_cpu_charges() -> AbstractContextManager[None]:
    """Charge nobody for the steps of the current task that end within the enclosed work."""
    return _use_meter(None)


@contextmanager
def allow_cpu(seconds: float) -> Iterator[Allowance]:
    """Postpone the charge for up to `seconds` of the enclosed work, and drop it if the work earns its allowance."""
    meter = CURRENT_METER.get()
    allowance = Allowance(seconds)
    try:
        with _use_meter(meter and replace(meter, allowance=allowance)):
            yield allowance
    finally:
        if not allowance.is_earned:
            charge_cpu(seconds - allowance.left_seconds)


def as_subscription() -> AbstractContextManager[None]:
    """Charge the enclosed work, which pushes events to the client, separately from all calls."""
    meter = CURRENT_METER.get()
    return _use_meter(meter and Meter(meter.budget, meter.client, is_subscription=True))


@contextmanager
def _use_meter(meter: Meter | None) -> Iterator[None]:
    token = CURRENT_METER.set(meter)
    try:
        yield
    finally:
        CURRENT_METER.reset(token)


async def run_metered(function: Callable[..., Coroutine[Any, Any, None]], *arguments: object) -> None:
    """Run an async function and charge the current client for it. Child tasks need their own `run_metered`."""
    await _meter_steps(function(*arguments))


@types.coroutine
def _meter_steps(coroutine: Coroutine[Any, Any, None]) -> Generator[Any, Any, None]:
    # A trio instrument could do this too, but it would slow down every task of the node. Trio resumes tasks only with
    # `send`, even to cancel them.
    outcome = None
    while True:
        stopwatch = Stopwatch()
        try:
            trap = coroutine.send(outcome)
        except StopIteration:
            return
        finally:
            charge_cpu(stopwatch.read())
        outcome = yield trap


@asynccontextmanager
async def hold_worker_thread() -> AsyncIterator[None]:
    """Wait until the current client is within its budget and uses no other worker thread."""
    meter = CURRENT_METER.get()
    async with meter.budget.get_thread_lock(meter) if meter and meter.may_wait else trio.Lock():
        await wait_for_cpu()
        yield


@asynccontextmanager
async def hold_external_slot(slots: trio.Semaphore, call_count: int) -> AsyncIterator[None]:
    """Hold one of `slots` for the enclosed calls to another program, and charge the current client for their time."""
    async with hold_worker_thread():
        await slots.acquire()
        started = time.perf_counter()
        own_started = time.thread_time()
        try:
            with without_cpu_waits():
                yield
        finally:
            slots.release()
            own_delay = min(time.thread_time() - own_started, MAX_OWN_DELAY_SECONDS)
            await charge_gradually(time.perf_counter() - started - own_delay - call_count * FREE_SECONDS)


async def run_metered_thread(work: Callable[[], _T], limiter: trio.CapacityLimiter | None = None) -> _T:
    """Run `work` in a worker thread once the current client is within its budget, and charge for it."""
    seconds = 0.0

    def measure() -> _T:
        nonlocal seconds
        stopwatch = Stopwatch()
        try:
            return work()
        finally:
            seconds = stopwatch.read()

    async with hold_worker_thread():
        try:
            return await trio.to_thread.run_sync(measure, limiter=limiter)
        finally:
            charge_cpu(seconds)
