"""The data structures of `Mempool`: its entries, timers, fee reservations and records of recent transactions.

It uses one sequence number (nonce) in one of its payer's independent nonce keys. A bundle of Ethereum transactions uses
one per leg, and each sender counts as a payer with a single nonce key.

A lane is the chain of batches through which a validator submits transactions for ordering.
"""

from __future__ import annotations

import enum
import heapq
from collections import OrderedDict
from collections.abc import Container, Iterable
from dataclasses import dataclass, field
from typing import Literal, NamedTuple

from sequencer.ordering.mempool.decryption_pacing import DecryptionPacer
from sequencer.ordering.mempool.gas_pacing import GasPacer
from sequencer.ordering.mempool.slot_pacing import SlotPacer
from sequencer.ordering.mempool.window import AdmissionWindow, compute_weight
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.item import CheckedItem, ClientItem, SignedBundle
from sequencer.protocol.parameters import Parameters
from sequencer.protocol.primitives import Address, Digest, Height, Nonce, QueueKey

_MIN_SWEEP_SIZE = 1_024
"""A timer queue smaller than this is not worth sweeping."""
MAX_DROPPED_TXS = 20_000
"""Limit on records of dropped transactions. The oldest is evicted first."""
MAX_GOSSIP_RECORDS = 4_096
"""The same for records of gossiped transactions."""


class EntryStage(enum.Enum):
    """The progress of a transaction in the mempool."""

    HELD = "held"
    """Waiting for its predecessor, its validity window, its inclusion delay or lane capacity."""
    IN_LANE = "laned"
    """Passed to this validator's lane for batching."""
    BATCHED = "batched"
    """In one of this validator's durable batches."""


@dataclass(slots=True)
class MempoolEntry:
    """A transaction in the mempool. Times are monotonic milliseconds."""

    signed: ClientItem
    window: AdmissionWindow
    """The window of the source from which it arrived."""
    admitted_ms: int
    is_gossiped: bool
    """Whether it arrived by gossip. It is then not gossiped again unless a client also submits it."""
    include_ms: int
    """The earliest time at which it may enter the lane."""
    gossip_ms: int | None
    """The earliest time to gossip it, or None for never. A node without a lane also rechecks admission then."""
    pacer: GasPacer | None = None
    """Set for Ethereum transactions, plain or encrypted, which enter the backlog only while there is gas for them."""
    decryption_pacer: DecryptionPacer | None = None
    """Set for encrypted bundles, which enter the backlog only while blocks can decrypt them."""
    slot_pacer: SlotPacer | None = None
    """Set for bundles that need a verdict, which enter the backlog only while their rollups have free slots."""
    slot_misses: int = 0
    """How many blocks have rejected it for lack of a slot."""
    rank_delay_ms: int = 0
    """How long this validator leaves a gossiped transaction to those of a lower rank (O7)."""
    forwarded_ms: int = 0
    """When this node last passed on another node's retransmission of it, or 0 (O7)."""
    stage: EntryStage = EntryStage.HELD
    is_submitted: bool = False
    """Whether a client of this node has submitted it after it had arrived by gossip."""
    was_accepted: bool = False
    """Whether it was in a batch that an epoch left unordered. It is then evicted only behind a gap (E5)."""
    is_inadmissible: bool = False
    """Whether it failed the last such recheck."""
    is_in_backlog: bool = False
    """Whether it counts towards that window, which it does unless it is parked or validators ignore it."""
    is_gapped: bool = False
    """Whether it waits for a predecessor that is missing or gapped, and so may never pay a fee."""
    is_duplicate: bool = False
    """Whether another transaction with one of its nonces was in the lane when it arrived."""
    ready_ms: int = 0
    """When it entered that backlog."""
    id: Digest = field(init=False)
    nonces: tuple[Nonce, ...] = field(init=False)
    nonce_keys: dict[QueueKey, int] = field(init=False)
    """The first of those nonces in each nonce key. Any others follow it without a gap."""
    is_paced: bool = field(init=False)
    """Whether it routinely has to wait for capacity, although it has all its predecessors."""
    valid_from: Height = field(init=False)
    payer: Address = field(init=False)
    size: int = field(init=False)
    """The estimated memory use in bytes."""
    weight: int = field(init=False)

    def __post_init__(self) -> None:
        signed = self.signed
        self.id = signed.id
        self.nonces = signed.nonces
        self.size = signed.decoded_bytes
        self.nonce_keys, self.payer = dict(reversed(self.nonces)), self.nonces[0][0][0]
        self.valid_from = signed.valid_from
        self.is_paced = self.pacer is not None or self.decryption_pacer is not None or self.slot_pacer is not None
        self.weight = compute_weight(signed.item_bytes)

    @property
    def bundle(self) -> Bundle:
        """The bundle of an entry that has a slot pacer."""
        assert isinstance(self.signed, SignedBundle)
        return self.signed.bundle

    def enter_backlog(self, now_ms: int) -> None:
        if not self.is_in_backlog:
            self.is_in_backlog = True
            self.ready_ms = now_ms
            self.window.add_backlog(self.payer, self.weight)
            if self.is_paced:
                self._report_to_pacer(1)

    def leave_backlog(self) -> None:
        if self.is_in_backlog:
            self.is_in_backlog = False
            self.window.add_backlog(self.payer, -self.weight)
            if self.is_paced:
                self._report_to_pacer(-1)

    def _report_to_pacer(self, count: int) -> None:
        if self.pacer is not None:
            self.pacer.add_backlog(self.signed.demands, count)
        if self.decryption_pacer is not None:
            self.decryption_pacer.backlog += count
        if self.slot_pacer is not None:
            self.slot_pacer.add_backlog(self.bundle, count)


