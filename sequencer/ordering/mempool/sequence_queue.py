"""The transactions of one nonce key, by sequence number (nonce).

Four cursors divide the queue of a nonce key. Suppose that 4 has executed, 5 is in the lane, 6 waits for its turn
active, 7 waits for gas, and 9 has arrived before 8:

    sequence number     5               6            7               8              9
    cursor              next_sequence   first_held   first_unready   first_gapped

A transaction that uses nonces of several nonce keys is in all their queues, and advances only when it can do so in
each of them.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from itertools import count
from typing import TypeAlias

from sequencer.ordering.mempool.entry import MempoolEntry
from sequencer.protocol.primitives import Digest, QueueKey


@dataclass(slots=True)
class SequenceQueue:
    """The transactions of one nonce key. The cursors keep the cost of admission independent of their number."""

    next_sequence: int
    """The nonce key's next sequence number in the executed state."""
    first_held: int
    """Every transaction below this sequence number has been passed to the lane."""
    first_unready: int
    """The lowest sequence number that is missing or waits for a pacer. Transactions from there on are parked."""
    first_gapped: int
    """The lowest sequence number that is missing or gapped."""
    slots: dict[int, list[MempoolEntry]] = field(default_factory=dict)
    """The transactions by sequence number, oldest first."""

    @property
    def first_missing(self) -> int:
        """The lowest sequence number that is neither executed nor present."""
        return next(
            sequence for sequence in count(max(self.first_unready, self.first_gapped)) if sequence not in self.slots
        )


Queues: TypeAlias = Mapping[QueueKey, SequenceQueue]
"""The queues of some nonce keys, which include all those of the entry in question."""


def has_predecessors(entry: MempoolEntry, queues: Queues) -> bool:
    """Return whether all earlier transactions of the entry's nonce keys are ready."""
    for key, sequence in entry.nonce_keys.items():  # noqa: SIM110 - a generator is slower, and every admission gets here
        if sequence > queues[key].first_unready:
            return False
    return True


def follows_gap(entry: MempoolEntry, queues: Queues) -> bool:
    """Return whether an earlier transaction of one of the entry's nonce keys is missing or gapped."""
    for key, sequence in entry.nonce_keys.items():  # noqa: SIM110 - as above
        if sequence > queues[key].first_gapped:
            return True
    return False


def list_conflicts(entry: MempoolEntry, queues: Queues) -> list[MempoolEntry]:
    """Return the transactions that use one of a new entry's nonces."""
    conflicts: dict[Digest, MempoolEntry] = {}
    for key, number in entry.nonces:
        for other in queues[key].slots.get(number, ()):
            conflicts[other.id] = other
    return list(conflicts.values())


def extends_queue(entry: MempoolEntry, queues: Queues) -> bool:
    """Return whether the entry comes after all pending transactions of a sender that has some."""
    return any(first > max(queues[key].slots, default=first) for key, first in entry.nonce_keys.items())
