"""Download and verify the proof of an upgrade from the peers that announce one (U6, U7).

A notice alone changes nothing. The node first verifies the epoch changes up to the halt, then the certificate under the
announced hash, and only then downloads the file. If `sync.trust` names an epoch after the upgrade, hashes prove the
successor instead, so that the signatures may have expired.
"""

import time

import trio
from structlog.typing import FilteringBoundLogger

from p2p.network import Network, NetworkEvent, OpenPeerDown
from p2p.protocols import BAN_SECONDS
from sequencer.node.extensions.upgrades.successor import Successor, read_successor, save_successor
from sequencer.node.home.home import Home
from sequencer.node.store.epoch_changes import EpochChangeStore
from sequencer.node.store.node_store import NodeStore
from sequencer.protocol.chain.epoch_change import EpochChange
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.codec import split_chunks
from sequencer.protocol.crypto.hashing import Tag, hash_tagged
from sequencer.protocol.crypto.signatures import verify_ed25519
from sequencer.protocol.errors import LocalError, PeerError, VerificationError
from sequencer.protocol.host.response_timer import MIN_BYTES_PER_SECOND
from sequencer.protocol.host.upgrade_messages import (
    GENESIS_CHUNK_BYTES,
    GetSuccessor,
    SuccessorChunk,
    encode_upgrade_message,
)
from sequencer.protocol.light.client import ForkError, LightClient, TrustExpiredError
from sequencer.protocol.light.trust import TrustedEpoch
from sequencer.protocol.primitives import Digest, Epoch, Height
from sequencer.protocol.version import PROTOCOL_VERSION, read_protocol_version

RESPONSE_SECONDS = 15.0
RETRY_SECONDS = 0.1
FIRST_DOWNLOAD_SECONDS = 10.0
"""How long a peer's first download may take while other peers wait for their turn. Each later one has twice as long."""
_NEW_HOME = "create a new home from the current genesis, with the release that the network runs"


class _UnprovenError(LocalError):
    """The trusted epoch proves no successor, although the peer may be correct."""


def _get_time_ms() -> int:
    return time.time_ns() // 1_000_000


class _EpochArchive:
    """The epoch changes in a store, and those that the fetcher has verified beyond them."""

    def __init__(self, stored: EpochChangeStore) -> None:
        self._stored = stored
        self.fetched: dict[Epoch, EpochChange] = {}

    @property
    def end(self) -> Epoch:
        return max(self._stored.end, next(reversed(self.fetched), -1) + 1)

    def get(self, epoch: Epoch) -> EpochChange | None:
        return self.fetched.get(epoch) or self._stored.get(epoch)

    def save(self, change: EpochChange) -> None:
        self.fetched[change.epoch] = change


