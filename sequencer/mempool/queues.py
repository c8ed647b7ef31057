"""The mempool's transactions, queued by sequence number (nonce) and limited by decoded size (A6, O6, O8).

A channel is one series of sequence numbers. Its *ready* transactions have all their predecessors and count towards an
admission window. The rest are *parked*. This module uses only the channel, sequence number, payer and sizes of entries,
so it does not depend on the format of transactions.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Sequence
from dataclasses import dataclass, field
from itertools import count, takewhile

from sequencer.mempool.tables import ChannelKey, EntryStage, MempoolEntry
from sequencer.mempool.window import PayerTotals
from sequencer.types.outcome import Reason, Rejection
from sequencer.types.primitives import Digest, TableBounds

MAX_ENTRIES = 20_000
MAX_BYTES = 64 << 20
"""Limit on the decoded size of all transactions."""
MAX_BYTES_PER_PAYER = 48 << 20
MAX_BYTES_TO_PARK = 4 << 20
"""A payer whose transactions would exceed this size cannot add a parked one, which might never pay a fee."""
MAX_AGE_MS = 120_000
"""A transaction that is parked, or that validators ignore, is evicted at this age."""
MAX_SUCCESSORS = 16
"""How far a sequence number may be ahead of the first one that is not ready."""
MAX_TXS_PER_SEQUENCE = 2
"""Limit per sequence number, enough for a transaction and its cancellation. Only one of them pays a fee (A18)."""


@dataclass(slots=True)
class ChannelQueue:
    """The transactions of one channel. The cursors keep the cost of admission independent of their number."""

    next_sequence: int
    """The channel's next sequence number in the executed state."""
    first_held: int
    """Every transaction below this sequence number has been passed to the lane."""
    first_unready: int
    """The lowest sequence number that is missing or waits for the window. Transactions from there on are parked."""
    slots: dict[int, list[MempoolEntry]] = field(default_factory=dict)
    """The transactions by sequence number, oldest first."""

    @property
    def first_missing(self) -> int:
        """The lowest sequence number that is neither executed nor present."""
        return next(sequence for sequence in count(self.first_unready) if sequence not in self.slots)


