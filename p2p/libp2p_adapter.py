"""Everything that depends on py-libp2p. No other module may import it, which `lint-imports` enforces.

`Libp2pHost` uses the library for the Noise handshake and protocol negotiation, and then moves each connection to this
package's `Muxer`. `Gossipsub` runs the library's pubsub on those connections, hardened against untrusted peers.
A packet is one length-prefixed gossipsub RPC.

This module reads private attributes, overrides private methods and patches some globals. Review it whenever the pinned
version of libp2p changes.
"""

from __future__ import annotations

import copy
import hashlib
import logging
import os
import socket
import time
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import cached_property
from typing import Any, Final, cast

import trio
from google.protobuf.message import DecodeError
from multiaddr import Multiaddr
from noise.exceptions import NoiseInvalidMessage

from p2p.error_log import ErrorLog
from p2p.errors import ConnectionLost, ProtocolViolation
from p2p.gossip_topic import GossipLimiter
from p2p.lazy_imports import defer_imports
from p2p.noise_socket import READ_BYTES, NoiseSocket
from p2p.protocols import MAX_GOSSIP_PEER_QUEUE, MAX_GOSSIP_PEER_QUEUE_BYTES, PARTIAL_MESSAGE_SECONDS
from p2p.yamux import WAKEUP_SECONDS, Muxer, Stream

UNUSED_MODULES: Final = (
    "libp2p.crypto.ecc",
    "libp2p.crypto.key_exchange",
    "libp2p.discovery.bootstrap.bootstrap",
    "libp2p.discovery.mdns.mdns",
    "libp2p.discovery.upnp.upnp",
    "libp2p.peer.persistent",
    "libp2p.relay.circuit_v2.nat",
    "libp2p.security.tls.autotls.acme",
    "libp2p.security.tls.autotls.broker",
    "libp2p.transport.quic.stream",
    "libp2p.transport.quic.transport",
    "libp2p.transport.quic.utils",
    "libp2p.transport.websocket.transport",
    "multiaddr.resolvers",
)
"""libp2p imports these unconditionally. With their dependencies, they account for half of its import time."""

with defer_imports(*UNUSED_MODULES):
    from libp2p import new_host
    from libp2p.abc import IMuxedConn, IMuxedStream, INetStream
    from libp2p.connection_types import ConnectionType
    from libp2p.crypto.ed25519 import create_new_key_pair
    from libp2p.crypto.x25519 import create_new_key_pair as create_noise_key_pair
    from libp2p.custom_types import TProtocol
    from libp2p.exceptions import BaseLibp2pError
    from libp2p.host.basic_host import BasicHost
    from libp2p.identity.identify_push import ID_PUSH
    from libp2p.io.abc import ReadWriteCloser
    from libp2p.network import swarm
    from libp2p.network.config import ConnectionConfig
    from libp2p.network.connection.raw_connection import RawConnection
    from libp2p.network.connection.swarm_connection import SwarmConn
    from libp2p.network.stream.net_stream import NetStream
    from libp2p.network.swarm import Swarm
    from libp2p.peer.envelope import Envelope
    from libp2p.peer.id import ID
    from libp2p.peer.peerstore import PeerStore
    from libp2p.protocol_muxer.multiselect import Multiselect
    from libp2p.protocol_muxer.multiselect_client import MultiselectClient
    from libp2p.protocol_muxer.multiselect_communicator import MultiselectCommunicator
    from libp2p.pubsub import pubsub
    from libp2p.pubsub.gossipsub import GossipSub
    from libp2p.pubsub.pb import rpc_pb2
    from libp2p.pubsub.pubsub import Pubsub
    from libp2p.pubsub.rpc_queue import RpcQueue
    from libp2p.pubsub.validators import signature_validator
    from libp2p.security.noise.io import NoiseTransportReadWriter
    from libp2p.security.noise.transport import PROTOCOL_ID as NOISE_ID
    from libp2p.security.noise.transport import Transport as NoiseTransport
    from libp2p.security.secure_session import SecureSession
    from libp2p.stream_muxer.exceptions import MuxedConnUnavailable, MuxedStreamEOF, MuxedStreamReset
    from libp2p.stream_muxer.yamux.yamux import PROTOCOL_ID as YAMUX_ID
    from libp2p.tools.anyio_service import background_trio_service

