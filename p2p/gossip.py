"""Gossip the topics of the open host: gossipsub 1.1 with the settings that lose nothing at our rates.

What differs from libp2p's defaults, and why:

* no rate limit of 10 messages a second and forwarder, which loses bursts (hazard a); instead each
  origin has a budget of bytes;
* queues of 512 messages per peer instead of 32, and delivery through the topic validator, since
  the subscription's own queue holds 32 and drops (hazard b);
* a heartbeat each second instead of each 120; StrictSign stays on: the origin is authenticated;
* the id of a message is the hash of its topic and content, so that copies by several origins are one.

Tell what an origin says now from what somebody else says again in its name. Pure.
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

REPLAY_WINDOW_SIZE: Final = 1_024
"""Numbers below the highest of an origin that may still come, for gossip takes different ways."""


class ReplayWindow:
    """The newest numbers of some origins; each counts up from the time of its start."""

    def __init__(self, origins: frozenset[str]) -> None:
        self._highest = dict.fromkeys(origins, 0)
        self._accepted: dict[str, set[int]] = {origin: set() for origin in origins}

    def observe(self, origin: str, number: int) -> bool:
        """Tell whether a message is new by its number; of other origins each is.

        It counts as the highest even if it is not taken in: what was said long before it is old from now on.
        """
        if origin not in self._highest:
            return True
        self._highest[origin] = highest = max(self._highest[origin], number)
        return number > highest - REPLAY_WINDOW_SIZE and number not in self._accepted[origin]

    def accept(self, origin: str, number: int) -> None:
        """The message was taken in: from now on it is old."""
        taken_in = self._accepted.get(origin)
        if taken_in is None:
            return
        taken_in.add(number)
        if len(taken_in) > 2 * REPLAY_WINDOW_SIZE:
            lowest = self._highest[origin] - REPLAY_WINDOW_SIZE
            taken_in.difference_update([old for old in taken_in if old <= lowest])


if TYPE_CHECKING:
    from trio_typing import TaskStatus  # the type stubs of trio that libp2p brings lack trio.TaskStatus

MESSAGE_ID_BYTES: Final = 20
_MAX_METADATA_BYTES: Final = 1 << 10
"""Origin, number, topic, key and signature of one message; honest ones have some 250 bytes."""
MAX_STREAMS_PER_PEER: Final = 2
"""Gossip streams that one peer may have open here: one, and an old one that ends."""


class _HardenedPubsub(Pubsub):
    """Drop what a peer hands on above its budget, and whatever its parser chokes on; both are counted.

    libp2p lets the failure of one message end its service, and with it the node.
    """

    counters: Counter[str]
    forwarders: Mapping[str, GossipLimiter]
    """By topic: a flood on one must leave the others their room."""
    streams: Counter[ID]
    """Gossip streams that each peer has open here."""
    close_peer: Callable[[str], None]
    """Ends every connection with a peer."""
    locks: WeakKeyDictionary[INetStream, trio.Lock]
    """Held while a packet is written to a stream."""

    async def stream_handler(self, stream: INetStream) -> None:
        """Read what a peer says on few streams: each may hold a packet that never ends."""
        peer_id = stream.muxed_conn.peer_id
        if self.streams[peer_id] >= MAX_STREAMS_PER_PEER:
            self.counters["gossip_streams_refused"] += 1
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
        """Greet a peer on its new connection, even if the end of the old one was not reported yet."""
        stream = self.peers.get(peer_id)
        if stream is not None and stream.muxed_conn.is_closed:
            # This ends the new one, too: the peer comes back when nothing is left of either.
            self._handle_dead_peer(peer_id)
            return
        await super()._handle_new_peer(peer_id)

    async def write_msg(self, stream: INetStream, rpc_msg: rpc_pb2.RPC) -> bool:
        """Write one packet after the other: libp2p's muxer takes turns within packets above 64 KiB."""
        async with self.locks.setdefault(stream, trio.Lock()):
            return await super().write_msg(stream, rpc_msg)

    def _handle_dead_peer(self, peer_id: ID) -> None:
        """Forget all of a peer whose stream has ended, also of one that never took a stream of ours.

        What it subscribes to it says once per connection: if that lives on, both sides must begin anew.
        """
        super()._handle_dead_peer(peer_id)
        if self._peer_is_connected(peer_id):
            self.counters["gossip_connections_renewed"] += 1
            self.close_peer(str(peer_id))
        else:
            self.router.remove_peer(peer_id)

    def handle_subscription(self, origin_id: ID, sub_message: rpc_pb2.RPC.SubOpts) -> None:
        """Hear that a peer subscribes, once: it is told all recent messages then, and would be again and again."""
        if sub_message.subscribe:
            super().handle_subscription(origin_id, sub_message)

    def _is_subscribed_to_msg(self, msg: rpc_pb2.Message) -> bool:
        """Hear messages of one topic and of little beside their data: that is all that budgets and ids count."""
        is_lean = len(msg.topicIDs) == 1 and msg.ByteSize() <= len(msg.data) + _MAX_METADATA_BYTES
        return is_lean and super()._is_subscribed_to_msg(msg)

    async def push_msg(self, msg_forwarder: ID, msg: rpc_pb2.Message) -> None:
        is_own = msg_forwarder == self.my_id
        budget = self.forwarders[msg.topicIDs[0]]
        if not is_own and not budget.admit(str(msg_forwarder), len(msg.data), trio.current_time()):
            self.counters["gossip_forwarder_over_budget"] += 1
            return
        try:
            await super().push_msg(msg_forwarder, msg)
        except Exception:  # noqa: BLE001  # a malformed key or signature raises whatever its parser likes; the message is dropped
            self.counters["gossip_malformed"] += 1


