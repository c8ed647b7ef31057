"""Take transactions in, hand them to the own lane in the payer's order, gossip what stays behind.

Promises: at most 20,000 transactions and 64 MB are held, at most 16 successors per channel;
whatever is refused is refused with a reason; a transaction leaves when its sequence is consumed or its
window has passed, or when its predecessor is missing and there is no room for one that lacks none.
# A5 A6 A18

Rank validators per transaction, so that one of them includes what came by gossip at once.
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


def compute_rank(bundle_id: Digest, own_index: ValidatorIndex, size: int) -> int:
    """Return this validator's rank, 0..size-1, by H(RANK ‖ id ‖ validator)."""
    own = _compute_weight(bundle_id, own_index)
    return sum(1 for index in range(size) if _compute_weight(bundle_id, index) < own)


def _compute_weight(bundle_id: Digest, index: ValidatorIndex) -> bytes:
    return hash_tagged(Tag.RANK, bundle_id, index.to_bytes(8, "big"))


MAX_ENTRIES = 20_000
"""Transactions held at once."""
MAX_BYTES = 64 << 20
"""Bytes of transactions held at once."""
MAX_SUCCESSORS = 16
"""Transactions of one channel held beyond the next one that can be executed."""
MAX_TXS_PER_SEQUENCE = 2
"""Transactions of one sequence held at once: one and its cancellation. All but one are free of charge. # A18"""
LANE_RETRY_MS = 50
"""After the own lane had no room for a transaction, none is tried for this long."""
MAX_GOSSIP_ATTEMPTS = 3
"""A transaction that stays behind is gossiped this often, T_GOSSIP apart and doubling; without an own lane for ever."""

_NO_CONSUMERS: Mapping[tuple[ChannelKey, int], Digest] = {}
AddToLane: TypeAlias = Callable[[Digest, bytes, Instant], bool]
"""Lets an item wait for the next own batch; False if there is no room."""


class AccountState(Protocol):
    """What admission asks of the newest executed state."""

    @property
    def height(self) -> Height: ...

    def get_sequence(self, payer: Address, channel: int) -> int: ...

    def check_admission(
        self, bundle: Bundle, height: Height, expected_sequence: int, pending_fees: int
    ) -> Rejection | None: ...


@dataclass(slots=True)
class MempoolCounters:
    """What went through, for the statistics."""

    admitted: int = 0
    rejected: int = 0
    expired: int = 0
    """Their window passed, or they were ordered and could not be taken in for another reason than a gap."""
    evicted: int = 0
    """Their predecessor was missing, and the room was needed."""
    requeued: int = 0
    """Ordered before their predecessor, so queued again."""
    gossip_published: int = 0
    gossip_received: int = 0
    gossip_included: int = 0
    """Came by gossip and were handed to the own lane."""


@dataclass(frozen=True, slots=True)
class MempoolOutput:
    """The effects of the mempool that the replica has not consumed yet."""

    responses: OutputQueue[RespondToSubmission]
    gossip: OutputQueue[PublishItems]


