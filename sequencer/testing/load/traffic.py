"""The supply of signed transactions for the load generator."""

import heapq
from typing import Protocol

from msgspec import Struct

from sequencer.protocol.items.client_item import ClientItem
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.primitives import Address, Digest

MAX_PRESIGNED_BYTES = 512 << 20
TX_OVERHEAD_BYTES = 300
"""The approximate memory that a stored transaction needs in addition to its encoding."""


class LoadTx(Struct, frozen=True, gc=False):
    """A signed transaction, reduced to the fields needed to send it and check its outcome."""

    number: int
    """The position in signing order, in which each nonce key's sequence numbers ascend."""
    item_bytes: bytes
    id: Digest
    payer: Address
    nonce_key: int
    sequence: int
    weight: int
    """The amount that the transaction adds to rates and counts: 1, or the number of its data entries."""
    expected: Status

    @classmethod
    def from_signed(cls, number: int, signed: ClientItem, weight: int = 1, expected: Status = Status.COMMIT) -> LoadTx:
        (payer, nonce_key), sequence = signed.nonces[0]
        return cls(
            number=number,
            item_bytes=signed.item_bytes,
            id=signed.id,
            payer=payer,
            nonce_key=nonce_key,
            sequence=sequence,
            weight=weight,
            expected=expected,
        )


class Traffic(Protocol):
    """An endless series of transactions."""

    def make(self, number: int, max_weight: int) -> LoadTx:
        """Sign the transaction at position `number`, with a weight of at most `max_weight`."""


class TxPool:
    """Supplies transactions in signing order, and signs more when it is empty.

    A rejected transaction leaves its sequence number unused, which would block all later ones of its nonce key. It is
    therefore put back and fills the next slot of the schedule, so nothing has to be signed twice.
    """

    def __init__(self, traffic: Traffic, max_bytes: int = MAX_PRESIGNED_BYTES) -> None:
        self._traffic = traffic
        self._max_bytes = max_bytes
        self._heap: list[tuple[int, LoadTx]] = []
        self._signed = 0
        self._bytes = 0
        self.weight = 0
        """The total weight of the stored transactions."""

    def fill(self, weight: int, max_tx_weight: int) -> None:
        """Sign ahead until the pool holds `weight` or reaches its memory limit."""
        while self.weight < weight and self._bytes < self._max_bytes:
            self.put(self._sign(min(max_tx_weight, weight - self.weight)))

    def pop(self, max_tx_weight: int) -> LoadTx:
        """Return the earliest transaction. The limit applies only if a new one has to be signed."""
        if not self._heap:
            return self._sign(max_tx_weight)
        _, tx = heapq.heappop(self._heap)
        self.weight -= tx.weight
        self._bytes -= len(tx.item_bytes) + TX_OVERHEAD_BYTES
        return tx

    def put(self, tx: LoadTx) -> None:
        heapq.heappush(self._heap, (tx.number, tx))
        self.weight += tx.weight
        self._bytes += len(tx.item_bytes) + TX_OVERHEAD_BYTES

    def _sign(self, max_weight: int) -> LoadTx:
        self._signed += 1
        return self._traffic.make(self._signed - 1, max_weight)
