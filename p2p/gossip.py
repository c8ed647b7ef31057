"""Run gossipsub 1.1 on the node's public host, for `Libp2pNetwork`.

A message's origin is the peer that signed it, and its forwarder is the peer that delivered it. An incoming message
passes the forwarder's byte rate, the signature check, the origin's byte rate and the handler's validation, in that
order, before it is forwarded. The CPU time of all this is charged to an untrusted forwarder, whose next packet stays
unread while it is in debt.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Final

import trio

from p2p.connection import PeerConnection
from p2p.errors import ConfigurationError, ConnectionLost
from p2p.gossip_topic import GossipLimiter, Topic
from p2p.host import Host
from p2p.network import EventHandler, GossipArrived, NetworkConfig, RemotePeer, ValidationResult
from p2p.protocols import (
    GOSSIP_FORWARDER_BURST_BYTES,
    GOSSIP_FORWARDER_BYTES_PER_SECOND,
    MAX_GOSSIP_BYTES,
)
from p2p.py_libp2p.gossipsub import Gossipsub, HardenedRouter, Packet, SignedMessage
from p2p.work_budget import MIN_PAUSE_SECONDS, Quota, WorkBudget, measure_cpu
from p2p.yamux import WAKEUP_SECONDS, Muxer

if TYPE_CHECKING:
    from trio_typing import TaskStatus  # libp2p installs outdated trio stubs.

REPLAY_WINDOW_SIZE: Final = 1_024
"""The reordering that is tolerated, in sequence numbers below an origin's highest."""
USEFUL_WORK_WEIGHT: Final = 0.2
"""The fraction of its CPU time that is charged for an accepted message."""
PACKET_SECONDS: Final = 0.000_3
"""The estimated CPU time for waiting for a packet and for its turn."""
REFUND_SECONDS: Final = 0.001_5
"""What a paid message returns to each CPU budget. It also covers a request for a block and a corrected vote."""
RELAY_SECONDS: Final = 60.0
RELAYED: Final = "relayed"
"""The address under which untrusted origins are charged for items that a trusted peer forwards."""


class ReplayWindow:
    """Detects replayed messages of a set of origins, with a sliding window over their sequence numbers."""

    def __init__(self, origins: frozenset[str]) -> None:
        self._highest: dict[str, int] = {}
        self._accepted: dict[str, set[int]] = {}
        self.set_origins(origins)

    def set_origins(self, origins: frozenset[str]) -> None:
        """Replace the tracked origins, keeping the windows of those that remain."""
        self._highest = {origin: self._highest.get(origin, 0) for origin in origins}
        self._accepted = {origin: self._accepted.get(origin, set()) for origin in origins}

    def observe(self, origin: str, seqno: int) -> bool:
        """Advance the window and return whether the message is new. Messages of untracked origins are always new.

        The window advances even if the message is dropped later, so a flood of replays cannot hold it back.
        """
        if origin not in self._highest:
            return True
        highest = max(self._highest[origin], seqno)
        self._highest[origin] = highest
        return seqno > highest - REPLAY_WINDOW_SIZE and seqno not in self._accepted[origin]

    def accept(self, origin: str, seqno: int) -> None:
        """Mark a sequence number as used."""
        accepted = self._accepted.get(origin)
        if accepted is None:
            return
        accepted.add(seqno)
        if len(accepted) > 2 * REPLAY_WINDOW_SIZE:
            lowest = self._highest[origin] - REPLAY_WINDOW_SIZE
            accepted.difference_update([old for old in accepted if old <= lowest])


