"""Serve the contents of a simulated node's store to peers outside the validator mesh, such as executors.

This is the counterpart of `sequencer.node.peers.follower_server`, without its bandwidth limits. A request for a block
that does not exist yet is long-polled.
"""

from __future__ import annotations

from functools import partial
from typing import Protocol

from sequencer.protocol.host.effects import LoadBatches, LoadBlocks, LoadEpochChanges, LoadSnapshot, LoadSnapshotChunk
from sequencer.protocol.host.events import BatchesLoaded
from sequencer.protocol.host.peer_messages import (
    EpochChanges,
    GetBatches,
    GetEpochChanges,
    GetSnapshot,
    GetSnapshotChunk,
    PeerMessage,
    SyncRequest,
)
from sequencer.replica.sync.servers import make_batches_response, make_blocks_response, make_chunk, make_offer
from sequencer.testing.simulation.runtime.network import SimulatedNetwork
from sequencer.testing.simulation.runtime.scheduler import MILLISECOND, Scheduler
from sequencer.testing.simulation.runtime.store import SimulatedStore

LONG_POLL_US = 1_500 * MILLISECOND
REQUEST_TYPES = frozenset({SyncRequest, GetBatches, GetEpochChanges, GetSnapshot, GetSnapshotChunk})


class _Validator(Protocol):
    index: int
    store: SimulatedStore
    is_paused: bool


class SimulatedFollowerServer:
    """Holds at most one block request per follower."""

    def __init__(self, node: _Validator, scheduler: Scheduler, network: SimulatedNetwork) -> None:
        self._node = node
        self._scheduler = scheduler
        self._network = network
        self._requests: dict[int, SyncRequest] = {}

    def receive(self, peer: int, message: PeerMessage) -> None:
        """Respond to one of `REQUEST_TYPES`, or start the long poll of a request for blocks."""
        store, send = self._node.store, partial(self._network.send, self._node.index, peer)
        match message:
            case GetBatches(lane, tip_digest, low, high):
                loaded = BatchesLoaded(0, store.load_batches(LoadBatches(0, lane, tip_digest, low, high)))
                send(make_batches_response(lane, loaded))
            case GetEpochChanges(first):
                send(EpochChanges(store.load_epoch_changes(LoadEpochChanges(0, first)).changes))
            case GetSnapshot(above):
                send(make_offer(store.load_snapshot(LoadSnapshot(0, above))))
            case GetSnapshotChunk(height, index):
                send(make_chunk(store.load_snapshot_chunk(LoadSnapshotChunk(0, height, index))))
            case SyncRequest():
                self._requests[peer] = message
                self._respond(peer, message, False)
                self._scheduler.call_after(LONG_POLL_US, self._respond, peer, message, True)

    def on_block(self) -> None:
        """Respond to the requests that were waiting for a newly stored block."""
        for peer, request in list(self._requests.items()):
            self._respond(peer, request, False)

    def clear(self) -> None:
        """Forget all requests, as a crash does."""
        self._requests.clear()

    def _respond(self, peer: int, request: SyncRequest, is_due: bool) -> None:
        if self._requests.get(peer) is not request or self._node.is_paused:
            return
        response = make_blocks_response(
            self._node.store.load_for_sync(LoadBlocks(0, request.from_height, request.count))
        )
        if response.blocks or is_due or request.from_height < response.oldest:
            del self._requests[peer]
            self._network.send(self._node.index, peer, response)