MAX_HANDSHAKE_BYTES: Final = 128 << 10
"""The input that a handshake may read. libp2p does not limit the length of a protocol name."""
MAX_HANDSHAKE_OPERATIONS: Final = 256
"""The reads and writes of a handshake, which normally needs about 25. libp2p would negotiate without end."""
MAX_PROTOCOL_NAME_BYTES: Final = 4 << 10
NEGOTIATION_SECONDS: Final = 10
CLOSE_SECONDS: Final = 2.0
_MAX_CONNECTIONS: Final = 1_000_000
"""High enough to disable libp2p's own limit."""

MESSAGE_ID_BYTES: Final = 20
MAX_STREAMS_PER_PEER: Final = 2
"""Inbound gossip streams per peer: the current one and one that is closing."""
_MAX_METADATA_BYTES: Final = 1 << 10
"""The combined size of a message's origin, sequence number, topic, key and signature, which is normally 250 bytes."""
MAX_PENDING_MESSAGES: Final = 8
"""Messages buffered for a peer that has not accepted a stream yet. It can request the rest with IWANT."""
MAX_IHAVE_IDS: Final = 256
MAX_PACKET_BYTES: Final = 1 << 20
"""This exceeds the message limit because other implementations answer a whole IWANT in one packet."""
MAX_PACKET_PARTS: Final = 512
"""Messages, subscriptions and control entries per packet. libp2p processes them all without yielding."""
MAX_PACKET_IDS: Final = 10_000
"""Message ids per packet. Other implementations advertise up to 5,000 per topic."""
_MAX_LENGTH_PREFIX_BYTES: Final = 3
_PROTOCOL: Final = TProtocol("/meshsub/1.1.0")


# Connections


