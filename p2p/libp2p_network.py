"""The production implementation of `Network`, over one libp2p host per stream.

Validators exchange messages on their `votes` and `data` hosts. The public `open` host carries gossip and serves
followers, which are peers outside the validator set. Each new connection passes admission control and then runs a
`Session`. A `Peer` combines sessions into events. A validator has one for the mesh and one for the `open` stream.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

import trio

from p2p.admission import AdmissionControl
from p2p.connection import Connection
from p2p.dialer import Dialer
from p2p.errors import ConfigurationError
from p2p.gossip import GossipService
from p2p.gossip_topic import Topic, make_topics
from p2p.host import Host
from p2p.network import EventHandler, NetworkConfig, NetworkStatistics, RemotePeer
from p2p.peer import Peer
from p2p.protocols import LIMITS, StreamName, TopicName
from p2p.session import Session
from p2p.sockets import IsolatedResolver
from p2p.work_budget import Quota, WorkBudget

if TYPE_CHECKING:
    from trio_typing import TaskStatus  # libp2p installs outdated trio stubs.

BUFFER_CHECK_SECONDS = 0.25
MESH: tuple[StreamName, ...] = ("votes", "data")


@dataclass(frozen=True, slots=True)
class _Link:
    """One stream to a known peer. The two streams of the mesh share their `Peer`."""

    peer: Peer
    dialer: Dialer


class Libp2pNetwork:
    """Owns a node's hosts, dialers, peers and gossip service. `Network` documents the public methods."""

    _handler: EventHandler
    _nursery: trio.Nursery

    def __init__(self, config: NetworkConfig) -> None:
        self._config = config
        self._counters: Counter[str] = Counter()
        self._admission = AdmissionControl(config)
        self._hosts = {stream: Host(config, stream, self._counters) for stream in config.hosts}
        self._unflushed: dict[Session, None] = {}
        self._coalescing_depth = 0
        self._links: dict[str, dict[StreamName, _Link]] = {}
        self._untrusted: dict[str, Connection] = {}
        """The connections of all non-validators, including allowed peers, oldest first."""
        limits = config.limits
        self._budget = WorkBudget(limits.cpu_share, limits.cpu_share_per_address, limits.cpu_share_per_peer)
        self._followers: dict[str, Peer] = {}
        self._gossip: GossipService | None = None
        self._topics: dict[TopicName, Topic] = make_topics(config, self._counters)
        if self._topics:
            self._gossip = GossipService(
                config=config,
                host=self._hosts["open"],
                topics=tuple(self._topics.values()),
                connections=self._untrusted,
                is_banned=self._is_banned,
                report_misbehaviour=self.report_misbehaviour,
                counters=self._counters,
            )

    def set_peers(self, peers: tuple[RemotePeer, ...]) -> None:
        previous = self._links
        self._links = {}
        self._admission.set_peers(peers)
        if self._gossip is not None:
            self._gossip.set_peers(peers)
        for remote in peers:
            links: dict[StreamName, _Link] = {}
            self._links[remote.name] = links
            has_mesh = all(stream in self._hosts and stream in remote.hosts for stream in MESH)
            groups: list[tuple[StreamName, ...]] = [MESH, ("open",)] if has_mesh else [("open",)]
            for streams in groups:
                kept = self._keep_links(previous.get(remote.name, {}), remote, streams)
                if kept:
                    links.update(kept)
                else:
                    links.update(self._add_links(remote, streams))
            for stream, link in links.items():
                link.dialer.remote = remote.hosts[stream]
                link.dialer.is_fallback = has_mesh and self._hosts[stream].peer_id > link.dialer.remote.peer_id
            if remote.open.peer_id in self._untrusted:  # It reconnects as a known peer.
                self._untrusted[remote.open.peer_id].abort()
        for links in previous.values():
            for link in links.values():
                link.dialer.close()
                link.peer.close(self._handler)

    def _keep_links(
        self, links: dict[StreamName, _Link], remote: RemotePeer, streams: tuple[StreamName, ...]
    ) -> dict[StreamName, _Link]:
        """Remove and return the links of `streams` if they all lead to the hosts of `remote`."""
        if all(
            stream in links and links[stream].dialer.remote.peer_id == remote.peer_ids[stream] for stream in streams
        ):
            return {stream: links.pop(stream) for stream in streams}
        return {}

    def _add_links(self, remote: RemotePeer, streams: tuple[StreamName, ...]) -> dict[StreamName, _Link]:
        config = self._config
        peer = Peer(remote.name, streams)
        links = {}
        self._nursery.start_soon(peer.run, self._handler)
        for stream in streams:
            dialer = Dialer(
                host=self._hosts[stream],
                remote=remote.hosts[stream],
                serve=partial(self._serve, stream),
                is_banned=self._is_banned,
                delay_seconds=(config.min_backoff_seconds, config.max_backoff_seconds),
                on_unreachable=lambda address, reason: config.log_warning(
                    "peer_unreachable", peer=peer.name, address=address, reason=reason
                ),
            )
            links[stream] = _Link(peer, dialer)
            self._nursery.start_soon(dialer.run)
        return links

    def send(self, name: str, stream: StreamName, payload: bytes) -> bool:
        if len(payload) > LIMITS[stream].max_message_bytes:
            raise ConfigurationError(f"payload: {len(payload)} bytes exceed the limit of the {stream} stream")
        link = self._links.get(name, {}).get(stream)
        peer = self._followers.get(name) if link is None else link.peer
        session = None if peer is None else peer.get_session(stream)
        if session is None or not session.enqueue(payload):
            return False
        if self._coalescing_depth:
            self._unflushed[session] = None
        else:
            session.flush()
        return True

    @contextmanager
    def coalesce(self) -> Iterator[None]:
        self._coalescing_depth += 1
        try:
            yield
        finally:
            self._coalescing_depth -= 1
            if self._unflushed and not self._coalescing_depth:
                for session in sorted(self._unflushed, key=lambda session: session.stream != "votes"):
                    session.flush()
                self._unflushed.clear()

    def broadcast(self, stream: StreamName, payload: bytes) -> None:
        for name in self._links:
            self.send(name, stream, payload)

    async def publish(self, data: bytes, topic: TopicName = "items") -> bool:
        if self._gossip is None or topic not in self._topics:
            return False
        await self._gossip.publish(self._topics[topic], data)
        return True

    def refund_gossip(self, peer_id: str) -> None:
        if self._gossip is not None:
            self._gossip.refund(peer_id)

    def accept_responses_from(self, name: str) -> None:
        follower = self._followers.get(name)
        if follower is not None and (session := follower.get_session("open")) is not None:
            session.allow_full_messages()

    def relay_gossip_from(self, name: str) -> None:
        if self._gossip is not None and name in self._links:
            self._gossip.relay_from(self._links[name]["open"].dialer.remote.peer_id)

    def report_misbehaviour(self, name: str) -> None:
        for peer_id in self._admission.get_peer_ids(name):
            if self._admission.report_misbehaviour(peer_id, trio.current_time()):
                self._counters["banned"] += 1
                self._close_peer_id(peer_id)

    def ban(self, name: str, seconds: float) -> None:
        self._counters["banned"] += 1
        for peer_id in self._admission.get_peer_ids(name):
            self._admission.ban(peer_id, trio.current_time() + seconds)
            self._close_peer_id(peer_id)

    def reconnect(self, name: str) -> None:
        for peer_id in self._admission.get_peer_ids(name):
            self._close_peer_id(peer_id)

    def get_statistics(self) -> NetworkStatistics:
        is_up = {name: links.get("votes", links["open"]).peer.is_up for name, links in self._links.items()}
        return NetworkStatistics(
            peers_up=tuple(name for name in is_up if is_up[name]),
            untrusted_peers=len(self._untrusted),
            gossip_peers=0 if self._gossip is None else self._gossip.peer_count,
            counters={name: self._counters[name] for name in sorted(self._counters)},
            dial_errors={
                name: link.dialer.error
                for name, links in self._links.items()
                for link in links.values()
                if link.dialer.error and not is_up[name]
            },
        )

    def get_listen_addresses(self) -> dict[StreamName, str]:
        return {stream: host.address for stream, host in self._hosts.items()}

    async def run(self, handler: EventHandler, *, task_status: TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        self._handler = handler
        trio.socket.set_custom_hostname_resolver(IsolatedResolver())
        await self._bind_all()
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            await self._start_hosts(nursery)
            nursery.start_soon(self._limit_buffers)
            self.set_peers(self._config.peers)
            task_status.started()

    async def _bind_all(self) -> None:
        try:
            for host in self._hosts.values():
                await host.bind()
        except BaseException:
            for host in self._hosts.values():
                await host.close()
            raise

    async def _start_hosts(self, nursery: trio.Nursery) -> None:
        for stream, host in self._hosts.items():
            await nursery.start(host.run, partial(self._serve, stream))
        if self._gossip is not None:
            await nursery.start(self._gossip.run, self._handler)

    async def _serve(self, stream: StreamName, connection: Connection) -> bool:
        name = self._admission.get_name(stream, connection.peer_id)
        if self._is_banned(connection.peer_id):
            self._counters["banned_rejected"] += 1
        elif name is not None:
            return await self._serve_known(self._links.get(name, {}), stream, connection)
        elif stream == "open":
            await self._serve_untrusted(connection)
        else:
            self._counters[f"{stream}_untrusted_rejected"] += 1
        return False

    async def _serve_known(self, links: dict[StreamName, _Link], stream: StreamName, connection: Connection) -> bool:
        if stream not in links:  # The network is still starting.
            return False
        if not connection.is_outbound:
            for link in links.values():
                link.dialer.retry_now()
        peer = links[stream].peer
        session = self._create_session(stream, connection)
        if not peer.attach(session):
            self._counters["duplicate_connection"] += 1
            return False
        try:
            await session.run(peer.notify, is_passive=False)
        finally:
            peer.detach(session)
        return session.was_usable

    async def _serve_untrusted(self, connection: Connection) -> None:
        peer_id = connection.peer_id
        existing = self._untrusted.get(peer_id)
        if existing is not None:
            self._counters["duplicate_connection"] += 1
            existing.abort()
        elif not self._admit(connection):
            self._counters["untrusted_rejected"] += 1
        else:
            self._untrusted[peer_id] = connection
            try:
                await self._serve_follower(Peer(peer_id, ("open",), is_follower=True), connection)
            finally:
                del self._untrusted[peer_id]

    def _get_limited_connections(self) -> list[Connection]:
        allowed = self._config.allowed_peer_ids
        return [other for other in self._untrusted.values() if other.peer_id not in allowed and not other.is_closed]

    def _admit(self, connection: Connection) -> bool:
        """Give a non-validator a slot and a work quota, evicting another peer if necessary, or return False."""
        if connection.peer_id in self._config.allowed_peer_ids:
            return True
        victim = self._admission.select_eviction(connection, self._get_limited_connections(), trio.current_time())
        if victim is connection:
            return False
        if victim is not None:
            victim.abort("evicted")
        connection.muxer.quota = Quota(self._budget, connection.address, connection.peer_id)
        return True

    async def _limit_buffers(self) -> None:
        """Disconnect the untrusted peers with the largest buffers whenever the total exceeds its limit."""
        while True:
            await trio.sleep(BUFFER_CHECK_SECONDS)
            total = 0
            for connection in sorted(self._get_limited_connections(), key=self._get_buffered_bytes):
                total += self._get_buffered_bytes(connection)
                if total > self._config.limits.max_buffer_bytes:
                    self._counters["untrusted_buffers_full"] += 1
                    connection.abort("evicted")

    def _get_buffered_bytes(self, connection: Connection) -> int:
        queued = 0 if self._gossip is None else self._gossip.get_queued_bytes(connection.muxer)
        return connection.muxer.buffered_bytes + queued

    async def _serve_follower(self, peer: Peer, connection: Connection) -> None:
        session = self._create_session("open", connection)
        peer.attach(session)
        self._followers[peer.name] = peer
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(peer.run_once, self._handler)
                await session.run(peer.notify, is_passive=True)
                peer.notify()
                if not peer.is_up:  # There is no down event to wait for.
                    nursery.cancel_scope.cancel()
        finally:
            del self._followers[peer.name]

    def _create_session(self, stream: StreamName, connection: Connection) -> Session:
        return Session(connection, stream, self._config.list_protocol_ids(stream), self._counters)

    def _is_banned(self, peer_id: str) -> bool:
        return self._admission.is_banned(peer_id, trio.current_time())

    def _close_peer_id(self, peer_id: str) -> None:
        for host in self._hosts.values():
            host.close_peer(peer_id)