class FeeReservations:
    """The maximum fees of the transactions in the mempool, per sequence number and summed per payer (A17).

    Admission uses the sums to check a payer's fee balance without visiting all of its transactions.
    """

    def __init__(self, parameters: Parameters) -> None:
        self._parameters = parameters
        self._by_sequence: dict[QueueKey, dict[int, int]] = {}
        self._highest: dict[QueueKey, int] = {}
        """An upper bound on each nonce key's reserved sequence numbers."""
        self._totals: dict[Address, int] = {}

    def update(self, nonce: Nonce, newest: ClientItem | None) -> None:
        """Reserve the fee of the newest bundle at a sequence number, or release the reservation if it is None."""
        queue_key, sequence = nonce
        fees = self._by_sequence.setdefault(queue_key, {})
        total = self._totals.pop(queue_key[0], 0) - fees.pop(sequence, 0)
        if newest is not None:
            fees[sequence] = newest.compute_reservation(nonce, self._parameters)
            total += fees[sequence]
            self._highest[queue_key] = max(sequence, self._highest.get(queue_key, 0))
        if total:
            self._totals[queue_key[0]] = total
        if not fees:
            del self._by_sequence[queue_key], self._highest[queue_key]

    def compute_pending_fees(self, key: QueueKey, first: int) -> int:
        """Return the payer's reserved fees for earlier sequence numbers of this nonce key and for its other keys."""
        total = self._totals.get(key[0], 0)
        if first > self._highest.get(key, -1):
            return total
        fees = self._by_sequence[key]
        later = range(first, self._highest[key] + 1)
        return total - sum(fees.get(sequence, 0) for sequence in later)


