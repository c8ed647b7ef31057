"""Take one gossip packet from a stream: whole, in time, and of few parts.

libp2p waits for ever for the rest of a packet, and goes through all its parts before anything else may run.

Do what a peer's control messages ask of gossipsub only as far as it harms nobody: they may name anything.

libp2p's router obeys whoever is connected, strangers too.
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
"""Messages kept for a peer that has taken no stream of ours yet; what it misses it may ask for."""
MAX_IHAVE_IDS: Final = 256
"""Messages of one IHAVE that are asked for."""
_PROTOCOL: Final = TProtocol("/meshsub/1.1.0")


class PeerQueue(RpcQueue):
    """What waits for one peer: at most so many packets, and so many bytes, whether it reads them or not. # hazard b"""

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
    """Gossipsub's router without what a stranger could turn against this node or others."""

    def __init__(self, known: frozenset[str]) -> None:
        super().__init__(
            [_PROTOCOL],
            8,
            6,
            12,
            heartbeat_interval=1,
            spam_protection_enabled=False,
            max_pending_messages_per_peer=MAX_PENDING_MESSAGES,
        )
        self._known = known
        self._iwant_limiter = GossipLimiter()

    def _get_peers_to_send(
        self, topic_ids: Iterable[str], msg_forwarder: ID, origin: ID, msg_id: bytes | None = None
    ) -> Iterable[ID]:
        """Send own messages to all that are no strangers, too: those may crowd the others out of the mesh."""
        chosen = set(super()._get_peers_to_send(topic_ids, msg_forwarder, origin, msg_id))
        if self.pubsub is not None and origin == self.pubsub.my_id:
            subscribed = [self.pubsub.peer_topics.get(topic, set()) for topic in topic_ids]
            chosen.update(peer for peer in set().union(*subscribed) if str(peer) in self._known)
        return chosen

    def _adapt_gossip_parameters(self) -> None:
        """Keep the settings that were chosen.

        libp2p would beat once a minute where it has few peers, and it keeps every message for five beats.
        """

    async def handle_rpc(self, rpc: rpc_pb2.RPC, sender_peer_id: ID) -> None:
        """Hear one message of each kind about each topic that is ours; libp2p remembers any name, for ever."""
        control: Any = rpc.control
        for entries in (control.graft, control.prune, control.ihave):
            own = {entry.topicID: entry for entry in entries if entry.topicID in self.mesh}
            del entries[:]
            entries.extend(own.values())
        await super().handle_rpc(rpc, sender_peer_id)

    async def handle_ihave(self, ihave_msg: rpc_pb2.ControlIHave, sender_peer_id: ID) -> None:
        """Ask for some of what a peer says to have: a packet of ids is not answered by one as large."""
        del ihave_msg.messageIDs[MAX_IHAVE_IDS:]
        await super().handle_ihave(ihave_msg, sender_peer_id)

    async def handle_prune(self, prune_msg: rpc_pb2.ControlPrune, sender_peer_id: ID) -> None:
        """Leave the peer out of a topic; the peers that it recommends instead are not dialed, nobody is but our own."""
        del prune_msg.peers[:]
        await super().handle_prune(prune_msg, sender_peer_id)

    async def handle_iwant(self, iwant_msg: rpc_pb2.ControlIWant, sender_peer_id: ID) -> None:
        """Send each message once, and no more bytes than the peer might publish itself.

        One packet has room for 20,000 requests for the same 64 KiB.
        """
        for message_id in dict.fromkeys(iwant_msg.messageIDs):
            message = self.mcache.get(message_id)
            if message is None:
                continue
            if not self._iwant_limiter.admit(str(sender_peer_id), len(message.data), trio.current_time()):
                return
            self.send_rpc(sender_peer_id, rpc_pb2.RPC(publish=[message]))


MAX_PACKET_BYTES: Final = 1 << 20
"""Largest gossip packet; other implementations put all messages that were asked for into one."""
MAX_PACKET_PARTS: Final = 512
"""Messages, subscriptions and control messages of one packet, together."""
MAX_SENDER_RECORD_BYTES: Final = 4 << 10
"""What a peer may say in a packet of where it listens."""


class _PrefixedReader(Reader):
    """A stream whose next byte was read already."""

    def __init__(self, first: bytes, reader: Reader) -> None:
        self._first = first
        self._reader = reader

    async def read(self, n: int | None = None) -> bytes:
        first, self._first = self._first, b""
        return first or await self._reader.read(n)


async def read_packet(reader: Reader, max_bytes: int) -> bytes:
    """Return the next packet, however long the peer is silent before it; fails in the ways that libp2p expects."""
    first = await reader.read(1)
    if not first:
        raise IncompleteReadError("end of stream", expected_bytes=1, received_bytes=0)
    with trio.move_on_after(PARTIAL_MESSAGE_SECONDS):
        packet = await read_varint_prefixed_bytes_limited(_PrefixedReader(first, reader), max_bytes)
        _verify_parts(packet)
        return packet
    raise MessageTooLarge(f"the rest of a packet did not come in {PARTIAL_MESSAGE_SECONDS} s")


def _verify_parts(packet: bytes) -> None:
    try:
        rpc: Any = rpc_pb2.RPC.FromString(packet)
    except DecodeError:
        return  # libp2p finds that, too
    repeated = [value for _, value in rpc.control.ListFields() if hasattr(value, "__len__")]
    parts = len(rpc.publish) + len(rpc.subscriptions) + sum(map(len, repeated))
    if parts > MAX_PACKET_PARTS or len(rpc.senderRecord) > MAX_SENDER_RECORD_BYTES:
        raise MessageTooLarge(f"packet of {parts} parts and a record of {len(rpc.senderRecord)} bytes")