class Mempool:
    """The transactions that one node holds."""

    def __init__(
        self,
        parameters: Parameters,
        committee_size: int,
        own_index: ValidatorIndex | None,
        accounts: AccountState,
        add_to_lane: AddToLane | None,
        is_gossip_enabled: bool,
    ) -> None:
        """Hold transactions for a node; `add_to_lane` is None for a node without a lane of its own."""
        self._parameters = parameters
        self._committee_size = committee_size
        self._own_index = own_index
        self._accounts = accounts
        self._add_to_lane = add_to_lane
        self._is_gossip_enabled = is_gossip_enabled
        self._lane_stalled_ms = 0
        self._lane_retry_ms = 0
        """Until then the own lane is taken to be full."""
        self._lane_queue: OrderedDict[ChannelKey, None] = OrderedDict()
        """Channels that wait for room in the own lane, in the order of their turns."""
        self._entries: OrderedDict[Digest, MempoolEntry] = OrderedDict()
        self._bytes = 0
        self._channels: dict[ChannelKey, dict[int, list[Digest]]] = {}
        self._gapped: OrderedDict[ChannelKey, None] = OrderedDict()
        """Channels where a predecessor was missing when last looked at, the oldest first; no others have gaps."""
        self._reservations = FeeReservations(parameters)
        self._by_time = TimerQueue()
        self._by_height = TimerQueue()
        self._responses = PendingResponses()
        self.dropped = DroppedTxs()
        self.output = MempoolOutput(self._responses.ready, OutputQueue())
        self.counters = MempoolCounters()

    def contains(self, bundle_id: Digest) -> bool:
        """Tell whether the transaction is held."""
        return bundle_id in self._entries

    def get(self, bundle_id: Digest) -> SignedBundle | None:
        """Return the transaction if it is held."""
        entry = self._entries.get(bundle_id)
        return None if entry is None else entry.signed

    @property
    def size(self) -> int:
        """Return how many transactions are held."""
        return len(self._entries)

    def get_bounds(self) -> TableBounds:
        """Return (size, bound) of every table. # I11"""
        successors = max(map(len, self._channels.values()), default=0)
        return {
            "mempool_entries": (len(self._entries), MAX_ENTRIES),
            "mempool_bytes": (self._bytes, MAX_BYTES),
            "mempool_sequences_per_channel": (successors, MAX_SUCCESSORS + 1),
            "requests_waiting": (self._responses.size, MAX_PENDING_REQUESTS),
            "dropped_transactions": (self.dropped.size, MAX_DROPPED_TXS),
        }

    # --- events -------------------------------------------------------------------------

    def on_submitted(self, request: int, items: Sequence[bytes], checked: Sequence[CheckedItem], now: Instant) -> None:
        """A client's items were checked; admit each or say why not."""
        submissions: list[SubmissionResult] = []
        pending: dict[Digest, list[int]] = {}
        for place, (item, result) in enumerate(zip(items, checked, strict=True)):
            item_id = compute_item_id(item, result)
            rejection = self._admit_checked(result, now)
            if rejection is not None:
                self.counters.rejected += 1
                submissions.append(SubmissionResult(SubmissionStatus.REJECTED, item_id, rejection))
                continue
            submissions.append(SubmissionResult(SubmissionStatus.HELD, item_id))
            if self._entries[item_id].stage is EntryStage.IN_LANE:
                pending.setdefault(item_id, []).append(place)
        self._responses.add(request, submissions, pending, now.mono_ms)

    def _admit_checked(self, checked: CheckedItem, now: Instant) -> Rejection | None:
        # mutant: valid_bundle_rejected
        if isinstance(checked, SignedBundle):
            return self._admit(checked, now, is_gossiped=False)
        if isinstance(checked, Rejection):
            return checked
        return Rejection(Reason.UNKNOWN_KIND, "item.kind", "is not one that clients submit")

    def on_gossiped(self, checked: Sequence[CheckedItem], now: Instant) -> None:
        """Items came by gossip; what is wrong is dropped in silence, nobody waits for it."""
        for result in checked:
            self.counters.gossip_received += 1
            if isinstance(result, SignedBundle) and result.id not in self._entries:
                self._admit(result, now, is_gossiped=True)

    def on_batched(self, item_ids: Sequence[Digest]) -> None:
        """Items are in a batch that is durable and pushed."""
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
        """A block was executed: what is consumed leaves, what was ordered too early waits again.

        `touched` are the channels of all bundles in the block, `own_delivered` the ids in own batches;
        `consumers` says of a sequence that the block consumed by which bundle; for `over_capacity` there
        was no room, so that they leave: their clients may send them again.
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
            self._responses.on_batched(entry.id)  # who sent it again after its batch waits for no other
        self._drop(entry)

    def rebind(self, accounts: AccountState, add_to_lane: AddToLane | None) -> None:
        """Go on above another state and another own lane; `on_moved` must follow."""
        self._accounts, self._add_to_lane = accounts, add_to_lane

    def on_snapshot_installed(self, now: Instant) -> None:
        """The state jumped: what it has consumed leaves, and what waited in the lane before waits again. # R2"""
        laned = [entry.id for entry in self._entries.values() if entry.stage is EntryStage.IN_LANE]
        self.on_executed(tuple(self._channels), laned, self._accounts.height, now)

    def _requeue(self, entry: MempoolEntry, is_over_capacity: bool) -> None:
        """Ordered, and not consumed: its predecessor was missing, or it is inadmissible for good and leaves. # A4 A6"""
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
        """Finality took batches of the own lane: nobody leaves it out."""
        self._lane_stalled_ms = now.mono_ms + self._parameters.gossip_delay_ms

    def on_timer(self, now: Instant) -> None:
        """Ranks ripen, gossip falls due, clients stop waiting."""
        self._responses.on_timer(now.mono_ms)
        while self._lane_queue and now.mono_ms >= self._lane_retry_ms:
            self._promote(self._lane_queue.popitem(last=False)[0], now)
        due = self._pop_due(self._by_time, now.mono_ms)
        for key in dict.fromkeys(entry.channel_key for entry in due):
            self._promote(key, now)
        self._gossip([entry for entry in due if entry.gossip_ms is not None and entry.gossip_ms <= now.mono_ms], now)

    def get_timer(self) -> int | None:
        """Return when `on_timer` must be called."""
        lane_opens_ms = self._lane_retry_ms if self._lane_queue else None
        return get_earliest(self._responses.get_timer(), self._by_time.next_due, lane_opens_ms)

    # --- inside -------------------------------------------------------------------------

    def _admit(self, signed: SignedBundle, now: Instant, is_gossiped: bool) -> Rejection | None:
        if signed.id in self._entries:
            if not is_gossiped:
                self._expedite(self._entries[signed.id], now)
            return None
        rejection = self._check(signed) or self._evict_for(signed)
        if rejection is not None:
            return rejection
        entry = self._make_entry(signed, now, is_gossiped)
        rivals = self._channels.get(entry.channel_key, {}).get(entry.sequence, ())
        for rival in [rival for rival in rivals if self._entries[rival].stage is EntryStage.HELD]:
            self.dropped.add(rival, DroppedTx(DropReason.REPLACED, self._accounts.height, entry.id))
            self._drop(self._entries[rival])  # A18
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
        """A client asks for what came by gossip before, or was sent on long ago: nobody else is waited for."""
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
            detail = f"next is {expected}, at most {MAX_SUCCESSORS} successors wait"
            return Rejection(Reason.QUEUE_FULL, "item.body.sequence", detail)
        rivals = self._channels.get((bundle.payer, bundle.channel), {}).get(bundle.sequence, ())
        if sum(self._entries[rival].stage is EntryStage.IN_LANE for rival in rivals) >= MAX_TXS_PER_SEQUENCE:
            return Rejection(
                Reason.QUEUE_FULL, "item.body.sequence", f"{MAX_TXS_PER_SEQUENCE} transactions of it wait already"
            )
        return self._check_state(bundle, expected)

    def _is_full_for(self, signed: SignedBundle) -> bool:
        return len(self._entries) >= MAX_ENTRIES or self._bytes + len(signed.item_bytes) > MAX_BYTES

    def _reject_as_full(self) -> Rejection:
        return Rejection(Reason.QUEUE_FULL, "item", f"{len(self._entries)} transactions are held already")

    def _may_evict_for(self, bundle: Bundle) -> bool:
        """Tell whether the bundle can be executed, and so paid for, before one that is held."""
        is_ready = not self._lacks_predecessor((bundle.payer, bundle.channel), bundle.sequence)
        return is_ready and self._find_evictable() is not None

    def _evict_for(self, signed: SignedBundle) -> Rejection | None:
        """Let go what waits for a missing predecessor: it may wait for ever, and until then it costs its payer nothing.

        It leaves as if it had never come, for it has not expired: it may still be ordered through another validator.
        """
        key = (signed.bundle.payer, signed.bundle.channel)
        if self._is_full_for(signed) and key in self._gapped:
            self._gapped.move_to_end(key)  # the bundle may be what is missing there
        while self._is_full_for(signed):
            stranded = self._find_evictable()
            if stranded is None:
                return self._reject_as_full()
            self.counters.evicted += 1
            self._drop(stranded)
        return None

    def _find_evictable(self) -> MempoolEntry | None:
        """Return the last transaction of the first channel where a predecessor is missing, or None."""
        while self._gapped:
            key = next(iter(self._gapped))
            last = max(self._channels[key])
            entry = self._entries[self._channels[key][last][-1]]
            if entry.stage is EntryStage.HELD and self._lacks_predecessor(key, last):
                return entry
            del self._gapped[key]
        return None

    def _lacks_predecessor(self, key: ChannelKey, sequence: int) -> bool:
        """Tell whether a transaction before this one is neither executed nor held; at most 17 are looked at."""
        queue = self._channels.get(key, {})
        return any(earlier not in queue for earlier in range(self._accounts.get_sequence(*key), sequence))

    def _check_state(self, bundle: Bundle, expected: int) -> Rejection | None:
        """Return why the bundle could not be taken in after all that waits before it; `expected` is next now. # A3"""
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
        """Look at the entry again when its rank ripens, when it is gossiped, when its window opens and closes."""
        self._add_timer(self._by_height, entry.signed.bundle.valid_until, entry)
        if entry.signed.bundle.valid_from > self._accounts.height + 1:
            self._add_timer(self._by_height, entry.signed.bundle.valid_from - 1, entry)
        if entry.include_ms > entry.admitted_ms:
            self._add_timer(self._by_time, entry.include_ms, entry)
        if entry.gossip_ms is not None:
            self._add_timer(self._by_time, entry.gossip_ms, entry)

    def _add_timer(self, agenda: TimerQueue, at: int, entry: MempoolEntry) -> None:
        agenda.add(at, entry.id, self._entries)

    def _pop_due(self, agenda: TimerQueue, limit: int) -> list[MempoolEntry]:
        """Return the held entries whose time or height has come, each once."""
        return [self._entries[item_id] for item_id in agenda.pop_due(limit) if item_id in self._entries]

    def _promote(self, key: ChannelKey, now: Instant) -> None:
        """Hand to the lane, in order, what has all its predecessors executed or in this lane. # A6"""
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
        """Gossip what is not final T_GOSSIP after its admission, a few times.

        While the own lane moves, what is in it will be final without help: copies in other
        lanes would only add load to a network that is slow because it is loaded. Without an
        own lane nobody else says what was ordered and not taken in: that leaves here.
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
        """Let go what is inadmissible for the second time, as a deposit may have come back; tell whether it is."""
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
        rivals = queue[entry.sequence]
        rivals.remove(entry.id)
        newest = self._entries[rivals[-1]].signed.bundle if rivals else None
        self._reservations.update(entry.channel_key, entry.sequence, newest)
        if not rivals:
            del queue[entry.sequence]
        if not queue:
            del self._channels[entry.channel_key]
            self._gapped.pop(entry.channel_key, None)
            self._lane_queue.pop(entry.channel_key, None)
