"""Release Ethereum transactions no faster than each gas budget admits them, and the highest tips first (A34, O10).

A transaction that is ordered while its budget is spent or its fee is too low has no effect, and counts as spam against
its lane (L9). The gas that a transaction needs is unknown until it runs, and its gas limit is a poor estimate because
unused gas is free. A pacer therefore scales the limits by the fraction that recent transactions really used. Both
amounts exclude the gas that every transaction spends. The declared gas of an encrypted bundle counts in full, because
a block sets all of it aside (H6).
"""

from __future__ import annotations

import heapq
from collections import defaultdict
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from itertools import count
from typing import Protocol

from sequencer.protocol.items.evm_bundle import ENCRYPTED_BUDGET, BudgetId, GasDemand
from sequencer.protocol.primitives import QueueKey

PRIOR_GAS = 1_000_000
"""Counts as declared and used, so that the estimate equals the gas limit until much gas has been left unused."""
SAFETY_FACTOR = 2
"""Allows for refunds and for variation between transactions."""
MEMORY_BLOCKS = 8
"""Each block reduces the weight of earlier ones by the inverse of this number."""


class GasState(Protocol):
    """The budgets and prices after the latest executed block."""

    def get_available_gas(self, budget: BudgetId) -> int: ...

    def get_base_fee(self, budget: BudgetId) -> int: ...


@dataclass(slots=True)
class BudgetQueue:
    """One node's demand on one budget."""

    waiting: dict[QueueKey, GasDemand] = field(default_factory=dict)
    """The nonce keys whose next transaction waits for gas or for a lower base fee, in order of arrival."""
    min_tip: int = 0
    """The highest tip that is still waiting. A transaction that offers less must not overtake it."""
    backlog_certain: int = 0
    backlog_possible: int = 0
    recently_possible: int = 0
    recently_used: int = 0


class GasPacer:
    """Limits the expected gas of a node's backlog to its share of each budget."""

    def __init__(self, committee_size: int, state: GasState) -> None:
        self.committee_size, self.state = committee_size, state
        self.queues: defaultdict[BudgetId, BudgetQueue] = defaultdict(BudgetQueue)
        self.is_paused = False
        """Whether no transaction may enter the backlog, because the L1 inbox needs the execution time (B4)."""

    def add_backlog(self, demands: Iterable[GasDemand], sign: int) -> None:
        """Record that an item has entered the backlog (`sign` is 1) or left it (-1)."""
        for demand in demands:
            queue = self.queues[demand.budget]
            queue.backlog_certain += sign * demand.certain
            queue.backlog_possible += sign * demand.possible

    def on_executed(self, usage: Iterable[tuple[GasDemand, int]]) -> None:
        """Learn from the gas that the backlog used in a block. A spent budget discards what was learned about it."""
        for queue in self.queues.values():
            queue.recently_possible = queue.recently_possible * (MEMORY_BLOCKS - 1) // MEMORY_BLOCKS
            queue.recently_used = queue.recently_used * (MEMORY_BLOCKS - 1) // MEMORY_BLOCKS
        for demand, gas_used in usage:
            queue = self.queues[demand.budget]
            queue.recently_possible += demand.possible
            queue.recently_used += max(0, gas_used - demand.certain)
        for budget, queue in self.queues.items():
            if self.state.get_available_gas(budget) <= 0:
                queue.recently_possible = queue.recently_used = 0

    def has_room(self, budget: BudgetId) -> bool:
        """Return whether another transaction may enter the backlog. It may exceed the share, so large ones fit too."""
        if self.is_paused:
            return False
        queue = self.queues[budget]
        possible = PRIOR_GAS + queue.recently_possible
        used = min(possible, PRIOR_GAS + SAFETY_FACTOR * queue.recently_used)
        expected = queue.backlog_certain + queue.backlog_possible * used // possible
        return expected * self.committee_size < self.state.get_available_gas(budget)

    def get_tip(self, demand: GasDemand) -> int:
        """Return the wei per gas that the demand offers above the base fee. It is negative if its fee is too low."""
        return min(demand.max_priority_fee, demand.max_fee - self.state.get_base_fee(demand.budget))

    def find_unmet(self, demands: Iterable[GasDemand]) -> GasDemand | None:
        """Return the first demand for which an item has to wait, or None if it may enter the backlog."""
        for demand in demands:
            if self.get_tip(demand) < self.queues[demand.budget].min_tip or not self.has_room(demand.budget):
                return demand
        return None

    def is_queued(self, demand: GasDemand) -> bool:
        """Return whether transactions already wait for the demand's budget."""
        return bool(self.queues[demand.budget].waiting)

    def outbids_waiting(self, demands: Iterable[GasDemand]) -> bool:
        """Return whether an item offers more than everything that was left waiting after the latest block."""
        return all(self.get_tip(each) > self.queues[each.budget].min_tip for each in demands)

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
            while heap and heap[0][0] <= 0 and self.has_room(budget) and (budget != ENCRYPTED_BUDGET or can_decrypt()):
                key = heapq.heappop(heap)[2]
                queue.min_tip = max(0, -heap[0][0]) if heap else 0
                served = queue.waiting.get(key)
                promote(key)
                if (following := queue.waiting.get(key)) is not None and following != served:
                    heapq.heappush(heap, (-self.get_tip(following), next(turns), key))
            queue.min_tip = max(0, -heap[0][0]) if heap else 0
