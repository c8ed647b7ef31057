"""Build this validator's batches and push each to everybody, again where it was lost. # L1 L2 L2b"""

from __future__ import annotations

from dataclasses import dataclass

from sequencer.crypto.signatures import Signer
from sequencer.errors import LocalError
from sequencer.types.batch import Batch, BatchHeader, compute_payload_hash, encode_payload
from sequencer.types.parameters import MAX_BATCH_ITEMS, Parameters
from sequencer.types.primitives import Digest, Epoch, Position, Tip, ValidatorIndex
from sequencer.types.signing import SignatureKind, compute_signing_bytes

MAX_WAITING_BYTES = 4 << 20
"""Bytes of items that wait for a batch; beyond it the mempool keeps them."""
MAX_REPUSH_EXPONENT = 5
"""Repeated pushes to a peer that makes no progress are at most 2^5 fetch intervals apart."""
MAX_REPUSH_BATCHES = 5
"""Batches pushed again at once to a peer without progress: it keeps no more early ones anyway."""
ITEM_OVERHEAD_BYTES = 5
"""Bytes that msgpack adds to an item, at most."""


@dataclass(slots=True)
class _PeerProgress:
    """What one peer has of the own lane."""

    delivered: Position = 0
    """Its finalized position of this lane; it accepts up to W_LANE above. # L3"""
    held: Position = 0
    """Its last HAVE for this lane."""
    pushed: Position = 0
    """Sent on the present connection."""
    progress_ms: int = 0
    attempts: int = 0


