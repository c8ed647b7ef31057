"""Release encrypted bundles no faster than blocks can decrypt them (H6, O11).

A block admits only a few encrypted bundles. Sending it more would waste the lane, because the rest are rejected and
have to be batched again.
"""

from collections.abc import Callable

from sequencer.ordering.mempool.entry import MempoolEntry
from sequencer.ordering.mempool.occupancy import Occupancy
from sequencer.ordering.mempool.pacers.base import Pacer
from sequencer.ordering.mempool.sequence_queue import Queues, extends_queue
from sequencer.protocol.items.extensions.encrypted_bundle import MAX_ENCRYPTED_PER_BLOCK
from sequencer.protocol.items.outcome import Reason, Rejection
from sequencer.protocol.primitives import QueueKey


def follows_other_kind(entry: MempoolEntry, queues: Queues) -> bool:
    """Return whether exactly one of the entry and its pending predecessor is encrypted (O11).

    A block admits its encrypted bundles first, and may have no room for them, so the two must not share a block.
    """
    key, sequence = entry.nonces[0]
    for predecessor in queues[key].slots.get(sequence - 1, ()):
        if predecessor.signed.is_encrypted != entry.signed.is_encrypted:
            return True
    return False


class DecryptionPacer(Pacer):
    """Limits a node's active encrypted bundles to its share of one block's capacity."""

    def __init__(self, committee_size: int, occupancy: Occupancy) -> None:
        super().__init__()
        self._occupancy = occupancy
        self.active = 0
        self.rebind(committee_size, MAX_ENCRYPTED_PER_BLOCK)

    def rebind(self, committee_size: int, block_capacity: int) -> None:
        """Adopt the limits of a new committee."""
        self._limit = max(1, block_capacity // committee_size)

    def has_room(self) -> bool:
        """Return whether another encrypted bundle may become active."""
        return self.active < self._limit

    def applies_to(self, entry: MempoolEntry) -> bool:
        return entry.signed.is_encrypted

    def check_overload(self, entry: MempoolEntry, queues: Queues) -> Rejection | None:
        # Long queues must leave room for the first transactions of other senders.
        if self.waiting and self._occupancy.exceeds_share(entry, 1 / 4 if extends_queue(entry, queues) else 1 / 2):
            return Rejection(Reason.QUEUE_FULL, "item", "too many transactions wait for decryption; retry later")
        return None

    def admits(self, entry: MempoolEntry) -> bool:
        return self.has_room()

    def count_active(self, entry: MempoolEntry, sign: int) -> None:
        self.active += sign

    def serve(self, promote: Callable[[QueueKey], None]) -> None:
        for key in list(self.waiting):
            if not self.has_room():
                break
            promote(key)
