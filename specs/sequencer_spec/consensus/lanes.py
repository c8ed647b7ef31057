"""One validator's copy of all lanes (L1-L8, P2).

The model has unbounded memory, so it omits the limits in bytes, except that of the reorder buffer.
It sends each request once and does not rank its peers.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from sequencer_spec.consensus.host import EPOCH, HAVE_RECORD, Host
from sequencer_spec.encoding import encode, require
from sequencer_spec.peer_messages import Batches, GetBatches, Have
from sequencer_spec.signatures import SignatureKind
from sequencer_spec.types.batch import Batch, BatchHeader, compute_payload_hash
from sequencer_spec.types.block import Cut, Tip

MAX_BUFFERED_BATCHES = 32
MIN_PENALTY_BLOCKS, MAX_PENALTY_BLOCKS = 64, 4_096
REPORT_BLOCKS = 64


@dataclass
class Lane:
    """What the validator knows about one lane."""

    finalized: Tip
    chain: dict[int, bytes] = field(default_factory=dict)
    """The digests of the complete batches above `finalized`, by position (L3)."""
    restored: dict[int, bytes] = field(default_factory=dict)
    """The only digest that may be announced at each position that was on disk at startup (L4)."""
    buffer: dict[bytes, Batch] = field(default_factory=dict)
    announced: dict[Tip, set[int]] = field(default_factory=dict)
    """The peers that have named each tip in a HAVE."""
    pushed_position: int | None = None
    """How far the owner's pushes have come, or None if it is disconnected (L6)."""
    is_forked: bool = False
    reports: dict[int, int] = field(default_factory=dict)
    """The finalized height at which each peer last reported the lane as late (L8)."""
    penalty: int = 0
    penalty_end: int = 0

    @property
    def top(self) -> Tip:
        """The highest complete batch."""
        return Tip(*max(self.chain.items(), default=self.finalized))

    def get_holders(self, tip: Tip) -> set[int]:
        """Return the peers that have announced a tip, or a descendant that the validator can link to it (L5)."""
        chain = [Tip(*each) for each in self.chain.items() if each[0] >= tip.position]
        return {peer for each in (chain if tip in chain else [tip]) for peer in self.announced.get(each, ())}

    def penalize(self, height: int) -> None:
        """Start a penalty at the given finalized height, unless one is running (L8)."""
        if height < self.penalty_end:
            return
        while self.penalty and height >= self.penalty_end + self.penalty:
            self.penalty_end += self.penalty
            self.penalty = self.penalty // 2 if self.penalty > MIN_PENALTY_BLOCKS else 0
        self.penalty = min(max(MIN_PENALTY_BLOCKS, 2 * self.penalty), MAX_PENALTY_BLOCKS)
        self.penalty_end = height + self.penalty


