"""The interface through which each kind of capacity limits the mempool."""

from abc import ABC, abstractmethod
from collections.abc import Callable

from sequencer.ordering.mempool.entry import MempoolEntry
from sequencer.ordering.mempool.sequence_queue import Queues
from sequencer.protocol.items.outcome import Rejection
from sequencer.protocol.primitives import QueueKey


class Pacer(ABC):
    """Limits the active transactions to one kind of capacity, and lists the nonce keys that wait for it."""

    def __init__(self) -> None:
        self.waiting: dict[QueueKey, MempoolEntry] = {}
        """The next transaction of each nonce key that waits for this pacer, in service order."""
        self.holds = 0
        """How often a nonce key has begun to wait."""

    @abstractmethod
    def applies_to(self, entry: MempoolEntry) -> bool:
        """Return whether a transaction needs this capacity. The answer never changes."""

    @abstractmethod
    def check_overload(self, entry: MempoolEntry, queues: Queues) -> Rejection | None:
        """Return a rejection if so many transactions wait that the mempool should not take a new one."""

    @abstractmethod
    def admits(self, entry: MempoolEntry) -> bool:
        """Return whether a parked transaction may become active."""

    @abstractmethod
    def count_active(self, entry: MempoolEntry, sign: int) -> None:
        """Record that a transaction has become active (`sign` is 1) or inactive (-1)."""

    def count_paying(self, entry: MempoolEntry, sign: int) -> None:  # noqa: B027 - not every pacer needs this
        """Record that the mempool has gained (`sign` is 1) or lost (-1) a transaction that will pay a fee."""

    def add_waiting(self, key: QueueKey, entry: MempoolEntry) -> None:
        """Let a nonce key wait for this pacer. One that already waits keeps its place."""
        self.holds += key not in self.waiting
        self.waiting[key] = entry

    def remove_waiting(self, key: QueueKey) -> None:
        del self.waiting[key]

    @abstractmethod
    def serve(self, promote: Callable[[QueueKey], None]) -> None:
        """Call `promote` for the waiting nonce keys in turn, while there may be capacity for them."""
