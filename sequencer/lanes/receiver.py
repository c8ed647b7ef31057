"""Take in the batches of others, pushed or fetched, and answer who fetches. # L3 L6"""

from __future__ import annotations

from collections.abc import Iterable

from sequencer.crypto.signatures import Verifier
from sequencer.errors import PeerError
from sequencer.lanes.batch_fetcher import BatchFetcher
from sequencer.lanes.lane import MAX_REORDER_BATCHES
from sequencer.lanes.reputation import LaneReputation
from sequencer.lanes.state import LanesState
from sequencer.types.batch import Batch
from sequencer.types.committee import Committee
from sequencer.types.effects import Send
from sequencer.types.parameters import Parameters
from sequencer.types.peer_messages import MAX_MESSAGE_BYTES, Batches, GetBatches
from sequencer.types.primitives import Digest, Instant, Tip, ValidatorIndex


class BatchReceiver:
    """What peers send of lanes, checked before it is kept."""

    def __init__(
        self,
        chain_id: Digest,
        committee: Committee,
        parameters: Parameters,
        verifier: Verifier,
        held: LanesState,
        standing: LaneReputation,
        fetch: BatchFetcher,
    ) -> None:
        self._chain_id = chain_id
        self._committee = committee
        self._parameters = parameters
        self._verifier = verifier
        self._state = held
        self._reputation = standing
        self._fetcher = fetch

    def on_batch(self, peer: ValidatorIndex, batch: Batch, now: Instant) -> None:
        """A lane's owner pushed a batch. # L3"""
        header, counters = batch.header, self._state.counters
        if header.epoch != self._committee.epoch or header.lane != peer:
            raise PeerError(f"validator {peer} pushed a batch of lane {header.lane} in epoch {header.epoch}")
        lane = self._state.lanes[peer]
        window = self._parameters.lane_window + self._parameters.lane_window_slack
        if not lane.floor.position < header.position <= lane.floor.position + window:
            counters.batches_out_of_window += 1
            return
        if lane.get_batch(batch.digest) is not None or batch.digest in lane.reorder_buffer:
            return
        self._verify_batch(batch)
        if lane.get_conflict(batch) is not None:
            self._reputation.freeze(peer)  # X5
            counters.batches_rejected += 1
        elif not lane.has_capacity(batch, 0 if lane.may_extend(batch) else self._parameters.max_batch_bytes):
            counters.batches_over_budget += 1  # an early one leaves room for that which it waits for
        elif lane.may_extend(batch):
            lane.count_pushed(batch)
            self._state.store(batch)
            self._state.extend(peer, now.mono_ms)
        elif len(lane.reorder_buffer) < MAX_REORDER_BATCHES:
            lane.buffer(batch)
        else:
            counters.batches_rejected += 1

    def on_batches(self, reply: Batches, now: Instant) -> None:
        """Fetched batches came; only what was asked for is kept: a chain from a wanted tip down. # L6

        An owner can sign any position: what stands elsewhere than asked would never be passed by the floor, and stay.
        """
        first = Tip(reply.batches[0].header.position, reply.batches[0].digest) if reply.batches else None
        low = None if first is None else self._fetcher.get_lowest_requested(reply.lane, first)
        if first is None or low is None:
            return
        batches = reply.batches[: first.position - low + 1]
        expected = first
        for batch in batches:
            if (batch.header.position, batch.digest, batch.header.lane) != (*expected, reply.lane):
                raise PeerError(f"fetched batches of lane {reply.lane} are no chain")
            self._verify_batch(batch)
            expected = Tip(expected.position - 1, batch.header.parent)
        self.add_verified(batches, now)

    def add_verified(self, batches: Iterable[Batch], now: Instant) -> None:
        """Keep batches that their owner signed, or that a finalized block names. # L6 L4"""
        touched: dict[ValidatorIndex, None] = {}
        for batch in batches:
            if self._state.lanes[batch.header.lane].get_batch(batch.digest) is None:
                self._state.store(batch)
                touched[batch.header.lane] = None
        for index in touched:
            self._state.extend(index, now.mono_ms)
            self._fetcher.on_batches_received(index)

    def on_get_batches(self, peer: ValidatorIndex, request: GetBatches) -> bool:
        """A peer lacks batches: answer from the tip downwards as far as held; False if none is held. # L6"""
        if request.lane >= len(self._state.lanes):
            raise PeerError(f"fetch of lane {request.lane}, which does not exist")
        found = self._collect_batches(request)
        if found:
            self._state.effects.append(Send(peer, Batches(request.lane, tuple(found))))
        else:
            self._state.counters.fetch_cache_misses += 1
        return bool(found)

    def _collect_batches(self, request: GetBatches) -> list[Batch]:
        """Return the held batches of the asked chain that fit one message, from the tip downwards."""
        found: list[Batch] = []
        size, digest = 0, request.tip_digest
        for position in range(request.high, request.low - 1, -1):
            batch = self._state.lanes[request.lane].get_batch(digest)
            if batch is None or batch.header.position != position:
                break
            size += len(batch.payload) + 1_024
            if size > MAX_MESSAGE_BYTES - 1_024:
                break
            found.append(batch)
            digest = batch.header.parent
        return found

    def _verify_batch(self, batch: Batch) -> None:
        """Raise `PeerError` unless payload and signature are what the header says; note what its owner signed."""
        header, largest = batch.header, self._parameters.max_batch_bytes
        if header.epoch != self._committee.epoch:
            # Its owner could sign as many for one position as there are epochs, and no two would contradict each other.
            raise PeerError(f"batch {header.position} of lane {header.lane} is of epoch {header.epoch}")  # L3 X5
        if header.payload_bytes > largest or not batch.is_payload_intact:
            self._state.fork_detector.report_invalid(batch, largest)
            raise PeerError(f"batch {header.position} of lane {header.lane} has a wrong payload")  # X7
        key = self._committee.validators[header.lane].public_key
        if not self._verifier(key, header.compute_signing_bytes(self._chain_id), batch.signature):
            raise PeerError(f"batch {header.position} of lane {header.lane} has a wrong signature")
        self._state.fork_detector.record(batch)
