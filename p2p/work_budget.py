"""Share a rate of work, such as CPU seconds per second, fairly among untrusted peers.

The scheme approximates generalized processor sharing. Work makes a peer *busy* for the time that its current share
needs to pay for it, and a peer that is busy too far into the future must wait. The rate is divided equally among the
busy addresses, and an address's share among its busy peers. A peer that needs less than its share therefore does not
queue behind a flood, and further identities do not raise the share of an address.
"""

import time
import types
from collections.abc import Coroutine, Generator
from dataclasses import dataclass
from typing import Any, Final

import trio

from p2p.rate_limit import RateLimiter, TokenBucket

BURST_SECONDS: Final = 2.0
"""How far a peer may run ahead of its share."""
HARD_LIMIT_FACTOR: Final = 2
"""The multiple of an address's rate or the total rate at which all peers that share it must wait.

Work is charged afterwards, so each new identity gets some on credit.
"""
MIN_PAUSE_SECONDS: Final = 0.05
"""The shortest pause of a peer. Waking a peer costs CPU time too, so a flood is paused rarely and for longer."""
MAX_BUSY_PEERS: Final = 256


class WorkBudget:
    """Limits the work per second that untrusted peers may cause: in total, per address and per peer."""

    def __init__(self, total: float, per_address: float, per_peer: float) -> None:
        self._total = total
        self._per_address = per_address
        self._per_peer = per_peer
        max_total = HARD_LIMIT_FACTOR * total
        max_per_address = HARD_LIMIT_FACTOR * per_address
        self._hard_limit = TokenBucket(max_total, 2 * max_total * BURST_SECONDS)
        self._address_limits = RateLimiter(max_per_address, max_per_address * BURST_SECONDS, MAX_BUSY_PEERS)
        self._busy_until: dict[tuple[str, str], float] = {}
        """The time until which each address and peer id is in debt.

        Entries outlast connections, so reconnecting does not cancel a debt.
        """

    def get_delay(self, address: str, peer_id: str, now: float) -> float:
        """Return the seconds until the peer may cause more work."""
        ahead = self._busy_until.get((address, peer_id), now) - now
        return max(
            ahead - BURST_SECONDS,
            self._hard_limit.get_delay(now),
            self._address_limits.get_bucket(address).get_delay(now),
        )

    def charge(self, address: str, peer_id: str, cost: float, now: float) -> None:
        """Record work that the peer has caused. A negative cost is a refund, which only cancels debt."""
        busy = {key: until for key, until in self._busy_until.items() if until > now}
        self._busy_until = busy
        busy.setdefault((address, peer_id), now)
        addresses = [other for other, _ in busy]
        address_rate = min(self._per_address, self._total / len(set(addresses)))
        peer_rate = min(self._per_peer, address_rate / addresses.count(address))
        busy[address, peer_id] += cost / peer_rate
        self._hard_limit.charge(cost, now)
        self._address_limits.get_bucket(address).charge(cost, now)
        if len(busy) > MAX_BUSY_PEERS:
            del busy[min(busy, key=busy.__getitem__)]


@dataclass(frozen=True, slots=True)
class Quota:
    """One peer's share of a budget, on trio's clock. Without a budget it is unlimited."""

    budget: WorkBudget | None = None
    address: str = ""
    peer_id: str = ""

    def get_delay(self) -> float:
        if self.budget is None:
            return 0
        return self.budget.get_delay(self.address, self.peer_id, trio.current_time())

    def charge(self, cost: float) -> None:
        if self.budget is not None:
            self.budget.charge(self.address, self.peer_id, cost, trio.current_time())

    async def wait(self) -> None:
        """Yield to other tasks, and wait until the peer may cause more work."""
        await trio.lowlevel.checkpoint()
        while delay := self.get_delay():  # noqa: ASYNC110  # Other peers may have used a shared limit meanwhile.
            await trio.sleep(max(delay, MIN_PAUSE_SECONDS))


@types.coroutine
def measure_cpu[T](coroutine: Coroutine[Any, Any, T]) -> Generator[Any, Any, tuple[T, float]]:
    """Await a trio coroutine, and return its result and its CPU seconds, excluding those of other tasks."""
    seconds = 0.0
    resumed_with = None
    while True:
        started = time.thread_time()
        try:
            request = coroutine.send(resumed_with)  # trio also delivers exceptions with `send`.
        except StopIteration as stop:
            return stop.value, seconds + time.thread_time() - started
        seconds += time.thread_time() - started
        resumed_with = yield request
