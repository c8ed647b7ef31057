"""Tell each outdated peer which genesis follows its own, and send it the proof on request (U7)."""

from collections.abc import Sequence
from dataclasses import replace
from itertools import pairwise

import trio

from p2p.network import FollowerDown, FollowerUp, Network, NetworkEvent, OpenPeerDown, OpenPeerUp
from sequencer.node.store.node_store import NodeStore
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.host.peer_messages import GetEpochChanges
from sequencer.protocol.host.upgrade_messages import (
    GENESIS_CHUNK_BYTES,
    GetSuccessor,
    SuccessorChunk,
    encode_upgrade_message,
)
from sequencer.protocol.primitives import Digest

BYTES_PER_SECOND = 8 << 20
"""The rate for all peers together, which take turns."""
MIN_COST_BYTES = 128 << 10
"""The least that a response is charged, for its reads."""
CERTIFICATE_POLL_SECONDS = 0.1
NOTICE_SECONDS = 10.0
"""A peer that stays outdated gets another notice at this interval, because the node's oldest block changes."""


class SuccessorServer:
    """Serves the proofs of a node's upgrades. Each connected peer has at most one waiting request."""

    def __init__(self, network: Network, store: NodeStore, history: Sequence[Genesis]) -> None:
        """Serve the upgrades in `history`, which is the node's genesis followed by its predecessors."""
        self._network = network
        self._store = store
        self._history = history
        self._successors = {earlier.hash: later for later, earlier in pairwise(history) if later.is_upgrade}
        self._files: dict[Digest, bytes] = {}
        """The encodings of the successors that a peer has needed."""
        self._peers: dict[str, Digest] = {}
        """The genesis hash of each outdated peer."""
        self._requests: dict[str, GetSuccessor | None] = {}
        """The requests in the order of their arrival. None stands for a notice."""
        self._idle = trio.lowlevel.ParkingLot()

    def on_connection_event(self, event: NetworkEvent) -> None:
        if isinstance(event, OpenPeerUp | FollowerUp) and event.outdated_genesis in self._successors:
            self._peers[event.name] = event.outdated_genesis
            self.on_request(event.name, None)
        elif isinstance(event, OpenPeerDown | FollowerDown):
            self._peers.pop(event.name, None)
            self._requests.pop(event.name, None)

    def on_request(self, peer: str, request: GetSuccessor | None) -> None:
        if peer in self._peers:
            self._requests[peer] = request
            self._idle.unpark()

    async def run(self) -> None:
        """Answer requests until cancelled."""
        while True:
            if self._requests:
                await self._serve(next(iter(self._requests)))
                continue
            with trio.move_on_after(NOTICE_SECONDS) as idle:
                await self._idle.park()
            if idle.cancelled_caught:
                self._requests = dict.fromkeys(self._peers) | self._requests

    async def _serve(self, peer: str) -> None:
        request = self._requests.pop(peer)
        genesis_hash = self._peers[peer]
        message = await trio.to_thread.run_sync(self._load, genesis_hash, request)
        if self._peers.get(peer) != genesis_hash:
            return
        if message is None:
            self._requests.setdefault(peer, request)
            await trio.sleep(CERTIFICATE_POLL_SECONDS)
        else:
            payload = encode_upgrade_message(message)
            self._network.send(peer, "open", payload)
            await trio.sleep(max(len(payload), MIN_COST_BYTES) / BYTES_PER_SECOND)

    def _load(self, genesis_hash: Digest, request: GetSuccessor | None) -> SuccessorChunk | None:
        """Return the response, or None if the successor has no certificate yet. This runs in a worker thread."""
        successor = self._successors[genesis_hash]
        certificate = self._store.earlier_chains.get(successor.hash, self._store.chain).get_first_epoch_certificate()
        if certificate is None:
            return None
        chain = self._store.earlier_chains[genesis_hash]
        oldest, newest = chain.get_stored_heights()
        notice = SuccessorChunk(
            genesis_hash=successor.hash,
            size=len(self._encode(successor)),
            certificate=certificate,
            oldest=oldest if newest == successor.header.height else 0,  # Only these blocks lead a peer to the halt.
            changes=(),
            chunk=b"",
        )
        if request is None:
            return notice
        if request.first < successor.first_epoch:
            return replace(notice, changes=chain.load_epoch_changes(GetEpochChanges(request.first)).changes)
        genesis = next(genesis for genesis in self._history if genesis.first_epoch <= request.first)
        file = self._encode(genesis)
        end = self._store.reader.epoch_changes.get(request.first) if request.offset == 0 else None
        return replace(
            notice,
            genesis_hash=genesis.hash,
            size=len(file),
            changes=() if end is None else (end,),
            chunk=file[request.offset : request.offset + GENESIS_CHUNK_BYTES],
        )

    def _encode(self, genesis: Genesis) -> bytes:
        if genesis.hash not in self._files:
            self._files[genesis.hash] = genesis.to_bytes()
        return self._files[genesis.hash]
