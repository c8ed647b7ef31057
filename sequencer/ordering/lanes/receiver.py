"""Validation of incoming batches, and responses to peers' batch requests (L3, L6).

A batch arrives either pushed by the validator that owns its lane, or in response to a fetch. `Lanes` passes both kinds
here. An invalid batch raises `PeerError`. A valid one that exceeds a limit is dropped, and fetched when needed.

For example, this node holds a lane up to position 5, and the owner pushes batch 7. That batch waits in the reorder
buffer. When batch 6 arrives, both are persisted and join the lane. If the owner then pushes a different batch for the
still unfinalized position 6, that batch is dropped, the two signatures become evidence, and the lane is frozen.
"""

from collections.abc import Iterable

from sequencer.ordering.lanes.batch_fetcher import BatchFetcher
from sequencer.ordering.lanes.lane import MAX_REORDER_BATCHES
from sequencer.ordering.lanes.reputation import LaneReputation
from sequencer.ordering.lanes.state import LanesState
from sequencer.protocol.chain.batch import Batch
from sequencer.protocol.committee import Committee
from sequencer.protocol.crypto.signatures import Verifier
from sequencer.protocol.errors import PeerError
from sequencer.protocol.host.effects import Send
from sequencer.protocol.host.peer_messages import MAX_MESSAGE_BYTES, Batches, GetBatches
from sequencer.protocol.parameters import Parameters
from sequencer.protocol.primitives import Digest, Instant, Tip, ValidatorIndex

_FRAMING_BYTES = 1_024
"""The room that a response leaves for each batch's header and signature, and once more for the message itself."""


class BatchReceiver:
    """Validates batches and stores them in the shared `LanesState`."""

    def __init__(
        self,
        genesis_hash: Digest,
        committee: Committee,
        parameters: Parameters,
        verifier: Verifier,
        state: LanesState,
        reputation: LaneReputation,
        fetcher: BatchFetcher,
    ) -> None:
        self._genesis_hash = genesis_hash
        self._committee = committee
        self._parameters = parameters
        self._verifier = verifier
        self._state = state
        self._reputation = reputation
        self._fetcher = fetcher

    def on_batch(self, peer: ValidatorIndex, batch: Batch, now: Instant) -> None:
        """Append a pushed batch to its lane, buffer it until its parent arrives, or drop it (L3)."""
        header = batch.header
        counters = self._state.counters
        self._verify_epoch(batch)
        if header.lane != peer:
            raise PeerError(f"validator {peer} pushed a batch of lane {header.lane}", check="batch.lane")
        lane = self._state.lanes[peer]
        window = self._parameters.lane_window + self._parameters.lane_window_slack
        if not lane.floor.position < header.position <= lane.floor.position + window:
            counters.batches_out_of_window += 1
            return
        if lane.get_batch(batch.digest) is not None or batch.digest in lane.reorder_buffer:
            return
        self._verify_batch(batch)
        is_next = lane.may_extend(batch)
        # A buffered batch must leave capacity for its missing parent.
        reserve_bytes = 0 if is_next else self._parameters.max_batch_bytes
        if lane.get_conflict(batch) is not None:
            self._reputation.freeze(peer)  # The owner has forked its lane (X5).
            counters.batches_rejected += 1
        elif not lane.has_capacity(batch, reserve_bytes):
            counters.batches_over_budget += 1
        elif is_next:
            lane.count_pushed(batch)
            self._state.store(batch)
            self._state.extend(peer, now.mono_ms)
        elif len(lane.reorder_buffer) < MAX_REORDER_BATCHES:
            lane.buffer(batch)
        else:
            counters.batches_rejected += 1

    def on_batches(self, response: Batches, now: Instant) -> None:
        """Verify and store the requested batches of a fetch response, which must form a chain, newest first (L6c).

        Positions are checked too. A batch signed for a far higher position would never be finalized or pruned.
        """
        if not response.batches:
            return
        first = Tip(response.batches[0].header.position, response.batches[0].digest)
        low = self._fetcher.get_lowest_requested(response.lane, first)
        if low is None:
            return
        batches = response.batches[: first.position - low + 1]
        expected = first
        for batch in batches:
            if batch.header.lane != response.lane or Tip(batch.header.position, batch.digest) != expected:
                raise PeerError(f"fetched batches of lane {response.lane} do not form a chain", check="batches.chain")
            self._verify_batch(batch)
            expected = Tip(expected.position - 1, batch.header.parent)
        self.add_verified(batches, now)

    def add_verified(self, batches: Iterable[Batch], now: Instant) -> None:
        """Store authenticated batches and extend their lanes (L6, L4)."""
        touched: dict[ValidatorIndex, None] = {}
        for batch in batches:
            if self._state.lanes[batch.header.lane].get_batch(batch.digest) is None:
                self._state.store(batch)
                touched[batch.header.lane] = None
        for index in touched:
            self._state.extend(index, now.mono_ms)
            self._fetcher.on_batches_received(index)

    def on_get_batches(self, peer: ValidatorIndex, request: GetBatches) -> bool:
        """Send a peer the batches that it requests. Return False if the newest of them is not in memory (L6)."""
        if request.lane >= len(self._state.lanes):
            raise PeerError(f"batch request names lane {request.lane}, which does not exist", check="get_batches.lane")
        found = self._collect_batches(request)
        if found:
            self._state.effects.append(Send(peer, Batches(request.lane, tuple(found))))
        else:
            self._state.counters.fetch_cache_misses += 1
        return bool(found)

    def _collect_batches(self, request: GetBatches) -> list[Batch]:
        """Return as many of the requested batches as are held and fit into one message, newest first."""
        found: list[Batch] = []
        size = 0
        digest = request.tip_digest
        for position in range(request.high, request.low - 1, -1):
            batch = self._state.lanes[request.lane].get_batch(digest)
            if batch is None or batch.header.position != position:
                break
            size += len(batch.payload) + _FRAMING_BYTES
            if size > MAX_MESSAGE_BYTES - _FRAMING_BYTES:
                break
            found.append(batch)
            digest = batch.header.parent
        return found

    def _verify_epoch(self, batch: Batch) -> None:
        # Batches of different epochs never count as a lane fork, so an owner could sign many per position (X5).
        epoch = batch.header.epoch
        if epoch != self._committee.epoch:
            raise PeerError(f"batch has epoch {epoch}, expected {self._committee.epoch}", check="batch.epoch")

    def _verify_batch(self, batch: Batch) -> None:
        """Check the epoch, payload and signature, and pass the batch to the detector of lane forks."""
        header = batch.header
        max_bytes = self._parameters.max_batch_bytes
        self._verify_epoch(batch)
        if header.payload_bytes > max_bytes or not batch.is_payload_intact:
            self._state.fork_detector.report_invalid(batch, max_bytes)
            raise PeerError(
                f"batch {header.position} of lane {header.lane} has an invalid payload", check="batch.payload"
            )
        key = self._committee.validators[header.lane].public_key
        if not self._verifier(key, header.compute_signing_bytes(self._genesis_hash), batch.signature):
            raise PeerError(
                f"batch {header.position} of lane {header.lane} has an invalid signature", check="batch.signature"
            )
        self._state.fork_detector.record(batch)
