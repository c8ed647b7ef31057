"""Release transactions only while the admission window of their source has room (O6)."""

from collections.abc import Callable

from sequencer.ordering.mempool.entry import MempoolEntry
from sequencer.ordering.mempool.pacers.base import Pacer
from sequencer.ordering.mempool.sequence_queue import Queues
from sequencer.protocol.primitives import QueueKey


class AdmissionPacer(Pacer):
    """Counts the active transactions towards the admission windows."""

    def applies_to(self, entry: MempoolEntry) -> bool:
        return True

    def check_overload(self, entry: MempoolEntry, queues: Queues) -> None:
        """Refuse nothing, because screening has refused the excess before decoding it."""

    def admits(self, entry: MempoolEntry) -> bool:
        return entry.window.admits(entry.payer, entry.signed.item_bytes)

    def count_active(self, entry: MempoolEntry, sign: int) -> None:
        entry.window.add_active(entry.payer, sign * entry.weight)

    def serve(self, promote: Callable[[QueueKey], None]) -> None:
        for key in list(self.waiting):
            promote(key)
