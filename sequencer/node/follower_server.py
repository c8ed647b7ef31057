"""Serve followers, who are strangers: blocks, batches and snapshots, at most so much, and after everything else.

Promises: a request for a block that does not exist yet waits for it, up to 1.5 s; at most 8 requests per
follower wait, a further one is dropped and counted, and the follower asks again. All followers together draw
at most 4 MiB a second, and who has drawn least is next: nobody can hold the others up, and 64 strangers together not
those that the operator named. Each answer fits a message.
With it go at most 4 pieces of evidence that the follower has not been sent on this connection. A follower that says
anything else gets a bad mark, undecoded.
"""

from __future__ import annotations

from collections import Counter, OrderedDict
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Protocol, TypeAlias

import trio

from p2p.network import Network
from p2p.protocols import MAX_UNTRUSTED_PEERS
from sequencer.consensus.evidence_pool import MAX_RELAYED_EVIDENCE_BYTES
from sequencer.store.interface import Store
from sequencer.sync.servers import make_batches_response, make_blocks_response, make_chunk, make_offer
from sequencer.types.effects import LoadBatches, LoadSnapshot, LoadSnapshotChunk
from sequencer.types.evidence import Evidence
from sequencer.types.peer_messages import (
    Batches,
    EvidenceMessage,
    GetBatches,
    GetSnapshot,
    GetSnapshotChunk,
    PeerMessage,
    SnapshotChunk,
    SnapshotOffer,
    SyncRequest,
    SyncResponse,
    encode_message,
)
from sequencer.types.primitives import Height

MAX_REQUESTS_PER_FOLLOWER = 8
"""Requests of one follower that may wait."""
MAX_REQUESTS = MAX_REQUESTS_PER_FOLLOWER * MAX_UNTRUSTED_PEERS
"""Requests of all strangers that may wait: nobody can take another's room. Followers that were named come on top."""
LONG_POLL_SECONDS = 1.5
"""Longest time that a request waits for a block to come; the asker gives up after 2 s."""
RESPONSE_BYTES_PER_SECOND = 4 << 20
"""What all followers together draw in the long run: reading, encrypting and sending it costs some 10 % of a core."""
MAX_EVIDENCE_PER_RESPONSE = 4
"""Pieces of evidence that go with one answer."""
ALLOWED_PEER_WEIGHT = 16
"""As much as this many strangers draw is left to each follower that the operator named, like executors."""
ALLOWED_PEER_CREDIT_BYTES = 4 << 20
"""So far before the strangers' turns such a one may stand: it asks for one block at a time, as soon as there is one."""
MIN_RESPONSE_COST_BYTES = 20 << 10
"""What any answer counts for, an empty one too: it costs a reading, and a pause of 5 ms."""

FollowerRequest: TypeAlias = SyncRequest | GetBatches | GetSnapshot | GetSnapshotChunk
REQUEST_NAMES: dict[type, str] = {
    SyncRequest: "blocks",
    GetBatches: "batches",
    GetSnapshot: "offers",
    GetSnapshotChunk: "chunks",
}
"""Types that a follower may send, and what counters call them."""
_RequestKey: TypeAlias = tuple[str, type, int]
"""Whose request, of which type, and for GET_BATCHES of which lane: one of each may wait."""


class ChainProgress(Protocol):
    """Who knows how far this node has come."""

    @property
    def height(self) -> Height:
        """Highest height that is executed and stored."""

    async def wait_for_update(self, seen: int) -> int: ...


@dataclass(slots=True)
class _PendingRequest:
    """A request and how long it may wait for a block."""

    request: FollowerRequest
    deadline: float
    seen_height: Height = 0
    """Height at which nothing could be answered; looked at again above it."""


