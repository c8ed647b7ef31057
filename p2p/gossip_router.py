"""Harden py-libp2p's gossipsub router, send queue and packet reader against untrusted peers.

The library acts on any control message from any peer, which allows traffic amplification and unbounded memory use.
`GossipService` installs the replacements defined here. A packet is one length-prefixed gossipsub RPC.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

import trio
from google.protobuf.message import DecodeError
from libp2p.custom_types import TProtocol
from libp2p.io.abc import Reader
from libp2p.io.exceptions import IncompleteReadError, MessageTooLarge
from libp2p.peer.id import ID
from libp2p.pubsub.gossipsub import GossipSub
from libp2p.pubsub.pb import rpc_pb2
from libp2p.pubsub.rpc_queue import RpcQueue
from libp2p.utils.varint import read_varint_prefixed_bytes_limited

from p2p.gossip_topic import GossipLimiter
from p2p.protocols import MAX_GOSSIP_PEER_QUEUE, MAX_GOSSIP_PEER_QUEUE_BYTES, PARTIAL_MESSAGE_SECONDS

MAX_PENDING_MESSAGES: Final = 8
"""Messages buffered for a peer that has not accepted a stream yet. It can request the rest with IWANT."""
MAX_IHAVE_IDS: Final = 256
MAX_PACKET_BYTES: Final = 1 << 20
"""This exceeds the message limit because other implementations answer a whole IWANT in one packet."""
MAX_PACKET_PARTS: Final = 512
"""Messages, subscriptions and control entries per packet. libp2p processes them all without yielding."""
MAX_SENDER_RECORD_BYTES: Final = 4 << 10
_PROTOCOL: Final = TProtocol("/meshsub/1.1.0")


class PeerQueue(RpcQueue):
    """A peer's send queue, bounded in bytes as well as in packets."""

    def __init__(self) -> None:
        super().__init__(MAX_GOSSIP_PEER_QUEUE)
        self._waiting_bytes = 0

    def push(self, rpc: rpc_pb2.RPC, priority: bool = False) -> bool:
        size = rpc.ByteSize()
        if self._waiting_bytes + size > MAX_GOSSIP_PEER_QUEUE_BYTES or not super().push(rpc, priority):
            return False
        self._waiting_bytes += size
        return True

    async def pop(self) -> rpc_pb2.RPC | None:
        rpc = await super().pop()
        self._waiting_bytes -= 0 if rpc is None else rpc.ByteSize()
        return rpc


class HardenedRouter(GossipSub):
    """A gossipsub router that bounds the cost of control messages. `known` lists validators and allowed peers."""

    def __init__(self, known: frozenset[str]) -> None:
        super().__init__(
            [_PROTOCOL],
            degree=8,
            degree_low=6,
            degree_high=12,
            heartbeat_interval=1,
            spam_protection_enabled=False,  # Its limit of 10 messages per second drops legitimate bursts.
            max_pending_messages_per_peer=MAX_PENDING_MESSAGES,
        )
        self._known = known
        self._iwant_limiter = GossipLimiter()

    def _get_peers_to_send(
        self, topic_ids: Iterable[str], msg_forwarder: ID, origin: ID, msg_id: bytes | None = None
    ) -> Iterable[ID]:
        """Send this node's own messages to all known peers as well, because untrusted peers can fill the mesh."""
        recipients = set(super()._get_peers_to_send(topic_ids, msg_forwarder, origin, msg_id))
        if self.pubsub is not None and origin == self.pubsub.my_id:
            subscribed = [self.pubsub.peer_topics.get(topic, set()) for topic in topic_ids]
            recipients.update(peer for peer in set().union(*subscribed) if str(peer) in self._known)
        return recipients

    def _adapt_gossip_parameters(self) -> None:
        """Disable adaptive tuning.

        With few peers, libp2p would slow the heartbeat to one per minute, and so cache every message for five minutes.
        """

    async def handle_rpc(self, rpc: rpc_pb2.RPC, sender_peer_id: ID) -> None:
        """Keep one control entry per type and subscribed topic. libp2p would store unknown topic names forever."""
        control: Any = rpc.control
        for entries in (control.graft, control.prune, control.ihave):
            by_topic = {entry.topicID: entry for entry in entries if entry.topicID in self.mesh}
            del entries[:]
            entries.extend(by_topic.values())
        await super().handle_rpc(rpc, sender_peer_id)

    async def handle_ihave(self, ihave_msg: rpc_pb2.ControlIHave, sender_peer_id: ID) -> None:
        """Request only a bounded number of the advertised messages."""
        del ihave_msg.messageIDs[MAX_IHAVE_IDS:]
        await super().handle_ihave(ihave_msg, sender_peer_id)

    async def handle_prune(self, prune_msg: rpc_pb2.ControlPrune, sender_peer_id: ID) -> None:
        """Ignore peer exchange, so that a peer cannot make this node dial arbitrary addresses."""
        del prune_msg.peers[:]
        await super().handle_prune(prune_msg, sender_peer_id)

    async def handle_iwant(self, iwant_msg: rpc_pb2.ControlIWant, sender_peer_id: ID) -> None:
        """Deduplicate and rate-limit requests. One packet could otherwise request a 64 KiB message 20,000 times."""
        for message_id in dict.fromkeys(iwant_msg.messageIDs):
            message = self.mcache.get(message_id)
            if message is None:
                continue
            if not self._iwant_limiter.admit(str(sender_peer_id), len(message.data), trio.current_time()):
                return
            self.send_rpc(sender_peer_id, rpc_pb2.RPC(publish=[message]))


class _PrefixedReader(Reader):
    """Returns bytes that were already read, followed by the rest of the stream."""

    def __init__(self, first: bytes, reader: Reader) -> None:
        self._first = first
        self._reader = reader

    async def read(self, n: int | None = None) -> bytes:
        first, self._first = self._first, b""
        return first or await self._reader.read(n)


async def read_packet(reader: Reader, max_bytes: int) -> bytes:
    """Read the next packet, with a timeout that starts at its first byte.

    Raises:
        IncompleteReadError: The stream has ended.
        MessageTooLarge: The packet exceeds a limit or timed out. libp2p handles this type by closing the stream.
    """
    first = await reader.read(1)
    if not first:
        raise IncompleteReadError("end of stream", expected_bytes=1, received_bytes=0)
    with trio.move_on_after(PARTIAL_MESSAGE_SECONDS):
        packet = await read_varint_prefixed_bytes_limited(_PrefixedReader(first, reader), max_bytes)
        _verify_parts(packet)
        return packet
    raise MessageTooLarge(f"packet: incomplete after {PARTIAL_MESSAGE_SECONDS} s")


def _verify_parts(packet: bytes) -> None:
    try:
        rpc: Any = rpc_pb2.RPC.FromString(packet)
    except DecodeError:
        return  # libp2p rejects the packet when it parses it.
    repeated = [value for _, value in rpc.control.ListFields() if hasattr(value, "__len__")]
    parts = len(rpc.publish) + len(rpc.subscriptions) + sum(map(len, repeated))
    if parts > MAX_PACKET_PARTS or len(rpc.senderRecord) > MAX_SENDER_RECORD_BYTES:
        raise MessageTooLarge(f"packet: {parts} parts and a sender record of {len(rpc.senderRecord)} bytes")
