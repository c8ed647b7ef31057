"""Release Ethereum transactions no faster than each gas budget admits them, and the highest tips first (A34, O10).

A transaction that is ordered while its budget is spent or its fee is too low has no effect, and counts as spam against
its lane (L9). The gas that a transaction needs is unknown until it runs. Unused gas is free, so a pacer counts a gas
limit in full only while the budget is scarce, which nobody can cause without paying. A bundle pays for all the gas that
it declares, so that always counts.

For example, a plain transfer with a gas limit of 1,000,000 counts as 84,000 while gas is plentiful, which is four times
its minimum. With 8,000,000 gas to spare, each of four validators fills its backlog until that counts 2,000,000.

In this module, a *tip* is the priority fee that a transaction offers above the base fee.
"""

from __future__ import annotations

import heapq
from collections import defaultdict
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from itertools import count
from typing import Protocol

from sequencer.protocol.items.evm_bundle import ENCRYPTED_BUDGET, BudgetId, GasDemand
from sequencer.protocol.pricing import MIN_PRICE
from sequencer.protocol.primitives import QueueKey

LIKELY_GAS_FACTOR = 4
"""While gas is plentiful, a transaction counts with at most this multiple of its minimum gas."""


def estimate_likely_gas(demand: GasDemand) -> int:
    """Return the gas with which a demand counts while its budget is not scarce."""
    return min(demand.certain + demand.possible, LIKELY_GAS_FACTOR * demand.certain)


class GasState(Protocol):
    """The budgets and prices after the latest executed block."""

    def get_spare_gas(self, demand: GasDemand) -> int: ...

    def is_gas_scarce(self, budget: BudgetId) -> bool: ...

    def get_gas_price(self, budget: BudgetId) -> int: ...

    def get_base_fee(self, budget: BudgetId) -> int: ...


@dataclass(slots=True)
class BudgetQueue:
    """One node's demand on one budget."""

    waiting: dict[QueueKey, GasDemand] = field(default_factory=dict)
    """The nonce keys whose next transaction waits for gas or for a lower base fee, in order of arrival."""
    min_tip: int = 0
    """The highest tip that is still waiting. A transaction that offers less must not overtake it."""
    likely_gas: int = 0
    max_gas: int = 0
    """The sum of the gas limits in the backlog."""


class GasPacer:
    """Limits the expected gas of a node's backlog to its share of each budget."""

    def __init__(self, committee_size: int, state: GasState) -> None:
        self.committee_size = committee_size
        self.state = state
        self.queues: defaultdict[BudgetId, BudgetQueue] = defaultdict(BudgetQueue)
        self.is_paused = False
        """Whether no transaction may enter the backlog, because the L1 inbox needs the execution time (B4)."""

    def add_backlog(self, demands: Iterable[GasDemand], sign: int) -> None:
        """Record that an item has entered the backlog (`sign` is 1) or left it (-1)."""
        for demand in demands:
            queue = self.queues[demand.budget]
            queue.likely_gas += sign * estimate_likely_gas(demand)
            queue.max_gas += sign * (demand.certain + demand.possible)

    def has_room(self, demand: GasDemand) -> bool:
        """Return whether a demand may enter the backlog. It may exceed the share, so large ones fit too."""
        queue = self.queues[demand.budget]
        expected = queue.max_gas if self.state.is_gas_scarce(demand.budget) else queue.likely_gas
        return not self.is_paused and expected * self.committee_size < self.state.get_spare_gas(demand)

    def get_tip(self, demand: GasDemand) -> int:
        """Return the wei per gas that the demand offers above the base fee. It is negative if its fee is too low."""
        if demand.max_price:
            return min(0, demand.max_price * MIN_PRICE - self.state.get_gas_price(demand.budget))
        return min(demand.max_priority_fee, demand.max_fee - self.state.get_base_fee(demand.budget))

    def find_unmet(self, demands: Iterable[GasDemand]) -> GasDemand | None:
        """Return the first demand for which an item has to wait, or None if it may enter the backlog."""
        for demand in demands:
            if self.get_tip(demand) < self.queues[demand.budget].min_tip or not self.has_room(demand):
                return demand
        return None

    def is_queued(self, demand: GasDemand) -> bool:
        """Return whether transactions already wait for the demand's gas budget."""
        return bool(self.queues[demand.budget].waiting)

    def outbids_waiting(self, demands: Iterable[GasDemand]) -> bool:
        """Return whether an item offers more than everything that was left waiting after the latest block."""
        return all(self.get_tip(demand) > self.queues[demand.budget].min_tip for demand in demands)

    def is_waiting(self, key: QueueKey) -> bool:
        return any(key in queue.waiting for queue in self.queues.values())

    def stop_waiting(self, key: QueueKey) -> None:
        for queue in self.queues.values():
            queue.waiting.pop(key, None)

    def serve(self, promote: Callable[[QueueKey], None], can_decrypt: Callable[[], bool]) -> None:
        """Call `promote` for the waiting nonce keys by descending tip and then by arrival, while budgets have room."""
        for budget, queue in list(self.queues.items()):
            turns = count()
            heap = [(-self.get_tip(demand), next(turns), key) for key, demand in queue.waiting.items()]
            heapq.heapify(heap)
            has_small_escape = any(demand.is_small_escape for demand in queue.waiting.values())
            smallest = GasDemand(budget, 0, is_small_escape=has_small_escape)
            while heap and heap[0][0] <= 0 and self.has_room(smallest):
                if budget == ENCRYPTED_BUDGET and not can_decrypt():
                    break
                key = heapq.heappop(heap)[2]
                queue.min_tip = max(0, -heap[0][0]) if heap else 0
                if (served := queue.waiting.get(key)) is None or not self.has_room(served):
                    continue
                promote(key)
                if (following := queue.waiting.get(key)) is not None and following != served:
                    heapq.heappush(heap, (-self.get_tip(following), next(turns), key))
            queue.min_tip = max(0, -heap[0][0]) if heap else 0
