"""Take in batches and HAVEs, answer what is available, and keep the own lane going. # L1-L7

Promises: nothing is vouched for (HAVE) before the effect that makes it durable; never two
digests for one position of a lane; every table is bounded.

Name every table of the lanes with its size now and its bound. # I11
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Sequence

from sequencer.crypto.signatures import Signer, Verifier
from sequencer.errors import PeerError
from sequencer.lanes.batch_fetcher import MAX_BATCH_FETCHES, MAX_REQUESTS_PER_PEER, BatchFetcher
from sequencer.lanes.fork_detector import MAX_TRACKED_POSITIONS
from sequencer.lanes.have_tracker import MAX_HAVES_PER_PEER
from sequencer.lanes.lane import MAX_FORK_BATCHES, MAX_REORDER_BATCHES
from sequencer.lanes.own_lane import ITEM_OVERHEAD_BYTES, MAX_WAITING_BYTES, OwnLane
from sequencer.lanes.receiver import BatchReceiver
from sequencer.lanes.reputation import LaneReputation
from sequencer.lanes.spam import ItemClass, SpamWindow, make_spam_window
from sequencer.lanes.state import LaneCounters, LanesState
from sequencer.lanes.tips import TipSelector
from sequencer.types.batch import Batch
from sequencer.types.committee import Committee
from sequencer.types.effects import Broadcast, PersistVote, Send
from sequencer.types.evidence import SignedDigest
from sequencer.types.parameters import MAX_ITEM_BYTES, Parameters
from sequencer.types.peer_messages import Batches, GetBatches, Have, HaveEntry
from sequencer.types.primitives import (
    Cut,
    Digest,
    Height,
    Instant,
    LaneLimits,
    Position,
    SupportedPosition,
    TableBounds,
    Tip,
    ValidatorIndex,
    get_earliest,
)
from sequencer.types.recovery import RecordKind, VoteRecord


def _compute_bounds(
    held: LanesState, fetch: BatchFetcher, own: OwnLane | None, parameters: Parameters, now_ms: int, views_open: int
) -> TableBounds:
    """Return (size, bound) of every table; of tables per lane or peer that of the largest one."""
    sizes = [lane.sizes for lane in held.lanes]
    max_waiting = MAX_WAITING_BYTES + MAX_ITEM_BYTES + ITEM_OVERHEAD_BYTES + parameters.max_batch_bytes // 2
    max_pushed = parameters.lane_window + parameters.lane_window_slack
    return {
        "lane_chain": _find_fullest_chain(held, max(max_pushed, parameters.max_lane_advance * views_open)),
        "lane_reorder_buffer": (max(len(lane.reorder_buffer) for lane in held.lanes), MAX_REORDER_BATCHES),
        "lane_forks": (max(forks for forks, _ in sizes), MAX_FORK_BATCHES),
        "lane_pushed_bytes": (max(lane.pushed_bytes for lane in held.lanes), held.max_memory_bytes),
        "lane_retained_bytes": (max(retained for _, retained in sizes), held.max_memory_bytes),
        "lane_positions_signed": (held.fork_detector.largest_size, MAX_TRACKED_POSITIONS),
        "haves_per_peer": (max(holdings.largest_size for holdings in held.haves), MAX_HAVES_PER_PEER),
        "batch_fetches": (fetch.size, MAX_BATCH_FETCHES),
        "batch_requests_per_peer": (max(fetch.count_requests(now_ms).values(), default=0), MAX_REQUESTS_PER_PEER),
        "own_lane_waiting_bytes": (own.waiting_bytes if own is not None else 0, max_waiting),
        "own_lane_receivers": (own.receivers if own is not None else 0, len(held.lanes) - 1),
    }


def _find_fullest_chain(held: LanesState, max_received: int) -> tuple[int, int]:
    """Return length and bound of the chain that is nearest to its bound.

    Who has lost a block starts below it, and holds again all that it vouched for above it. # L4 R1
    """
    chains = [(len(lane.chain), max(max_received, lane.restored_position - lane.floor.position)) for lane in held.lanes]
    return max(chains, key=lambda chain: chain[0] - chain[1])


MAX_TIP_AGE_TIMERS = 1_024
"""Batches whose coming of age wakes a leader; of more than that the oldest are looked at on any other event."""


class Lanes:
    """All lanes of one epoch as one node holds them; fulfils `consensus.Availability`."""

    def __init__(
        self,
        chain_id: Digest,
        committee: Committee,
        parameters: Parameters,
        own_index: ValidatorIndex | None,
        signer: Signer | None,
        verifier: Verifier,
        cut: Cut,
        own_top: Tip | None,
        is_optimistic: bool = True,
        is_logged: bool = True,
        spam: SpamWindow | None = None,
    ) -> None:
        """`is_logged`: the node has a vote log, as every validator in order."""
        self._parameters = parameters
        self._own_index = own_index
        self._state = LanesState(committee, cut, is_logged and own_index is not None)
        self._fetcher = BatchFetcher(parameters.fetch_retry_ms)
        self._reputation = LaneReputation(committee)
        self._spam = spam or make_spam_window(0, parameters, committee.size)
        self._tips = TipSelector(self._state, self._reputation, parameters, own_index, is_optimistic)
        self._receiver = BatchReceiver(
            chain_id, committee, parameters, verifier, self._state, self._reputation, self._fetcher
        )
        self._tip_age_timers_ms: deque[int] = deque(maxlen=MAX_TIP_AGE_TIMERS)
        """When the pushed batches come of age for leaders, ascending. # P2"""
        self.output = self._state.output
        self._have_sent_ms: int | None = None
        self.own: OwnLane | None = None
        """The own lane; None for followers, observers, `--disable-lane`, and after an alarm."""
        if own_index is not None and signer is not None:
            top = own_top or cut[own_index]
            self.own = OwnLane(chain_id, committee.epoch, own_index, signer, parameters, top)

    # --- what the replica takes ---------------------------------------------------------

    @property
    def counters(self) -> LaneCounters:
        """What was refused or repeated, for the statistics."""
        return self._state.counters

    def find_conflicts(self, statement: SignedDigest) -> list[SignedDigest]:
        """Return the header seen here at the position that a statement is about."""
        return self._state.fork_detector.find_conflicts(statement)

    # --- Availability -------------------------------------------------------------------

    def is_available(self, lane: ValidatorIndex, tip: Tip, floor: Tip) -> bool:
        """Tell whether (floor, tip] is held, or weak power of others said HAVE. # V6"""
        return self._tips.is_available(lane, tip, floor)

    def has_supported_tips_above(self, parent: Cut) -> bool:
        """Tell whether a lane has a supported tip above the one in `parent`. # L5"""
        return self._tips.has_supported_tips_above(parent)

    def get_supported_tips(self) -> dict[ValidatorIndex, SupportedPosition]:
        """Return the lanes that have supported tips above the finalized ones. # L5 V8"""
        return self._tips.get_supported_tips()

    def get_proposable_cut(self, parent: Cut, limits: Sequence[int], is_calm: bool, now_ms: int) -> Cut:
        """Return per lane the highest tip that a leader proposes. # P2"""
        return self._tips.get_proposable_cut(parent, limits, is_calm, now_ms)

    def has_weakly_held_batches_above(self, parent: Cut) -> bool:
        """Tell whether weak power, this validator included, holds batches of some lane above `parent`. # P4"""
        return self._tips.has_weakly_held_batches_above(parent)

    def get_lane_limits(self, parent: Height) -> LaneLimits:
        """Return how far a block on a parent of height `parent` may lead into each lane. # L9"""
        return self._spam.get_limits(parent)

    def fetch(self, lane: ValidatorIndex, tip: Tip, floor: Tip, sources: Sequence[ValidatorIndex], now_ms: int) -> None:
        """Fetch (floor, tip] from `sources`, after the time in which a push would arrive anyway. # L6

        Nothing of a lane that is proven to fork: its owner can sign batches without end that no block will ever name
        as final, and each would have to be durable. Correct leaders lead no further into it. # L8
        """
        if self._reputation.is_frozen(lane):
            return
        if self._state.lanes[lane].find_missing(tip, floor.position) is not None:
            self._fetcher.request(lane, tip, floor.position, sources, now_ms + self._parameters.have_interval_ms)

    def on_view_entered(self) -> None:
        """Votes need other batches from now on. # L6"""
        self._fetcher.on_view_entered()

    def report_late(self, lane: ValidatorIndex) -> None:
        """The lane's tip delayed the own vote by more than T_LATE: remember it, and tell the others. # L8"""
        self._reputation.on_late(lane)
        self._state.late[lane] = None

    # --- delivery -----------------------------------------------------------------------

    def get_chain(self, lane: ValidatorIndex, tip: Tip, floor: Position) -> list[Batch] | None:
        """Return the batches (floor, tip] of a finalized cut by position, or None if one is missing. # O1 O2"""
        return self._state.lanes[lane].get_chain(tip, floor)

    def fetch_for_delivery(
        self, lane: ValidatorIndex, tip: Tip, floor: Position, sources: Sequence[ValidatorIndex], now_ms: int
    ) -> None:
        """Fetch what a finalized block needs, first from those who said HAVE. # L6 O1"""
        holders = self._state.haves[lane].holders
        likely_first = sorted(sources, key=lambda peer: peer not in holders)
        self._fetcher.request(lane, tip, floor, likely_first, now_ms, is_delivery=True)

    def on_finalized(self, cut: Cut, now: Instant) -> bool:
        """A finalized block moved the lanes' floors; tell whether the own lane moved. # L3"""
        is_own_moved = False
        self._reputation.on_block()
        for index, tip in enumerate(cut):
            lane = self._state.lanes[index]
            if tip.position > lane.floor.position:
                is_own_moved |= index == self._own_index
                lane.advance_floor(tip)
                self._state.haves[index].prune(tip.position)
                self.output.availability_changed = True
                self._state.extend(index, now.mono_ms)
                self._state.dirty[index] = None  # an owner whose window was full waits to hear it # L2b
        return is_own_moved

    def on_executed(self, items: Iterable[tuple[ValidatorIndex, ItemClass]]) -> None:
        """The next block was executed: lane of each item, and whether it was inadmissible. # L9"""
        self._spam.on_executed(items)
        limits = self._spam.get_limits(self._spam.executed).voting
        if self.own is not None and self._own_index is not None and limits is not None:
            self.own.max_advance = limits[self._own_index]

    def on_delivered(self, cut: Cut) -> list[Digest]:
        """A block was executed and stored: its batches only answer fetches from now on. # L7

        Return the digests of all batches that are decided now, forks too.
        """
        return [digest for index, tip in enumerate(cut) for digest in self._state.lanes[index].release(tip.position)]

    # --- events -------------------------------------------------------------------------

    def restore(self, batches: Iterable[Batch], log: Iterable[VoteRecord] = ()) -> None:
        """Take durable batches from the store; what completes a chain is vouched for again. # L4 R1"""
        stored = self._state.restore(batches, log)
        if self.own is not None and self._own_index is not None:
            # A crash between the two syncs leaves a batch without its record, and it will be pushed. # L1 D1
            for batch in stored.get(self._own_index, ()):
                self._log(batch)

    def stop(self) -> None:
        """Sign no more batches, for ever; the lanes of the others go on. # C2"""
        self.own = None

    def freeze(self, lane: ValidatorIndex) -> None:
        """The lane's owner signed two batches for one position: lead no further into it. # X5 L8"""
        self._reputation.freeze(lane)
        self.output.availability_changed = True

    def get_bounds(self, now_ms: int, views_open: int = 0) -> TableBounds:
        """Return (size, bound) of every table; of tables per lane or peer that of the largest one. # I11

        `views_open`: views above the newest final block, whose blocks may name batches beyond the window.
        """
        bounds = _compute_bounds(self._state, self._fetcher, self.own, self._parameters, now_ms, views_open)
        return {**bounds, "spam_window_blocks": (self._spam.size, self._spam.max_size)}

    @property
    def bound_counters(self) -> dict[str, int]:
        """How often bounds were reached, by name."""
        return {
            "batch_fetches_rejected": self._fetcher.rejected,
            "batch_fetches_postponed": self._fetcher.postponed,
            "batches_over_budget": self.counters.batches_over_budget,
            "forks_evicted": sum(lane.forks_evicted for lane in self._state.lanes),
            "lane_penalties": self._reputation.penalties,
        }

    def add_item(self, item_id: Digest, item: bytes, now: Instant) -> bool:
        """Let an item wait for the next own batch; False if there is no own lane or no room."""
        if self.own is None or not self.own.has_capacity:
            return False
        self.own.add(item_id, item, now.mono_ms)
        return True

    def add_certificate(self, item_id: Digest, item: bytes, now: Instant) -> bool:
        """Let an item for which others' bundles wait go before what clients sent; False if there is no room. # A14"""
        is_urgent = self.own is not None and self.own.add_urgent(item_id, item, now.mono_ms)
        return is_urgent or self.add_item(item_id, item, now)

    def on_batch(self, peer: ValidatorIndex, batch: Batch, now: Instant) -> None:
        """A lane's owner pushed a batch. # L3"""
        self._receiver.on_batch(peer, batch, now)
        if self._parameters.tip_age_ms:
            self._tip_age_timers_ms.append(now.mono_ms + self._parameters.tip_age_ms)

    def on_batches(self, reply: Batches, now: Instant) -> None:
        """Fetched batches came. # L6"""
        self._receiver.on_batches(reply, now)

    def add_verified(self, batches: Iterable[Batch], now: Instant) -> None:
        """Keep batches that their owner signed, or that a finalized block names. # L6 L4"""
        self._receiver.add_verified(batches, now)

    def on_get_batches(self, peer: ValidatorIndex, request: GetBatches) -> bool:
        """A peer lacks batches: answer it; False if none is held. # L6"""
        return self._receiver.on_get_batches(peer, request)

    def on_have(self, peer: ValidatorIndex, have: Have, now: Instant) -> bool:
        """A peer said what it holds; tell whether anything follows from it. # L4 L2b"""
        self._verify_have(have)
        for late in have.late:
            self._reputation.on_complaint(peer, late)
        own_held = None
        for entry in have.entries:
            if entry.position > self._state.lanes[entry.lane].floor.position:
                # mutant: fetch_on_have
                tip = Tip(entry.position, entry.digest)
                self.output.availability_changed |= self._state.haves[entry.lane].record(peer, tip)
                self._state.fork_detector.inspect_have(entry.lane, entry.position, entry.digest)
            if entry.lane == self._own_index:
                own_held = entry.position
        if self.own is not None and self._own_index is not None:
            self.own.on_have(peer, have.delivered[self._own_index], own_held, now.mono_ms)
        self._push(now)
        return self.output.availability_changed or bool(self._state.effects) or self._state.fork_detector.has_evidence

    def announce(self) -> None:
        """Say HAVE for all lanes soon: the floors have moved at once. # L2b R2"""
        self._state.dirty.update(dict.fromkeys(range(len(self._state.lanes))))

    def on_hello(self, peer: ValidatorIndex, have: Have, now: Instant) -> None:
        """A connection to a peer is new: push what it lacks, note what it holds. # F5 L2b"""
        self._verify_have(have)
        if self.own is not None and self._own_index is not None:
            delivered = have.delivered[self._own_index]
            held = max((entry.position for entry in have.entries if entry.lane == self._own_index), default=0)
            self.own.on_connected(peer, delivered, min(held, self.own.top.position), now.mono_ms)
        self.on_have(peer, have, now)

    def on_disconnected(self, peer: ValidatorIndex) -> None:
        """The connection broke; the next HELLO says where to go on."""
        if self.own is not None:
            self.own.on_disconnected(peer)

    def on_timer(self, now: Instant) -> None:
        """Flush the own lane, push again, say HAVE, fetch. # L1 L2b L4 L6"""
        self._flush(now)
        self._push(now)
        self._state.effects.extend(self._fetcher.poll(self._find_missing, now.mono_ms))
        while self._tip_age_timers_ms and now.mono_ms >= self._tip_age_timers_ms[0]:
            self._tip_age_timers_ms.popleft()
            self.output.availability_changed = True
        have_ms = self._compute_have_time()
        if have_ms is not None and now.mono_ms >= have_ms:
            self.flush_have(now)

    def flush_have(self, now: Instant) -> None:
        """Say HAVE for every lane that changed since the last time; called too when a vote leaves. # L4"""
        if self._compute_have_time() is None:
            return
        entries = tuple(self._make_entry(index) for index in self._state.dirty if self._state.lanes[index].chain)
        late = tuple(sorted(self._state.late))
        self._state.dirty, self._state.late = {}, {}
        self._have_sent_ms = now.mono_ms
        # mutant: have_before_persist
        self._state.effects.append(Broadcast(Have(entries, self._state.get_floors(), late)))

    def make_full_have(self) -> Have:
        """Return the HAVE of all undelivered tips, for a HELLO. # F5"""
        entries = tuple(self._make_entry(index) for index, lane in enumerate(self._state.lanes) if lane.chain)
        return Have(entries if self._own_index is not None else (), self._state.get_floors(), ())

    def get_timer(self) -> int | None:
        """Return when `on_timer` must be called."""
        flush_ms = repush_ms = None
        if self.own is not None and self._own_index is not None:
            flush_ms = self.own.get_flush_time(self._state.lanes[self._own_index].floor.position)
            repush_ms = self.own.repush_ms
        age_ms = self._tip_age_timers_ms[0] if self._tip_age_timers_ms else None
        return get_earliest(self._fetcher.get_timer(), self._compute_have_time(), flush_ms, repush_ms, age_ms)

    # --- inside -------------------------------------------------------------------------

    def _verify_have(self, have: Have) -> None:
        if len(have.delivered) != len(self._state.lanes):
            raise PeerError(f"HAVE names {len(have.delivered)} lanes of {len(self._state.lanes)}")
        if any(lane >= len(self._state.lanes) for lane in (*(entry.lane for entry in have.entries), *have.late)):
            raise PeerError("HAVE names a lane that does not exist")

    def _log(self, batch: Batch) -> None:
        record = VoteRecord(RecordKind.OWN_BATCH, batch.header.epoch, batch.header.position, batch.digest)
        self._state.effects.append(PersistVote(record))

    def _flush(self, now: Instant) -> None:
        """Build own batches as far as time and window allow; durable before they are sent. # L1"""
        if self.own is None or self._own_index is None:
            return
        floor = self._state.lanes[self._own_index].floor.position
        flush_ms = self.own.get_flush_time(floor)
        while flush_ms is not None and now.mono_ms >= flush_ms:
            batch, item_ids = self.own.build(now.mono_ms)
            self._state.store(batch)
            self._log(batch)
            self._state.extend(self._own_index, now.mono_ms)
            self.output.batched_items.extend(item_ids)
            flush_ms = self.own.get_flush_time(floor)

    def _push(self, now: Instant) -> None:
        if self.own is None or self._own_index is None:
            return
        lane = self._state.lanes[self._own_index]
        for peer, position in self.own.poll_pushes(now.mono_ms):
            batch = lane.get_batch(lane.chain[position]) if position in lane.chain else None
            if batch is not None:
                self.counters.batches_pushed += 1
                self._state.effects.append(Send(peer, batch))

    def _find_missing(self, lane: ValidatorIndex, tip: Tip, floor: Position) -> Tip | None:
        return self._state.lanes[lane].find_missing(tip, floor)

    def _make_entry(self, index: ValidatorIndex) -> HaveEntry:
        top = self._state.lanes[index].top
        return HaveEntry(index, top.position, top.digest)

    def _compute_have_time(self) -> int | None:
        """Return when HAVE is due; None if it has nothing to say."""
        if self._own_index is None or not (self._state.dirty or self._state.late):
            return None
        return 0 if self._have_sent_ms is None else self._have_sent_ms + self._parameters.have_interval_ms
