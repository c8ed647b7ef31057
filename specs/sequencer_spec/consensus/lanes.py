"""One validator's copy of all lanes (L1-L8, P2)."""

from collections.abc import Iterable
from dataclasses import dataclass, field
from math import ceil
from typing import NamedTuple

from sequencer_spec.consensus.detection import OffenceDetector
from sequencer_spec.consensus.fetches import Fetches
from sequencer_spec.consensus.host import EPOCH, HAVE_RECORD, Host
from sequencer_spec.encoding import encode, require
from sequencer_spec.evidence import INVALID_OBJECT, InvalidBatch, SignedDigest
from sequencer_spec.peer_messages import SIZE_LIMITS, Batches, GetBatches, Have
from sequencer_spec.signatures import SignatureKind
from sequencer_spec.types.batch import BATCH_OVERHEAD_BYTES, LANE_MEMORY_BYTES, Batch, BatchHeader, compute_payload_hash
from sequencer_spec.types.block import Cut, Tip
from sequencer_spec.types.committee import Committee

MAX_BUFFERED_BATCHES = 32
MAX_HAVES_PER_PEER = 4
MIN_PENALTY_BLOCKS = 64
MAX_PENALTY_BLOCKS = 4_096
REPORT_BLOCKS = 64
"""For this many finalized blocks, a report of a late lane counts towards a penalty (L8)."""
HAVES_PER_WINDOW = 4
"""A HAVE is due whenever a finalized position has advanced by a quarter of `lane_window` (L4b)."""
HAVE_WAIT_DIVISOR = 16
"""A pending HAVE waits for at least a sixteenth of `have_interval_ms` (L4b)."""
POSITIONS_PER_LANE = 2**48
"""The number of a `HAVE_RECORD` is the lane times this, plus the position (store.md)."""
BATCHES_MESSAGE_TYPE = 12


class SupportedTip(NamedTuple):
    """The position of a tip that a quorum has announced, and the peers that have done so (L5)."""

    position: int
    holders: set[int]


class HeldBatches(NamedTuple):
    """The batches found by following parent digests down from a tip, and the first one that is missing (O2)."""

    by_position: dict[int, Batch]
    missing: Tip | None


@dataclass
class Receiver:
    """How far a connected peer has come in the lane that this validator pushes to it (L2)."""

    finalized_position: int = 0
    held_position: int = 0
    """The highest position that the peer has announced, or that was pushed on this connection."""