class TransactionQueues:
    """The queues of all channels. The `find_*` methods select transactions for the caller to remove."""

    def __init__(self) -> None:
        self.entries: dict[Digest, MempoolEntry] = {}
        """In order of admission."""
        self.channels: dict[ChannelKey, ChannelQueue] = {}
        self.throttled: dict[ChannelKey, None] = {}
        """Channels whose next parked transaction waits only for the admission window."""
        self._gapped: OrderedDict[ChannelKey, None] = OrderedDict()
        """Channels that may have parked transactions, oldest first. No other channel has any."""
        self._bytes = PayerTotals()

    def get_bounds(self) -> TableBounds:
        """Return the size and bound of every table (I11)."""
        return {"mempool_entries": (len(self.entries), MAX_ENTRIES), "mempool_bytes": (self._bytes.total, MAX_BYTES)}

    def check_limits(self, entry: MempoolEntry, queue: ChannelQueue) -> Rejection | None:
        """Return a rejection if a new entry exceeds a limit of its channel or payer."""
        if entry.sequence - queue.first_unready > MAX_SUCCESSORS:
            detail = f"is more than {MAX_SUCCESSORS} ahead of the awaited number {queue.first_unready}; send that first"
            return Rejection(Reason.QUEUE_FULL, "item.body.sequence", detail)
        conflicts = queue.slots.get(entry.sequence)
        if conflicts and sum(conflict.stage is not EntryStage.HELD for conflict in conflicts) >= MAX_TXS_PER_SEQUENCE:
            detail = f"is already used by {MAX_TXS_PER_SEQUENCE} pending transactions; wait for one to execute"
            return Rejection(Reason.QUEUE_FULL, "item.body.sequence", detail)
        limit = MAX_BYTES_TO_PARK if entry.sequence > queue.first_unready else MAX_BYTES_PER_PAYER
        if self._bytes.by_payer.get(entry.payer, 0) + entry.size > limit:
            detail = (
                f"has reached {limit >> 20} MiB of pending transactions; wait, then send number {queue.first_unready}"
            )
            return Rejection(Reason.QUEUE_FULL, "item.body.payer", detail)
        return None

    def is_full_for(self, entry: MempoolEntry) -> bool:
        """Return whether a new entry exceeds a limit of the whole mempool."""
        return len(self.entries) >= MAX_ENTRIES or self._bytes.total + entry.size > MAX_BYTES

    def add(self, entry: MempoolEntry, queue: ChannelQueue, now_ms: int) -> list[MempoolEntry]:
        """Add an entry to its channel's queue, and return the older ones with the same sequence number."""
        self.channels[entry.channel_key] = queue
        self.entries[entry.id] = entry
        self._bytes.add(entry.payer, entry.size)
        slot = queue.slots.setdefault(entry.sequence, [])
        slot.append(entry)
        if entry.sequence > queue.first_unready:
            self._gapped[entry.channel_key] = None
        else:
            queue.first_held = min(queue.first_held, entry.sequence)
            entry.enter_backlog(now_ms)
        return slot[:-1]

    def remove(self, entry: MempoolEntry) -> Sequence[MempoolEntry]:
        """Remove an entry, and return the remaining ones with the same sequence number."""
        key, queue = entry.channel_key, self.channels[entry.channel_key]
        del self.entries[entry.id]
        self._bytes.add(entry.payer, -entry.size)
        entry.leave_backlog()
        slot = queue.slots[entry.sequence]
        slot.remove(entry)
        if not slot:
            del queue.slots[entry.sequence]
            if queue.next_sequence <= entry.sequence < queue.first_unready:
                self._open_gap(key, entry.sequence)
        if not queue.slots:
            del self.channels[key]
            self._gapped.pop(key, None)
            self.throttled.pop(key, None)
        return slot

    def _open_gap(self, key: ChannelKey, missing: int) -> None:
        """Park the successors of a removed transaction. Those in the lane stay in the backlog until ordered."""
        queue = self.channels[key]
        self._gapped[key] = None
        for sequence in range(missing + 1, queue.first_unready):
            for entry in queue.slots[sequence]:
                if entry.stage is EntryStage.HELD:
                    entry.leave_backlog()
        queue.first_unready, queue.first_held = missing, min(queue.first_held, missing)

    def unpark(self, key: ChannelKey, now_ms: int) -> None:
        """Make a channel's transactions ready, until one is missing or does not fit its admission window."""
        queue = self.channels[key]
        self.throttled.pop(key, None)
        while slot := queue.slots.get(queue.first_unready):
            newest = slot[-1]
            if newest.stage is EntryStage.HELD and not (newest.is_in_backlog or newest.window.admits(newest.payer)):
                self.throttled[key] = None
                return
            for entry in slot:
                entry.enter_backlog(now_ms)
            queue.first_unready += 1

    def requeue(self, entry: MempoolEntry) -> None:
        """Take back a transaction that the lane has ordered without effect."""
        queue = self.channels[entry.channel_key]
        entry.stage = EntryStage.HELD
        queue.first_held = min(queue.first_held, entry.sequence)
        if entry.sequence > queue.first_unready:
            self._gapped[entry.channel_key] = None
            entry.leave_backlog()

    def advance(self, key: ChannelKey, expected: int) -> list[MempoolEntry]:
        """Move a channel's cursors up to the executed state, and return the transactions that they have passed."""
        queue = self.channels[key]
        passed: Sequence[int] = range(queue.next_sequence, expected)
        if len(passed) > len(queue.slots):
            passed = [sequence for sequence in queue.slots if sequence < expected]
        queue.next_sequence = expected
        queue.first_held = max(queue.first_held, expected)
        queue.first_unready = max(queue.first_unready, expected)
        return [entry for sequence in passed for entry in queue.slots.get(sequence, ())]

    def find_far_ahead(self, key: ChannelKey) -> list[MempoolEntry]:
        """Return the transactions more than `MAX_SUCCESSORS` above a gap that opened after their admission."""
        queue = self.channels.get(key)
        if queue is None or key in self.throttled or len(queue.slots) == queue.first_unready - queue.next_sequence:
            return []
        slots = (slot for sequence, slot in queue.slots.items() if sequence > queue.first_unready + MAX_SUCCESSORS)
        return [entry for slot in slots for entry in slot if entry.stage is EntryStage.HELD]

    def find_aged(self, now_ms: int) -> list[MempoolEntry]:
        """Return the transactions that have reached `MAX_AGE_MS` and are not on their way into a block."""
        old = takewhile(lambda entry: now_ms - entry.admitted_ms >= MAX_AGE_MS, self.entries.values())
        return [entry for entry in old if entry.stage is EntryStage.HELD and not entry.is_in_backlog]

    def find_evictable(self, spared: ChannelKey) -> MempoolEntry | None:
        """Return the last transaction of the oldest channel with a gap, trying the channel `spared` last."""
        if spared in self._gapped:
            self._gapped.move_to_end(spared)
        while self._gapped:
            key = next(iter(self._gapped))
            queue = self.channels[key]
            entry = queue.slots[max(queue.slots)][-1]
            if entry.stage is EntryStage.HELD and entry.sequence > queue.first_unready:
                return entry
            del self._gapped[key]
        return None