class FollowerServer:
    """The serving side of the open channel."""

    def __init__(
        self,
        network: Network,
        store: Store,
        get_evidence: Callable[[], Sequence[Evidence]] = tuple,
        known: frozenset[str] = frozenset(),
    ) -> None:
        """`get_evidence` gives all that the node holds against validators; a piece never changes its place.

        `known`: peer ids of followers that are no strangers; others may not keep them from following.
        """
        self._allowed = known
        self.counters: Counter[str] = Counter()
        self._network = network
        self._store = store
        self._get_evidence = get_evidence
        self._evidence_sent: Counter[str] = Counter()
        """How many pieces, counted from the oldest, each connected follower was told, by peer id."""
        self._height: Height = 0
        self.lowest_requested: dict[str, Height] = {}
        """Lowest height whose block each connected follower asked for, by peer id."""
        self._cached_response: tuple[FollowerRequest, Height, bytes] | None = None
        """The last answer with blocks, of which request, and how far the node had come."""
        self._waiting: OrderedDict[_RequestKey, _PendingRequest] = OrderedDict()
        self._virtual_time = 0
        """Start of the last answer on a scale of bytes drawn; an answer starts where its follower's last one ended."""
        self._finish_tags: dict[str, int] = {}
        """Where the next answer of each connected follower starts, by peer id; never before `_turn`."""
        self._changed = trio.lowlevel.ParkingLot()
        self._limiter = trio.CapacityLimiter(1)

    def is_request(self, kind: type | None) -> bool:
        """Tell whether a follower may send a message of this type."""
        return kind in REQUEST_NAMES

    def receive(self, peer_id: str, message: PeerMessage) -> None:
        """Queue the request of a follower; never blocks. A newer one of the same kind replaces the older."""
        if not isinstance(message, SyncRequest | GetBatches | GetSnapshot | GetSnapshotChunk):
            self.reject(peer_id)
            return
        if isinstance(message, SyncRequest):
            lowest = self.lowest_requested.get(peer_id, message.from_height)
            self.lowest_requested[peer_id] = min(lowest, message.from_height)
        key = (peer_id, type(message), message.lane if isinstance(message, GetBatches) else 0)
        if key not in self._waiting and self._is_full(peer_id):
            self.counters["follower_requests_dropped"] += 1
            return
        self._waiting[key] = _PendingRequest(message, trio.current_time() + LONG_POLL_SECONDS)
        self._finish_tags.setdefault(peer_id, self._virtual_time - self._get_credit(peer_id))
        self._changed.unpark_all()

    def reject(self, peer_id: str) -> None:
        """Give a bad mark for what is no request."""
        self.counters["follower_messages_bad"] += 1
        self._network.report_misbehaviour(peer_id)

    def on_disconnected(self, peer_id: str) -> None:
        """A follower is gone; nobody waits for its answers."""
        for key in [key for key in self._waiting if key[0] == peer_id]:
            del self._waiting[key]
        self._finish_tags.pop(peer_id, None)
        self.lowest_requested.pop(peer_id, None)
        self._evidence_sent.pop(peer_id, None)

    def _is_full(self, peer_id: str) -> bool:
        own = sum(key[0] == peer_id for key in self._waiting)
        is_crowded = peer_id not in self._allowed and len(self._waiting) >= MAX_REQUESTS
        return own >= MAX_REQUESTS_PER_FOLLOWER or is_crowded

    async def run(self, progress: ChainProgress) -> None:
        """Answer what can be answered, one at a time and in fair turns, until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._watch, progress)
            while True:
                key, waiting = await self._next_ready()
                payload = await self._build_response(waiting)
                if payload is None:
                    self._requeue(key, waiting)
                    continue
                drawn = max(len(payload), MIN_RESPONSE_COST_BYTES)
                if self._network.send(key[0], "open", payload):  # else it is gone, or does not read
                    self.counters[f"follower_{REQUEST_NAMES[key[1]]}_answered"] += 1
                    self._send_evidence(key[0])
                if (
                    key[0] in self._finish_tags
                ):  # not gone; who does not read has drawn as much, or it would be next for ever
                    start = self._get_start_tag(key)
                    self._virtual_time = max(self._virtual_time, start)
                    self._finish_tags[key[0]] = start + (
                        drawn // ALLOWED_PEER_WEIGHT if key[0] in self._allowed else drawn
                    )
                await trio.sleep(drawn / RESPONSE_BYTES_PER_SECOND)

    def _send_evidence(self, peer_id: str) -> None:
        """Send what the follower has not been told and is not too large; it verifies what is new to it. # X1-X7"""
        start = self._evidence_sent[peer_id]
        for evidence in self._get_evidence()[start : start + MAX_EVIDENCE_PER_RESPONSE]:
            self._evidence_sent[peer_id] += 1
            payload = encode_message(EvidenceMessage(evidence))
            if len(payload) <= MAX_RELAYED_EVIDENCE_BYTES:
                self._network.send(peer_id, "open", payload)
                self.counters["follower_evidence_sent"] += 1

    async def _watch(self, progress: ChainProgress) -> None:
        """Look at waiting requests again whenever a block is stored."""
        seen = 0
        while True:
            self._height = progress.height
            self._changed.unpark_all()
            seen = await progress.wait_for_update(seen)

    async def _next_ready(self) -> tuple[_RequestKey, _PendingRequest]:
        while True:
            now = trio.current_time()
            ready = [key for key, waiting in self._waiting.items() if self._is_ready(waiting, now)]
            if ready:
                key = min(ready, key=self._get_start_tag)  # of equals the oldest
                return key, self._waiting.pop(key)
            deadline = min((waiting.deadline for waiting in self._waiting.values()), default=float("inf"))
            with trio.move_on_at(deadline):
                await self._changed.park()

    def _get_start_tag(self, key: _RequestKey) -> int:
        return max(self._virtual_time - self._get_credit(key[0]), self._finish_tags.get(key[0], 0))

    def _get_credit(self, peer_id: str) -> int:
        return ALLOWED_PEER_CREDIT_BYTES if peer_id in self._allowed else 0

    def _is_ready(self, waiting: _PendingRequest, now: float) -> bool:
        if not isinstance(waiting.request, SyncRequest) or now >= waiting.deadline:
            return True
        return self._height >= waiting.request.from_height and self._height > waiting.seen_height

    async def _build_response(self, waiting: _PendingRequest) -> bytes | None:
        """Return the answer; None if there is none yet and time is left. All who are at the head ask the same."""
        seen_height = self._height
        if self._cached_response is not None and self._cached_response[:2] == (waiting.request, seen_height):
            return self._cached_response[2]
        answer = await trio.to_thread.run_sync(self._load, waiting.request, limiter=self._limiter)
        if isinstance(answer, SyncResponse) and isinstance(waiting.request, SyncRequest):
            is_pruned = waiting.request.from_height < answer.oldest
            if not answer.blocks and not is_pruned and trio.current_time() < waiting.deadline:
                waiting.seen_height = seen_height
                return None
        payload = encode_message(answer)
        if isinstance(answer, SyncResponse) and answer.blocks:
            self._cached_response = (waiting.request, seen_height, payload)
        return payload

    def _load(self, request: FollowerRequest) -> SyncResponse | Batches | SnapshotOffer | SnapshotChunk:
        """Read the answer from the store, in a worker thread."""
        store = self._store
        match request:
            case SyncRequest(from_height, count):
                return make_blocks_response(store.load_blocks(0, from_height, count))
            case GetBatches(lane, tip_digest, low, high):
                return make_batches_response(lane, store.load_batches(LoadBatches(0, lane, tip_digest, low, high)))
            case GetSnapshot(above):
                return make_offer(store.load_snapshot(LoadSnapshot(0, above)))
            case GetSnapshotChunk(height, index):
                return make_chunk(store.load_snapshot_chunk(LoadSnapshotChunk(0, height, index)))

    def _requeue(self, key: _RequestKey, waiting: _PendingRequest) -> None:
        """Let the request wait on, unless the follower has sent a newer one."""
        if key not in self._waiting:
            self._waiting[key] = waiting