@dataclass
class Lane:
    """What the validator knows about one lane (L3-L8)."""

    finalized: Tip
    chain: dict[int, bytes] = field(default_factory=dict)
    """The digests of the complete batches above `finalized`, by position (L3)."""
    restored: dict[int, bytes] = field(default_factory=dict)
    """The only digest that may be announced at each position that was on disk at startup (L4d)."""
    buffer: dict[bytes, Batch] = field(default_factory=dict)
    """The reorder buffer, which holds the pushed batches whose parent is not complete yet (L3b)."""
    pushed: dict[bytes, BatchHeader] = field(default_factory=dict)
    """The pushed batches that were stored or buffered. They count towards the lane's share until delivery (L3)."""
    announced: dict[int, list[Tip]] = field(default_factory=dict)
    """The latest unfinalized tips that each peer has named in a HAVE, oldest first."""
    final_holders: set[int] = field(default_factory=set)
    """The peers that had announced the finalized position or a higher one when it became final (L6b)."""
    pushed_position: int | None = None
    """How far the owner's pushes have come, or None if it is disconnected (L6)."""
    reports: dict[int, int] = field(default_factory=dict)
    """The finalized height at which each peer last reported the lane as late (L8)."""
    penalty: int = 0
    """The length of the recorded penalty in finalized blocks (L8)."""
    penalty_end: int = 0
    """The finalized height at which that penalty ends."""

    @property
    def top(self) -> Tip:
        """The lane's highest complete batch (L3)."""
        if not self.chain:
            return self.finalized
        position = max(self.chain)
        return Tip(position, self.chain[position])

    def get_holders(self, tip: Tip) -> set[int]:
        """Return the peers that have announced a tip, or a descendant that the validator can link to it (L5)."""
        linked = {tip}
        if self.chain.get(tip.position) == tip.digest:
            linked.update(Tip(position, digest) for position, digest in self.chain.items() if position > tip.position)
        return {peer for peer, tips in self.announced.items() if linked.intersection(tips)}

    def get_peers_above(self, position: int) -> set[int]:
        """Return the peers whose HAVEs have announced any tip above a position (L4)."""
        peers = set()
        for peer, tips in self.announced.items():
            if any(tip.position > position for tip in tips):
                peers.add(peer)
        return peers

    def record_announcement(self, peer: int, tip: Tip) -> None:
        """Remember a tip from a peer's HAVE, and forget the peer's oldest tips beyond the bound (L4)."""
        tips = self.announced.setdefault(peer, [])
        if tip not in tips:
            tips.append(tip)
        del tips[:-MAX_HAVES_PER_PEER]

    def finalize(self, tip: Tip) -> None:
        """Advance the lane's finalized position, and stop tracking the batches and HAVEs up to it (L3, L4)."""
        self.finalized = tip
        self.final_holders = self.get_peers_above(tip.position - 1)

        for peer, tips in self.announced.items():
            self.announced[peer] = [announced for announced in tips if announced.position > tip.position]
        self.buffer = {digest: batch for digest, batch in self.buffer.items() if batch.header.position > tip.position}
        self.chain = {position: digest for position, digest in self.chain.items() if position > tip.position}

    def on_report(self, peer: int, height: int, committee: Committee) -> None:
        """Count a peer's report that the lane was late. Each report counts towards one offence only (L8)."""
        self.reports[peer] = height
        reporters = [reporter for reporter, reported in self.reports.items() if height - reported < REPORT_BLOCKS]
        if committee.is_weak_quorum(reporters):
            self.reports.clear()
            self.penalize(height)

    def penalize(self, height: int) -> None:
        """Start a penalty for a late lane at the given finalized height, unless one is running (L8)."""
        if height < self.penalty_end:
            return

        # The recorded penalty halves after each offence-free period of its own length.
        while self.penalty > 0 and height >= self.penalty_end + self.penalty:
            self.penalty_end += self.penalty
            self.penalty //= 2
            if self.penalty < MIN_PENALTY_BLOCKS:
                self.penalty = 0

        self.penalty = min(max(MIN_PENALTY_BLOCKS, 2 * self.penalty), MAX_PENALTY_BLOCKS)
        self.penalty_end = height + self.penalty