class Libp2pHost:
    """An identity that authenticates connections and negotiates the protocols of their inbound streams."""

    def __init__(self, seed: bytes, protocol: str, on_stream: Callable[[Stream], None], errors: ErrorLog) -> None:
        """`on_stream` takes ownership of each inbound stream that selects `protocol`."""
        _silence_libp2p()
        self._host = _build_libp2p_host(seed)
        self.peer_id = str(self._host.get_id())
        self._swarm = cast(Swarm, self._host.get_network())
        self._protocol = protocol
        self._on_stream = on_stream
        self._errors = errors
        self._connections: dict[Muxer, SwarmConn] = {}
        self._negotiate = self._swarm.common_stream_handler
        self._swarm.set_stream_handler(self._handle_stream)
        self._host.set_stream_handler(TProtocol(protocol), self._hand_over)

    @asynccontextmanager
    async def run(self) -> AsyncIterator[None]:
        async with self._host.run([]):
            await self._swarm.auto_connector.stop()
            yield

    async def upgrade(self, stream: trio.SocketStream, dialed_peer_id: str | None) -> tuple[str, Muxer]:
        """Run the handshake, and return the authenticated peer id and a muxer that the caller must run and `release`.

        Raises:
            ConnectionLost: The handshake failed, or the peer is not the dialed one. The socket is then closed.
        """
        try:
            peer_id, muxer = await self._handshake(stream, dialed_peer_id)
            try:
                direction = "outbound" if muxer.is_initiator else "inbound"
                self._connections[muxer] = await self._swarm.add_conn(_MuxedConn(muxer, peer_id), direction)
            except BaseException:
                muxer.abort()
                raise
        except Exception as error:  # Malformed input can raise any exception.
            raise ConnectionLost(f"handshake: {error}") from error
        finally:
            stream.socket.close()  # This has no effect once the muxer owns the descriptor.
        return str(peer_id), muxer

    async def _handshake(self, stream: trio.SocketStream, dialed_peer_id: str | None) -> tuple[ID, Muxer]:
        expected = None if dialed_peer_id is None else ID.from_string(dialed_peer_id)
        tcp, is_initiator = _HandshakeStream(stream), expected is not None
        secure = await self._swarm.upgrader.upgrade_security(RawConnection(tcp, is_initiator), is_initiator, expected)
        communicator, yamux = MultiselectCommunicator(secure), TProtocol(YAMUX_ID)
        if is_initiator:
            await MultiselectClient().select_one_of([yamux], communicator)
        else:
            await Multiselect({yamux: None}).negotiate(communicator)
        assert isinstance(secure, SecureSession)
        assert isinstance(secure.conn, NoiseTransportReadWriter)
        # The peer may already have sent frames, so both layers hand over the bytes that they have read ahead.
        noise = NoiseSocket(socket.socket(fileno=stream.socket.detach()), _Cipher(secure.conn), bytes(tcp.unread))
        return secure.get_remote_peer(), Muxer(noise, is_initiator, secure._drain(None))

    async def release(self, muxer: Muxer) -> None:
        """Drop libp2p's state for a connection that has ended."""
        conn = self._connections.pop(muxer)
        with trio.CancelScope(shield=True), trio.move_on_after(CLOSE_SECONDS):
            await conn.close()
        # libp2p would otherwise remember every disconnected peer forever.
        self._swarm.auto_connector.clear_cooldown(conn.muxed_conn.peer_id)

    async def _handle_stream(self, stream: INetStream) -> None:
        """Run libp2p's handler for an inbound stream. An uncaught exception would stop the whole host."""
        try:
            await self._negotiate(stream)
        except Exception as error:  # noqa: BLE001  # Malformed input can raise any exception.
            self._errors.record("stream_failed", str(stream.muxed_conn.peer_id), error)
            _unwrap(stream).muxer.abort()
        if stream.get_protocol() != self._protocol:
            _unwrap(stream).close()  # Some handlers leave a finished stream open.

    async def _hand_over(self, stream: INetStream) -> None:
        self._on_stream(_unwrap(stream))


async def select_protocol(stream: Stream, protocol: str) -> None:
    """Negotiate `protocol` on a new outbound stream. Raises `ConnectionLost` on failure."""
    communicator = MultiselectCommunicator(_StreamIO(stream))
    try:
        await MultiselectClient().select_one_of([TProtocol(protocol)], communicator, NEGOTIATION_SECONDS)
    except (BaseLibp2pError, ValueError) as error:  # ValueError includes invalid UTF-8 from the peer.
        stream.close(reset=True)
        raise ConnectionLost(f"open {protocol}: {error}") from error


class _HandshakeStream(ReadWriteCloser):
    """Buffers socket reads, because libp2p reads only a few bytes at a time."""

    def __init__(self, stream: trio.SocketStream) -> None:
        self.unread = bytearray()
        self._stream = stream
        self._total_bytes = 0
        self._operations = 0

    def _count_operation(self) -> None:
        self._operations += 1
        if self._operations > MAX_HANDSHAKE_OPERATIONS:
            raise ProtocolViolation(f"handshake: more than {MAX_HANDSHAKE_OPERATIONS} reads and writes")

    async def read(self, n: int | None = None) -> bytes:
        self._count_operation()
        if n != 0 and not self.unread:
            if self._total_bytes >= MAX_HANDSHAKE_BYTES:
                raise ProtocolViolation(f"handshake: longer than {MAX_HANDSHAKE_BYTES} bytes")
            self.unread += await self._stream.receive_some(READ_BYTES)
            self._total_bytes += len(self.unread)
            if not self.unread:
                raise ConnectionLost("read: the peer has closed the connection")
        data = bytes(self.unread[:n])
        del self.unread[:n]
        return data

    async def write(self, data: bytes) -> None:
        self._count_operation()
        await self._stream.send_all(data)

    async def close(self) -> None:
        await self._stream.aclose()

    def get_remote_address(self) -> None:
        return None


