"""Admission of client transactions, and their hand-over to this validator's lane (A5, A6, A18).

A transaction is a signed bundle. Each payer has several channels, which are independent series of sequence numbers
(nonces). The replica submits transactions here, and the mempool passes them to the lane for batching in sequence order.
A transaction stays until its sequence number is consumed, or until it expires, is replaced or is evicted.

If the node has no lane or its lane stalls, it gossips its transactions. Each receiving validator waits in proportion to
its rank for that transaction, so that usually only one includes it.

A lane is one validator's hash chain of batches.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Container, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Protocol, TypeAlias

from sequencer.crypto.hashing import Tag, hash_tagged
from sequencer.mempool.responses import MAX_PENDING_REQUESTS, PendingResponses
from sequencer.mempool.tables import (
    MAX_DROPPED_TXS,
    ChannelKey,
    DroppedTx,
    DroppedTxs,
    DropReason,
    EntryStage,
    FeeReservations,
    MempoolEntry,
    TimerQueue,
)
from sequencer.types.bundle import Bundle
from sequencer.types.effects import OutputQueue, PublishItems, RespondToSubmission, SubmissionResult, SubmissionStatus
from sequencer.types.item import CheckedItem, SignedBundle, compute_item_id
from sequencer.types.outcome import Reason, Rejection
from sequencer.types.parameters import Parameters
from sequencer.types.primitives import Address, Digest, Height, Instant, TableBounds, ValidatorIndex, get_earliest

MAX_ENTRIES = 20_000
"""Limit on the number of transactions."""
MAX_BYTES = 64 << 20
"""Limit on their total encoded size."""
MAX_SUCCESSORS = 16
"""How far a sequence number may be ahead of the next one that its channel can execute."""
MAX_TXS_PER_SEQUENCE = 2
"""Limit per sequence number, enough for a transaction and its cancellation. Only one of them pays a fee (A18)."""
LANE_RETRY_MS = 50
"""How long to wait before retrying a full lane."""
MAX_GOSSIP_ATTEMPTS = 3
"""How often a stalled transaction is gossiped. The limit does not apply to a node without a lane."""
_NO_CONSUMERS: Mapping[tuple[ChannelKey, int], Digest] = {}
AddToLane: TypeAlias = Callable[[Digest, bytes, Instant], bool]
"""Queues (item id, item bytes, now) for the next batch and returns False if the lane is full."""


class AccountState(Protocol):
    """The part of the latest executed state that admission reads."""

    @property
    def height(self) -> Height: ...

    def get_sequence(self, payer: Address, channel: int) -> int: ...

    def check_admission(
        self, bundle: Bundle, height: Height, expected_sequence: int, pending_fees: int
    ) -> Rejection | None: ...


@dataclass(slots=True)
class MempoolCounters:
    """Diagnostic counters."""

    admitted: int = 0
    rejected: int = 0
    expired: int = 0
    """Transactions dropped because they expired or became inadmissible."""
    evicted: int = 0
    """Transactions behind a sequence gap that were evicted from a full mempool."""
    requeued: int = 0
    """Transactions queued again because they were ordered before their predecessor."""
    gossip_published: int = 0
    gossip_received: int = 0
    gossip_included: int = 0
    """Gossiped transactions that this validator added to its lane."""


@dataclass(frozen=True, slots=True)
class MempoolOutput:
    """The effects of the mempool that the replica has not consumed yet."""

    responses: OutputQueue[RespondToSubmission]
    gossip: OutputQueue[PublishItems]


class Mempool:
    """One node's pending transactions."""

    def __init__(
        self,
        parameters: Parameters,
        committee_size: int,
        own_index: ValidatorIndex | None,
        accounts: AccountState,
        add_to_lane: AddToLane | None,
        is_gossip_enabled: bool,
    ) -> None:
        """Create an empty mempool. `add_to_lane` is None on a node without a lane."""
        self._parameters = parameters
        self._committee_size = committee_size
        self._own_index = own_index
        self._accounts = accounts
        self._add_to_lane = add_to_lane
        self._is_gossip_enabled = is_gossip_enabled
        self._lane_stalled_ms = 0
        """The time from which the lane counts as stalled, unless another of its batches is finalized."""
        self._lane_retry_ms = 0
        """The time until which the lane is assumed to be full."""
        self._lane_queue: OrderedDict[ChannelKey, None] = OrderedDict()
        """Channels waiting for lane capacity, in service order."""
        self._entries: OrderedDict[Digest, MempoolEntry] = OrderedDict()
        self._bytes = 0
        self._channels: dict[ChannelKey, dict[int, list[Digest]]] = {}
        self._gapped: OrderedDict[ChannelKey, None] = OrderedDict()
        """Channels that may have a sequence gap, oldest first. No other channel has one."""
        self._reservations = FeeReservations(parameters)
        self._by_time = TimerQueue()
        self._by_height = TimerQueue()
        self._responses = PendingResponses()
        self.dropped = DroppedTxs()
        self.output = MempoolOutput(self._responses.ready, OutputQueue())
        self.counters = MempoolCounters()

    def contains(self, bundle_id: Digest) -> bool:
        """Return whether the transaction is in the mempool."""
        return bundle_id in self._entries

    def get(self, bundle_id: Digest) -> SignedBundle | None:
        """Return the transaction, or None if it is not in the mempool."""
        entry = self._entries.get(bundle_id)
        return None if entry is None else entry.signed

    @property
    def size(self) -> int:
        """The number of transactions."""
        return len(self._entries)

    def get_bounds(self) -> TableBounds:
        """Return the size and bound of every table (I11)."""
        successors = max(map(len, self._channels.values()), default=0)
        return {
            "mempool_entries": (len(self._entries), MAX_ENTRIES),
            "mempool_bytes": (self._bytes, MAX_BYTES),
            "mempool_sequences_per_channel": (successors, MAX_SUCCESSORS + 1),
            "requests_waiting": (self._responses.size, MAX_PENDING_REQUESTS),
            "dropped_transactions": (self.dropped.size, MAX_DROPPED_TXS),
        }

    # Events

    def on_submitted(self, request: int, items: Sequence[bytes], checked: Sequence[CheckedItem], now: Instant) -> None:
        """Admit or reject each item of a client request. `checked` holds the results of the stateless checks.

        The response is deferred until the items that entered the lane are in a durable batch.
        """
        submissions: list[SubmissionResult] = []
        pending: dict[Digest, list[int]] = {}
        for position, (item, result) in enumerate(zip(items, checked, strict=True)):
            item_id = compute_item_id(item, result)
            rejection = self._admit_checked(result, now)
            if rejection is not None:
                self.counters.rejected += 1
                submissions.append(SubmissionResult(SubmissionStatus.REJECTED, item_id, rejection))
                continue
            submissions.append(SubmissionResult(SubmissionStatus.HELD, item_id))
            if self._entries[item_id].stage is EntryStage.IN_LANE:
                pending.setdefault(item_id, []).append(position)
        self._responses.add(request, submissions, pending, now.mono_ms)

    def _admit_checked(self, checked: CheckedItem, now: Instant) -> Rejection | None:
        # mutant: valid_bundle_rejected
        if isinstance(checked, SignedBundle):
            return self._admit(checked, now, is_gossiped=False)
        if isinstance(checked, Rejection):
            return checked
        return Rejection(Reason.UNKNOWN_KIND, "item.kind", "must be a bundle; clients cannot submit other kinds")

    def on_gossiped(self, checked: Sequence[CheckedItem], now: Instant) -> None:
        """Admit gossiped transactions and silently drop the invalid ones."""
        for result in checked:
            self.counters.gossip_received += 1
            if isinstance(result, SignedBundle) and result.id not in self._entries:
                self._admit(result, now, is_gossiped=True)

    def on_batched(self, item_ids: Sequence[Digest]) -> None:
        """Report items as accepted now that their batch is durable and pushed."""
        for item_id in item_ids:
            self._responses.on_batched(item_id)

    def on_executed(
        self,
        touched: Iterable[ChannelKey],
        own_delivered: Iterable[Digest],
        height: Height,
        now: Instant,
        consumers: Mapping[tuple[ChannelKey, int], Digest] = _NO_CONSUMERS,
        over_capacity: Container[Digest] = (),
    ) -> None:
        """Drop consumed and expired transactions after a block, and requeue those that were ordered too early.

        Args:
            touched: The channels of all bundles in the block.
            own_delivered: The ids of the block's items from this validator's lane.
            height: The block's height.
            now: The current time.
            consumers: The bundle that consumed each (channel, sequence number) in the block.
            over_capacity: Bundles rejected by a rollup's pending limit. They are dropped and may be resubmitted.
        """
        keys = dict.fromkeys(key for key in touched if key in self._channels)
        for key in keys:
            expected = self._accounts.get_sequence(*key)
            consumed = [ids for sequence, ids in self._channels[key].items() if sequence < expected]
            for item_id in [item_id for ids in consumed for item_id in ids]:
                self._drop_consumed(self._entries[item_id], consumers, height)
        for item_id in own_delivered:
            entry = self._entries.get(item_id)
            if entry is not None and entry.stage is EntryStage.IN_LANE:
                self._requeue(entry, item_id in over_capacity)
                keys[entry.channel_key] = None
        for entry in self._pop_due(self._by_height, height):
            if height >= entry.signed.bundle.valid_until:
                self.counters.expired += 1
                self.dropped.add(entry.id, DroppedTx(DropReason.EXPIRED, height, None))
                self._gapped[entry.channel_key] = None
                self._drop(entry)
            else:
                keys[entry.channel_key] = None
        for key in keys:
            self._promote(key, now)

    def _drop_consumed(
        self, entry: MempoolEntry, consumers: Mapping[tuple[ChannelKey, int], Digest], height: Height
    ) -> None:
        winner = consumers.get((entry.channel_key, entry.sequence), entry.id)
        if winner != entry.id:
            self.dropped.add(entry.id, DroppedTx(DropReason.REPLACED, height, winner))
        elif (entry.channel_key, entry.sequence) in consumers:
            self._responses.on_batched(entry.id)  # A client that resubmitted after batching is still waiting.
        self._drop(entry)

    def rebind(self, accounts: AccountState, add_to_lane: AddToLane | None) -> None:
        """Switch to the state and lane built from a snapshot. Call `on_snapshot_installed` next."""
        self._accounts, self._add_to_lane = accounts, add_to_lane

    def on_snapshot_installed(self, now: Instant) -> None:
        """Drop the transactions that the snapshot has consumed, and requeue those in the previous lane (R2)."""
        in_lane = [entry.id for entry in self._entries.values() if entry.stage is EntryStage.IN_LANE]
        self.on_executed(tuple(self._channels), in_lane, self._accounts.height, now)

    def _requeue(self, entry: MempoolEntry, is_over_capacity: bool) -> None:
        """Requeue a transaction that was ordered but not consumed, or drop it if it is inadmissible (A4, A6)."""
        self._gapped[entry.channel_key] = None
        if is_over_capacity or self._is_inadmissible(entry):
            self.counters.expired += 1
            self._drop(entry)
            return
        self.counters.requeued += 1
        entry.stage = EntryStage.HELD

    def _is_inadmissible(self, entry: MempoolEntry) -> bool:
        expected = self._accounts.get_sequence(*entry.channel_key)
        return self._check_state(entry.signed.bundle, expected) is not None

    def on_lane_finalized(self, now: Instant) -> None:
        """Postpone gossip, because batches of this validator's lane have just been finalized."""
        self._lane_stalled_ms = now.mono_ms + self._parameters.gossip_delay_ms

    def on_timer(self, now: Instant) -> None:
        """Time out waiting requests, retry the lane, and include or gossip the transactions that are due."""
        self._responses.on_timer(now.mono_ms)
        while self._lane_queue and now.mono_ms >= self._lane_retry_ms:
            self._promote(self._lane_queue.popitem(last=False)[0], now)
        due = self._pop_due(self._by_time, now.mono_ms)
        for key in dict.fromkeys(entry.channel_key for entry in due):
            self._promote(key, now)
        self._gossip([entry for entry in due if entry.gossip_ms is not None and entry.gossip_ms <= now.mono_ms], now)

    def get_timer(self) -> int | None:
        """Return the monotonic time in ms at which to call `on_timer`, or None."""
        lane_opens_ms = self._lane_retry_ms if self._lane_queue else None
        return get_earliest(self._responses.get_timer(), self._by_time.next_due, lane_opens_ms)

    # Internals

    def _admit(self, signed: SignedBundle, now: Instant, is_gossiped: bool) -> Rejection | None:
        if signed.id in self._entries:
            if not is_gossiped:
                self._expedite(self._entries[signed.id], now)
            return None
        rejection = self._check(signed) or self._evict_for(signed)
        if rejection is not None:
            return rejection
        entry = self._make_entry(signed, now, is_gossiped)
        conflicts = self._channels.get(entry.channel_key, {}).get(entry.sequence, ())
        for conflict in [conflict for conflict in conflicts if self._entries[conflict].stage is EntryStage.HELD]:
            self.dropped.add(conflict, DroppedTx(DropReason.REPLACED, self._accounts.height, entry.id))
            self._drop(self._entries[conflict])  # The newer transaction replaces one not yet in the lane (A18).
        self._entries[entry.id] = entry
        self._bytes += len(signed.item_bytes)
        self._schedule(entry)
        self._channels.setdefault(entry.channel_key, {}).setdefault(entry.sequence, []).append(entry.id)
        self._reservations.update(entry.channel_key, entry.sequence, signed.bundle)
        if self._lacks_predecessor(entry.channel_key, entry.sequence):
            self._gapped[entry.channel_key] = None
        self.counters.admitted += 1
        self._promote(entry.channel_key, now)
        return None

    def _expedite(self, entry: MempoolEntry, now: Instant) -> None:
        """Cancel the rank delay and gossip backoff of a known transaction that a client has submitted again."""
        entry.include_ms = min(entry.include_ms, now.mono_ms)
        self._promote(entry.channel_key, now)
        if self._add_to_lane is None and entry.gossip_ms is not None:
            entry.is_gossiped = False
            entry.gossip_ms = min(entry.gossip_ms, now.mono_ms + self._parameters.gossip_delay_ms)
            self._add_timer(self._by_time, entry.gossip_ms, entry)

    def _check(self, signed: SignedBundle) -> Rejection | None:
        bundle = signed.bundle
        if self._is_full_for(signed) and not self._may_evict_for(bundle):
            return self._reject_as_full()
        expected = self._accounts.get_sequence(bundle.payer, bundle.channel)
        if bundle.sequence - expected > MAX_SUCCESSORS:
            detail = f"is more than {MAX_SUCCESSORS} ahead of the next sequence number, {expected}; retry later"
            return Rejection(Reason.QUEUE_FULL, "item.body.sequence", detail)
        conflicts = self._channels.get((bundle.payer, bundle.channel), {}).get(bundle.sequence, ())
        if sum(self._entries[conflict].stage is EntryStage.IN_LANE for conflict in conflicts) >= MAX_TXS_PER_SEQUENCE:
            detail = f"is already used by {MAX_TXS_PER_SEQUENCE} pending transactions; wait for one to execute"
            return Rejection(Reason.QUEUE_FULL, "item.body.sequence", detail)
        return self._check_state(bundle, expected)

    def _is_full_for(self, signed: SignedBundle) -> bool:
        return len(self._entries) >= MAX_ENTRIES or self._bytes + len(signed.item_bytes) > MAX_BYTES

    def _reject_as_full(self) -> Rejection:
        return Rejection(Reason.QUEUE_FULL, "item", f"the mempool is full ({self.size} transactions); retry later")

    def _may_evict_for(self, bundle: Bundle) -> bool:
        """Return whether the bundle has all its predecessors and could evict a transaction that does not."""
        is_ready = not self._lacks_predecessor((bundle.payer, bundle.channel), bundle.sequence)
        return is_ready and self._find_evictable() is not None

    def _evict_for(self, signed: SignedBundle) -> Rejection | None:
        """Evict transactions behind sequence gaps until `signed` fits, or return a rejection.

        Such transactions could wait indefinitely without paying a fee. They are not recorded as dropped, because
        another validator may still order them.
        """
        key = (signed.bundle.payer, signed.bundle.channel)
        if self._is_full_for(signed) and key in self._gapped:
            self._gapped.move_to_end(key)  # The new bundle may fill this gap, so evict here last.
        while self._is_full_for(signed):
            evictable = self._find_evictable()
            if evictable is None:
                return self._reject_as_full()
            self.counters.evicted += 1
            self._drop(evictable)
        return None

    def _find_evictable(self) -> MempoolEntry | None:
        """Return the last transaction of the oldest channel with a sequence gap, or None."""
        while self._gapped:
            key = next(iter(self._gapped))
            last = max(self._channels[key])
            entry = self._entries[self._channels[key][last][-1]]
            if entry.stage is EntryStage.HELD and self._lacks_predecessor(key, last):
                return entry
            del self._gapped[key]
        return None

    def _lacks_predecessor(self, key: ChannelKey, sequence: int) -> bool:
        """Return whether an earlier sequence number is neither executed nor in the mempool."""
        queue = self._channels.get(key, {})
        return any(earlier not in queue for earlier in range(self._accounts.get_sequence(*key), sequence))

    def _check_state(self, bundle: Bundle, expected: int) -> Rejection | None:
        """Return why the bundle would be inadmissible once its predecessors have executed, or None (A3).

        `expected` is the channel's next sequence number in the current state.
        """
        expected_then = max(expected, bundle.sequence)
        pending_fees = self._reservations.compute_pending_fees(bundle)
        return self._accounts.check_admission(bundle, self._accounts.height + 1, expected_then, pending_fees)

    def _make_entry(self, signed: SignedBundle, now: Instant, is_gossiped: bool) -> MempoolEntry:
        delay_ms = 0
        if is_gossiped and self._own_index is not None:
            rank = compute_rank(signed.id, self._own_index, self._committee_size)
            delay_ms = rank * self._parameters.rank_delay_ms
        gossip_ms = None
        if self._is_gossip_enabled and (not is_gossiped or self._add_to_lane is None):
            is_urgent = self._own_index is None and not is_gossiped
            gossip_ms = now.mono_ms + (0 if is_urgent else self._parameters.gossip_delay_ms)
        include_ms = now.mono_ms + delay_ms
        return MempoolEntry(signed, now.mono_ms, is_gossiped, include_ms, gossip_ms)

    def _schedule(self, entry: MempoolEntry) -> None:
        """Set timers for the entry's validity window, rank delay and gossip."""
        self._add_timer(self._by_height, entry.signed.bundle.valid_until, entry)
        if entry.signed.bundle.valid_from > self._accounts.height + 1:
            self._add_timer(self._by_height, entry.signed.bundle.valid_from - 1, entry)
        if entry.include_ms > entry.admitted_ms:
            self._add_timer(self._by_time, entry.include_ms, entry)
        if entry.gossip_ms is not None:
            self._add_timer(self._by_time, entry.gossip_ms, entry)

    def _add_timer(self, timers: TimerQueue, at: int, entry: MempoolEntry) -> None:
        timers.add(at, entry.id, self._entries)

    def _pop_due(self, timers: TimerQueue, limit: int) -> list[MempoolEntry]:
        """Pop the timers up to `limit` and return the entries that are still in the mempool."""
        return [self._entries[item_id] for item_id in timers.pop_due(limit) if item_id in self._entries]

    def _promote(self, key: ChannelKey, now: Instant) -> None:
        """Pass a channel's transactions to the lane in sequence order, until one is missing or has to wait (A6)."""
        queue = self._channels.get(key)
        if queue is None:
            return
        sequence = self._accounts.get_sequence(*key)
        while sequence in queue:
            held = [
                entry for entry in map(self._entries.__getitem__, queue[sequence]) if entry.stage is EntryStage.HELD
            ]
            if not all(self._try_add_to_lane(entry, now) for entry in held):
                return
            sequence += 1

    def _try_add_to_lane(self, entry: MempoolEntry, now: Instant) -> bool:
        is_open = self._accounts.height + 1 >= entry.signed.bundle.valid_from
        if self._add_to_lane is None or now.mono_ms < entry.include_ms or not is_open:
            return False
        if now.mono_ms < self._lane_retry_ms:
            self._lane_queue[entry.channel_key] = None
            return False
        if not self._add_to_lane(entry.id, entry.signed.item_bytes, now):
            self._lane_retry_ms = now.mono_ms + LANE_RETRY_MS
            self._lane_queue[entry.channel_key] = None
            self._lane_queue.move_to_end(entry.channel_key, last=False)
            return False
        entry.stage = EntryStage.IN_LANE
        if entry.is_gossiped:
            self.counters.gossip_included += 1
        return True

    def _gossip(self, due: list[MempoolEntry], now: Instant) -> None:
        """Gossip transactions that are still pending, at doubling intervals.

        A transaction in a lane that is making progress is skipped, because copies would only add load. A node without a
        lane does not learn that a transaction was ordered and rejected, so it rechecks admission here.
        """
        items, delay_ms = [], self._parameters.gossip_delay_ms
        for entry in due:
            if entry.id not in self._entries:
                continue
            if entry.stage is EntryStage.IN_LANE and now.mono_ms < self._lane_stalled_ms:
                entry.gossip_ms = self._lane_stalled_ms
                self._add_timer(self._by_time, entry.gossip_ms, entry)
                continue
            if self._add_to_lane is None and self._drop_inadmissible(entry):
                continue
            if not entry.is_gossiped:
                items.append(entry.signed.item_bytes)
            waited_ms = max(now.mono_ms - entry.admitted_ms, delay_ms)
            is_last = self._add_to_lane is not None and waited_ms >= delay_ms << (MAX_GOSSIP_ATTEMPTS - 1)
            entry.gossip_ms = None if is_last else now.mono_ms + waited_ms
            if entry.gossip_ms is not None:
                self._add_timer(self._by_time, entry.gossip_ms, entry)
        if items:
            self.counters.gossip_published += len(items)
            self.output.gossip.append(PublishItems(tuple(items)))

    def _drop_inadmissible(self, entry: MempoolEntry) -> bool:
        """Drop an entry that fails admission twice in a row, and return whether it was dropped.

        One failure is tolerated because a refund may restore the payer's fee balance.
        """
        was_inadmissible, entry.is_inadmissible = entry.is_inadmissible, self._is_inadmissible(entry)
        if not (was_inadmissible and entry.is_inadmissible):
            return False
        self.counters.expired += 1
        self._gapped[entry.channel_key] = None
        self._drop(entry)
        return True

    def _drop(self, entry: MempoolEntry) -> None:
        del self._entries[entry.id]
        self._bytes -= len(entry.signed.item_bytes)
        queue = self._channels[entry.channel_key]
        conflicts = queue[entry.sequence]
        conflicts.remove(entry.id)
        newest = self._entries[conflicts[-1]].signed.bundle if conflicts else None
        self._reservations.update(entry.channel_key, entry.sequence, newest)
        if not conflicts:
            del queue[entry.sequence]
        if not queue:
            del self._channels[entry.channel_key]
            self._gapped.pop(entry.channel_key, None)
            self._lane_queue.pop(entry.channel_key, None)


def compute_rank(bundle_id: Digest, own_index: ValidatorIndex, size: int) -> int:
    """Return this validator's pseudorandom rank for an item, from 0 to the committee `size` - 1."""
    own = _compute_weight(bundle_id, own_index)
    return sum(1 for index in range(size) if _compute_weight(bundle_id, index) < own)


def _compute_weight(bundle_id: Digest, index: ValidatorIndex) -> bytes:
    return hash_tagged(Tag.RANK, bundle_id, index.to_bytes(8, "big"))
