"""Serve blocks, batches, epoch changes and snapshots to followers: full nodes and executors on the public host.

The message router passes their requests here, bypassing the replica. A request for a block that does not exist yet is
long-polled. Responses share one bandwidth limit and are scheduled by start-time fair queuing, so the follower that has
received the fewest bytes goes next. Allowed peers, which the operator lists in the settings, get a larger share.
"""

from __future__ import annotations

from collections import Counter, OrderedDict
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Protocol, TypeAlias

import trio

from p2p.network import Network
from sequencer.node.store.interface import Store
from sequencer.protocol.chain.evidence import Evidence
from sequencer.protocol.host.peer_messages import (
    EvidenceMessage,
    GetBatches,
    GetEpochChanges,
    GetSnapshot,
    GetSnapshotChunk,
    GetStateNodes,
    PeerMessage,
    SyncRequest,
    SyncResponse,
    encode_message,
)
from sequencer.protocol.host.stored_data import StoreRequest, load_requested
from sequencer.protocol.primitives import Height
from sequencer.replica.certification.evidence_pool import MAX_RELAYED_EVIDENCE_BYTES
from sequencer.replica.sync.servers import (
    is_block_awaited,
    make_response,
)

MAX_REQUESTS_PER_FOLLOWER = 8
MAX_REQUESTS = 1_024
"""The limit for all untrusted peers together. Allowed peers are exempt from it."""
LONG_POLL_SECONDS = 1.5
"""The longest wait for a requested block. It is below the follower's timeout of 2 s."""
RESPONSE_BYTES_PER_SECOND = 16 << 20
"""The sustained rate for all followers together. It must exceed the rate at which the chain grows."""
MAX_EVIDENCE_PER_RESPONSE = 4
ALLOWED_PEER_WEIGHT = 16
"""An allowed peer's share of the bandwidth, relative to an untrusted peer's."""
ALLOWED_PEER_CREDIT_BYTES = 4 << 20
"""An allowed peer's head start in the queue.

The peer requests one block at a time, so a weight alone would not put it first.
"""
MIN_RESPONSE_COST_BYTES = 80 << 10
"""The minimum charge for a response, because even an empty one needs a store read."""
STATE_NODE_COST_BYTES = 512
"""The minimum charge for each requested tree node."""

REQUEST_NAMES: dict[type, str] = {
    SyncRequest: "blocks",
    GetBatches: "batches",
    GetEpochChanges: "epoch_changes",
    GetSnapshot: "offers",
    GetSnapshotChunk: "chunks",
    GetStateNodes: "state_nodes",
}
"""The message types that followers may send, with their names in counters."""
_RequestKey: TypeAlias = tuple[str, type, int]
"""Peer id, request type and lane (0 except for `GetBatches`). At most one request per key is queued."""


class ChainProgress(Protocol):
    """Reports new blocks. `Publisher` implements this."""

    @property
    def height(self) -> Height:
        """Highest height that is executed and stored."""

    async def wait_for_update(self, seen: int) -> int: ...


@dataclass(slots=True)
class _QueuedRequest:
    request: StoreRequest
    deadline: float
    seen_height: Height = 0
    """The chain height at the last read that found no block. The request is retried above this height."""