class _Cipher:
    """The cipher states that the handshake produced. They use OpenSSL's ChaCha20-Poly1305."""

    def __init__(self, transport: NoiseTransportReadWriter) -> None:
        self._state = transport.noise_state

    def encrypt(self, plaintext: bytes) -> bytes:
        return bytes(self._state.encrypt(plaintext))

    def decrypt(self, ciphertext: bytes) -> bytes:
        try:
            return bytes(self._state.decrypt(ciphertext))
        except NoiseInvalidMessage as error:
            raise ProtocolViolation(f"noise: {error}") from error


class _StreamIO(ReadWriteCloser):
    """Presents a `Stream` with libp2p's exceptions."""

    def __init__(self, stream: Stream) -> None:
        self.stream = stream

    async def read(self, n: int | None = None) -> bytes:
        if n is not None and n > MAX_PROTOCOL_NAME_BYTES:
            self.stream.close(reset=True)  # Negotiation would buffer a protocol name of any announced length.
        await self.stream.muxer.quota.wait()
        self.stream.muxer.quota.charge(WAKEUP_SECONDS)
        try:
            return await self.stream.read(READ_BYTES if n is None else n)
        except ConnectionLost as error:
            raise (MuxedStreamReset if self.stream.is_closed else MuxedStreamEOF)(str(error)) from error

    async def write(self, data: bytes) -> None:
        try:
            await self.stream.write(data)
        except ConnectionLost as error:
            raise MuxedStreamReset(str(error)) from error

    async def close(self) -> None:
        self.stream.close()

    def get_remote_address(self) -> None:
        return None


class _MuxedStream(_StreamIO, IMuxedStream):
    """Presents a `Stream` to libp2p's swarm."""

    def __init__(self, stream: Stream, conn: IMuxedConn) -> None:
        super().__init__(stream)
        self.muxed_conn = conn

    async def reset(self) -> None:
        self.stream.close(reset=True)

    def set_deadline(self, ttl: int) -> None:
        raise NotImplementedError("use a trio cancel scope")

    async def __aenter__(self) -> IMuxedStream:
        return self


def _unwrap(stream: INetStream) -> Stream:
    return cast(_MuxedStream, cast(NetStream, stream).muxed_stream).stream


class _MuxedConn(IMuxedConn):
    """Presents a `Muxer` to libp2p's swarm. `Host` runs the muxer, because the swarm hides some exceptions."""

    def __init__(self, muxer: Muxer, peer_id: ID) -> None:
        self.peer_id = peer_id
        self.event_started = trio.Event()
        self._muxer = muxer
        self._released = trio.Event()

    @property
    def is_initiator(self) -> bool:
        return self._muxer.is_initiator

    @property
    def is_established(self) -> bool:
        return not self.is_closed

    @property
    def is_closed(self) -> bool:
        return self._muxer.closed.is_set()

    async def start(self) -> None:
        self.event_started.set()

    async def close(self) -> None:
        self._muxer.abort()
        self._released.set()

    async def open_stream(self) -> IMuxedStream:
        try:
            return _MuxedStream(self._muxer.open_stream(), self)
        except ConnectionLost as error:
            raise MuxedConnUnavailable(str(error)) from error

    async def accept_stream(self) -> IMuxedStream:
        try:
            return _MuxedStream(await self._muxer.accept_stream(), self)
        except ConnectionLost as error:
            await self._released.wait()  # Otherwise the swarm would start a cleanup that `release` cannot wait for.
            raise MuxedConnUnavailable(str(error)) from error

    def get_transport_addresses(self) -> list[Multiaddr]:
        return []

    def get_connection_type(self) -> ConnectionType:
        return ConnectionType.DIRECT


class _RecordlessPeerStore(PeerStore):
    """Discards the addresses that peers advertise. They are never dialed, and their size is unbounded."""

    def consume_peer_record(self, envelope: Envelope, ttl: int) -> bool:
        return True


