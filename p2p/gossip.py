"""Run gossipsub 1.1 on the node's public host, for `Libp2pNetwork`.

A message's origin is the peer that signed it, and its forwarder is the peer that delivered it. An incoming message
passes the forwarder's rate limit, the signature check, the origin's rate limit and the topic's content check, in that
order. It is delivered from the topic validator, because libp2p's subscription queue drops bursts above 32 messages.
"""

from __future__ import annotations

import hashlib
import time
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING, Final
from weakref import WeakKeyDictionary

import trio
from libp2p.abc import INetStream, ISubscriptionAPI
from libp2p.peer.id import ID
from libp2p.pubsub import pubsub
from libp2p.pubsub.pb import rpc_pb2
from libp2p.pubsub.pubsub import Pubsub
from libp2p.tools.anyio_service import background_trio_service

from p2p.gossip_router import MAX_PACKET_BYTES, HardenedRouter, PeerQueue, read_packet
from p2p.gossip_topic import GossipLimiter, Topic
from p2p.host import Host
from p2p.network import NetworkEvent
from p2p.protocols import (
    GOSSIP_FORWARDER_BURST_BYTES,
    GOSSIP_FORWARDER_BYTES_PER_SECOND,
    MAX_GOSSIP_BYTES,
)

if TYPE_CHECKING:
    from trio_typing import TaskStatus  # libp2p installs outdated trio stubs.

MESSAGE_ID_BYTES: Final = 20
MAX_STREAMS_PER_PEER: Final = 2
"""Inbound gossip streams per peer: the current one and one that is closing."""
REPLAY_WINDOW_SIZE: Final = 1_024
"""The reordering that is tolerated, in sequence numbers below an origin's highest."""
_MAX_METADATA_BYTES: Final = 1 << 10
"""The combined size of a message's origin, sequence number, topic, key and signature, which is normally 250 bytes."""


class ReplayWindow:
    """Detects replayed messages of a fixed set of origins, with a sliding window over their sequence numbers."""

    def __init__(self, origins: frozenset[str]) -> None:
        self._highest = dict.fromkeys(origins, 0)
        self._accepted: dict[str, set[int]] = {origin: set() for origin in origins}

    def observe(self, origin: str, seqno: int) -> bool:
        """Advance the window and return whether the message is new. Messages of untracked origins are always new.

        The window advances even if the message is dropped later, so a flood of replays cannot hold it back.
        """
        if origin not in self._highest:
            return True
        self._highest[origin] = highest = max(self._highest[origin], seqno)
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


class _HardenedPubsub(Pubsub):
    """Adds per-peer limits to libp2p's pubsub, and keeps a malformed message from stopping the service."""

    counters: Counter[str]
    forwarders: Mapping[str, GossipLimiter]
    """The rate limit on forwarders, by topic id."""
    streams: Counter[ID]
    """The number of open inbound streams of each peer."""
    close_peer: Callable[[str], None]
    locks: WeakKeyDictionary[INetStream, trio.Lock]

    async def stream_handler(self, stream: INetStream) -> None:
        """Limit the streams per peer, because each can buffer an incomplete packet."""
        peer_id = stream.muxed_conn.peer_id
        if self.streams[peer_id] >= MAX_STREAMS_PER_PEER:
            self.counters["gossip_streams_rejected"] += 1
            await stream.reset()
            return
        self.streams[peer_id] += 1
        try:
            await super().stream_handler(stream)
        finally:
            self.streams[peer_id] -= 1
            if not self.streams[peer_id]:
                del self.streams[peer_id]

    async def _handle_new_peer(self, peer_id: ID) -> None:
        """Handle a reconnection that is reported before the end of the previous connection."""
        stream = self.peers.get(peer_id)
        if stream is not None and stream.muxed_conn.is_closed:
            # This also closes the new connection, so the peer reconnects with clean state.
            self._handle_dead_peer(peer_id)
            return
        await super()._handle_new_peer(peer_id)

    async def write_msg(self, stream: INetStream, rpc_msg: rpc_pb2.RPC) -> bool:
        """Serialize writes, because yamux would interleave concurrent packets larger than 64 KiB."""
        async with self.locks.setdefault(stream, trio.Lock()):
            return await super().write_msg(stream, rpc_msg)

    def _handle_dead_peer(self, peer_id: ID) -> None:
        """Drop all state of a peer whose stream has ended, even if it never accepted an outbound stream.

        Peers announce their subscriptions only once per connection, so a connection that is still open is reset.
        """
        super()._handle_dead_peer(peer_id)
        if self._peer_is_connected(peer_id):
            self.counters["gossip_connections_reset"] += 1
            self.close_peer(str(peer_id))
        else:
            self.router.remove_peer(peer_id)

    def handle_subscription(self, origin_id: ID, sub_message: rpc_pb2.RPC.SubOpts) -> None:
        """Ignore unsubscriptions. Each resubscription would make libp2p resend all recent messages."""
        if sub_message.subscribe:
            super().handle_subscription(origin_id, sub_message)

    def _is_subscribed_to_msg(self, msg: rpc_pb2.Message) -> bool:
        """Ignore messages with several topics or oversized metadata, because the rate limits count only the payload."""
        is_well_formed = len(msg.topicIDs) == 1 and msg.ByteSize() <= len(msg.data) + _MAX_METADATA_BYTES
        return is_well_formed and super()._is_subscribed_to_msg(msg)

    async def push_msg(self, msg_forwarder: ID, msg: rpc_pb2.Message) -> None:
        is_own = msg_forwarder == self.my_id
        budget = self.forwarders[msg.topicIDs[0]]
        if not is_own and not budget.admit(str(msg_forwarder), len(msg.data), trio.current_time()):
            self.counters["gossip_forwarder_over_budget"] += 1
            return
        try:
            await super().push_msg(msg_forwarder, msg)
        except Exception:  # noqa: BLE001  # A malformed key or signature can raise any exception.
            self.counters["gossip_malformed"] += 1