class SuccessorFetcher:
    """Asks the peers that have sent a notice in turn, until one has proven the successor."""

    def __init__(self, home: Home, store: NodeStore, log: FilteringBoundLogger) -> None:
        self.successor = read_successor(home.path, home.genesis)
        """The proven successor, which is saved in the home."""
        self._home = home
        self._store = store
        self._log = log
        self._archive = _EpochArchive(store.reader.epoch_changes)
        self._height = store.chain.get_stored_heights()[1]
        self._notices: dict[str, SuccessorChunk] = {}
        """The notice of each connected peer. The peer whose turn is next comes first."""
        self._problems: dict[str, str] = {}
        self._download_seconds: dict[str, float] = {}
        self._asked_peer: str | None = None
        self._response: SuccessorChunk | None = None
        self._changed = trio.lowlevel.ParkingLot()

    @property
    def has_notice(self) -> bool:
        return bool(self._notices)

    @property
    def problem(self) -> str | None:
        """Why the node cannot follow the upgrade that a connected peer announces, with the remedy, or None."""
        return next(iter(self._problems.values()), None)

    def is_pruned(self, height: Height) -> bool:
        """Return whether there are upgraded peers, and all of them lack the block at a height."""
        return self.has_notice and not any(0 < notice.oldest <= height for notice in self._notices.values())

    def on_height(self, height: Height) -> None:
        """Note the height that the node has executed. A new block can refute a notice or renew the node's trust."""
        if height != self._height:
            self._height = height
            self._problems.clear()
            self._changed.unpark()

    def on_message(self, peer: str, message: SuccessorChunk) -> None:
        if not (message.changes or message.chunk):
            self._notices[peer] = message
        elif peer == self._asked_peer:
            self._response = message
        self._changed.unpark()

    def on_connection_event(self, event: NetworkEvent) -> None:
        if isinstance(event, OpenPeerDown):
            self._notices.pop(event.name, None)
            self._problems.pop(event.name, None)
            self._download_seconds.pop(event.name, None)
            self._changed.unpark()

    async def run(self, network: Network) -> None:
        """Return once the successor is proven and saved."""
        while self.successor is None:
            peer = next((peer for peer in self._notices if peer not in self._problems), None)
            if peer is None:
                await self._changed.park()
                continue
            try:
                await self._take_turn(network, peer, self._notices[peer])
            except trio.TooSlowError:
                # Its late response would be taken for that of a later request.
                network.reconnect(peer, "the peer has not answered a request for the next genesis in time")
            except (PeerError, VerificationError) as error:
                self._log.warning("peer_banned", peer=peer, seconds=BAN_SECONDS, reason=str(error))
                network.ban(peer, BAN_SECONDS)
            except (TrustExpiredError, ForkError) as error:
                remedy = "set sync.trust to what `sequencer proof sync` prints on a node that you trust"
                self._problems[peer] = f"{peer} announces an upgrade that cannot be proven ({error.reason}); {remedy}"
            except _UnprovenError as error:
                self._problems[peer] = f"{peer} announces an upgrade, but {error}"
            if peer in self._notices:  # It also goes behind the peers whose notices have arrived during its turn.
                self._notices[peer] = self._notices.pop(peer)
            await trio.sleep(RETRY_SECONDS)

    async def _take_turn(self, network: Network, peer: str, notice: SuccessorChunk) -> None:
        """Fetch one page of epoch changes from a peer or, if none is missing, the successor."""
        genesis = self._home.genesis
        first_epoch = notice.certificate.epoch
        if genesis.is_upgrade and first_epoch == genesis.first_epoch and notice.genesis_hash != genesis.hash:
            self._report_competing_upgrade(peer, notice)
            return
        trust = self._home.config.sync.get_trust()
        if trust is not None and trust.epoch < max(self._archive.end, genesis.first_epoch):
            trust = None  # The node has already passed it.
        if trust is not None and trust.epoch >= first_epoch:
            await self._prove_from_trust(network, peer, trust)
            return
        light = LightClient(genesis, verify_ed25519, trust, self._archive)
        if light.next_epoch < first_epoch:
            response = await self._request(network, peer, GetSuccessor(light.next_epoch, 0))
            for change in response.changes:
                light.apply(change, _get_time_ms())
                await trio.lowlevel.checkpoint()
            return
        light.verify_successor_hash(notice.genesis_hash, notice.certificate, _get_time_ms())
        closing = self._archive.get(first_epoch - 1)
        if closing is None:
            return  # The stored proof is damaged, and the replica fetches it again.
        file = await self._download(network, peer, first_epoch, notice.genesis_hash)
        if file is not None:
            await self._save(notice.genesis_hash, file, closing)

    def _report_competing_upgrade(self, peer: str, notice: SuccessorChunk) -> None:
        """Check a notice of another upgrade from the halt that led to this genesis. Both have one first committee."""
        genesis = self._home.genesis
        if self._height > genesis.header.height:
            raise PeerError("successor: competes with a genesis that has final blocks", check="successor.continued")
        notice.certificate.verify(notice.genesis_hash, genesis.committee, verify_ed25519)
        LightClient(genesis, verify_ed25519).check_trust(_get_time_ms())
        self._problems[peer] = (
            f"this node's plan has led to the genesis 0x{genesis.hash.hex()}, but the network has upgraded to "
            f"0x{notice.genesis_hash.hex()}; stop the node, run `sequencer node upgrade --undo`, and start it again"
        )

    async def _prove_from_trust(self, network: Network, peer: str, trust: TrustedEpoch) -> None:
        """Prove the successor by the hashes that lead back from a trusted epoch of a later genesis (U6)."""
        genesis = self._home.genesis
        trusted = await self._fetch_end(network, peer, trust)
        successors: list[Genesis] = []
        commitment = trusted.commitment
        while commitment.genesis_hash != genesis.hash:
            file = await self._download(network, peer, commitment.epoch, commitment.genesis_hash)
            if file is None:
                return
            if (version := read_protocol_version(file)) > PROTOCOL_VERSION:
                raise _UnprovenError(f"sync.trust needs protocol version {version}; {_NEW_HOME}")
            later = Genesis.from_bytes(file)
            if later.predecessor is None or not later.is_upgrade:
                raise _UnprovenError(f"no planned upgrade leads to sync.trust; {_NEW_HOME}")
            successors.insert(0, later)
            commitment = later.predecessor.commitment
        if not successors:
            raise PeerError("successor: the chain has continued up to the trusted epoch", check="successor.continued")
        light = LightClient(genesis, verify_ed25519, trust)
        light.start_after_upgrades(successors, trusted, _get_time_ms())
        light.check_trust(_get_time_ms())

        halt = TrustedEpoch(commitment.epoch, commitment.digest)
        closing = await self._fetch_end(network, peer, halt)
        LightClient(genesis, verify_ed25519, halt).apply(closing, _get_time_ms())
        self._archive.save(closing)
        await self._save(successors[0].hash, successors[0].to_bytes(), closing)

    async def _fetch_end(self, network: Network, peer: str, trust: TrustedEpoch) -> EpochChange:
        """Return an epoch change whose commitment is the trusted one. Its other parts are not verified."""
        response = await self._request(network, peer, GetSuccessor(trust.epoch, 0))
        if not response.changes or response.changes[0].commitment.digest != trust.digest:
            raise _UnprovenError(f"it has no proof of {trust}; check sync.trust")
        return response.changes[0]

    async def _save(self, genesis_hash: Digest, file: bytes, closing: EpochChange) -> None:
        successor = Successor(
            hash=genesis_hash,
            file=file,
            halt=closing.commitment,
            epoch_changes=split_chunks(list(self._archive.fetched.values())),
        )
        await trio.to_thread.run_sync(save_successor, self._home.path, successor)
        self._log.info("upgrade_proven", genesis_hash=successor.hash.hex(), height=successor.halt.height)
        self.successor = successor

    async def _download(self, network: Network, peer: str, epoch: Epoch, genesis_hash: Digest) -> bytes | None:
        """Return the genesis file of an epoch, whose hash is proven, or None if the peer's time has run out.

        Nothing proves the size of a file, so a peer could otherwise occupy the node with a long and slow download.
        Received bytes extend the time, but only up to the smallest size that any peer has announced.
        """
        seconds = self._download_seconds.get(peer, FIRST_DOWNLOAD_SECONDS)
        self._download_seconds[peer] = 2 * seconds
        deadline = trio.current_time() + seconds
        file = bytearray()
        size = None
        while size is None or len(file) < size:
            smallest_size = min((notice.size for notice in self._notices.values()), default=0)
            earned_seconds = min(len(file), smallest_size) / MIN_BYTES_PER_SECOND
            if trio.current_time() >= deadline + earned_seconds and len(self._notices) > 1:
                return None
            response = await self._request(network, peer, GetSuccessor(epoch, len(file)))
            size = size or response.size
            if len(response.chunk) != min(GENESIS_CHUNK_BYTES, size - len(file)):
                raise PeerError("successor: a chunk has the wrong size", check="successor.chunk")
            file += response.chunk
        if hash_tagged(Tag.GENESIS, bytes(file)) != genesis_hash:
            raise PeerError("successor: does not have the proven hash", check="successor.hash")
        return bytes(file)

    async def _request(self, network: Network, peer: str, request: GetSuccessor) -> SuccessorChunk:
        """Return a peer's response, or raise `trio.TooSlowError` if it disconnects or takes too long."""
        self._asked_peer = peer
        self._response = None
        network.send(peer, "open", encode_upgrade_message(request))
        with trio.fail_after(RESPONSE_SECONDS):
            while self._response is None and peer in self._notices:
                await self._changed.park()
        if self._response is None:
            raise trio.TooSlowError
        return self._response