def _silence_libp2p() -> None:
    """Suppress libp2p's logging, which prints several errors for each failed stream. Failures are counted instead."""
    logging.getLogger("libp2p").setLevel(logging.CRITICAL)
    logging.getLogger().addFilter(_is_not_from_libp2p)  # Some of its modules use the root logger.


def _is_not_from_libp2p(record: logging.LogRecord) -> bool:
    return f"{os.sep}libp2p{os.sep}" not in record.pathname


def _build_libp2p_host(seed: bytes) -> BasicHost:
    vars(swarm)["DNSResolver"] = lambda: None  # The swarm never uses its resolver, which would load dnspython.
    key_pair = create_new_key_pair(seed)
    host = new_host(
        key_pair=key_pair,
        sec_opt={NOISE_ID: NoiseTransport(key_pair, noise_privkey=create_noise_key_pair().private_key)},
        peerstore_opt=_RecordlessPeerStore(),
        connection_config=ConnectionConfig(
            max_connections=_MAX_CONNECTIONS,
            min_connections=0,
            low_watermark=0,
            high_watermark=_MAX_CONNECTIONS,
        ),
    )
    if not isinstance(host, BasicHost):
        raise TypeError("expected libp2p's host to be a BasicHost")
    host.remove_stream_handler(ID_PUSH)  # Identify push would store arbitrary data from peers.
    network = host.get_network()
    if isinstance(network, Swarm):
        network.set_resource_manager(None)
        for notifee in tuple(network.notifees):
            # This notifee sends identify requests in a task whose failure ends the program.
            # The Noise handshake makes them unnecessary.
            if type(notifee).__module__ == BasicHost.__module__:
                network.remove_notifee(notifee)
    return host


# Gossip


@dataclass(frozen=True, slots=True)
class Packet:
    """An unparsed packet of `size` bytes. It stays in its stream's buffer, where it counts towards the peer's limit."""

    sender: ID
    stream: Stream
    size: int


class SignedMessage:
    """A gossip message. Its `origin`, a peer id, is unauthenticated until `Gossipsub.verify` has accepted it."""

    def __init__(self, forwarder: ID, message: rpc_pb2.Message) -> None:
        self.topic_id = message.topicIDs[0]
        self.seqno = int.from_bytes(message.seqno, "big")
        self._forwarder = forwarder
        self._message = message

    @property
    def data(self) -> bytes:
        return self._message.data

    @cached_property
    def origin(self) -> str:
        return str(ID(self._message.from_id))

    @cached_property
    def id(self) -> bytes:
        return _compute_message_id(self._message)


