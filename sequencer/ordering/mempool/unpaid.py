"""The small quotas of the transactions that may never pay a fee (O8).

A transaction is *gapped* while one of its predecessors is missing or is itself gapped. A *duplicate* uses the sequence
number of a transaction that is already in the lane, so at most one of the two pays. Together they can fill an eighth of
the mempool, and the limits of other transactions do not count them.
"""

from sequencer.ordering.mempool.entry import MempoolEntry
from sequencer.ordering.mempool.window import PayerTotals
from sequencer.protocol.bounds import TableBounds
from sequencer.protocol.primitives import Address, Digest

MAX_GAPPED_ENTRIES = 2_000
MAX_GAPPED_BYTES = 6 << 20
MAX_DUPLICATE_ENTRIES = 500
MAX_DUPLICATE_BYTES = 2 << 20


class UnpaidQuotas:
    """Counts gapped and duplicate transactions. One that is both counts as gapped."""

    def __init__(self) -> None:
        self.gapped: dict[Address, dict[Digest, MempoolEntry]] = {}
        self.gapped_entries = PayerTotals()
        self.gapped_bytes = PayerTotals()
        self._duplicate_entries = self._duplicate_bytes = 0

    @property
    def entries(self) -> int:
        return self.gapped_entries.total + self._duplicate_entries

    @property
    def size(self) -> int:
        """The decoded size of all these transactions, in bytes."""
        return self.gapped_bytes.total + self._duplicate_bytes

    def get_bounds(self) -> TableBounds:
        """Return the size and bound of every table (I11)."""
        return {
            "gapped_entries": (self.gapped_entries.total, MAX_GAPPED_ENTRIES),
            "gapped_bytes": (self.gapped_bytes.total, MAX_GAPPED_BYTES),
        }

    def count(self, entry: MempoolEntry, sign: int) -> None:
        """Record that a gapped or duplicate entry has been added (`sign` is 1) or removed (-1)."""
        if not entry.is_gapped:
            self._duplicate_entries += sign
            self._duplicate_bytes += sign * entry.size
            return
        self.gapped_entries.add(entry.payer, sign)
        self.gapped_bytes.add(entry.payer, sign * entry.size)
        entries = self.gapped.setdefault(entry.payer, {})
        if sign > 0:
            entries[entry.id] = entry
        else:
            del entries[entry.id]
        if not entries:
            del self.gapped[entry.payer]

    def has_room_for_duplicate(self, entry: MempoolEntry) -> bool:
        """Return whether another duplicate fits. They are never evicted, because they enter the lane."""
        fits = self._duplicate_bytes + entry.size <= MAX_DUPLICATE_BYTES
        return fits and self._duplicate_entries < MAX_DUPLICATE_ENTRIES

    def is_exceeded(self, new: MempoolEntry | None = None) -> bool:
        """Return whether the gapped transactions, with a `new` one if it is given, exceed their quota."""
        return self._find_scarce(new) is not None

    def find_evictable(self, new: MempoolEntry | None = None) -> MempoolEntry | None:
        """Return the last gapped transaction of the payer that uses most of an exceeded quota.

        Return None if the quota is not exceeded, or if the payer of `new` would use at least as much as any other.
        """
        if (scarce := self._find_scarce(new)) is None or not scarce[0].by_payer:
            return None
        usage = scarce[0].by_payer
        added = scarce[1]
        payer = max(usage, key=usage.__getitem__)
        if new is not None and usage.get(new.payer, 0) + added >= usage[payer]:
            return None
        held = (entry for entry in self.gapped[payer].values() if entry.is_held)
        return max(held, key=lambda entry: entry.nonces[0][1], default=None)

    def _find_scarce(self, new: MempoolEntry | None) -> tuple[PayerTotals, int] | None:
        """Return the usage of a limit that is exceeded, and what `new` adds to it, or None within both limits."""
        for usage, added, limit in (
            (self.gapped_entries, int(new is not None), MAX_GAPPED_ENTRIES),
            (self.gapped_bytes, 0 if new is None else new.size, MAX_GAPPED_BYTES),
        ):
            if usage.total + added > limit:
                return usage, added
        return None
