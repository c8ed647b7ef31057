"""Serve the contents of a simulated node's store to peers outside the validator mesh, such as executors.

This is the counterpart of `sequencer.node.peers.follower_server`, without its bandwidth limits. A request for a block
that does not exist yet is long-polled.
"""

from __future__ import annotations

from typing import Protocol

from sequencer.protocol.host.peer_messages import (
    PeerMessage,
    SyncRequest,
    SyncResponse,
)
from sequencer.protocol.host.stored_data import StoreRequest, load_requested
from sequencer.protocol.primitives import Height
from sequencer.replica.sync.servers import (
    is_block_awaited,
    make_response,
)
from sequencer.testing.simulation.runtime.network import SimulatedNetwork
from sequencer.testing.simulation.runtime.scheduler import MILLISECOND, Scheduler
from sequencer.testing.simulation.runtime.store import StoreHarness

LONG_POLL_US = 1_500 * MILLISECOND


class _Validator(Protocol):
    index: int
    store: StoreHarness
    is_paused: bool


class SimulatedFollowerServer:
    """Holds at most one block request per follower."""

    def __init__(self, node: _Validator, scheduler: Scheduler, network: SimulatedNetwork) -> None:
        self._node = node
        self._scheduler = scheduler
        self._network = network
        self._requests: dict[int, SyncRequest] = {}
        self._height = 0
        self._cached: tuple[SyncRequest, PeerMessage] | None = None
        """The latest response with blocks at this height. Followers at the head all send the same request."""

    def receive(self, peer: int, request: StoreRequest) -> None:
        """Respond to a request, or start its long poll if it is for blocks."""
        if isinstance(request, SyncRequest):
            self._requests[peer] = request
            self._respond(peer, request, False)
            self._scheduler.call_after(LONG_POLL_US, self._respond, peer, request, True)
        else:
            self._network.send(self._node.index, peer, make_response(load_requested(self._node.store.opened, request)))

    def on_block(self, height: Height) -> None:
        """Respond to the requests that were waiting for a newly stored block."""
        self._height = height
        self._cached = None
        for peer, request in list(self._requests.items()):
            self._respond(peer, request, False)

    def clear(self) -> None:
        """Forget all requests, as a crash does."""
        self._requests.clear()

    def _respond(self, peer: int, request: SyncRequest, is_due: bool) -> None:
        if self._requests.get(peer) is not request or self._node.is_paused:
            return
        if request.from_height > self._height and not is_due:
            return
        if self._cached is not None and self._cached[0] == request:
            response = self._cached[1]
        else:
            response = make_response(load_requested(self._node.store.opened, request))
        if isinstance(response, SyncResponse) and response.blocks:
            self._cached = request, response
        if is_due or not is_block_awaited(request, response):
            del self._requests[peer]
            self._network.send(self._node.index, peer, response)