class Gossipsub:
    """Gossipsub 1.1 on one host, with a fixed set of topics. The caller validates and forwards incoming messages."""

    def __init__(
        self,
        host: Libp2pHost,
        topic_ids: Sequence[str],
        on_packet: Callable[[str, Packet], Awaitable[None]],
        router: HardenedRouter,
        close_peer: Callable[[str], None],
        counters: Counter[str],
    ) -> None:
        """`on_packet` receives each packet with its sender's peer id. The stream is paused until it returns."""
        vars(pubsub)["RpcQueue"] = PeerQueue  # libp2p offers no option to replace it.
        self._host = host
        self._topic_ids = topic_ids
        self._router = router
        self._pubsub = _HardenedPubsub(
            host._host,
            self._router,
            strict_signing=True,
            msg_id_constructor=_compute_message_id,
            allowed_topics=set(topic_ids),
        )
        self._pubsub.counters = counters
        self._pubsub.streams = Counter()
        self._pubsub.close_peer = close_peer
        self._pubsub.on_packet = on_packet
        # Starting from the clock keeps sequence numbers increasing across restarts.
        self._pubsub.counter = time.time_ns() // 1_000_000

    @asynccontextmanager
    async def run(self) -> AsyncIterator[None]:
        """Stay subscribed to the topics within the context. The host must already be running."""
        try:
            async with background_trio_service(self._pubsub), background_trio_service(self._router):
                await self._pubsub.wait_until_ready()
                for topic_id in self._topic_ids:
                    await self._pubsub.subscribe(topic_id)
                yield
        finally:
            self._pubsub.seen_messages.stop()  # Stops the cache's background thread.

    async def publish(self, topic_id: str, data: bytes) -> None:
        await self._pubsub.publish(topic_id, data)

    async def unpack(self, packet: Packet) -> list[SignedMessage]:
        """Apply a packet's subscriptions and control entries, and return its messages. Raises `ProtocolViolation`."""
        rpc = _parse_packet(bytes(packet.stream.unread[: packet.size]))
        for subscription in rpc.subscriptions:
            if subscription.subscribe:  # Each resubscription would make libp2p resend all recent messages.
                self._pubsub.handle_subscription(packet.sender, subscription)
        if rpc.HasField("control"):
            await self._router.handle_rpc(rpc, packet.sender)
        # A reference to a part would keep the whole parsed packet in memory.
        return [SignedMessage(packet.sender, copy.deepcopy(part)) for part in rpc.publish if self._is_well_formed(part)]

    def _is_well_formed(self, message: rpc_pb2.Message) -> bool:
        """Require one subscribed topic and small metadata, because the byte rates count only the payload."""
        is_subscribed = len(message.topicIDs) == 1 and message.topicIDs[0] in self._topic_ids
        return is_subscribed and message.ByteSize() <= len(message.data) + _MAX_METADATA_BYTES

    def has_seen(self, message: SignedMessage) -> bool:
        """Return whether this node has recently published or forwarded the same content."""
        return self._pubsub.seen_messages.has(message.id)

    def verify(self, message: SignedMessage) -> bool:
        """Return whether the message carries its origin's signature."""
        try:
            return signature_validator(message._message)
        except Exception as error:  # noqa: BLE001  # A malformed key or signature can raise any exception.
            self._host._errors.record("gossip_malformed", str(message._forwarder), error)
            return False

    async def forward(self, message: SignedMessage) -> None:
        await self._pubsub.push_msg(message._forwarder, message._message)

    def count_subscribers(self, topic_id: str) -> int:
        return len(self._pubsub.peer_topics.get(topic_id, ()))

    def get_queued_bytes(self, muxer: Muxer) -> int:
        queue = self._pubsub.peer_queues.get(self._host._connections[muxer].muxed_conn.peer_id)
        return queue._waiting_bytes if isinstance(queue, PeerQueue) else 0


def _compute_message_id(message: rpc_pb2.Message) -> bytes:
    # The id omits the origin, so the same content from several origins is deduplicated within a topic.
    topics = "".join(f"{topic}\0" for topic in message.topicIDs)
    return hashlib.sha256(topics.encode() + message.data).digest()[:MESSAGE_ID_BYTES]


