"""Hold every lane as this node has it, and remember what to say about it. # L3 L4

Promises: a batch is vouched for (`dirty`) only after the effect that makes it durable; a digest that
stands on a lane's chain is never exchanged for another.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field

from sequencer.lanes.fork_detector import ForkDetector
from sequencer.lanes.have_tracker import HaveTracker
from sequencer.lanes.lane import Lane
from sequencer.types.batch import Batch
from sequencer.types.committee import Committee
from sequencer.types.effects import Effect, OutputQueue, PersistBatch, PersistVote
from sequencer.types.evidence import Equivocation, InvalidBatch, SignedDigest
from sequencer.types.parameters import MAX_LANES_MEMORY_BYTES
from sequencer.types.primitives import Cut, Digest, Position, ValidatorIndex
from sequencer.types.recovery import RecordKind, VoteRecord, compute_have_number, split_have_number


@dataclass(slots=True)
class LaneCounters:
    """What was refused or repeated, for the statistics."""

    batches_out_of_window: int = 0
    batches_rejected: int = 0
    """Another digest is held for the position (evidence X5), or the reorder buffer was full."""
    batches_over_budget: int = 0
    """Pushed batches for which the lane's share of memory had no room; their owner pushes them again."""
    batches_pushed: int = 0
    fetch_cache_misses: int = 0
    """Fetches of batches that are not in memory; the store is asked."""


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
    """Set when more tips may be available. The consumer resets it."""


class LanesState:
    """Batches and HAVEs of all lanes, with the effects that they cause."""

    def __init__(self, committee: Committee, cut: Cut, is_logged: bool) -> None:
        """`is_logged`: this node says HAVE and has a vote log, so choices between batches are written down."""
        self._epoch = committee.epoch
        self._has_vote_log = is_logged
        self.max_memory_bytes = MAX_LANES_MEMORY_BYTES // len(cut)
        """Share of one lane. # L3"""
        self.lanes = [Lane(tip, self.max_memory_bytes) for tip in cut]
        self.haves = [HaveTracker(committee) for _ in cut]
        self.dirty: dict[ValidatorIndex, None] = {}
        """Lanes to name in the next HAVE."""
        self.fork_detector = ForkDetector(len(cut))
        """Headers that owners signed. # X5"""
        self.late: dict[ValidatorIndex, None] = {}
        """Lanes that delayed the own vote, to be said in the next HAVE. # L8"""
        self.counters = LaneCounters()
        self.output = LanesOutput(self.fork_detector.evidence)
        self.effects = self.output.effects

    def store(self, batch: Batch) -> None:
        """Keep a batch, durable before anybody hears of it."""
        self.effects.append(PersistBatch(batch))
        self.lanes[batch.header.lane].store(batch)
        self._log_choices(batch.header.lane, (batch,))
        self.fork_detector.record(batch)
        self.output.new_batches.append(batch)
        self.output.availability_changed = True

    def extend(self, index: ValidatorIndex, now_ms: int) -> None:
        """Vouch for what has become complete. # L4"""
        self._store_buffered(self.lanes[index])
        added = self.lanes[index].extend(now_ms)
        if added:
            self._log_choices(index, added)
            self.dirty[index] = None
            self.output.availability_changed = True

    def restore(self, batches: Iterable[Batch], log: Iterable[VoteRecord]) -> dict[ValidatorIndex, list[Batch]]:
        """Take durable batches from the store; what completes a chain is vouched for again. # L4 R1"""
        stored: dict[ValidatorIndex, list[Batch]] = {}
        choices = self._read_choices(log)
        for batch in batches:
            stored.setdefault(batch.header.lane, []).append(batch)
            self.fork_detector.record(batch)
            self.output.new_batches.append(batch)
        for index, lane in enumerate(self.lanes):  # a choice binds also where its batches are lost
            added = lane.restore(stored.get(index, ()), choices[index])
            self._log_choices(index, stored.get(index, ()))
            if added:
                self.dirty[index] = None
        self.output.availability_changed = True
        return stored

    def _read_choices(self, log: Iterable[VoteRecord]) -> list[dict[Position, Digest]]:
        """Return what was chosen per lane before the start. # L4"""
        choices: list[dict[Position, Digest]] = [{} for _ in self.lanes]
        for record in log:
            lane, position = split_have_number(record.number)
            if record.kind is RecordKind.HAVE and lane < len(self.lanes):
                choices[lane][position] = record.digest
        return choices

    def _log_choices(self, index: ValidatorIndex, batches: Iterable[Batch]) -> None:
        """Make durable, before it is said, which of several batches of one position HAVE names. # L4"""
        if not self._has_vote_log:
            return
        for batch in batches:
            digest = self.lanes[index].choose(batch.header.position)
            if digest is not None:
                number = compute_have_number(index, batch.header.position)
                self.effects.append(PersistVote(VoteRecord(RecordKind.HAVE, self._epoch, number, digest)))

    def get_floors(self) -> tuple[Position, ...]:
        """Return the finalized position of every lane."""
        return tuple(lane.floor.position for lane in self.lanes)

    def _store_buffered(self, lane: Lane) -> None:
        """Batches that came before their parent may fit now, whichever way it came. # L3"""
        for batch in sorted(lane.reorder_buffer.values(), key=lambda early: early.header.position):
            is_held = lane.get_batch(batch.digest) is not None
            is_first = batch.header.position == lane.floor.position + 1
            if is_held or is_first or lane.get_batch(batch.header.parent) is not None:
                del lane.reorder_buffer[batch.digest]
                if not is_held:
                    self.store(batch)
