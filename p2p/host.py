"""Run one libp2p host (TCP, Noise and yamux) and pass each authenticated connection to a handler.

This module binds, accepts and dials sockets itself, and uses libp2p only from the handshake onwards. The listener of
py-libp2p 0.8 only logs a failed bind, shares busy ports and leaks a slot per inbound connection. Its dialer adds 250 ms
to each dial and blocks a peer for 60 s after a failure. Its connection and resource managers are disabled, because
`Libp2pNetwork` does its own admission control.
"""

from __future__ import annotations

import errno
import logging
import os
from collections import Counter
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING, Final, TypeAlias

import trio
from libp2p import new_host
from libp2p.abc import IMuxedConn, INetStream
from libp2p.crypto.ed25519 import create_new_key_pair
from libp2p.crypto.x25519 import create_new_key_pair as create_noise_key_pair
from libp2p.custom_types import TProtocol
from libp2p.host.basic_host import BasicHost
from libp2p.identity.identify_push import ID_PUSH
from libp2p.network.config import ConnectionConfig
from libp2p.network.connection.swarm_connection import SwarmConn
from libp2p.network.stream.net_stream import NetStream
from libp2p.network.swarm import Swarm
from libp2p.peer.envelope import Envelope
from libp2p.peer.id import ID
from libp2p.peer.peerstore import PeerStore
from libp2p.security.noise.transport import PROTOCOL_ID as NOISE_ID
from libp2p.security.noise.transport import Transport as NoiseTransport
from libp2p.stream_muxer.yamux.yamux import PROTOCOL_ID as YAMUX_ID
from libp2p.stream_muxer.yamux.yamux import Yamux
from multiaddr import Multiaddr

from p2p.addresses import format_address, parse_address
from p2p.connection import Connection, tune_socket, wrap_socket
from p2p.errors import ListenError
from p2p.network import LocalHost, RemoteHost

if TYPE_CHECKING:
    from trio_typing import TaskStatus  # libp2p installs outdated trio stubs.

MAX_HANDSHAKES: Final = 64
"""The limit on concurrent inbound handshakes. A further connection evicts the oldest one."""
HANDSHAKE_SECONDS: Final = 5.0
DIAL_SECONDS: Final = 5.0
"""The timeout of a dial, including its handshake."""
LISTEN_BACKLOG: Final = 128
OVERLOAD_CHECK_SECONDS: Final = 0.25
"""The interval at which connections are checked for too many streams or unread bytes."""
_MAX_CONNECTIONS: Final = 1_000_000
"""High enough to disable libp2p's own limit."""

ConnectionHandler: TypeAlias = Callable[[Connection], Awaitable[bool]]
"""Serves a connection and returns whether it ever became usable. The host then closes the connection."""


class _RecordlessPeerStore(PeerStore):
    """Discards the addresses that peers advertise. They are never dialed, and their size is unbounded."""

    def consume_peer_record(self, envelope: Envelope, ttl: int) -> bool:
        return True