class GossipService:
    """Connects the node's `Topic` queues to gossipsub."""

    def __init__(
        self,
        host: Host,
        topics: Sequence[Topic],
        is_banned: Callable[[str], bool],
        report_misbehaviour: Callable[[str], None],
        counters: Counter[str],
        known: frozenset[str],
    ) -> None:
        """Set up gossipsub on `host`.

        Args:
            report_misbehaviour: Called with the origin of each message that fails its topic's content check.
            known: Peer ids of validators and allowed peers. They get replay protection, and receive this node's
                messages directly.
        """
        # libp2p offers no options to replace these two.
        vars(pubsub)["RpcQueue"] = PeerQueue
        vars(pubsub)["read_varint_prefixed_bytes_limited"] = read_packet
        self._own_peer_id = host.peer_id
        self._topics = topics
        self._is_banned = is_banned
        self._report_misbehaviour = report_misbehaviour
        self._router = HardenedRouter(known)
        self._replay_window = ReplayWindow(known)
        self._pubsub = _HardenedPubsub(
            host.libp2p_host,
            self._router,
            strict_signing=True,
            msg_id_constructor=_compute_message_id,
            validation_cache_ttl=-1,  # No caching: content rejected from one origin may be valid from another.
            validation_cache_size=2,
            max_inbound_rpc_size=MAX_PACKET_BYTES,
            allowed_topics={topic.id for topic in topics},
        )
        self._pubsub.counters = counters
        self._pubsub.streams = Counter()
        self._pubsub.locks = WeakKeyDictionary()
        self._pubsub.close_peer = host.close_peer
        # Starting from the clock keeps sequence numbers increasing across restarts.
        self._pubsub.counter = time.time_ns() // 1_000_000
        self._pubsub.forwarders = {
            topic.id: GossipLimiter(GOSSIP_FORWARDER_BYTES_PER_SECOND, GOSSIP_FORWARDER_BURST_BYTES) for topic in topics
        }
        for topic in topics:
            self._pubsub.set_topic_validator(topic.id, partial(self._on_message, topic), False)

    @property
    def peer_count(self) -> int:
        """The number of peers that subscribe to the first topic."""
        return len(self._pubsub.peer_topics.get(self._topics[0].id, ()))

    async def run(
        self,
        events: trio.MemorySendChannel[NetworkEvent],
        *,
        task_status: TaskStatus[None] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Subscribe to the topics and run until cancelled. The host must already be running."""
        try:
            async with background_trio_service(self._pubsub), background_trio_service(self._router):
                await self._pubsub.wait_until_ready()
                subscriptions = [await self._pubsub.subscribe(topic.id) for topic in self._topics]
                task_status.started()
                async with trio.open_nursery() as nursery:
                    for topic, subscription in zip(self._topics, subscriptions, strict=True):
                        nursery.start_soon(self._publish_loop, topic)
                        nursery.start_soon(_deliver, topic, events)
                        nursery.start_soon(_drain, subscription)
        finally:
            self._pubsub.seen_messages.stop()  # Stops the cache's background thread.

    async def _publish_loop(self, topic: Topic) -> None:
        while True:
            await self._pubsub.publish(topic.id, await topic.next_outgoing())
            topic.count("published")
            await trio.sleep(topic.publish_seconds)

    def _on_message(self, topic: Topic, forwarder: ID, message: rpc_pb2.Message) -> bool:
        """Validate and deliver a correctly signed message. Return whether gossipsub should forward it."""
        origin = str(ID(message.from_id))
        if origin == self._own_peer_id:
            return str(forwarder) == self._own_peer_id
        if len(message.data) > MAX_GOSSIP_BYTES or self._is_banned(origin):
            topic.count("rejected")
            return False
        seqno = int.from_bytes(message.seqno, "big")
        # Replays are charged to a separate budget of the forwarder, so they cannot exhaust the origin's budget.
        payer = origin if self._replay_window.observe(origin, seqno) else f"replay {forwarder}"
        if not topic.is_within_budget(payer, message.data):
            return False
        self._replay_window.accept(origin, seqno)
        if not topic.is_valid(message.data):
            self._report_misbehaviour(origin)
            return False
        topic.deliver(origin, message.data)
        return True


async def _deliver(topic: Topic, events: trio.MemorySendChannel[NetworkEvent]) -> None:
    while True:
        await events.send(await topic.next_incoming())


async def _drain(subscription: ISubscriptionAPI) -> None:
    # The topic validator has delivered these messages. An unread subscription would log each one that it drops.
    async for _ in subscription:
        pass


def _compute_message_id(message: rpc_pb2.Message) -> bytes:
    # The id omits the origin, so the same content from several origins is deduplicated within a topic.
    topics = "".join(f"{topic}\0" for topic in message.topicIDs)
    return hashlib.sha256(topics.encode() + message.data).digest()[:MESSAGE_ID_BYTES]
