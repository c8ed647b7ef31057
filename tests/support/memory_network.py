"""An in-memory implementation of `Network` with fault injection, for running several nodes in one test.

`MemoryHub.create` returns one endpoint per node, and running endpoints connect to their configured peers automatically.
`hold` and `release` pause and resume delivery on a link. `partition` and `heal` break and restore it. Queue limits
apply as in production. There are no rate limits, strikes do not lead to bans, and gossip travels at most two hops.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from typing import TYPE_CHECKING

import trio

from p2p.addresses import compute_peer_id
from p2p.errors import ConfigurationError
from p2p.gossip_topic import is_subscribed
from p2p.network import (
    EventHandler,
    FollowerDown,
    FollowerUp,
    GossipArrived,
    MessageArrived,
    NetworkConfig,
    NetworkEvent,
    NetworkStatistics,
    OpenPeerDown,
    OpenPeerUp,
    PeerDown,
    PeerUp,
    RemotePeer,
    Source,
    ValidationResult,
)
from p2p.protocols import LIMITS, MAX_GOSSIP_BYTES, StreamName, TopicName

if TYPE_CHECKING:
    from trio_typing import TaskStatus  # libp2p installs outdated trio stubs.

MAX_QUEUED_GOSSIP = 256
_MESH: tuple[StreamName, ...] = ("votes", "data")
_SOURCES: tuple[Source, ...] = ("votes", "data", "open", "items", "verdicts")


class _Link:
    """The undelivered messages in one direction of a connection, by stream."""

    def __init__(self) -> None:
        self.queues: dict[StreamName, deque[bytes]] = {"open": deque()}
        self.queued_bytes: Counter[StreamName] = Counter()

    def set_mesh(self, has_mesh: bool) -> None:
        """Add or remove the streams of the mesh, dropping their messages."""
        mesh: dict[StreamName, deque[bytes]] = {stream: deque() for stream in _MESH if has_mesh}
        self.queues = mesh | {"open": self.queues["open"]}
        self.queued_bytes = Counter({"open": self.queued_bytes["open"]})

    def push(self, stream: StreamName, payload: bytes) -> bool:
        if self.queued_bytes[stream] + len(payload) > LIMITS[stream].max_queue_bytes:
            return False
        self.queues[stream].append(payload)
        self.queued_bytes[stream] += len(payload)
        return True

    def pop(self, has_capacity: Callable[[Source], bool]) -> tuple[StreamName, bytes] | None:
        for stream, queue in self.queues.items():
            if queue and has_capacity(stream):
                payload = queue.popleft()
                self.queued_bytes[stream] -= len(payload)
                return stream, payload
        return None


class MemoryNetwork:
    """One node's endpoint on a `MemoryHub`."""

    def __init__(self, hub: MemoryHub, config: NetworkConfig) -> None:
        self.config = config
        self.name = config.name
        self.peer_id = compute_peer_id(config.open.seed)
        self.peers = {peer.open.peer_id: peer for peer in config.peers}
        self.outgoing: dict[str, _Link] = {}
        self.incoming: dict[str, _Link] = {}
        self.banned_until: dict[str, float] = {}
        self.counters: Counter[str] = Counter()
        self.strikes: Counter[str] = Counter()
        self.is_running = False
        self._hub = hub
        self._connection_events: deque[NetworkEvent] = deque()
        self._gossip: deque[GossipArrived] = deque()
        self._wake = trio.Event()

    def set_peers(self, peers: tuple[RemotePeer, ...]) -> None:
        names = {peer.open.peer_id: peer.name for peer in peers}
        for name in tuple(self.outgoing):
            other = self.get_other(name)
            if names.get(other.peer_id, other.peer_id) != name:
                self._hub.disconnect(self.name, other.name)
        self.peers = {peer.open.peer_id: peer for peer in peers}
        self._hub.connect_all()

    def get_other(self, name: str) -> MemoryNetwork:
        """Return the endpoint that this one knows by `name`."""
        return self._hub.get(self._get_peer_id(name))

    def _get_peer_id(self, name: str) -> str:
        return next((peer_id for peer_id, peer in self.peers.items() if peer.name == name), name)

    def wants_mesh(self, peer_id: str) -> bool:
        return self.config.votes is not None and peer_id in self.peers and self.peers[peer_id].votes is not None

    def send(self, name: str, stream: StreamName, payload: bytes) -> bool:
        if len(payload) > LIMITS[stream].max_message_bytes:
            raise ConfigurationError(f"payload: {len(payload)} bytes exceed the limit of the {stream} stream")
        link = self.outgoing.get(name)
        if link is None or stream not in link.queues:
            self.counters[f"{stream}_peer_not_up"] += 1
            return False
        if not link.push(stream, payload):
            self.counters[f"{stream}_queue_full"] += 1
            if LIMITS[stream].is_closed_when_full:
                self._hub.reconnect(self.name, self._get_peer_id(name))
            return False
        self._hub.wake(self._get_peer_id(name))
        return True

    def broadcast(self, stream: StreamName, payload: bytes) -> None:
        for name in tuple(self.outgoing):
            self.send(name, stream, payload)

    def coalesce(self) -> AbstractContextManager[None]:
        return nullcontext()

    async def publish(self, data: bytes, topic: TopicName = "items") -> bool:
        if len(data) > MAX_GOSSIP_BYTES:
            raise ConfigurationError(f"data: {len(data)} bytes exceed the limit of {MAX_GOSSIP_BYTES}")
        if not is_subscribed(self.config, topic):
            return False
        self.counters[f"{topic}_published"] += 1
        self._hub.gossip(self, data, topic)
        return True

    def report_misbehaviour(self, name: str) -> None:
        self.strikes[name] += 1

    def ban(self, name: str, seconds: float) -> None:
        self.banned_until[name] = trio.current_time() + seconds
        self._hub.disconnect(self.name, self._get_peer_id(name))

    def refund_gossip(self, peer_id: str) -> None:
        self.counters["gossip_refunded"] += 1

    def accept_responses_from(self, name: str) -> None:
        """Do nothing, because this network has one size limit for all peers."""

    def relay_gossip_from(self, name: str) -> None:
        """Do nothing, because this network does not filter gossip by its forwarder."""

    def reconnect(self, name: str) -> None:
        self._hub.reconnect(self.name, self._get_peer_id(name))

    def get_statistics(self) -> NetworkStatistics:
        up = tuple(
            peer.name
            for peer_id, peer in self.peers.items()
            if peer.name in self.outgoing and (self.has_mesh(peer.name) or not self.wants_mesh(peer_id))
        )
        counters = {name: self.counters[name] for name in sorted(self.counters)}
        gossip_peers = len(self.outgoing) if self.config.is_gossip_enabled else 0
        return NetworkStatistics(up, len(self.outgoing) - len(up), gossip_peers, counters)

    def get_listen_addresses(self) -> dict[StreamName, str]:
        return {stream: host.address for stream, host in self.config.hosts.items()}

    async def run(self, handler: EventHandler, *, task_status: TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        self.is_running = True
        self._hub.connect_all()
        task_status.started()
        try:
            await self._deliver(handler)
        finally:
            self.is_running = False
            self._hub.disconnect_all(self.name)

    def on_connected(self, name: str, outgoing: _Link, incoming: _Link) -> None:
        self.outgoing[name], self.incoming[name] = outgoing, incoming
        is_outdated = not self.get_other(name).accepts(self.config.genesis_hash)
        event_type = FollowerUp if self._get_peer_id(name) == name else OpenPeerUp
        self.notify(event_type(name, is_outdated))

    def accepts(self, genesis_hash: bytes | None) -> bool:
        """Return whether the `open` stream has a protocol id for this genesis."""
        return genesis_hash is not None and genesis_hash in (
            self.config.genesis_hash,
            self.config.previous_genesis_hash,
        )

    def has_mesh(self, name: str) -> bool:
        return "votes" in self.outgoing[name].queues

    def set_mesh(self, name: str, has_mesh: bool) -> None:
        """Connect or disconnect the mesh streams of a connected peer."""
        if has_mesh != self.has_mesh(name):
            self.outgoing[name].set_mesh(has_mesh)
            self.notify(PeerUp(name) if has_mesh else PeerDown(name))

    def on_disconnected(self, name: str) -> None:
        """Drop a connection and its undelivered messages."""
        self.set_mesh(name, False)
        del self.outgoing[name], self.incoming[name]
        self.notify(FollowerDown(name) if self._get_peer_id(name) == name else OpenPeerDown(name))

    def on_gossip(self, event: GossipArrived) -> None:
        """Queue a gossip message. A full queue drops its oldest message."""
        if len(self._gossip) >= MAX_QUEUED_GOSSIP:
            self._gossip.popleft()
            self.counters["gossip_dropped"] += 1
        self._gossip.append(event)
        self.wake()

    def get_peer_name(self, other: MemoryNetwork) -> str:
        """Return the name that events use for `other`: its configured name, or its peer id if it is a follower."""
        return self.peers[other.peer_id].name if other.peer_id in self.peers else other.peer_id

    def notify(self, event: NetworkEvent) -> None:
        self._connection_events.append(event)
        self.wake()

    def wake(self) -> None:
        """Make the delivery task check for new events."""
        self._wake.set()

    async def _deliver(self, handler: EventHandler) -> None:
        async def wake_on_capacity(source: Source) -> None:
            await handler.wait_for_capacity(source)
            self.wake()

        while True:
            while (event := self._pop_event(handler)) is not None:
                if not isinstance(event, GossipArrived):
                    handler.on_event(event)
                elif await handler.on_gossip(event) is ValidationResult.REJECT:
                    self.report_misbehaviour(event.peer_id)
                await trio.lowlevel.checkpoint()
            self._wake = trio.Event()
            async with trio.open_nursery() as nursery:
                for source in _SOURCES:
                    if not handler.has_capacity(source):
                        nursery.start_soon(wake_on_capacity, source)
                await self._wake.wait()
                nursery.cancel_scope.cancel()

    def _pop_event(self, handler: EventHandler) -> NetworkEvent | None:
        # Connection events go first, because all queued messages belong to the newest connection.
        if self._connection_events:
            return self._connection_events.popleft()
        for name in tuple(self.incoming):
            is_held = self._hub.is_held(self._get_peer_id(name), self.name)
            message = None if is_held else self.incoming[name].pop(handler.has_capacity)
            if message is not None:
                # Rotate the links so that no peer starves another.
                self.incoming[name] = self.incoming.pop(name)
                return MessageArrived(name, *message)
        return self._gossip.popleft() if self._gossip and handler.has_capacity(self._gossip[0].topic) else None


class MemoryHub:
    """Connects `MemoryNetwork` endpoints and injects faults between them."""

    def __init__(self) -> None:
        self._networks: dict[str, MemoryNetwork] = {}
        self._partitioned: set[frozenset[str]] = set()
        self._held: set[tuple[str, str]] = set()

    def create(self, config: NetworkConfig) -> MemoryNetwork:
        """Create an endpoint, replacing a stopped one with the same name."""
        existing = self._networks.get(config.name)
        if existing is not None and existing.is_running:
            raise ConfigurationError(f"name: {config.name} is already running")
        network = MemoryNetwork(self, config)
        self._networks[config.name] = network
        return network

    def hold(self, sender: str, receiver: str) -> None:
        """Pause delivery in one direction. Messages accumulate in the sender's queue."""
        self._held.add((sender, receiver))

    def release(self, sender: str, receiver: str) -> None:
        """Resume delivery after `hold`."""
        self._held.discard((sender, receiver))
        self.wake(receiver)

    def partition(self, first: str, second: str) -> None:
        """Disconnect two endpoints until `heal`. Undelivered messages are lost."""
        self._partitioned.add(frozenset((first, second)))
        self.disconnect(first, second)

    def heal(self, first: str, second: str) -> None:
        """End a partition and reconnect."""
        self._partitioned.discard(frozenset((first, second)))
        self.connect_all()

    def reconnect(self, first: str, second: str) -> None:
        self.disconnect(first, second)
        self.connect_all()

    def is_held(self, sender: str, receiver: str) -> bool:
        """Return whether delivery is paused. Endpoints may be given by name or by peer id."""
        return bool(self._held) and (self.get(sender).name, self.get(receiver).name) in self._held

    def wake(self, name: str) -> None:
        network = self._find(name)
        if network is not None:
            network.wake()

    def connect_all(self) -> None:
        """Establish every missing connection that is not prevented by a partition or a ban."""
        for first in self._networks.values():
            for second in map(self._find, first.peers):
                if second is not None and self._may_connect(first, second):
                    self._connect(first, second)

    def _connect(self, first: MemoryNetwork, second: MemoryNetwork) -> None:
        if first.get_peer_name(second) not in first.outgoing:
            forward, backward = _Link(), _Link()
            first.on_connected(first.get_peer_name(second), forward, backward)
            second.on_connected(second.get_peer_name(first), backward, forward)
        has_same_genesis = first.config.genesis_hash == second.config.genesis_hash
        has_mesh = has_same_genesis and first.wants_mesh(second.peer_id) and second.wants_mesh(first.peer_id)
        first.set_mesh(first.get_peer_name(second), has_mesh)
        second.set_mesh(second.get_peer_name(first), has_mesh)

    def disconnect(self, first: str, second: str) -> None:
        one, other = self._find(first), self._find(second)
        if one is not None and other is not None and one.get_peer_name(other) in one.outgoing:
            one.on_disconnected(one.get_peer_name(other))
            other.on_disconnected(other.get_peer_name(one))

    def disconnect_all(self, name: str) -> None:
        network = self._networks[name]
        for other in tuple(network.outgoing):
            self.disconnect(name, network.get_other(other).name)

    def gossip(self, origin: MemoryNetwork, data: bytes, topic: TopicName) -> None:
        """Deliver `data` once to every subscriber within two hops of `origin`, nearest first."""
        event = GossipArrived(origin.peer_id, data, topic)
        near = [origin.get_other(name) for name in origin.outgoing]
        far = [network.get_other(name) for network in near for name in network.outgoing]
        for network in dict.fromkeys((*near, *far)):
            has_same_genesis = network.config.genesis_hash == origin.config.genesis_hash
            if network is not origin and has_same_genesis and is_subscribed(network.config, topic):
                network.on_gossip(event)

    def _find(self, name: str) -> MemoryNetwork | None:
        """Look up an endpoint by name or peer id. If several share the id, prefer a running one."""
        found = self._networks.get(name)
        if found is not None:
            return found
        matches = [network for network in self._networks.values() if network.peer_id == name]
        return next((network for network in matches if network.is_running), matches[0] if matches else None)

    def get(self, name: str) -> MemoryNetwork:
        """Return the endpoint with this name or peer id. Raises `ConfigurationError` if there is none."""
        network = self._find(name)
        if network is None:
            raise ConfigurationError(f"name: there is no endpoint {name}")
        return network

    def _may_connect(self, first: MemoryNetwork, second: MemoryNetwork) -> bool:
        now = trio.current_time()
        return (
            first.is_running
            and second.is_running
            and (first.accepts(second.config.genesis_hash) or first.accepts(second.config.previous_genesis_hash))
            and frozenset((first.name, second.name)) not in self._partitioned
            and first.banned_until.get(first.get_peer_name(second), now) <= now
            and second.banned_until.get(second.get_peer_name(first), now) <= now
        )