class FollowerServer:
    """Queues followers' requests and answers them from the store, one at a time."""

    def __init__(
        self,
        network: Network,
        store: Store,
        get_evidence: Callable[[], Sequence[Evidence]] = tuple,
        allowed: frozenset[str] = frozenset(),
    ) -> None:
        """Create a server that gives priority to the peer ids in `allowed`.

        `get_evidence` returns the node's evidence against validators. New evidence must be at the end.
        """
        self._allowed = allowed
        self.counters: Counter[str] = Counter()
        self._network = network
        self._store = store
        self._get_evidence = get_evidence
        self._evidence_sent: dict[str, tuple[int, Evidence]] = {}
        """The index of the last evidence that each connected follower has been sent, and that evidence."""
        self._height: Height = 0
        self.lowest_requested: dict[str, Height] = {}
        """The lowest block height that each connected follower has requested, for metrics."""
        self._cached_response: tuple[StoreRequest, Height, bytes] | None = None
        """The latest request, chain height and payload. Followers at the head all send the same request."""
        self._queue: OrderedDict[_RequestKey, _QueuedRequest] = OrderedDict()
        self._virtual_time = 0
        """The highest start tag served so far. Tags are measured in weighted bytes."""
        self._finish_tags: dict[str, int] = {}
        """The virtual time at which each connected follower's latest response ended."""
        self._changed = trio.lowlevel.ParkingLot()
        self._limiter = trio.CapacityLimiter(1)

    def is_request(self, kind: type | None) -> bool:
        """Return whether a follower may send a message of this type."""
        return kind in REQUEST_NAMES

    def receive(self, peer_id: str, message: PeerMessage) -> None:
        """Queue a follower's request without blocking. It replaces a queued request of the same type and lane."""
        if not isinstance(message, StoreRequest):
            self.reject(peer_id)
            return
        if isinstance(message, SyncRequest):
            lowest = self.lowest_requested.get(peer_id, message.from_height)
            self.lowest_requested[peer_id] = min(lowest, message.from_height)
        key = (peer_id, type(message), message.lane if isinstance(message, GetBatches) else 0)
        if key not in self._queue and self._is_full(peer_id):
            self.counters["follower_requests_dropped"] += 1
            return
        self._queue[key] = _QueuedRequest(message, trio.current_time() + LONG_POLL_SECONDS)
        self._finish_tags.setdefault(peer_id, self._virtual_time - self._get_credit(peer_id))
        self._changed.unpark_all()

    def reject(self, peer_id: str) -> None:
        """Give a follower a strike for sending a message that is not a request."""
        self.counters["follower_messages_invalid"] += 1
        self._network.report_misbehaviour(peer_id)

    def on_disconnected(self, peer_id: str) -> None:
        """Drop a follower's queued requests and state."""
        for key in [key for key in self._queue if key[0] == peer_id]:
            del self._queue[key]
        self._finish_tags.pop(peer_id, None)
        self.lowest_requested.pop(peer_id, None)
        self._evidence_sent.pop(peer_id, None)

    def _is_full(self, peer_id: str) -> bool:
        queued = sum(key[0] == peer_id for key in self._queue)
        is_queue_full = peer_id not in self._allowed and len(self._queue) >= MAX_REQUESTS
        return queued >= MAX_REQUESTS_PER_FOLLOWER or is_queue_full

    async def run(self, progress: ChainProgress) -> None:
        """Serve requests until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._watch, progress)
            while True:
                key, pending = await self._next_ready()
                payload = await self._build_response(pending)
                if payload is None:
                    self._requeue(key, pending)
                    continue
                reads = len(pending.request.nodes) if isinstance(pending.request, GetStateNodes) else 0
                cost = max(len(payload), MIN_RESPONSE_COST_BYTES, reads * STATE_NODE_COST_BYTES)
                if self._network.send(key[0], "open", payload):
                    self.counters[f"follower_{REQUEST_NAMES[key[1]]}_served"] += 1
                    self._send_evidence(key[0])
                # Charge even if the send failed. Otherwise a follower that never reads would always be next.
                self._charge(key, cost)
                await trio.sleep(cost / RESPONSE_BYTES_PER_SECOND)

    def _charge(self, key: _RequestKey, cost: int) -> None:
        peer_id = key[0]
        if peer_id in self._finish_tags:  # The follower may have disconnected during the read.
            start = self._get_start_tag(key)
            self._virtual_time = max(self._virtual_time, start)
            self._finish_tags[peer_id] = start + (cost // ALLOWED_PEER_WEIGHT if peer_id in self._allowed else cost)

    def _send_evidence(self, peer_id: str) -> None:
        """Send the next few pieces of evidence that the follower has not received, skipping oversized ones (X1-X7)."""
        held, start = self._get_evidence(), 0
        if peer_id in self._evidence_sent:
            index, last = self._evidence_sent[peer_id]
            start = index + 1 if last in held[index : index + 1] else 0  # Indices shift when evidence expires.
        for index, evidence in enumerate(held[start : start + MAX_EVIDENCE_PER_RESPONSE], start):
            self._evidence_sent[peer_id] = index, evidence
            payload = encode_message(EvidenceMessage(evidence))
            if len(payload) <= MAX_RELAYED_EVIDENCE_BYTES:
                self._network.send(peer_id, "open", payload)
                self.counters["follower_evidence_sent"] += 1

    async def _watch(self, progress: ChainProgress) -> None:
        """Recheck long-polled requests whenever a block is stored."""
        seen = 0
        while True:
            self._height = progress.height
            if self._queue:
                self._changed.unpark_all()
            seen = await progress.wait_for_update(seen)

    async def _next_ready(self) -> tuple[_RequestKey, _QueuedRequest]:
        while True:
            now = trio.current_time()
            ready = [key for key, pending in self._queue.items() if self._is_ready(pending, now)]
            if ready:
                key = min(ready, key=self._get_start_tag)  # Ties go to the oldest request.
                return key, self._queue.pop(key)
            deadline = min((pending.deadline for pending in self._queue.values()), default=float("inf"))
            with trio.move_on_at(deadline):
                await self._changed.park()

    def _get_start_tag(self, key: _RequestKey) -> int:
        return max(self._virtual_time - self._get_credit(key[0]), self._finish_tags.get(key[0], 0))

    def _get_credit(self, peer_id: str) -> int:
        return ALLOWED_PEER_CREDIT_BYTES if peer_id in self._allowed else 0

    def _is_ready(self, pending: _QueuedRequest, now: float) -> bool:
        if not isinstance(pending.request, SyncRequest) or now >= pending.deadline:
            return True
        return self._height >= pending.request.from_height and self._height > pending.seen_height

    async def _build_response(self, pending: _QueuedRequest) -> bytes | None:
        """Return the encoded response, or None if the request should keep waiting for its block."""
        seen_height = self._height
        if self._cached_response is not None and self._cached_response[:2] == (pending.request, seen_height):
            return self._cached_response[2]
        response = await trio.to_thread.run_sync(self._load, pending.request, limiter=self._limiter)
        if is_block_awaited(pending.request, response) and trio.current_time() < pending.deadline:
            pending.seen_height = seen_height
            return None
        payload = encode_message(response)
        if isinstance(response, SyncResponse) and response.blocks:
            self._cached_response = (pending.request, seen_height, payload)
        return payload

    def _load(self, request: StoreRequest) -> PeerMessage:
        """Read the response from the store. This runs in a worker thread."""
        return make_response(load_requested(self._store, request))

    def _requeue(self, key: _RequestKey, pending: _QueuedRequest) -> None:
        """Return a request to the queue, unless the follower has sent a newer one."""
        if key not in self._queue:
            self._queue[key] = pending
