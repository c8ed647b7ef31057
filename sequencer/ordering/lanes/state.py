"""The mutable state shared by `Lanes`, `BatchReceiver` and `TipSelector` (L3, L4).

It maintains two invariants for HAVE messages, which announce the batches that this node holds. A batch is persisted
before it is announced. If a lane has forked, the choice of batch is logged first, so that the node announces the same
one after a restart.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field

from sequencer.ordering.lanes.fork_detector import ForkDetector
from sequencer.ordering.lanes.have_tracker import HaveTracker
from sequencer.ordering.lanes.lane import Lane
from sequencer.protocol.chain.batch import Batch
from sequencer.protocol.chain.evidence import Equivocation, InvalidBatch, SignedDigest
from sequencer.protocol.committee import Committee
from sequencer.protocol.host.effects import Effect, OutputQueue, PersistBatch, PersistVote
from sequencer.protocol.host.recovery import RecordKind, VoteRecord, compute_have_number, split_have_number
from sequencer.protocol.parameters import MAX_LANES_MEMORY_BYTES
from sequencer.protocol.primitives import Cut, Digest, Position, ValidatorIndex


@dataclass(slots=True)
class LaneCounters:
    """Diagnostic counters. They do not affect the protocol."""

    batches_out_of_window: int = 0
    batches_rejected: int = 0
    """Batches dropped because they forked the lane (X5) or the reorder buffer was full."""
    batches_over_budget: int = 0
    """Batches dropped because the lane's memory budget was exhausted."""
    batches_pushed: int = 0
    fetch_cache_misses: int = 0
    """Peer requests that could not be served from memory and were passed to the store."""
    own_lane_throttled: int = 0
    """Blocks after which this validator's lane was throttled as spam (L9)."""


@dataclass(slots=True)
class LanesOutput:
    """The results of the lanes that the replica has not consumed yet."""

    evidence: OutputQueue[Equivocation | InvalidBatch | SignedDigest] = field(default_factory=OutputQueue)
    """Unverified evidence and suspicious signatures, for the evidence pool."""
    effects: OutputQueue[Effect] = field(default_factory=OutputQueue)
    new_batches: OutputQueue[Batch] = field(default_factory=OutputQueue)
    """Batches of any lane whose items should now be checked."""
    batched_items: OutputQueue[Digest] = field(default_factory=OutputQueue)
    """Ids of the items that were sealed into this validator's batches."""
    availability_changed: bool = False
    """Set when more batches may be available. The consumer resets it."""


class LanesState:
    """The batches and received HAVEs of all lanes, and the pending effects."""

    def __init__(self, committee: Committee, cut: Cut, own_index: ValidatorIndex | None, has_vote_log: bool) -> None:
        """Create every lane, starting at its finalized batch in `cut`.

        The choice between the batches of a lane fork is logged only if `has_vote_log` is set.
        """
        self._epoch = committee.epoch
        self.has_vote_log = has_vote_log
        self.max_memory_bytes = MAX_LANES_MEMORY_BYTES // len(cut)
        """The memory budget of each lane (L3)."""
        self.lanes = [Lane(tip, self.max_memory_bytes) for tip in cut]
        self.haves = [HaveTracker(committee, lane, own_index) for lane in self.lanes]
        self.dirty: dict[ValidatorIndex, None] = {}
        """Lanes to announce in the next HAVE."""
        self.fork_detector = ForkDetector(len(cut))
        self.late: dict[ValidatorIndex, None] = {}
        """Lanes that delayed this validator's vote, to report in the next HAVE (L8)."""
        self.counters = LaneCounters()
        self.output = LanesOutput(self.fork_detector.evidence)
        self.effects = self.output.effects

    def store(self, batch: Batch) -> None:
        """Store a batch in memory and emit the effect that persists it."""
        self.effects.append(PersistBatch(batch))
        self.lanes[batch.header.lane].store(batch)
        self._log_choices(batch.header.lane, (batch,))
        self.fork_detector.record(batch)
        self.output.new_batches.append(batch)
        self.output.availability_changed = True

    def extend(self, index: ValidatorIndex, now_ms: int) -> None:
        """Extend a lane's chain as far as the stored batches allow, and schedule a HAVE if it grew (L4)."""
        added = self.lanes[index].extend(now_ms)
        added += self._store_buffered(self.lanes[index], now_ms)
        if added:
            self._log_choices(index, added)
            self.dirty[index] = None
            self.output.availability_changed = True

    def restore(self, batches: Iterable[Batch], log: Iterable[VoteRecord]) -> dict[ValidatorIndex, list[Batch]]:
        """Load the persisted batches and the choices made at lane forks, and return the batches by lane (L4d, R1)."""
        stored: dict[ValidatorIndex, list[Batch]] = {}
        choices = self._read_choices(log)
        for batch in batches:
            stored.setdefault(batch.header.lane, []).append(batch)
            self.fork_detector.record(batch)
            self.output.new_batches.append(batch)
        for index, lane in enumerate(self.lanes):  # A logged choice applies even if its batches were lost.
            added = lane.restore(stored.get(index, ()), choices[index])
            self._log_choices(index, stored.get(index, ()))
            if added:
                self.dirty[index] = None
        self.output.availability_changed = True
        return stored

    def _read_choices(self, log: Iterable[VoteRecord]) -> list[dict[Position, Digest]]:
        """Return, by lane and position, the digests that this node chose to announce where a lane forked (L4d)."""
        choices: list[dict[Position, Digest]] = [{} for _ in self.lanes]
        for record in log:
            lane, position = split_have_number(record.number)
            if record.kind is RecordKind.HAVE and lane < len(self.lanes):
                choices[lane][position] = record.digest
        return choices

    def _log_choices(self, index: ValidatorIndex, batches: Iterable[Batch]) -> None:
        """Log the digest to announce at each forked position among `batches` (L4d)."""
        if not self.has_vote_log:
            return
        for batch in batches:
            digest = self.lanes[index].choose(batch.header.position)
            if digest is not None:
                number = compute_have_number(index, batch.header.position)
                self.effects.append(PersistVote(VoteRecord(RecordKind.HAVE, self._epoch, number, digest)))

    def get_floors(self) -> tuple[Position, ...]:
        """Return the finalized position of every lane."""
        return tuple(lane.floor.position for lane in self.lanes)

    def _store_buffered(self, lane: Lane, now_ms: int) -> list[Batch]:
        """Store the buffered batches whose parent is complete or finalized, and return the chain's new batches (L3)."""
        added: list[Batch] = []
        for batch in sorted(lane.reorder_buffer.values(), key=lambda buffered: buffered.header.position):
            if lane.may_extend(batch):
                self.store(batch)
                added += lane.extend(now_ms)
            if lane.get_batch(batch.digest) is not None:
                del lane.reorder_buffer[batch.digest]
        return added
