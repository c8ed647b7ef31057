"""Release Ethereum transactions no faster than each gas budget admits them, and the highest tips first (A34, O10).

A transaction that is ordered while its budget is spent or its fee is too low has no effect, and counts as spam against
its lane (L9). The gas that a transaction needs is unknown until it runs. Unused gas is free, so a pacer counts a gas
limit in full only while the budget is scarce, which nobody can cause without paying. A bundle pays for all the gas that
it declares, so that always counts.

For example, a plain transfer with a gas limit of 1,000,000 counts as 84,000 while gas is plentiful, which is four times
its minimum. With 8,000,000 gas to spare, each of four validators activates transactions until they count 2,000,000.

In this module, a *tip* is the priority fee that a transaction offers above the base fee.
"""

import heapq
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from itertools import count
from typing import Protocol

from sequencer.ordering.mempool.entry import MempoolEntry
from sequencer.ordering.mempool.occupancy import Occupancy, compute_share
from sequencer.ordering.mempool.pacers.base import Pacer
from sequencer.ordering.mempool.sequence_queue import Queues, extends_queue
from sequencer.protocol.items.extensions.evm_bundle import ENCRYPTED_BUDGET, BudgetId, GasDemand
from sequencer.protocol.items.outcome import Reason, Rejection
from sequencer.protocol.pricing import MIN_PRICE
from sequencer.protocol.primitives import QueueKey

LIKELY_GAS_FACTOR = 4
"""While gas is plentiful, a transaction counts with at most this multiple of its minimum gas."""
RESERVED_SHARE = 1 / 16
"""The fraction of the mempool that one budget's transactions may fill even if another's have filled their share."""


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
    """The sum of the gas limits of the active transactions."""


class GasPacer(Pacer):
    """Limits the expected gas of a node's active transactions to its share of each budget."""

    def __init__(
        self, committee_size: int, state: GasState, occupancy: Occupancy, can_decrypt: Callable[[], bool]
    ) -> None:
        super().__init__()
        self._occupancy = occupancy
        self._can_decrypt = can_decrypt
        self.committee_size = committee_size
        self.state = state
        self.queues: defaultdict[BudgetId, BudgetQueue] = defaultdict(BudgetQueue)
        self.entries_by_budget: Counter[BudgetId] = Counter()
        self.bytes_by_budget: Counter[BudgetId] = Counter()
        self.is_paused = False
        """Whether no transaction may become active, because the L1 inbox needs the execution time (B4)."""

    def applies_to(self, entry: MempoolEntry) -> bool:
        return bool(entry.signed.demands)

    def check_overload(self, entry: MempoolEntry, queues: Queues) -> Rejection | None:
        has_queue = any(self.queues[demand.budget].waiting for demand in entry.signed.demands)
        if has_queue and self._occupancy.exceeds_share(entry, self._get_waiting_share(entry, queues)):
            return Rejection(Reason.QUEUE_FULL, "item", "too many transactions wait for gas; retry later")
        return None

    def _get_waiting_share(self, entry: MempoolEntry, queues: Queues) -> float:
        """Return the fraction of the mempool that an entry may fill if others already wait for the same budget."""
        if not entry.signed.is_encrypted and all(map(self._has_reserve, entry.budgets)):
            return 7 / 8
        if extends_queue(entry, queues):
            return 1 / 4
        if self._outbids_waiting(entry.signed.demands):
            return 3 / 4
        return 1 / 2

    def _has_reserve(self, budget: BudgetId) -> bool:
        return compute_share(self.entries_by_budget[budget], self.bytes_by_budget[budget]) < RESERVED_SHARE

    def admits(self, entry: MempoolEntry) -> bool:
        return self._find_unmet(entry.signed.demands) is None

    def count_paying(self, entry: MempoolEntry, sign: int) -> None:
        for budget in entry.budgets:
            self.entries_by_budget[budget] += sign
            self.bytes_by_budget[budget] += sign * entry.size

    def count_active(self, entry: MempoolEntry, sign: int) -> None:
        for demand in entry.signed.demands:
            queue = self.queues[demand.budget]
            queue.likely_gas += sign * estimate_likely_gas(demand)
            queue.max_gas += sign * (demand.certain + demand.possible)

    def _has_room(self, demand: GasDemand) -> bool:
        """Return whether a demand may become active. It may exceed the share, so large ones fit too."""
        queue = self.queues[demand.budget]
        expected = queue.max_gas if self.state.is_gas_scarce(demand.budget) else queue.likely_gas
        return not self.is_paused and expected * self.committee_size < self.state.get_spare_gas(demand)

    def _get_tip(self, demand: GasDemand) -> int:
        """Return the wei per gas that the demand offers above the base fee. It is negative if its fee is too low."""
        if demand.max_price:
            return min(0, demand.max_price * MIN_PRICE - self.state.get_gas_price(demand.budget))
        return min(demand.max_priority_fee, demand.max_fee - self.state.get_base_fee(demand.budget))

    def _find_unmet(self, demands: Iterable[GasDemand]) -> GasDemand | None:
        """Return the first demand for which an item has to wait, or None if it may become active."""
        for demand in demands:
            if self._get_tip(demand) < self.queues[demand.budget].min_tip or not self._has_room(demand):
                return demand
        return None

    def _outbids_waiting(self, demands: Iterable[GasDemand]) -> bool:
        """Return whether an item offers more than everything that was left waiting after the latest block."""
        return all(self._get_tip(demand) > self.queues[demand.budget].min_tip for demand in demands)

    def add_waiting(self, key: QueueKey, entry: MempoolEntry) -> None:
        demand = self._find_unmet(entry.signed.demands)
        assert demand is not None
        queue = self.queues[demand.budget]
        if key in self.waiting and key not in queue.waiting:
            self.remove_waiting(key)  # It has waited for another budget.
        super().add_waiting(key, entry)
        queue.waiting[key] = demand

    def remove_waiting(self, key: QueueKey) -> None:
        super().remove_waiting(key)
        for queue in self.queues.values():
            queue.waiting.pop(key, None)

    def serve(self, promote: Callable[[QueueKey], None]) -> None:
        """Call `promote` for the waiting nonce keys by descending tip and then by arrival, while budgets have room."""
        for budget, queue in list(self.queues.items()):
            turns = count()
            heap = [(-self._get_tip(demand), next(turns), key) for key, demand in queue.waiting.items()]
            heapq.heapify(heap)
            has_small_escape = any(demand.is_small_escape for demand in queue.waiting.values())
            smallest = GasDemand(budget, 0, is_small_escape=has_small_escape)
            while heap and heap[0][0] <= 0 and self._has_room(smallest):
                if budget == ENCRYPTED_BUDGET and not self._can_decrypt():
                    break
                key = heapq.heappop(heap)[2]
                queue.min_tip = max(0, -heap[0][0]) if heap else 0
                if (served := queue.waiting.get(key)) is None or not self._has_room(served):
                    continue
                promote(key)
                if (following := queue.waiting.get(key)) is not None and following != served:
                    heapq.heappush(heap, (-self._get_tip(following), next(turns), key))
            queue.min_tip = max(0, -heap[0][0]) if heap else 0