class Lanes:
    """Creates, pushes, stores, announces and fetches batches (L1-L8). Handlers raise `InvalidError` to ban a peer."""

    def __init__(self, host: Host, cut: Cut, height: int) -> None:
        """Restore the lanes from the disk, above the cut of the finalized block at `height` (R1)."""
        self.host = host
        self.committee = host.genesis.committee
        self.parameters = host.genesis.parameters
        self.lanes = [Lane(tip) for tip in cut]
        self.own = self.lanes[host.index]
        self.height = height
        """The finalized height."""

        self.waiting: list[bytes] = []
        """The items that wait for a batch of the own lane (L1)."""
        self.submitted: set[bytes] = set()
        self.created_ms: int | None = None
        self.confirmations = {host.index}
        """The validators that hold no batch of the own lane that this validator has forgotten (D3b)."""
        self.receivers: dict[int, Receiver] = {}
        """The peers that have sent a HELLO on their current connection."""

        self.fetches = Fetches(host, self.find_missing)
        self.detector = OffenceDetector(host)
        self.share_bytes = LANE_MEMORY_BYTES // len(cut)

        self.reported = self.get_finalized_positions()
        """The finalized positions in the previous HAVE (L4)."""
        self.have_pending_ms: int | None = None
        self.have_allowed_ms = 0

        self.restore_batches()

    def restore_batches(self) -> None:
        """Choose after a restart which batch may be announced at each position that is on disk (L4d).

        It is the one that the vote log names, or else the one that was written first.
        """
        for batch in self.host.disk.batches.values():
            lane = self.lanes[batch.header.lane]
            lane.restored.setdefault(batch.header.position, batch.digest)
            self.record_signature(batch)
            if lane is not self.own:
                continue
            logged = self.host.read_log(SignatureKind.BATCH_HEADER)
            logged_digest = logged.get((SignatureKind.BATCH_HEADER, batch.header.position))
            # A crash may have lost the record, which must precede a push. Each position has only one record (L1b).
            if logged_digest in (None, batch.digest):
                lane.pushed[batch.digest] = batch.header
                self.host.log(SignatureKind.BATCH_HEADER, batch.header.position, batch.digest)

        for (_, number), digest in self.host.read_log(HAVE_RECORD).items():
            index, position = divmod(number, POSITIONS_PER_LANE)
            self.lanes[index].restored[position] = digest
        self.extend_chains()

    # Queries

    @property
    def signed_position(self) -> int:
        """The position of the validator's newest batch, even if the disk has lost it or an earlier one (R1)."""
        logged = [position for _, position in self.host.read_log(SignatureKind.BATCH_HEADER)]
        return max([self.own.top.position, *logged])

    def get_finalized_positions(self) -> tuple[int, ...]:
        """Return the finalized position of every lane, which each HAVE carries (L4)."""
        return tuple(lane.finalized.position for lane in self.lanes)

    def get_used_bytes(self, index: int) -> int:
        """Return how much of a lane's share its undelivered pushed batches fill (L2, L3)."""
        blocks = self.host.disk.blocks
        delivered_position = blocks[-1].header.cut[index].position if blocks else 0

        used_bytes = 0
        for header in self.lanes[index].pushed.values():
            if header.position > delivered_position:
                used_bytes += header.payload_bytes + BATCH_OVERHEAD_BYTES
        return used_bytes

    def follow_parents(self, index: int, tip: Tip, above: int) -> HeldBatches:
        """Return the held batches from `tip` down to position `above` + 1, and the first one that is missing (O2)."""
        batches: dict[int, Batch] = {}
        while tip.position > above:
            batch = self.host.disk.batches.get(tip.digest)
            if batch is None or (batch.header.lane, batch.header.position) != (index, tip.position):
                return HeldBatches(batches, missing=tip)
            batches[tip.position] = batch
            tip = Tip(tip.position - 1, batch.header.parent)
        return HeldBatches(batches, missing=None)

    def find_missing(self, index: int, tip: Tip, above: int) -> Tip | None:
        """Return the highest batch from `tip` down to position `above` + 1 that has to be fetched, if any (L6)."""
        return self.follow_parents(index, tip, above).missing

    def holds(self, index: int, tip: Tip, above: int) -> bool:
        """Return whether the validator holds every batch from `tip` down to position `above` + 1 (P2, V6, O1)."""
        return self.find_missing(index, tip, above) is None

    def is_available(self, index: int, tip: Tip, above: int) -> bool:
        """Return whether the validator holds the new batches, or a weak quorum of others has announced the tip (V6)."""
        return self.holds(index, tip, above) or self.committee.is_weak_quorum(self.lanes[index].get_holders(tip))

    def find_supported(self) -> dict[int, SupportedTip]:
        """Return the highest supported tip of each lane that has one and has not forked (L5, L8b)."""
        supported = {}
        for index, lane in enumerate(self.lanes):
            for position in sorted(lane.chain, reverse=True):
                holders = lane.get_holders(Tip(position, lane.chain[position]))
                if self.committee.is_quorum({self.host.index, *holders}) and not self.detector.has_forked(index):
                    supported[index] = SupportedTip(position, holders)
                    break
        return supported

    def is_weakly_held_above(self, cut: Cut) -> bool:
        """Return whether a weak quorum, which may include the leader, holds a batch above the leader's cut (P4)."""
        for index, lane in enumerate(self.lanes):
            holders = lane.get_peers_above(cut[index].position)
            if lane.top.position > cut[index].position:
                holders.add(self.host.index)
            if self.committee.is_weak_quorum(holders) and not self.detector.has_forked(index):
                return True
        return False

    def choose_tip(self, index: int, parent_tip: Tip, max_advance: int, is_stable: bool) -> Tip:
        """Return the highest tip of a lane that a leader may put in its cut, or else the parent's tip (P2, L8)."""
        lane = self.lanes[index]
        supported = self.find_supported().get(index)
        is_penalized = self.height < lane.penalty_end
        is_optimistic = is_stable and not is_penalized and not self.detector.has_forked(index)

        highest = min(lane.top.position, parent_tip.position + max_advance)
        already_ordered = max(parent_tip.position, lane.finalized.position)
        for position in range(highest, already_ordered, -1):
            tip = Tip(position, lane.chain[position])
            is_supported = supported is not None and position <= supported.position
            is_eligible = lane is self.own or is_supported or is_optimistic
            if is_eligible and self.holds(index, tip, parent_tip.position):
                return tip
        return parent_tip

    def make_have(self) -> Have:
        """Return a HAVE with the highest complete batch of every lane (L4)."""
        entries = [(index, lane.top.position, lane.top.digest) for index, lane in enumerate(self.lanes) if lane.chain]
        return Have(tuple(entries), self.get_finalized_positions(), late=())

    # Inputs

    def on_submitted(self, item: bytes) -> None:
        """Queue an admissible item for the own lane. A resent item gets no second copy (O5b)."""
        if item not in self.submitted:
            self.submitted.add(item)
            self.waiting.append(item)

    def on_batch(self, peer: int, batch: Batch) -> None:
        """Store, buffer or drop a pushed batch (L3).

        An invalid batch, or one of another validator's lane, raises `InvalidError`, which bans the peer.
        """
        header = batch.header
        lane = self.lanes[peer]
        require(header.epoch == EPOCH and header.lane == peer, "only the owner pushes a batch, in its epoch")
        lane.pushed_position = header.position
        window = self.parameters.lane_window + self.parameters.lane_window_slack
        if not 0 < header.position - lane.finalized.position <= window:
            return

        self.verify_batch(batch)
        if header.position in lane.chain or batch.digest in self.host.disk.batches:
            return

        spare_bytes = self.share_bytes - self.get_used_bytes(peer) - header.payload_bytes - BATCH_OVERHEAD_BYTES
        may_buffer = spare_bytes >= self.parameters.max_batch_bytes and len(lane.buffer) < MAX_BUFFERED_BATCHES
        if may_buffer or (spare_bytes >= 0 and self.may_extend(lane, batch)):
            lane.buffer[batch.digest] = batch
            lane.pushed[batch.digest] = header
            self.extend_chains()

    def on_batches(self, response: Batches) -> None:
        """Store the fetched batches that were requested, if they are valid from the tip downwards (L6c)."""
        if not response.batches:
            return

        expected = Tip(response.batches[0].header.position, response.batches[0].digest)
        fetch = self.fetches.find(response.lane, expected)
        batches: tuple[Batch, ...] = ()
        if fetch is not None:
            requested_count = expected.position - fetch.above
            batches = response.batches[:requested_count]

        for batch in batches:
            header = batch.header
            is_expected = header.lane == response.lane and Tip(header.position, batch.digest) == expected
            require(is_expected, "batches form a chain")
            self.verify_batch(batch)
            expected = Tip(expected.position - 1, header.parent)

        for batch in batches:
            self.lanes[response.lane].buffer.pop(batch.digest, None)
            self.host.disk.batches[batch.digest] = batch
        self.extend_chains()

    def on_get_batches(self, peer: int, request: GetBatches) -> None:
        """Answer a fetch with the batches that the validator holds, newest first, as far as they fit (L6)."""
        require(request.lane < len(self.lanes), "a request names one of the committee's lanes")
        held = self.follow_parents(request.lane, Tip(request.high, request.tip_digest), above=request.low - 1)

        response = Batches(request.lane, tuple(held.by_position.values()))
        while len(encode((BATCHES_MESSAGE_TYPE, response))) > SIZE_LIMITS["data"]:
            response = Batches(request.lane, response.batches[:-1])
        if response.batches:
            self.host.send(peer, response)

    def on_have(self, peer: int, have: Have, is_hello: bool = False) -> None:
        """Record the tips that a peer's HAVE announces, and the lanes that it reports as late (L4, L8).

        A HAVE that does not fit the committee's lanes raises `InvalidError`, which bans the peer.
        """
        announced_lanes = [index for index, _, _ in have.entries]
        highest_lane = max([*announced_lanes, *have.late], default=0)
        require(len(have.delivered) == len(self.lanes), "a HAVE has one finalized position per lane")
        require(highest_lane < len(self.lanes), "a HAVE names the committee's lanes")

        for index, position, digest in have.entries:
            if position > self.lanes[index].finalized.position:
                self.lanes[index].record_announcement(peer, Tip(position, digest))
                self.detector.share_if_disputed(SignatureKind.BATCH_HEADER, index, position, digest)

        for index in have.late:
            self.lanes[index].on_report(peer, self.height, self.committee)
        self.update_receiver(peer, have, is_hello)

    def update_receiver(self, peer: int, have: Have, is_hello: bool) -> None:
        """Learn from a peer's HAVE which batches of the own lane to push to it, starting with its HELLO (L2, L2b).

        A HELLO that shows no newer batch of that lane also counts as a confirmation (D3b).
        """
        finalized_position = have.delivered[self.host.index]
        announced_positions = [position for index, position, _ in have.entries if index == self.host.index]
        held_position = max([finalized_position, *announced_positions])

        if is_hello and peer not in self.receivers:
            self.receivers[peer] = Receiver()
            self.lanes[peer].pushed_position = have.delivered[peer]
            if held_position <= self.signed_position:  # The peer holds no batch that the owner has forgotten (D3b).
                self.confirmations.add(peer)

        receiver = self.receivers.get(peer)
        if receiver is not None:
            receiver.finalized_position = max(receiver.finalized_position, finalized_position)
            receiver.held_position = max(receiver.held_position, min(held_position, self.signed_position))

    def on_disconnected(self, peer: int) -> None:
        """Stop pushing batches to a disconnected peer until its next HELLO (L2b)."""
        self.receivers.pop(peer, None)
        self.lanes[peer].pushed_position = None

    def on_finalized(self, cut: Cut) -> None:
        """Move every lane's finalized position to the cut of the next finalized block (L3, L4)."""
        self.height += 1
        for lane, tip, reported in zip(self.lanes, cut, self.reported, strict=True):
            if tip == lane.finalized:
                continue
            lane.finalize(tip)
            if HAVES_PER_WINDOW * (tip.position - reported) >= self.parameters.lane_window:
                self.schedule_have()
        self.extend_chains()

    def fetch(self, index: int, tip: Tip, above: int, sources: Iterable[int], is_delivery: bool = False) -> None:
        """Fetch a lane's batches, but first wait for the owner's push if it can still arrive (L6)."""
        due_ms = self.host.now_ms
        pushed_position = self.lanes[index].pushed_position
        if pushed_position is not None and pushed_position < tip.position:
            due_ms += self.parameters.view_timeout_base_ms // 2
        self.fetches.start(lane=index, tip=tip, above=above, sources=sources, due_ms=due_ms, is_delivery=is_delivery)

    # Storing batches

    def verify_batch(self, batch: Batch) -> None:
        """Raise `InvalidError` unless the batch is intact and signed by the owner of its lane (L3).

        A false size (X7) or a fork of the lane (X5) is also published as evidence.
        """
        header = batch.header
        require(header.epoch == EPOCH, "a batch belongs to the current epoch")
        is_oversized = header.payload_bytes > self.parameters.max_batch_bytes
        if is_oversized or header.payload_bytes != len(batch.payload):  # A false size is an offence (X7).
            payload = b"" if is_oversized else batch.payload
            evidence = InvalidBatch(
                rule=INVALID_OBJECT,
                kind=SignatureKind.BATCH_HEADER,
                header=header,
                signature=batch.signature,
                payload=payload,
            )
            self.detector.publish(evidence)

        require(header.payload_hash == compute_payload_hash(batch.payload), "the payload has the stated hash")
        require(len(batch.payload) == header.payload_bytes <= self.parameters.max_batch_bytes, "the size is valid")
        is_signed = self.host.verify(
            signer=header.lane,
            kind=SignatureKind.BATCH_HEADER,
            number=header.position,
            digest=batch.digest,
            signature=batch.signature,
        )
        require(is_signed, "the owner signs a batch")
        self.record_signature(batch)

    def record_signature(self, batch: Batch) -> None:
        """Compare a batch with the others of its position, to detect a fork of the lane (X5)."""
        signed = SignedDigest(
            kind=SignatureKind.BATCH_HEADER,
            epoch=EPOCH,
            signer=batch.header.lane,
            number=batch.header.position,
            digest=batch.digest,
            signature=batch.signature,
        )
        self.detector.record(signed)

    def may_extend(self, lane: Lane, batch: Batch) -> bool:
        """Return whether a batch would be the lane's next complete one (L3, L4)."""
        header = batch.header
        is_next = self.lanes[header.lane] is lane and header.position == lane.top.position + 1
        is_linked = not lane.chain or header.parent == lane.top.digest
        may_announce = header.position not in lane.restored or lane.restored[header.position] == batch.digest
        return is_next and is_linked and may_announce

    def extend_chains(self) -> None:
        """Accept the stored and buffered batches that have become complete, and schedule their HAVE (L3, L4)."""
        for index, lane in enumerate(self.lanes):
            candidates = [*self.host.disk.batches.values(), *lane.buffer.values()]
            for batch in sorted(candidates, key=lambda candidate: candidate.header.position):
                if self.may_extend(lane, batch):
                    self.host.disk.batches[batch.digest] = lane.buffer.pop(batch.digest, batch)
                    lane.chain[batch.header.position] = batch.digest
                    self.schedule_have()
            self.log_announced_forks(index)

    def log_announced_forks(self, index: int) -> None:
        """Log which batch is announced wherever the disk holds several at one position of a lane (L4d)."""
        chain = self.lanes[index].chain
        for batch in self.host.disk.batches.values():
            position = batch.header.position
            if batch.header.lane == index and position in chain and chain[position] != batch.digest:
                self.host.log(HAVE_RECORD, index * POSITIONS_PER_LANE + position, chain[position])

    # Actions

    def act(self) -> None:
        """Create, push, fetch and announce the batches that are due (L1, L2, L6, L4b)."""
        while self.is_batch_due():
            self.create_batch()
        for peer in sorted(self.receivers):
            self.push_batches(peer)
        self.fetches.act()
        if self.is_have_due():
            self.send_pending_have()

    def push_batches(self, peer: int) -> None:
        """Push the own lane's unfinalized batches that a peer lacks, in order and within its window (L2, L2b)."""
        receiver = self.receivers[peer]
        first = max(receiver.held_position, self.own.finalized.position) + 1
        last = min(self.signed_position, receiver.finalized_position + self.parameters.lane_window)

        for position in range(first, last + 1):
            digest = self.own.chain.get(position) or self.own.restored.get(position)
            if digest is None:
                last = position - 1  # The disk has lost this batch, so the later ones wait.
                break
            self.host.send(peer, self.host.disk.batches[digest])
        receiver.held_position = max(receiver.held_position, last)

    def is_batch_due(self) -> bool:
        """Return whether the validator closes a batch of its own lane now (L1, L2, R1, D3b)."""
        if self.own.top.position < self.signed_position:
            return False  # The disk has lost a batch, which is neither fetched nor finalized yet.

        unfinalized = len(self.own.chain)
        may_create = self.host.can_sign and self.committee.is_quorum(self.confirmations)
        has_room = self.get_used_bytes(self.host.index) < self.share_bytes // 2
        is_in_window = unfinalized < self.parameters.lane_window
        if not (self.waiting and may_create and has_room and is_in_window):
            return False

        waiting_bytes = sum(len(item) for item in self.waiting)
        if self.created_ms is None or waiting_bytes >= self.parameters.batch_target_bytes:
            return True

        blocks_needed = ceil(unfinalized / self.parameters.max_lane_advance)
        return self.host.has_passed(self.created_ms + blocks_needed * self.parameters.batch_interval_ms)

    def create_batch(self) -> None:
        """Close, sign and store a batch of as many waiting items as fit (L1)."""
        count = 1
        while count < len(self.waiting) and len(encode(self.waiting[: count + 1])) <= self.parameters.max_batch_bytes:
            count += 1
        payload = encode(self.waiting[:count])
        self.waiting = self.waiting[count:]

        previous = self.own.top
        header = BatchHeader(
            epoch=EPOCH,
            lane=self.host.index,
            position=previous.position + 1,
            parent=previous.digest,
            payload_hash=compute_payload_hash(payload),
            payload_bytes=len(payload),
            item_count=count,
        )
        signature = self.host.sign(SignatureKind.BATCH_HEADER, header.position, header.digest)

        self.host.disk.batches[header.digest] = Batch(header, signature, payload)
        self.own.pushed[header.digest] = header
        self.created_ms = self.host.now_ms
        self.extend_chains()

    def schedule_have(self) -> None:
        """Mark a HAVE as pending from now on, unless one is pending already (L4b)."""
        if self.have_pending_ms is None:
            self.have_pending_ms = self.host.now_ms

    def is_have_due(self) -> bool:
        """Return whether a pending HAVE has waited long enough to be sent without a vote (L4b)."""
        if self.have_pending_ms is None:
            return False
        wait_end_ms = self.have_pending_ms + self.parameters.have_interval_ms // HAVE_WAIT_DIVISOR
        return self.host.has_passed(max(self.have_allowed_ms, wait_end_ms))

    def send_pending_have(self) -> None:
        """Broadcast a HAVE if one is pending (L4b)."""
        if self.have_pending_ms is not None:
            self.host.broadcast(self.make_have())
            self.reported = self.get_finalized_positions()
            self.have_pending_ms = None
            self.have_allowed_ms = self.host.now_ms + self.parameters.have_interval_ms