class Lanes:
    """Creates, pushes, stores, announces and fetches batches. Handlers raise `InvalidError` to ban the sender."""

    def __init__(self, host: Host, cut: Cut, height: int) -> None:
        self.host, self.committee, self.parameters = host, host.genesis.committee, host.genesis.parameters
        self.lanes = [Lane(tip) for tip in cut]
        self.own = self.lanes[host.index]
        self.height = height
        self.waiting: list[bytes] = []
        self.submitted: set[bytes] = set()
        self.created_ms: int | None = None
        self.confirmations = {host.index}
        """The validators that hold no batch of the own lane that this validator has forgotten (D3)."""
        self.receivers: dict[int, tuple[int, int]] = {}
        """For each connected peer, its finalized position in the own lane and the highest position that it has."""
        self.fetches: dict[tuple[int, Tip, int], int] = {}
        """When to start fetching each (lane, tip, position below the range)."""
        self.requested: dict[tuple[int, Tip], int] = {}
        self.late: set[int] = set()
        self.reported = self.get_finalized_positions()
        self.have_pending_ms: int | None = None
        self.have_allowed_ms = 0
        for batch in host.disk.batches.values():
            lane = self.lanes[batch.header.lane]
            lane.is_forked |= lane.restored.setdefault(batch.header.position, batch.digest) != batch.digest
        for (_, number), digest in host.read_log(HAVE_RECORD).items():
            self.lanes[number >> 48].restored[number % 2**48] = digest
        self.extend_chains()

    # Queries

    def get_finalized_positions(self) -> tuple[int, ...]:
        """Return the finalized position of every lane."""
        return tuple(lane.finalized.position for lane in self.lanes)

    def follow_parents(self, tip: Tip, above: int) -> tuple[dict[int, Batch], Tip | None]:
        """Return the held batches from `tip` down to position `above` + 1, and the first one that is missing (O2)."""
        batches: dict[int, Batch] = {}
        while tip.position > above:
            batch = self.host.disk.batches.get(tip.digest)
            if batch is None or batch.header.position != tip.position:
                return batches, tip
            batches[tip.position] = batch
            tip = Tip(tip.position - 1, batch.header.parent)
        return batches, None

    def holds(self, tip: Tip, above: int) -> bool:
        """Return whether the validator holds every batch from `tip` down to position `above` + 1."""
        return self.follow_parents(tip, above)[1] is None

    def is_available(self, index: int, tip: Tip, above: int) -> bool:
        """Return whether the validator holds the new batches, or a weak quorum of others has announced the tip (V6)."""
        return self.holds(tip, above) or self.committee.is_weak_quorum(self.lanes[index].get_holders(tip))

    def find_supported(self) -> dict[int, tuple[int, set[int]]]:
        """Return the highest supported position of each lane that has one, and the peers that announced it (L5, L8)."""
        return {
            index: (position, holders)
            for index, lane in enumerate(self.lanes)
            for position, digest in sorted(lane.chain.items())
            if self.committee.is_quorum({self.host.index, *(holders := lane.get_holders(Tip(position, digest)))})
            and not lane.is_forked
        }

    def is_weakly_held_above(self, cut: Cut) -> bool:
        """Return whether a weak quorum, which may include this validator, holds a batch above the cut (P4)."""
        for lane, before in zip(self.lanes, cut, strict=True):
            holders = {peer for tip, peers in lane.announced.items() if tip[0] > before.position for peer in peers}
            holders |= {self.host.index} if lane.top.position > before.position else set()
            if self.committee.is_weak_quorum(holders) and not lane.is_forked:
                return True
        return False

    def choose_tip(self, index: int, before: Tip, limit: int, is_stable: bool) -> Tip:
        """Return the tip that a leader proposes for a lane whose tip in the parent block is `before` (P2, L8)."""
        lane, supported = self.lanes[index], self.find_supported().get(index, (0,))[0]
        is_optimistic = is_stable and self.height >= lane.penalty_end and not lane.is_forked
        for position in range(min(lane.top.position, before.position + limit), before.position, -1):
            tip = Tip(position, lane.chain[position])
            is_eligible = lane is self.own or position <= supported or is_optimistic
            if is_eligible and self.holds(tip, before.position):
                return tip
        return before

    def make_have(self, late: tuple[int, ...] = ()) -> Have:
        """Return a HAVE with the highest complete batch of every lane (L4)."""
        entries = tuple((index, *lane.top) for index, lane in enumerate(self.lanes) if lane.chain)
        return Have(entries, self.get_finalized_positions(), late)

    # Inputs

    def on_submitted(self, item: bytes) -> None:
        """Queue an admissible item for the own lane. A resent item gets no second copy (O5)."""
        if item not in self.submitted:
            self.submitted.add(item)
            self.waiting.append(item)

    def on_batch(self, peer: int, batch: Batch) -> None:
        """Store, buffer or drop a pushed batch (L3)."""
        header, lane = batch.header, self.lanes[peer]
        require(header.epoch == EPOCH and header.lane == peer, "only the owner pushes a batch, in its epoch")
        lane.pushed_position = header.position
        window = self.parameters.lane_window + self.parameters.lane_window_slack
        if not 0 < header.position - lane.finalized.position <= window:
            return
        self.verify_batch(batch)
        if lane.chain.get(header.position, batch.digest) != batch.digest:
            lane.is_forked = True
        elif self.may_extend(lane, batch):
            self.host.disk.batches[batch.digest] = batch
        elif self.may_buffer(lane, batch):
            lane.buffer[batch.digest] = batch
        self.extend_chains()

    def may_buffer(self, lane: Lane, batch: Batch) -> bool:
        """Return whether the reorder buffer can take a batch and leave room for one of maximum size (L3)."""
        size = sum(len(each.payload) for each in (*lane.buffer.values(), batch))
        has_room = size + self.parameters.max_batch_bytes <= (64 << 20) // len(self.lanes)
        return has_room and len(lane.buffer) < MAX_BUFFERED_BATCHES

    def on_batches(self, response: Batches) -> None:
        """Store the requested part of a response, if all of that part is valid (L6)."""
        if not response.batches:
            return
        expected = Tip(response.batches[0].header.position, response.batches[0].digest)
        above = self.requested.get((response.lane, expected), expected.position)
        batches = response.batches[: expected.position - above]
        for batch in batches:
            header = batch.header
            require((header.lane, header.position, batch.digest) == (response.lane, *expected), "batches form a chain")
            self.verify_batch(batch)
            expected = Tip(expected.position - 1, header.parent)
        for batch in batches:
            lane = self.lanes[response.lane]
            lane.is_forked |= lane.chain.get(batch.header.position, batch.digest) != batch.digest
            self.host.disk.batches[batch.digest] = batch
        self.extend_chains()

    def on_get_batches(self, peer: int, request: GetBatches) -> None:
        """Serve the requested batches that the validator holds, newest first (L6)."""
        batches, _ = self.follow_parents(Tip(request.high, request.tip_digest), request.low - 1)
        if batches:
            self.host.send(peer, Batches(request.lane, tuple(batches.values())))

    def on_have(self, peer: int, have: Have, is_hello: bool = False) -> None:
        """Record what a peer holds, how far it has finalized, and which lanes it found late (L2, L4, L8, D3)."""
        named = [*have.late, *(index for index, _, _ in have.entries)]
        require(len(have.delivered) == len(self.lanes) > max(named, default=0), "a HAVE names the committee's lanes")
        for index, position, digest in have.entries:
            self.lanes[index].announced.setdefault(Tip(position, digest), set()).add(peer)
        for lane in (self.lanes[index] for index in have.late):
            lane.reports[peer] = self.height
            if self.committee.is_weak_quorum(p for p, at in lane.reports.items() if self.height - at < REPORT_BLOCKS):
                lane.reports.clear()
                lane.penalize(self.height)
        finalized = have.delivered[self.host.index]
        held = max([finalized, *(position for index, position, _ in have.entries if index == self.host.index)])
        if is_hello and peer not in self.receivers:
            self.receivers[peer] = (0, 0)
            self.lanes[peer].pushed_position = have.delivered[peer]
            self.confirmations |= {peer} if held <= self.own.top.position else set()
        if peer in self.receivers:
            before = self.receivers[peer]
            self.receivers[peer] = max(before[0], finalized), max(before[1], min(held, self.own.top.position))

    def on_disconnected(self, peer: int) -> None:
        """Stop pushing to a peer until its next HELLO (L2b)."""
        self.receivers.pop(peer, None)
        self.lanes[peer].pushed_position = None

    def on_finalized(self, cut: Cut) -> None:
        """Move every lane's finalized position to the cut of the next finalized block (L3, L4)."""
        self.height += 1
        for lane, tip, reported in zip(self.lanes, cut, self.reported, strict=True):
            lane.finalized = tip
            lane.chain = {position: digest for position, digest in lane.chain.items() if position > tip.position}
            if 4 * (tip.position - reported) >= self.parameters.lane_window:
                self.schedule_have()
        self.extend_chains()

    def on_late(self, index: int) -> None:
        """Penalize and report a lane whose batches delayed this validator's vote (L8)."""
        self.lanes[index].penalize(self.height)
        self.late.add(index)
        self.schedule_have()

    def fetch(self, index: int, tip: Tip, above: int) -> None:
        """Fetch a lane's batches, but first wait for the owner's push if it can still arrive (L6)."""
        pushed = self.lanes[index].pushed_position
        wait_ms = self.parameters.view_timeout_base_ms // 2 if pushed is not None and pushed < tip.position else 0
        self.fetches.setdefault((index, tip, above), self.host.now_ms + wait_ms)

    # Storing batches

    def verify_batch(self, batch: Batch) -> None:
        """Raise `InvalidError` unless the batch is intact and signed by the owner of its lane (L3)."""
        header = batch.header
        require(header.epoch == EPOCH, "a batch belongs to the current epoch")
        require(header.payload_hash == compute_payload_hash(batch.payload), "the payload has the stated hash")
        require(len(batch.payload) == header.payload_bytes <= self.parameters.max_batch_bytes, "the size is valid")
        is_signed = self.host.verify(
            header.lane, SignatureKind.BATCH_HEADER, header.position, batch.digest, batch.signature
        )
        require(is_signed, "the owner signs a batch")

    def may_extend(self, lane: Lane, batch: Batch) -> bool:
        """Return whether a batch would be the lane's next complete one (L3, L4)."""
        header = batch.header
        is_next = self.lanes[header.lane] is lane and header.position == lane.top.position + 1
        is_linked = not lane.chain or header.parent == lane.top.digest
        return is_next and is_linked and lane.restored.get(header.position, batch.digest) == batch.digest

    def extend_chains(self) -> None:
        """Add the stored and buffered batches that have become complete, and log the choice among forks (L3, L4)."""
        for index, lane in enumerate(self.lanes):
            candidates = [*self.host.disk.batches.values(), *lane.buffer.values()]
            for batch in sorted(candidates, key=lambda each: each.header.position):
                position = batch.header.position
                if self.may_extend(lane, batch):
                    self.host.disk.batches[batch.digest] = lane.buffer.pop(batch.digest, batch)
                    lane.chain[position] = batch.digest
                    self.schedule_have()
                elif batch.header.lane == index and lane.chain.get(position, batch.digest) != batch.digest:
                    self.host.log(HAVE_RECORD, index << 48 | position, lane.chain[position])

    # Actions

    def act(self) -> None:
        """Do everything that is due."""
        self.create_batch()
        for peer, (finalized, held) in sorted(self.receivers.items()):
            last = min(self.own.top.position, finalized + self.parameters.lane_window)
            for position in range(max(held, self.own.finalized.position) + 1, last + 1):
                self.host.send(peer, self.host.disk.batches[self.own.chain[position]])  # L2, L2b
            self.receivers[peer] = finalized, max(held, last)
        for (index, tip, above), start_ms in self.fetches.items():
            _, missing = self.follow_parents(tip, above)
            if missing is not None and (index, missing) not in self.requested and self.host.has_passed(start_ms):
                self.requested[index, missing] = above
                self.host.send(index, GetBatches(index, missing.digest, above + 1, missing.position))
        if self.have_pending_ms is not None:
            waited_ms = self.have_pending_ms + self.parameters.have_interval_ms // 16
            if self.host.has_passed(max(self.have_allowed_ms, waited_ms)):
                self.send_pending_have()

    def create_batch(self) -> None:
        """Close a batch of the waiting items when it is due (L1, D3)."""
        top, unfinalized = self.own.top, len(self.own.chain)
        may_create = self.host.can_sign and self.committee.is_quorum(self.confirmations)
        if not (self.waiting and may_create and unfinalized < self.parameters.lane_window):
            return
        is_full = sum(map(len, self.waiting)) >= self.parameters.batch_target_bytes
        if self.created_ms is not None and not is_full:
            blocks_needed = -(-unfinalized // self.parameters.max_lane_advance)
            if not self.host.has_passed(self.created_ms + blocks_needed * self.parameters.batch_interval_ms):
                return
        payload, count = encode(self.waiting), len(self.waiting)
        payload_hash = compute_payload_hash(payload)
        header = BatchHeader(EPOCH, self.host.index, top.position + 1, top.digest, payload_hash, len(payload), count)
        signature = self.host.sign(SignatureKind.BATCH_HEADER, header.position, header.digest)
        self.host.disk.batches[header.digest] = Batch(header, signature, payload)
        self.waiting, self.created_ms = [], self.host.now_ms
        self.extend_chains()

    def schedule_have(self) -> None:
        """Note that there is something to announce (L4)."""
        if self.have_pending_ms is None:
            self.have_pending_ms = self.host.now_ms

    def send_pending_have(self) -> None:
        """Broadcast a HAVE if one is pending (L4)."""
        if self.have_pending_ms is not None:
            self.host.send(None, self.make_have(tuple(sorted(self.late))))
            self.late, self.reported, self.have_pending_ms = set(), self.get_finalized_positions(), None
            self.have_allowed_ms = self.host.now_ms + self.parameters.have_interval_ms