class _HardenedPubsub(Pubsub):
    """Replaces libp2p's receive path, which starts a task for every message and so cannot apply backpressure."""

    counters: Counter[str]
    on_packet: Callable[[str, Packet], Awaitable[None]]
    streams: Counter[ID]
    """The number of open inbound streams of each peer."""
    close_peer: Callable[[str], None]

    async def stream_handler(self, stream: INetStream) -> None:
        """Limit the streams per peer, because each can buffer an incomplete packet."""
        peer_id = stream.muxed_conn.peer_id
        if self.streams[peer_id] >= MAX_STREAMS_PER_PEER:
            self.counters["gossip_streams_rejected"] += 1
            await stream.reset()
            return
        self.streams[peer_id] += 1
        try:
            await self._read_packets(peer_id, _unwrap(stream))
        except ConnectionLost:
            pass  # The host counts closed connections.
        except ProtocolViolation:
            self.counters["gossip_connections_reset"] += 1
            _unwrap(stream).muxer.abort("violation")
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

    async def _read_packets(self, peer_id: ID, stream: Stream) -> None:
        stream.extend_window(MAX_PACKET_BYTES)  # A packet is consumed whole.
        while True:
            size = await _wait_for_packet(stream)
            await self.on_packet(str(peer_id), Packet(peer_id, stream, size))
            stream.consume(size)

    async def push_msg(self, msg_forwarder: ID, msg: rpc_pb2.Message) -> None:
        """Send this node's own message, or one that it has validated, to the mesh."""
        if not self._is_msg_seen(msg):
            self._mark_msg_seen(msg)
            await self.router.publish(msg_forwarder, msg)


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
    """A gossipsub router that bounds the cost of control messages.

    `known` lists validators and allowed peers. `upstream` lists the validators that a full node follows. It does not
    relay between them, because they are connected to each other and would charge it for the duplicates.
    """

    def __init__(self, known: frozenset[str] = frozenset(), upstream: frozenset[str] = frozenset()) -> None:
        super().__init__(
            [_PROTOCOL],
            degree=8,
            degree_low=6,
            degree_high=12,
            heartbeat_interval=1,
            spam_protection_enabled=False,  # Its limit of 10 messages per second drops legitimate bursts.
            max_pending_messages_per_peer=MAX_PENDING_MESSAGES,
        )
        self.known = known
        self.upstream = upstream
        self._iwant_limiter = GossipLimiter()

    def _get_peers_to_send(
        self, topic_ids: Iterable[str], msg_forwarder: ID, origin: ID, msg_id: bytes | None = None
    ) -> Iterable[ID]:
        """Send this node's own messages to all known peers as well, because untrusted peers can fill the mesh."""
        recipients = set(super()._get_peers_to_send(topic_ids, msg_forwarder, origin, msg_id))
        if self.pubsub is not None and origin == self.pubsub.my_id:
            subscribed = [self.pubsub.peer_topics.get(topic, set()) for topic in topic_ids]
            recipients.update(peer for peer in set().union(*subscribed) if str(peer) in self.known)
        if str(msg_forwarder) in self.upstream:
            return {peer for peer in recipients if str(peer) not in self.upstream}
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


async def _wait_for_packet(stream: Stream) -> int:
    """Consume a length prefix, wait until the packet is buffered, and return its size.

    Raises:
        ConnectionLost: The stream has ended.
        ProtocolViolation: The packet is too large, or stays incomplete for too long after its first byte.
    """
    await stream.wait_for_bytes(1)
    with trio.move_on_after(PARTIAL_MESSAGE_SECONDS):
        size = 0
        for index in range(_MAX_LENGTH_PREFIX_BYTES):
            [byte] = await stream.read(1)
            size |= (byte & 0x7F) << (7 * index)
            if byte < 0x80 and size <= MAX_PACKET_BYTES:
                await stream.wait_for_bytes(size)
                return size
        raise ProtocolViolation(f"packet: longer than {MAX_PACKET_BYTES} bytes")
    raise ProtocolViolation(f"packet: incomplete after {PARTIAL_MESSAGE_SECONDS} s")


def _parse_packet(packet: bytes) -> rpc_pb2.RPC:
    try:
        rpc = rpc_pb2.RPC.FromString(packet)
    except DecodeError as error:
        raise ProtocolViolation(f"packet: {error}") from error
    repeated = [value for _, value in rpc.control.ListFields() if hasattr(value, "__len__")]
    parts = len(rpc.publish) + len(rpc.subscriptions) + sum(map(len, repeated))
    ids = sum(
        len(entry.messageIDs)
        for entries in repeated
        for entry in entries[:MAX_PACKET_PARTS]
        if hasattr(entry, "messageIDs")
    )
    if parts > MAX_PACKET_PARTS or ids > MAX_PACKET_IDS:
        raise ProtocolViolation(f"packet: {parts} parts and {ids} message ids")
    rpc.ClearField("senderRecord")  # Advertised addresses are never dialed, so verifying them would be wasted.
    return rpc
