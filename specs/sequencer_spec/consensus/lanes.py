"""One validator's copy of all lanes (L1-L8, P2)."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field

from sequencer_spec.consensus.detection import Detector
from sequencer_spec.consensus.fetches import Fetches
from sequencer_spec.consensus.host import EPOCH, HAVE_RECORD, Host
from sequencer_spec.encoding import encode, require
from sequencer_spec.evidence import InvalidBatch, SignedDigest
from sequencer_spec.peer_messages import SIZE_LIMITS, Batches, GetBatches, Have
from sequencer_spec.signatures import SignatureKind
from sequencer_spec.types.batch import Batch, BatchHeader, compute_payload_hash
from sequencer_spec.types.block import Cut, Tip
from sequencer_spec.types.committee import Committee

MAX_BUFFERED_BATCHES = 32
MAX_HAVES_PER_PEER = 4
MEMORY_BYTES, BATCH_OVERHEAD_BYTES = 64 << 20, 1_024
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
    pushed: dict[bytes, BatchHeader] = field(default_factory=dict)
    """The pushed batches that were stored or buffered. They count towards the lane's share until delivery (L3)."""
    announced: dict[int, list[Tip]] = field(default_factory=dict)
    """The latest unfinalized tips that each peer has named in a HAVE, oldest first."""
    final_holders: set[int] = field(default_factory=set)
    """The peers that had announced the finalized position or a higher one when it became final (L6)."""
    pushed_position: int | None = None
    """How far the owner's pushes have come, or None if it is disconnected (L6)."""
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
        linked = set(chain) if tip in chain else {tip}
        return {peer for peer, tips in self.announced.items() if linked.intersection(tips)}

    def get_peers_above(self, position: int) -> set[int]:
        """Return the peers that have announced any tip above a position."""
        return {peer for peer, tips in self.announced.items() if any(tip.position > position for tip in tips)}

    def on_report(self, peer: int, height: int, committee: Committee) -> None:
        """Count a peer's report that the lane was late. Each report counts towards one offence only (L8)."""
        self.reports[peer] = height
        if committee.is_weak_quorum(each for each, at in self.reports.items() if height - at < REPORT_BLOCKS):
            self.reports.clear()
            self.penalize(height)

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
        self.fetches = Fetches(host, lambda index, tip, above: self.follow_parents(index, tip, above)[1])
        self.detector = Detector(host)
        self.share_bytes = MEMORY_BYTES // len(cut)
        self.late: set[int] = set()
        self.reported = self.get_finalized_positions()
        self.have_pending_ms: int | None = None
        self.have_allowed_ms = 0
        for batch in host.disk.batches.values():
            lane = self.lanes[batch.header.lane]
            lane.restored.setdefault(batch.header.position, batch.digest)
            self.record_signature(batch)
            if lane is self.own:  # A crash may have lost the record, which must precede a push (L1).
                lane.pushed[batch.digest] = batch.header
                host.log(SignatureKind.BATCH_HEADER, batch.header.position, batch.digest)
        for (_, number), digest in host.read_log(HAVE_RECORD).items():
            self.lanes[number >> 48].restored[number % 2**48] = digest
        self.extend_chains()

    # Queries

    @property
    def signed_position(self) -> int:
        """The position of the validator's newest batch, which may be above one that the disk has lost (L2b)."""
        return max([self.own.top.position, *self.own.restored])

    def get_finalized_positions(self) -> tuple[int, ...]:
        """Return the finalized position of every lane."""
        return tuple(lane.finalized.position for lane in self.lanes)

    def get_used_bytes(self, index: int) -> int:
        """Return how much of a lane's share its undelivered pushed batches fill (L2, L3)."""
        delivered = self.host.disk.blocks[-1].header.cut[index].position if self.host.disk.blocks else 0
        headers = self.lanes[index].pushed.values()
        return sum(each.payload_bytes + BATCH_OVERHEAD_BYTES for each in headers if each.position > delivered)

    def follow_parents(self, index: int, tip: Tip, above: int) -> tuple[dict[int, Batch], Tip | None]:
        """Return the held batches from `tip` down to position `above` + 1, and the first one that is missing (O2)."""
        batches: dict[int, Batch] = {}
        while tip.position > above:
            batch = self.host.disk.batches.get(tip.digest)
            if batch is None or (batch.header.lane, batch.header.position) != (index, tip.position):
                return batches, tip
            batches[tip.position] = batch
            tip = Tip(tip.position - 1, batch.header.parent)
        return batches, None

    def holds(self, index: int, tip: Tip, above: int) -> bool:
        """Return whether the validator holds every batch from `tip` down to position `above` + 1."""
        return self.follow_parents(index, tip, above)[1] is None

    def is_available(self, index: int, tip: Tip, above: int) -> bool:
        """Return whether the validator holds the new batches, or a weak quorum of others has announced the tip (V6)."""
        return self.holds(index, tip, above) or self.committee.is_weak_quorum(self.lanes[index].get_holders(tip))

    def find_supported(self) -> dict[int, tuple[int, set[int]]]:
        """Return the highest supported position of each lane that has one, and the peers that announced it (L5, L8)."""
        return {
            index: (position, holders)
            for index, lane in enumerate(self.lanes)
            for position, digest in sorted(lane.chain.items())
            if self.committee.is_quorum({self.host.index, *(holders := lane.get_holders(Tip(position, digest)))})
            and not self.detector.has_forked(index)
        }

    def is_weakly_held_above(self, cut: Cut) -> bool:
        """Return whether a weak quorum, which may include this validator, holds a batch above the cut (P4)."""
        for index, (lane, before) in enumerate(zip(self.lanes, cut, strict=True)):
            holders = lane.get_peers_above(before.position)
            holders |= {self.host.index} if lane.top.position > before.position else set()
            if self.committee.is_weak_quorum(holders) and not self.detector.has_forked(index):
                return True
        return False

    def choose_tip(self, index: int, before: Tip, limit: int, is_stable: bool) -> Tip:
        """Return the tip that a leader proposes for a lane whose tip in the parent block is `before` (P2, L8)."""
        lane, supported = self.lanes[index], self.find_supported().get(index, (0,))[0]
        is_optimistic = is_stable and self.height >= lane.penalty_end and not self.detector.has_forked(index)
        lowest = max(before.position, lane.finalized.position)
        for position in range(min(lane.top.position, before.position + limit), lowest, -1):
            tip = Tip(position, lane.chain[position])
            is_eligible = lane is self.own or position <= supported or is_optimistic
            if is_eligible and self.holds(index, tip, before.position):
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
        if header.position in lane.chain or batch.digest in self.host.disk.batches:
            return
        spare = self.share_bytes - self.get_used_bytes(peer) - header.payload_bytes - BATCH_OVERHEAD_BYTES
        may_buffer = spare >= self.parameters.max_batch_bytes and len(lane.buffer) < MAX_BUFFERED_BATCHES
        if may_buffer or (spare >= 0 and self.may_extend(lane, batch)):
            lane.buffer[batch.digest], lane.pushed[batch.digest] = batch, header
            self.extend_chains()

    def on_batches(self, response: Batches) -> None:
        """Store the requested part of a response, if all of that part is valid (L6)."""
        if not response.batches:
            return
        expected = Tip(response.batches[0].header.position, response.batches[0].digest)
        fetch = self.fetches.find(response.lane, expected)
        batches = response.batches[: expected.position - fetch.above] if fetch else ()
        for batch in batches:
            header = batch.header
            require((header.lane, header.position, batch.digest) == (response.lane, *expected), "batches form a chain")
            self.verify_batch(batch)
            expected = Tip(expected.position - 1, header.parent)
        for batch in batches:
            self.lanes[response.lane].buffer.pop(batch.digest, None)
            self.host.disk.batches[batch.digest] = batch
        self.extend_chains()

    def on_get_batches(self, peer: int, request: GetBatches) -> None:
        """Serve the requested batches that the validator holds, newest first (L6)."""
        require(request.lane < len(self.lanes), "a request names one of the committee's lanes")
        batches, _ = self.follow_parents(request.lane, Tip(request.high, request.tip_digest), request.low - 1)
        while len(encode((12, Batches(request.lane, tuple(batches.values()))))) > SIZE_LIMITS["data"]:
            batches.popitem()
        if batches:
            self.host.send(peer, Batches(request.lane, tuple(batches.values())))

    def on_have(self, peer: int, have: Have, is_hello: bool = False) -> None:
        """Record what a peer holds, how far it has finalized, and which lanes it found late (L2, L4, L8, D3)."""
        named = [*have.late, *(index for index, _, _ in have.entries)]
        require(len(have.delivered) == len(self.lanes) > max(named, default=0), "a HAVE names the committee's lanes")
        for index, position, digest in have.entries:
            tips = self.lanes[index].announced.setdefault(peer, [])
            if position > self.lanes[index].finalized.position:
                tips[:] = [*dict.fromkeys([*tips, Tip(position, digest)])][-MAX_HAVES_PER_PEER:]
                self.detector.share_if_disputed(SignatureKind.BATCH_HEADER, index, position, digest)
        for index in have.late:
            self.lanes[index].on_report(peer, self.height, self.committee)
        finalized = have.delivered[self.host.index]
        held = max([finalized, *(position for index, position, _ in have.entries if index == self.host.index)])
        if is_hello and peer not in self.receivers:
            self.receivers[peer] = (0, 0)
            self.lanes[peer].pushed_position = have.delivered[peer]
            self.confirmations |= {peer} if held <= self.signed_position else set()
        if peer in self.receivers:
            before = self.receivers[peer]
            self.receivers[peer] = max(before[0], finalized), max(before[1], min(held, self.signed_position))

    def on_disconnected(self, peer: int) -> None:
        """Stop pushing to a peer until its next HELLO (L2b)."""
        self.receivers.pop(peer, None)
        self.lanes[peer].pushed_position = None

    def on_finalized(self, cut: Cut) -> None:
        """Move every lane's finalized position to the cut of the next finalized block (L3, L4)."""
        self.height += 1
        for lane, tip, reported in zip(self.lanes, cut, self.reported, strict=True):
            if tip == lane.finalized:
                continue
            lane.finalized, lane.final_holders = tip, lane.get_peers_above(tip.position - 1)
            for tips in lane.announced.values():
                tips[:] = [each for each in tips if each.position > tip.position]
            lane.buffer = {key: each for key, each in lane.buffer.items() if each.header.position > tip.position}
            lane.chain = {position: digest for position, digest in lane.chain.items() if position > tip.position}
            if 4 * (tip.position - reported) >= self.parameters.lane_window:
                self.schedule_have()
        self.extend_chains()

    def on_late(self, index: int) -> None:
        """Penalize and report a lane whose batches delayed this validator's vote (L8)."""
        self.lanes[index].penalize(self.height)
        self.late.add(index)
        self.schedule_have()

    def fetch(
        self, index: int, tip: Tip, above: int, sources: Iterable[int], delay_ms: int = 0, is_delivery: bool = False
    ) -> None:
        """Fetch a lane's batches, but first wait for the owner's push if it can still arrive (L6)."""
        pushed = self.lanes[index].pushed_position
        wait_ms = self.parameters.view_timeout_base_ms // 2 if pushed is not None and pushed < tip.position else 0
        self.fetches.start(index, tip, above, sources, self.host.now_ms + delay_ms + wait_ms, is_delivery)

    # Storing batches

    def verify_batch(self, batch: Batch) -> None:
        """Raise `InvalidError` unless the batch is intact and signed by the owner of its lane (L3)."""
        header = batch.header
        require(header.epoch == EPOCH, "a batch belongs to the current epoch")
        is_oversized = header.payload_bytes > self.parameters.max_batch_bytes
        if is_oversized or header.payload_bytes != len(batch.payload):  # X7
            payload = b"" if is_oversized else batch.payload
            self.detector.publish(InvalidBatch(7, SignatureKind.BATCH_HEADER, header, batch.signature, payload))
        require(header.payload_hash == compute_payload_hash(batch.payload), "the payload has the stated hash")
        require(len(batch.payload) == header.payload_bytes <= self.parameters.max_batch_bytes, "the size is valid")
        is_signed = self.host.verify(
            header.lane, SignatureKind.BATCH_HEADER, header.position, batch.digest, batch.signature
        )
        require(is_signed, "the owner signs a batch")
        self.record_signature(batch)

    def record_signature(self, batch: Batch) -> None:
        """Compare a batch with the others of its position (X5)."""
        header, kind = batch.header, SignatureKind.BATCH_HEADER
        self.detector.record(SignedDigest(kind, EPOCH, header.lane, header.position, batch.digest, batch.signature))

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
            for batch in self.host.disk.batches.values():
                position = batch.header.position
                if batch.header.lane == index and lane.chain.get(position, batch.digest) != batch.digest:
                    self.host.log(HAVE_RECORD, index << 48 | position, lane.chain[position])

    # Actions

    def act(self) -> None:
        """Do everything that is due."""
        while self.is_batch_due():
            self.create_batch()
        for peer, (finalized, held) in sorted(self.receivers.items()):
            last = min(self.signed_position, finalized + self.parameters.lane_window)
            for position in range(max(held, self.own.finalized.position) + 1, last + 1):
                if (digest := (self.own.restored | self.own.chain).get(position)) is None:
                    last = position - 1  # The disk has lost this batch.
                    break
                self.host.send(peer, self.host.disk.batches[digest])  # L2, L2b
            self.receivers[peer] = finalized, max(held, last)
        self.fetches.act()
        if self.have_pending_ms is not None:
            waited_ms = self.have_pending_ms + self.parameters.have_interval_ms // 16
            if self.host.has_passed(max(self.have_allowed_ms, waited_ms)):
                self.send_pending_have()

    def is_batch_due(self) -> bool:
        """Return whether the validator closes a batch now (L1, L2, D3)."""
        unfinalized = len(self.own.chain)
        may_create = self.host.can_sign and self.committee.is_quorum(self.confirmations)
        has_room = self.get_used_bytes(self.host.index) < self.share_bytes // 2
        if not (self.waiting and may_create and has_room and unfinalized < self.parameters.lane_window):
            return False
        if self.created_ms is None or sum(map(len, self.waiting)) >= self.parameters.batch_target_bytes:
            return True
        blocks_needed = -(-unfinalized // self.parameters.max_lane_advance)
        return self.host.has_passed(self.created_ms + blocks_needed * self.parameters.batch_interval_ms)

    def create_batch(self) -> None:
        """Close a batch of as many waiting items as fit (L1)."""
        top, count = self.own.top, 1
        while count < len(self.waiting) and len(encode(self.waiting[: count + 1])) <= self.parameters.max_batch_bytes:
            count += 1
        payload = encode(self.waiting[:count])
        payload_hash = compute_payload_hash(payload)
        header = BatchHeader(EPOCH, self.host.index, top.position + 1, top.digest, payload_hash, len(payload), count)
        signature = self.host.sign(SignatureKind.BATCH_HEADER, header.position, header.digest)
        self.host.disk.batches[header.digest] = Batch(header, signature, payload)
        self.own.pushed[header.digest] = header
        self.waiting, self.created_ms = self.waiting[count:], self.host.now_ms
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