class Host:
    """One listening libp2p host with its own identity."""

    def __init__(self, local: LocalHost, protocol: str, counters: Counter[str]) -> None:
        _silence_libp2p()
        self.libp2p_host = _build_libp2p_host(local.seed)
        self.peer_id = str(self.libp2p_host.get_id())
        self._requested_address = local.address
        self._listeners: list[trio.SocketListener] = []
        self._address = ""
        self._counters = counters
        self._handshakes: dict[trio.CancelScope, None] = {}
        self._connections: list[Connection] = []
        self._registered = trio.Event()
        self._negotiate = self._swarm.common_stream_handler
        self._swarm.set_stream_handler(self._handle_stream)
        self.libp2p_host.set_stream_handler(TProtocol(protocol), self._on_stream)  # type: ignore[arg-type]  # INetStream is always a NetStream

    @property
    def address(self) -> str:
        """The bound multiaddress with its actual port, available after `bind`."""
        return self._address

    @property
    def connections(self) -> tuple[Connection, ...]:
        return tuple(self._connections)

    async def bind(self) -> None:
        """Open the listening sockets. Raises `ListenError` if the address is unavailable."""
        host, port = parse_address(self._requested_address)
        try:
            self._listeners = list(await trio.open_tcp_listeners(port, host=host, backlog=LISTEN_BACKLOG))
        except OSError as error:
            reason = "the port is busy" if error.errno == errno.EADDRINUSE else os.strerror(error.errno or 0)
            raise ListenError(self._requested_address, reason) from error
        self._address = format_address(*self._listeners[0].socket.getsockname()[:2])

    async def close(self) -> None:
        """Close the listening sockets of a host that was bound but never run."""
        for listener in self._listeners:
            await listener.aclose()

    async def run(self, serve: ConnectionHandler, *, task_status: TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Accept connections until cancelled. Call `bind` first."""
        async with self.libp2p_host.run([]), trio.open_nursery() as nursery:
            await self._swarm.auto_connector.stop()
            try:
                handler = partial(self._accept, serve=serve)
                await nursery.start(trio.serve_listeners, handler, self._listeners)
                nursery.start_soon(self._close_overloaded)
                task_status.started()
                await trio.sleep_forever()
            finally:
                for connection in self.connections:
                    connection.abort()

    async def dial(self, peer: RemoteHost, serve: ConnectionHandler) -> bool:
        """Connect to `peer`, serve the connection until it ends, and return whether it became usable."""
        result = None
        with trio.move_on_after(DIAL_SECONDS):
            result = await self._connect(peer)
        if result is None:
            self._counters["dial_failed"] += 1
            return False
        return await self._serve(*result, True, serve)

    def close_peer(self, peer_id: str) -> None:
        """Abort every connection of one peer."""
        for connection in self.connections:
            if connection.peer_id == peer_id:
                connection.abort()

    async def _close_overloaded(self) -> None:
        while True:
            await trio.sleep(OVERLOAD_CHECK_SECONDS)
            for connection in self.connections:
                if connection.is_overloaded:
                    self._counters["overloaded"] += 1
                    connection.abort()

    async def _connect(self, peer: RemoteHost) -> tuple[SwarmConn, trio.SocketStream] | None:
        swarm, peer_id = self._swarm, ID.from_string(peer.peer_id)
        swarm.unblock_peer(peer_id)  # libp2p may have blocked the peer after a failed dial of its own.
        host, port = parse_address(peer.address)
        try:
            stream = tune_socket(await trio.open_tcp_stream(host, port))
        except OSError:
            return None
        conn = await self._upgrade(stream, swarm.upgrade_outbound_raw_conn(wrap_socket(stream, True), peer_id))
        return None if conn is None else (conn, stream)

    async def _accept(self, stream: trio.SocketStream, serve: ConnectionHandler) -> None:
        conn = None
        with self._acquire_handshake_slot() as scope:
            try:
                raw = wrap_socket(tune_socket(stream), False)
                conn = await self._upgrade(stream, self._swarm.upgrade_inbound_raw_conn(raw, Multiaddr(self._address)))
            finally:
                self._handshakes.pop(scope, None)
        if conn is None:
            self._counters["handshake_failed"] += 1
        else:
            await self._serve(conn, stream, False, serve)

    def _acquire_handshake_slot(self) -> trio.CancelScope:
        if len(self._handshakes) >= MAX_HANDSHAKES:
            oldest = next(iter(self._handshakes))
            del self._handshakes[oldest]
            oldest.cancel()
            self._counters["handshake_evicted"] += 1
        scope = trio.CancelScope()
        self._handshakes[scope] = None
        return scope

    async def _upgrade(self, stream: trio.SocketStream, upgrade: Awaitable[SwarmConn | IMuxedConn]) -> SwarmConn | None:
        """Complete the Noise and yamux handshakes. On failure, close the socket and return None."""
        conn = None
        try:
            result = await upgrade
            conn = result if isinstance(result, SwarmConn) else self._find_connection(result)
        except Exception:  # noqa: BLE001  # Malformed input can raise any exception. The caller counts the failure.
            pass
        finally:
            if conn is None:
                stream.socket.close()
        return conn

    def _find_connection(self, muxed: IMuxedConn) -> SwarmConn | None:
        for conn in self._swarm.get_connections(muxed.peer_id):
            if conn.muxed_conn is muxed and isinstance(conn, SwarmConn):
                return conn
        return None

    async def _serve(
        self, conn: SwarmConn, stream: trio.SocketStream, is_outbound: bool, serve: ConnectionHandler
    ) -> bool:
        connection = Connection(self.libp2p_host, conn, stream, is_outbound)
        self._connections.append(connection)
        self._registered.set()
        self._registered = trio.Event()
        try:
            return await serve(connection)
        finally:
            await connection.close()
            # libp2p would otherwise remember every disconnected peer forever.
            self._swarm.auto_connector.clear_cooldown(conn.muxed_conn.peer_id)
            self._connections.remove(connection)

    async def _handle_stream(self, stream: INetStream) -> None:
        """Run libp2p's handler for an inbound stream. An uncaught exception would stop the whole host."""
        try:
            await self._negotiate(stream)
        except Exception:  # noqa: BLE001  # Malformed input can raise any exception.
            self._counters["stream_failed"] += 1
            self.close_peer(str(stream.muxed_conn.peer_id))

    async def _on_stream(self, stream: NetStream) -> None:
        conn = stream.swarm_conn
        if conn is None:
            return
        connection = await self._wait_for_connection(conn)
        if connection is None or not connection.enqueue_stream(stream):
            self._counters["stream_rejected"] += 1
            await stream.reset()
            return
        # libp2p counts a stream as open while its handler runs.
        await conn.event_closed.wait()

    async def _wait_for_connection(self, conn: SwarmConn) -> Connection | None:
        # A peer may open its stream before our side of the handshake has returned.
        with trio.move_on_after(HANDSHAKE_SECONDS):
            while True:
                for connection in self._connections:
                    if connection.wraps(conn):
                        return connection
                await self._registered.wait()
        return None

    @property
    def _swarm(self) -> Swarm:
        swarm = self.libp2p_host.get_network()
        if not isinstance(swarm, Swarm):
            raise TypeError("expected libp2p's network to be a Swarm")
        return swarm


def _silence_libp2p() -> None:
    """Suppress libp2p's logging, which prints several errors for each failed stream. Failures are counted instead."""
    logging.getLogger("libp2p").setLevel(logging.CRITICAL)
    logging.getLogger().addFilter(_is_not_from_libp2p)  # Some of its modules use the root logger.


def _is_not_from_libp2p(record: logging.LogRecord) -> bool:
    return f"{os.sep}libp2p{os.sep}" not in record.pathname


def _build_libp2p_host(seed: bytes) -> BasicHost:
    key_pair = create_new_key_pair(seed)
    host = new_host(
        key_pair=key_pair,
        sec_opt={NOISE_ID: NoiseTransport(key_pair, noise_privkey=create_noise_key_pair().private_key)},
        muxer_opt={TProtocol(YAMUX_ID): Yamux},
        peerstore_opt=_RecordlessPeerStore(),
        connection_config=ConnectionConfig(
            max_connections=_MAX_CONNECTIONS,
            min_connections=0,
            low_watermark=0,
            high_watermark=_MAX_CONNECTIONS,
            inbound_upgrade_timeout=HANDSHAKE_SECONDS,
            outbound_upgrade_timeout=HANDSHAKE_SECONDS,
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