class GossipService:
    """Connects the node's topics and event handler to gossipsub."""

    _handler: EventHandler

    def __init__(
        self,
        config: NetworkConfig,
        host: Host,
        topics: Sequence[Topic],
        connections: Mapping[str, PeerConnection],
        is_banned: Callable[[str], bool],
        report_misbehaviour: Callable[[str], None],
        counters: Counter[str],
    ) -> None:
        """Set up gossipsub on `host`. `connections` is a live view of the connected non-validators, by peer id."""
        self._own_peer_id = host.peer_id
        self._topics = {topic.id: topic for topic in topics}
        self._connections = connections
        self._is_banned = is_banned
        self._report_misbehaviour = report_misbehaviour
        self._counters = counters
        self._allowed = config.allowed_peer_ids
        self._replay_window = ReplayWindow(frozenset())
        limits = config.limits
        self._budget = WorkBudget(limits.cpu_share, limits.cpu_share_per_address, limits.cpu_share_per_peer)
        self._turn = trio.Lock()
        self._forwarders = GossipLimiter(GOSSIP_FORWARDER_BYTES_PER_SECOND, GOSSIP_FORWARDER_BURST_BYTES)
        self._validating: set[bytes] = set()
        """The ids of the messages that the handler is validating, so that it does not also get their copies."""
        self._router = HardenedRouter()
        self._gossipsub = Gossipsub(
            host=host.libp2p,
            topic_ids=tuple(self._topics),
            on_packet=self._on_packet,
            router=self._router,
            close_peer=host.close_peer,
            counters=counters,
        )
        self.set_peers(config.peers)

    def set_peers(self, peers: Sequence[RemotePeer]) -> None:
        """Replace the known peers. The messages of validators and seed peers are exempt from the CPU budget."""
        self._trusted = self._allowed | {peer.open.peer_id for peer in peers if not peer.is_discovered}
        self._replay_window.set_origins(self._trusted)
        self._router.known = self._allowed | {peer.open.peer_id for peer in peers}
        self._router.validators_and_seeds = frozenset(peer.open.peer_id for peer in peers)
        upstream = [peer.open.peer_id for peer in peers if peer.votes is None and not peer.is_discovered]
        self._router.upstream = {peer_id: self._router.upstream.get(peer_id, -math.inf) for peer_id in upstream}

    def relay_from(self, peer_id: str) -> None:
        """Forward the gossip of a validator or seed peer to the others for `RELAY_SECONDS`."""
        if peer_id in self._router.upstream:
            self._router.upstream[peer_id] = trio.current_time() + RELAY_SECONDS

    def refund(self, peer_id: str) -> None:
        """Give an untrusted peer back the CPU budget that one paid message has cost it.

        The refund reduces the peer's debts for gossip and for its connection. It cannot be saved for later.
        """
        connection = self._connections.get(peer_id)
        if connection is not None and peer_id not in self._trusted:
            self._counters["gossip_refunded"] += 1
            Quota(self._budget, connection.address, peer_id).charge(-REFUND_SECONDS)
            connection.muxer.quota.charge(-REFUND_SECONDS)

    @property
    def peer_count(self) -> int:
        """The number of peers that subscribe to the first topic."""
        return self._gossipsub.count_subscribers(next(iter(self._topics)))

    def get_queue_sizes(self) -> dict[str, int]:
        """Return the counts that are zero while no message is under way, by name."""
        return {"p2p_gossip_bytes": self._gossipsub.total_queued_bytes, "p2p_gossip_validating": len(self._validating)}

    def get_queued_bytes(self, muxer: Muxer) -> int:
        """Return the size of the packets that wait to be sent on a connection."""
        return self._gossipsub.get_queued_bytes(muxer)

    async def run(self, handler: EventHandler, *, task_status: TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Subscribe to the topics and run until cancelled. The host must already be running."""
        self._handler = handler
        async with self._gossipsub.run():
            task_status.started()
            await trio.sleep_forever()

    async def publish(self, topic: Topic, data: bytes) -> None:
        """Sign a message and send it to the peers. Raise `ConfigurationError` if it is too large."""
        if len(data) > MAX_GOSSIP_BYTES:
            raise ConfigurationError(f"data: {len(data)} bytes exceed the limit of {MAX_GOSSIP_BYTES}")
        await self._gossipsub.publish(topic.id, data)
        topic.count("published")

    async def _on_packet(self, forwarder: str, packet: Packet) -> None:
        connection = self._connections.get(forwarder)
        if connection is not None and connection.refusal is not None:
            await connection.wait_closed()  # An error would close it before the peer has learned the reason.
        elif forwarder in self._trusted:
            await trio.lowlevel.checkpoint()
            for index, message in enumerate(await self._gossipsub.unpack(packet)):
                if index:
                    await trio.lowlevel.checkpoint()
                await self._on_message(forwarder, message, Quota())
        elif connection is not None:
            await self._on_untrusted_packet(connection, packet)
        else:
            raise ConnectionLost("gossip: the peer was not admitted")

    async def _on_untrusted_packet(self, connection: PeerConnection, packet: Packet) -> None:
        quota = Quota(self._budget, connection.address, connection.peer_id)
        async with self._take_turn(connection, quota):
            messages, seconds = await measure_cpu(self._gossipsub.unpack(packet))
            quota.charge(seconds + PACKET_SECONDS)
        for message in messages:
            async with self._take_turn(connection, quota):
                if await self._on_message(connection.peer_id, message, quota):
                    connection.last_active = trio.current_time()

    @asynccontextmanager
    async def _take_turn(self, connection: PeerConnection, quota: Quota) -> AsyncIterator[None]:
        """Wait until an untrusted peer has CPU budget again, and keep other such peers waiting during the context.

        Work is charged afterwards, so only one peer at a time may cause it.
        """
        while not connection.is_closed:
            async with self._turn:
                delay = quota.get_delay()
                if not delay:
                    yield
                    return
            self._counters["gossip_throttled"] += 1
            with trio.move_on_after(max(delay, MIN_PAUSE_SECONDS)):
                await connection.wait_closed()
        raise ConnectionLost("gossip: the connection is closed")

    async def _on_message(self, forwarder: str, message: SignedMessage, quota: Quota) -> bool:
        """Validate and forward a gossip message, charge its CPU time to `quota`, and return whether it was accepted."""
        topic = self._topics[message.topic_id]
        if forwarder in self._trusted and topic.name == "items" and message.origin not in self._trusted:
            # Otherwise a flood would get one budget for each node that relays it. A trusted peer is never paused.
            quota = Quota(self._budget, RELAYED, message.origin)
            if quota.get_delay():
                topic.count("relayed_over_budget")
                return False
        is_accepted, seconds = await measure_cpu(self._deliver(topic, forwarder, message))
        quota.charge((seconds + WAKEUP_SECONDS) * (USEFUL_WORK_WEIGHT if is_accepted else 1))
        return is_accepted

    async def _deliver(self, topic: Topic, forwarder: str, message: SignedMessage) -> bool:
        if not self._is_admissible(topic, forwarder, message):
            return False
        is_replay = not self._replay_window.observe(message.origin, message.seqno)
        # Replays are charged to a separate budget of the forwarder, so they cannot exhaust the origin's budget.
        if not topic.is_within_budget(f"replay {forwarder}" if is_replay else message.origin, message.data):
            return False
        self._replay_window.accept(message.origin, message.seqno)
        topic.count("received")
        self._validating.add(message.id)
        try:
            result = await self._handler.on_gossip(GossipArrived(message.origin, message.data, topic.name))
        finally:
            self._validating.remove(message.id)
        topic.count(result.value)
        if result is ValidationResult.REJECT:
            self._report_misbehaviour(message.origin)
        elif result is ValidationResult.ACCEPT_FOR_VALIDATORS:
            self._gossipsub.forward_to_validators(message)
        elif result is ValidationResult.ACCEPT or (message.origin in self._trusted and not is_replay):
            await self._gossipsub.forward(message)
        return result in (ValidationResult.ACCEPT, ValidationResult.ACCEPT_FOR_VALIDATORS)

    def _is_admissible(self, topic: Topic, forwarder: str, message: SignedMessage) -> bool:
        """Return whether a gossip message is new, within the limits, and signed by an origin that is not banned."""
        if not self._forwarders.admit(f"{topic.name} {forwarder}", len(message.data), trio.current_time()):
            self._counters["gossip_forwarder_over_budget"] += 1
            return False
        if message.id in self._validating or self._gossipsub.has_seen(message) or message.origin == self._own_peer_id:
            return False
        if len(message.data) > MAX_GOSSIP_BYTES or self._is_banned(message.origin):
            topic.count("rejected")
            return False
        return self._gossipsub.verify(message)