class TimerQueue:
    """Transaction timers, keyed by time or by height. A transaction may have several, and many share a key.

    Timers are cancelled lazily. Those of removed transactions are swept out whenever their number has doubled (I11).
    """

    def __init__(self) -> None:
        self._keys: list[int] = []
        """A heap."""
        self._ids: dict[int, list[Digest]] = {}
        self.size = 0
        self._sweep_at = _MIN_SWEEP_SIZE

    @property
    def next_due(self) -> int | None:
        """The time or height of the earliest timer, or None."""
        return self._keys[0] if self._keys else None

    def add(self, at: int, item_id: Digest, live_ids: Container[Digest]) -> None:
        """Add a timer for `item_id`. `live_ids` are the transactions whose timers must survive a sweep."""
        if self.size >= self._sweep_at:
            self._sweep(live_ids)
        if at not in self._ids:
            heapq.heappush(self._keys, at)
            self._ids[at] = []
        self._ids[at].append(item_id)
        self.size += 1

    def pop_due(self, limit: int) -> list[Digest]:
        """Remove the timers up to and including `limit`, and return their ids in order, without duplicates."""
        due: list[Digest] = []
        while self._keys and self._keys[0] <= limit:
            due += self._ids.pop(heapq.heappop(self._keys))
        self.size -= len(due)
        return list(dict.fromkeys(due))

    def _sweep(self, live_ids: Container[Digest]) -> None:
        live = ((at, list(dict.fromkeys(filter(live_ids.__contains__, ids)))) for at, ids in self._ids.items())
        self._ids = {at: ids for at, ids in live if ids}
        self._keys = sorted(self._ids)  # A sorted list is a valid heap.
        self.size = sum(map(len, self._ids.values()))
        self._sweep_at = max(_MIN_SWEEP_SIZE, 2 * self.size)


class DropReason(enum.Enum):
    """Why a transaction left the mempool without being executed."""

    REPLACED = "replaced"
    """Another transaction used the same payer, nonce key and sequence number."""
    EXPIRED = "expired"
    """Its validity window ended."""
    EVICTED = "evicted"
    """It exceeded a limit of the mempool or became inadmissible. Another node may still order it (O8)."""


class DroppedTx(NamedTuple):
    """The record of a dropped transaction."""

    reason: DropReason
    height: Height
    """The executed height when it was dropped."""
    replaced_by: Digest | None
    """The id of its replacement, if any."""


class DroppedTxs:
    """Recently dropped transactions by bundle id, for status queries. The records are not persisted (A18)."""

    def __init__(self) -> None:
        self._dropped: OrderedDict[Digest, DroppedTx] = OrderedDict()

    def add(self, bundle_id: Digest, dropped: DroppedTx) -> None:
        """Record a dropped transaction, replacing any earlier record of it."""
        self.discard(bundle_id)
        self._dropped[bundle_id] = dropped
        if len(self._dropped) > MAX_DROPPED_TXS:
            self._dropped.popitem(last=False)

    def discard(self, bundle_id: Digest) -> None:
        """Delete the record of a transaction, if there is one."""
        self._dropped.pop(bundle_id, None)

    def get(self, bundle_id: Digest) -> DroppedTx | None:
        """Return the record, or None if the transaction was not dropped recently."""
        return self._dropped.get(bundle_id)

    @property
    def size(self) -> int:
        """The number of records."""
        return len(self._dropped)


class GossipRecord(NamedTuple):
    """When this node first published a transaction by gossip, or received it that way."""

    action: Literal["published", "received"]
    time_ms: int
    """Unix time by this node's clock."""


class GossipLog:
    """The records of recently gossiped transactions by bundle id, for traces. They are not persisted."""

    def __init__(self) -> None:
        self.records: OrderedDict[Digest, GossipRecord] = OrderedDict()

    def add_received(self, items: Iterable[CheckedItem], time_ms: int) -> None:
        """Record the valid transactions of a gossip message."""
        record = GossipRecord("received", time_ms)
        for item in items:
            if isinstance(item, ClientItem):
                self.add(item.id, record)

    def add(self, bundle_id: Digest, record: GossipRecord) -> None:
        """Keep a record unless the transaction already has one."""
        self.records.setdefault(bundle_id, record)
        if len(self.records) > MAX_GOSSIP_RECORDS:
            self.records.popitem(last=False)
