"""Check that nodes do not amplify traffic: responses are bounded by requests, and retries are rate-limited (I14)."""

from collections import Counter, deque
from typing import TYPE_CHECKING

from sequencer.protocol.host.effects import Broadcast, Effect, Send
from sequencer.protocol.host.peer_messages import (
    MAX_SYNC_BLOCKS,
    MAX_SYNC_HEADERS,
    Batches,
    BlockHeaders,
    GetBatches,
    GetBlockHeaders,
    GetSnapshot,
    GetSnapshotChunk,
    GetStateNodes,
    PeerMessage,
    SnapshotChunk,
    SnapshotOffer,
    StateNodes,
    SyncRequest,
    SyncResponse,
)
from sequencer.testing.simulation.checkers.history import RunHistory
from sequencer.testing.simulation.runtime.node import Observer

if TYPE_CHECKING:
    from sequencer.testing.simulation.runtime.node import SimulatedNode

MAX_REQUESTS = 80
"""Maximum requests for one batch, header or height within the window: two peers per retry interval (L6b)."""
WINDOW_RETRIES = 40
"""Length of the rate-limit window, in multiples of `fetch_retry_ms`."""

_REQUEST_TYPES: dict[type, type] = {
    Batches: GetBatches,
    BlockHeaders: GetBlockHeaders,
    SyncResponse: SyncRequest,
    SnapshotOffer: GetSnapshot,
    SnapshotChunk: GetSnapshotChunk,
    StateNodes: GetStateNodes,
}


_FULL_BLOCK_SIZE = (MAX_SYNC_HEADERS + 1) // MAX_SYNC_BLOCKS + 1
"""Size of a full block, in units of one header-only block."""


class AmplificationChecker(Observer):
    """Matches each response to a request of at least its size, and limits repeated requests for one object (I14).

    Requests are timed by the sender's own clock at the moment the replica emits them. Network time would give false
    positives, because a slow disk releases requests in bursts and a fast clock retries early.
    """

    sent_types = tuple(_REQUEST_TYPES)
    received_types = tuple(_REQUEST_TYPES.values())
    effect_types = (Send, Broadcast)

    def __init__(self, history: RunHistory, validators: int) -> None:
        self._history = history
        self._open: list[dict[tuple[int, type], Counter[int]]] = [{} for _ in range(validators)]
        """Per node: the number of unanswered requests of each size, keyed by peer and request type.

        No request is forgotten, because any number of responses can wait for one slow write.
        """
        self._request_times: list[dict[str, deque[int]]] = [{} for _ in range(validators)]
        """Per node: the local times of its most recent requests, keyed by the requested object."""
        self._window_ms = WINDOW_RETRIES * history.genesis.parameters.fetch_retry_ms

    def on_boot(self, node: SimulatedNode) -> None:
        self._open[node.index] = {}
        self._request_times[node.index] = {}

    def on_effect(self, node: SimulatedNode, effect: Effect) -> None:
        if isinstance(effect, (Send, Broadcast)) and isinstance(
            effect.message, (GetBatches, GetBlockHeaders, SyncRequest)
        ):
            self._count_request(node, effect.message)

    def on_received(self, node: SimulatedNode, peer: int, message: PeerMessage) -> None:
        waiting = self._open[node.index].setdefault((peer, type(message)), Counter())
        waiting[_get_requested_size(message)] += 1

    def on_sent(self, node: SimulatedNode, peer: int | None, message: PeerMessage) -> None:
        self._check_response(node.index, peer, message)

    def _count_request(self, node: SimulatedNode, message: GetBatches | GetBlockHeaders | SyncRequest) -> None:
        name = _name_requested_object(message)
        now_ms = node.get_instant().mono_ms
        times = self._request_times[node.index].setdefault(name, deque(maxlen=MAX_REQUESTS))
        if len(times) == MAX_REQUESTS and now_ms - times[0] < self._window_ms:
            detail = f"requested {name} {MAX_REQUESTS} times in {self._window_ms} ms"
            self._history.report("I14", 0, node.index, detail)
        times.append(now_ms)

    def _check_response(self, node: int, peer: int | None, message: PeerMessage) -> None:
        """Consume the smallest open request that the response fits."""
        name = type(message).__name__
        waiting = None if peer is None else self._open[node].get((peer, _REQUEST_TYPES[type(message)]))
        size = _get_size(message)
        if not waiting:
            self._history.report("I14", 0, node, f"sent unsolicited {name} to validator {peer}")
        elif size > max(waiting):
            detail = f"sent {size} elements in {name} to {peer}, which requested at most {max(waiting)}"
            self._history.report("I14", 0, node, detail)
        else:
            answered = min(requested for requested in waiting if requested >= size)
            waiting -= Counter([answered])


def _name_requested_object(request: GetBatches | GetBlockHeaders | SyncRequest) -> str:
    """Return a name that identifies the requested batch, header or first block."""
    match request:
        case GetBatches():
            # The digest alone is not enough, because a faulty leader can claim the same one for several tips.
            return f"batch {request.high} of lane {request.lane} in epoch {request.epoch} ({request.tip_digest.hex()})"
        case GetBlockHeaders():
            return f"header {request.digest.hex()}"
        case SyncRequest():
            return f"block {request.from_height}"


def _get_requested_size(message: PeerMessage) -> int:
    """Return how many batches, headers, blocks or chunks a request allows."""
    match message:
        case GetBatches():
            return message.high - message.low + 1
        case GetBlockHeaders():
            return message.count
        case SyncRequest():
            return message.count * _FULL_BLOCK_SIZE
        case _:
            return 1


def _get_size(message: PeerMessage) -> int:
    """Return the number of batches or headers in a response, or else 1. A full block counts as several headers."""
    match message:
        case Batches():
            return len(message.batches)
        case BlockHeaders():
            return len(message.headers)
        case SyncResponse():  # A header-only response may be longer, to reach a finalization (R2d).
            is_header_only = len(message.blocks) > MAX_SYNC_BLOCKS and not any(
                block.batches for block in message.blocks
            )
            return len(message.blocks) * (1 if is_header_only else _FULL_BLOCK_SIZE)
        case _:
            return 1
