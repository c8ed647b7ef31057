"""Serve the contents of a simulated node's store to peers outside the validator mesh, such as executors.

This is the counterpart of `sequencer.node.peers.follower_server`, without its bandwidth limits. A request for a block
that does not exist yet is long-polled.
"""

from typing import Protocol

from sequencer.protocol.chain.commitment import CommitmentCertificate
from sequencer.protocol.host.peer_messages import (
    PeerMessage,
    SyncRequest,
)
from sequencer.protocol.host.stored_data import StoreRequest, load_requested
from sequencer.protocol.primitives import Height
from sequencer.replica.sync.recent_chain import MAX_DEFERRAL_MS, RecentChain
from sequencer.replica.sync.servers import (
    is_block_awaited,
    list_uncertified_heights,
    make_response,
)
from sequencer.testing.simulation.runtime.scheduler import MILLISECOND, Scheduler
from sequencer.testing.simulation.runtime.store import StoreHarness

LONG_POLL_US = 1_500 * MILLISECOND


class _Validator(Protocol):
    store: StoreHarness
    is_paused: bool

    def send_to_follower(self, peer: int, message: PeerMessage) -> None: ...


class SimulatedFollowerServer:
    """Answers followers' requests from a node's store. It holds at most one block request per follower."""

    def __init__(self, node: _Validator, scheduler: Scheduler) -> None:
        self._node = node
        self._scheduler = scheduler
        self._requests: dict[int, SyncRequest] = {}
        self._height = 0
        self._deferrable: set[int] = set()
        """The followers whose requests are young enough to be deferred."""
        self._uncertified: dict[int, range] = {}
        self.recent = RecentChain()

    def receive(self, peer: int, request: StoreRequest) -> None:
        """Respond to a request, or start its long poll if it is for blocks."""
        if isinstance(request, SyncRequest):
            self._requests[peer] = request
            if request.idle_rollup:
                self._deferrable.add(peer)
                self._scheduler.call_after(MAX_DEFERRAL_MS * MILLISECOND, self._end_deferral, peer, request)
            self._respond(peer, request, False)
            self._scheduler.call_after(LONG_POLL_US, self._respond, peer, request, True)
        else:
            self._node.send_to_follower(peer, make_response(load_requested(self._node.store.opened, request)))

    def on_block(self, height: Height) -> None:
        """Respond to the requests that were waiting for a newly stored block."""
        self._height = height
        for peer, request in list(self._requests.items()):
            self._respond(peer, request, False)

    def on_certified(self, certificate: CommitmentCertificate) -> None:
        """Send a newly stored certificate to the followers that have received its block without it."""
        self.recent.certificate = certificate
        for peer, heights in self._uncertified.items():
            if certificate.height in heights:
                self._node.send_to_follower(peer, certificate)

    def clear(self) -> None:
        """Forget all requests, as a crash does."""
        self._requests.clear()
        self._uncertified.clear()
        self.recent = RecentChain()

    def _end_deferral(self, peer: int, request: SyncRequest) -> None:
        if self._requests.get(peer) is request:
            self._deferrable.discard(peer)
            self._respond(peer, request, False)

    def _respond(self, peer: int, request: SyncRequest, is_due: bool) -> None:
        if self._requests.get(peer) is not request or self._node.is_paused:
            return
        if request.from_height > self._height and not is_due:
            return
        may_defer = self.recent.may_defer(request)
        if may_defer and peer in self._deferrable:
            return
        response = make_response(self.recent.load(request) or load_requested(self._node.store.opened, request))
        if is_due or not is_block_awaited(request, response):
            del self._requests[peer]
            if not may_defer:
                self._uncertified[peer] = list_uncertified_heights(response)
            self._node.send_to_follower(peer, response)
