"""How much of the mempool's memory is in use, measured by the decoded size of its transactions (O8)."""

from sequencer.ordering.mempool.entry import MempoolEntry
from sequencer.ordering.mempool.unpaid import UnpaidQuotas
from sequencer.ordering.mempool.window import PayerTotals
from sequencer.protocol.bounds import TableBounds

MAX_ENTRIES = 20_000
MAX_BYTES = 64 << 20
"""Limit on the decoded size of all transactions."""


def compute_share(count: int, size: int) -> float:
    """Return the fraction of the mempool that `count` transactions of together `size` bytes fill."""
    return max(count / MAX_ENTRIES, size / MAX_BYTES)


class Occupancy:
    """The number and the size of the mempool's transactions."""

    def __init__(self) -> None:
        self.entries = 0
        self.entries_with_turns = 0
        """The number of gossiped transactions that were admitted with a turn to wait for (O7)."""
        self.sizes = PayerTotals()
        self.unpaid = UnpaidQuotas()

    def get_bounds(self) -> TableBounds:
        """Return the size and bound of every table (I11)."""
        return {
            "mempool_entries": (self.entries, MAX_ENTRIES),
            "mempool_entries_with_turns": (self.entries_with_turns, self.entries),
            "mempool_bytes": (self.sizes.total, MAX_BYTES),
            **self.unpaid.get_bounds(),
        }

    def count(self, entry: MempoolEntry, sign: int) -> None:
        """Record that an entry has been added (`sign` is 1) or removed (-1)."""
        self.entries += sign
        self.entries_with_turns += sign * (entry.turn is not None)
        self.sizes.add(entry.payer, sign * entry.size)
        if not entry.will_pay:
            self.unpaid.count(entry, sign)

    def is_full_for(self, entry: MempoolEntry) -> bool:
        """Return whether a new entry exceeds a limit of the whole mempool."""
        return self.entries >= MAX_ENTRIES or self.sizes.total + entry.size > MAX_BYTES

    def exceeds_share(self, entry: MempoolEntry, share: float) -> bool:
        """Return whether a new entry and the transactions that will pay exceed this share of one of those limits."""
        size = self.sizes.total - self.unpaid.size + entry.size
        return self.entries - self.unpaid.entries >= share * MAX_ENTRIES or size > share * MAX_BYTES