class OwnLane:
    """The lane that this validator owns."""

    def __init__(
        self,
        chain_id: Digest,
        epoch: Epoch,
        index: ValidatorIndex,
        signer: Signer,
        parameters: Parameters,
        top: Tip,
    ) -> None:
        self._chain_id = chain_id
        self._epoch = epoch
        self._index = index
        self._signer = signer
        self._parameters = parameters
        self.top = top
        """Newest batch signed; the next one is right above it. # L1"""
        self.max_advance = parameters.max_lane_advance
        """Batches that the next blocks may take of this lane. # L9"""
        self._waiting: list[tuple[Digest, bytes]] = []
        self._waiting_bytes = 0
        self._urgent = 0
        """Items at the head of `_waiting` that came by `add_urgent`."""
        self._urgent_bytes = 0
        self._waiting_since_ms: int | None = None
        self._receivers: dict[ValidatorIndex, _PeerProgress] = {}
        self._dirty: dict[ValidatorIndex, None] = {}
        """Receivers to whom something happened since the last look at what they lack."""
        self.repush_ms: int | None = None
        """When a receiver without progress is pushed to again, as of the last `take_pushes`."""

    # --- building -----------------------------------------------------------------------

    @property
    def has_capacity(self) -> bool:
        """Tell whether more items may wait for a batch."""
        return self._waiting_bytes < MAX_WAITING_BYTES

    @property
    def waiting_bytes(self) -> int:
        """Return the bytes of items that wait for a batch."""
        return self._waiting_bytes

    @property
    def receivers(self) -> int:
        """Return to how many peers batches are pushed."""
        return len(self._receivers)

    def add(self, item_id: Digest, item: bytes, now_ms: int) -> None:
        """Let an item wait for the next batch; the caller asked `has_room`."""
        if not self.has_capacity:
            raise LocalError("the own lane has no room")
        self._waiting.append((item_id, item))
        self._waiting_bytes += len(item) + ITEM_OVERHEAD_BYTES
        if self._waiting_since_ms is None:
            self._waiting_since_ms = now_ms

    def add_urgent(self, item_id: Digest, item: bytes, now_ms: int) -> bool:
        """Let an item wait before all that are not urgent; False if half a batch of urgent ones waits already."""
        size = len(item) + ITEM_OVERHEAD_BYTES
        if self._urgent_bytes + size > self._parameters.max_batch_bytes // 2:
            return False
        self._waiting.insert(self._urgent, (item_id, item))
        self._waiting_bytes += size
        self._urgent += 1
        self._urgent_bytes += size
        if self._waiting_since_ms is None:
            self._waiting_since_ms = now_ms
        return True

    def get_flush_time(self, floor: Position) -> int | None:
        """Return when the next batch may be built, or None if nothing waits or the window is full. # L1

        Small batches come the slower the more blocks those that are there need: made faster than blocks take them, they
        would fill the window, and each item would wait for all of it.
        """
        # mutant: lane_window_ignored.1
        if self._waiting_since_ms is None or self.top.position + 1 > floor + self._parameters.lane_window:
            return None
        if self._waiting_bytes >= self._parameters.batch_target_bytes:
            return self._waiting_since_ms
        blocks = -((floor - self.top.position) // self.max_advance)
        return self._waiting_since_ms + max(1, blocks) * self._parameters.max_batch_delay_ms

    def build(self, now_ms: int) -> tuple[Batch, tuple[Digest, ...]]:
        """Sign the next batch of what waits; return it with the ids of its items.

        The caller makes it durable before it is sent. # L1
        """
        # mutant: accepted_item_lost.1
        taken = self._pop_items()
        payload = encode_payload([item for _, item in taken])
        header = BatchHeader(
            self._epoch,
            self._index,
            self.top.position + 1,
            self.top.digest,
            compute_payload_hash(payload),
            len(payload),
            len(taken),
        )
        signing_bytes = compute_signing_bytes(
            self._chain_id, self._epoch, SignatureKind.BATCH_HEADER, header.position, header.digest
        )
        self.top = Tip(header.position, header.digest)
        self._dirty = dict.fromkeys(self._receivers)
        self._waiting_since_ms = now_ms if self._waiting else None
        batch = Batch(header, self._signer.sign(signing_bytes), payload)
        # mutant: accepted_item_lost.2
        return batch, tuple(item_id for item_id, _ in taken)

    def _pop_items(self) -> list[tuple[Digest, bytes]]:
        taken: list[tuple[Digest, bytes]] = []
        size = ITEM_OVERHEAD_BYTES
        for item_id, item in self._waiting[:MAX_BATCH_ITEMS]:
            size += len(item) + ITEM_OVERHEAD_BYTES
            if taken and size > self._parameters.max_batch_bytes:
                break
            taken.append((item_id, item))
        del self._waiting[: len(taken)]
        self._urgent_bytes -= sum(len(item) + ITEM_OVERHEAD_BYTES for _, item in taken[: self._urgent])
        self._urgent = max(0, self._urgent - len(taken))
        self._waiting_bytes -= sum(len(item) + ITEM_OVERHEAD_BYTES for _, item in taken)
        return taken

    # --- pushing ------------------------------------------------------------------------

    def on_connected(self, peer: ValidatorIndex, delivered: Position, held: Position, now_ms: int) -> None:
        """A peer said HELLO: push again whatever it does not hold. # L2b

        A second HELLO on one connection is no more than a HAVE: it must not cost a whole window.
        """
        if peer in self._receivers:
            self.on_have(peer, delivered, held, now_ms)
            return
        # mutant: no_repush.1
        self._receivers[peer] = _PeerProgress(delivered, max(held, delivered), max(held, delivered), now_ms)
        self._dirty[peer] = None

    def on_disconnected(self, peer: ValidatorIndex) -> None:
        """Nothing is pushed to a peer that is not there."""
        self._receivers.pop(peer, None)
        self._dirty.pop(peer, None)
        self.repush_ms = self._compute_next_repush()

    def on_have(self, peer: ValidatorIndex, delivered: Position, held: Position | None, now_ms: int) -> None:
        """A peer reported its progress on this lane. # L2b L3"""
        receiver = self._receivers.get(peer)
        if receiver is None:
            return
        before = receiver.held, receiver.delivered
        receiver.delivered = max(receiver.delivered, delivered)
        receiver.held = max(receiver.held, min(max(delivered, held or 0), self.top.position))
        if receiver.held > before[0]:
            receiver.progress_ms, receiver.attempts = now_ms, 0
        if (receiver.held, receiver.delivered) != before:
            self._dirty[peer] = None

    def poll_pushes(self, now_ms: int) -> list[tuple[ValidatorIndex, Position]]:
        """Return which positions to send to whom now, in order, within each receiver's window. # L2 L2b L3"""
        is_late = self.repush_ms is not None and now_ms >= self.repush_ms
        if not self._dirty and not is_late:
            return []
        pushes: list[tuple[ValidatorIndex, Position]] = []
        for peer in sorted(self._receivers if is_late else self._dirty):
            receiver = self._receivers[peer]
            if self._is_stalled(receiver, now_ms):
                receiver.pushed = receiver.held
                receiver.attempts += 1
                receiver.progress_ms = now_ms
            receiver.pushed = max(receiver.pushed, receiver.held)  # what it got elsewhere it needs no more
            # mutant: lane_window_ignored.2
            last = min(self.top.position, receiver.delivered + self._parameters.lane_window)
            if receiver.attempts:
                last = min(last, receiver.held + MAX_REPUSH_BATCHES)
            if last > receiver.pushed and receiver.pushed == receiver.held:
                receiver.progress_ms = now_ms
            # mutant: pushed_newest_first
            pushes.extend((peer, position) for position in range(receiver.pushed + 1, last + 1))
            receiver.pushed = max(receiver.pushed, last)
        self._dirty.clear()
        self.repush_ms = self._compute_next_repush()
        return pushes

    def _compute_next_repush(self) -> int | None:
        waiting = [receiver for receiver in self._receivers.values() if receiver.pushed > receiver.held]
        return min(map(self._compute_repush_ms, waiting), default=None)

    def _is_stalled(self, receiver: _PeerProgress, now_ms: int) -> bool:
        return receiver.pushed > receiver.held and now_ms >= self._compute_repush_ms(receiver)

    def _compute_repush_ms(self, receiver: _PeerProgress) -> int:
        # mutant: no_repush.2
        return receiver.progress_ms + (self._parameters.fetch_retry_ms << min(receiver.attempts, MAX_REPUSH_EXPONENT))