class GossipService:
    """Publish to and hear from the topics of one network."""

    def __init__(
        self,
        host: Host,
        topics: Sequence[Topic],
        is_banned: Callable[[str], bool],
        report_misbehaviour: Callable[[str], None],
        counters: Counter[str],
        known: frozenset[str],
    ) -> None:
        """`report_misbehaviour` is called with the origin of a message whose content is not what its topic carries.

        `known`: peer ids of those that are no strangers; what this node publishes goes to all of them.
        """
        # libp2p has no arguments for these.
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
            validation_cache_ttl=-1,  # judgements are never remembered: a copy by another origin may be worth more
            validation_cache_size=2,
            max_inbound_rpc_size=MAX_PACKET_BYTES,
            allowed_topics={topic.id for topic in topics},
        )
        self._pubsub.counters = counters
        self._pubsub.streams = Counter()
        self._pubsub.locks = WeakKeyDictionary()
        self._pubsub.close_peer = host.close_peer
        self._pubsub.counter = time.time_ns() // 1_000_000  # numbers that were used before a restart do not come again
        self._pubsub.forwarders = {
            topic.id: GossipLimiter(GOSSIP_FORWARDER_BYTES_PER_SECOND, GOSSIP_FORWARDER_BURST_BYTES) for topic in topics
        }
        for topic in topics:
            self._pubsub.set_topic_validator(topic.id, partial(self._on_message, topic), False)

    @property
    def peer_count(self) -> int:
        """Peers that share the first topic."""
        return len(self._pubsub.peer_topics.get(self._topics[0].id, ()))

    async def run(
        self,
        events: trio.MemorySendChannel[NetworkEvent],
        *,
        task_status: TaskStatus[None] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Run until cancelled; started when the topics are subscribed to. The host runs already."""
        try:
            async with background_trio_service(self._pubsub), background_trio_service(self._router):
                await self._pubsub.wait_until_ready()
                subscriptions = [await self._pubsub.subscribe(topic.id) for topic in self._topics]
                task_status.started()
                async with trio.open_nursery() as nursery:
                    for topic, subscription in zip(self._topics, subscriptions, strict=True):
                        nursery.start_soon(self._publish_paced, topic)
                        nursery.start_soon(_deliver, topic, events)
                        nursery.start_soon(_drain, subscription)
        finally:
            self._pubsub.seen_messages.stop()  # its sweeper is a thread

    async def _publish_paced(self, topic: Topic) -> None:
        while True:
            await self._pubsub.publish(topic.id, await topic.next_outgoing())
            topic.count("published")
            await trio.sleep(topic.publish_seconds)

    def _on_message(self, topic: Topic, forwarder: ID, message: rpc_pb2.Message) -> bool:
        """Judge one new message whose signature holds; False drops it here and is not forwarded."""
        origin = str(ID(message.from_id))
        if origin == self._own_peer_id:
            return str(forwarder) == self._own_peer_id
        if len(message.data) > MAX_GOSSIP_BYTES or self._is_banned(origin):
            topic.count("refused")
            return False
        number = int.from_bytes(message.seqno, "big")
        # Who says old messages again has a budget for that alone: neither their origin pays, nor its own messages.
        payer = origin if self._replay_window.observe(origin, number) else f"again {forwarder}"
        if not topic.is_within_budget(payer, message.data):
            return False
        self._replay_window.accept(origin, number)
        if not topic.is_valid(message.data):
            self._report_misbehaviour(origin)
            return False
        topic.deliver(origin, message.data)
        return True


async def _deliver(topic: Topic, events: trio.MemorySendChannel[NetworkEvent]) -> None:
    while True:
        await events.send(await topic.next_incoming())


async def _drain(subscription: ISubscriptionAPI) -> None:
    # The validator delivered already; an unread subscription would log each message it drops.
    async for _ in subscription:
        pass


def _compute_message_id(message: rpc_pb2.Message) -> bytes:
    # With its topic: what was seen on one says nothing of the other.
    topics = "".join(f"{topic}\0" for topic in message.topicIDs)
    return hashlib.sha256(topics.encode() + message.data).digest()[:MESSAGE_ID_BYTES]
