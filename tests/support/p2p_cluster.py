"""Run several `Libp2pNetwork` instances in one test, on free loopback ports.

A node with a lower number has the lower peer id on every host, so it is the one that dials. Nodes start in descending
order, so each knows the actual ports of the nodes that it dials.
"""

from collections import Counter
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import replace
from typing import TYPE_CHECKING, Any

import trio

from p2p.addresses import compute_peer_id
from p2p.host import Host
from p2p.libp2p_network import Libp2pNetwork
from p2p.network import LocalHost, MessageArrived, NetworkConfig, NetworkEvent, PeerUp, RemoteHost, RemotePeer
from p2p.protocols import StreamName
from tests.support.event_log import EventLog
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from trio_typing import TaskStatus  # libp2p installs outdated trio stubs.

STREAMS: tuple[StreamName, ...] = ("votes", "data", "open")
ANY_PORT = "/ip4/127.0.0.1/tcp/0"
UNUSED_ADDRESS = "/ip4/127.0.0.1/tcp/9"
"""A placeholder for peers that are never dialed."""
NETWORK_ID = b"test-net"
TIMEOUT_SECONDS = 60
"""Only a failing test waits this long."""
FAST_TIMINGS = {
    "heartbeat_seconds": 0.1,
    "silence_seconds": 0.5,
    "min_backoff_seconds": 0.05,
    "max_backoff_seconds": 0.5,
}
"""Intervals that are short enough to detect faults within a second."""


def create_seeds(count: int) -> dict[StreamName, list[bytes]]:
    """Return `count` seeds per stream, sorted by their peer ids."""
    return {
        stream: sorted((bytes([index, number] * 16) for number in range(count)), key=compute_peer_id)
        for index, stream in enumerate(STREAMS)
    }


SEEDS = create_seeds(5)


def get_peer(number: int, stream: StreamName, address: str = UNUSED_ADDRESS) -> RemoteHost:
    """Return the host of node `number` for one stream, as its peers know it."""
    return RemoteHost(compute_peer_id(SEEDS[stream][number]), address)


def create_remote(number: int, addresses: dict[StreamName, str]) -> RemotePeer:
    """Return node `number` as a peer. A host without an entry in `addresses` cannot be dialed."""
    hosts = {stream: get_peer(number, stream, addresses.get(stream, UNUSED_ADDRESS)) for stream in STREAMS}
    return RemotePeer(f"node{number}", hosts["votes"], hosts["data"], hosts["open"])


def make_config(
    number: int, count: int, addresses: dict[int, dict[StreamName, str]], listen: dict[StreamName, str] | None = None
) -> NetworkConfig:
    """Return the configuration of node `number` of `count`. `addresses` lists the nodes that it can dial."""
    own = listen or {}
    hosts = {stream: LocalHost(SEEDS[stream][number], own.get(stream, ANY_PORT)) for stream in STREAMS}
    peers = tuple(create_remote(other, addresses.get(other, {})) for other in range(count) if other != number)
    return replace(
        NetworkConfig(f"node{number}", NETWORK_ID, hosts["open"], hosts["votes"], hosts["data"], peers),
        **FAST_TIMINGS,  # type: ignore[arg-type]  # all of them are floats
    )


class RunningNetwork(EventLog):
    """A running network and a log of its events."""

    def __init__(self, config: NetworkConfig) -> None:
        super().__init__()
        self.network = Libp2pNetwork(config)
        self._scope = trio.CancelScope()
        self._stopped = trio.Event()
        self._position = 0

    async def run(self, *, task_status: TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        try:
            with self._scope:
                await self.network.run(self, task_status=task_status)
        finally:
            self._stopped.set()

    async def stop(self) -> None:
        """Close all sockets, as if the process had been killed."""
        self._scope.cancel()
        await self._stopped.wait()

    async def wait_for(self, is_reached: Callable[[list[NetworkEvent]], bool]) -> list[NetworkEvent]:
        """Wait until the events since the previous call satisfy `is_reached`, and return them."""
        with trio.fail_after(TIMEOUT_SECONDS):
            while not is_reached(self.log[self._position :]):
                await self._changed.park()
        events = self.log[self._position :]
        self._position = len(self.log)
        return events

    async def wait_for_event(self, event: NetworkEvent) -> None:
        """Wait until an event occurs that equals this one."""
        await self.wait_for(lambda log: event in log)

    async def wait_for_messages(self, count: int) -> list[bytes]:
        """Wait for at least `count` new messages, and return their payloads."""
        log = await self.wait_for(lambda log: sum(isinstance(event, MessageArrived) for event in log) >= count)
        return [event.payload for event in log if isinstance(event, MessageArrived)]

    async def wait_for_count(self, counter: str, count: int = 1) -> None:
        """Wait until a counter of the network's statistics has reached `count`."""
        await wait_until(lambda: self.count(counter) >= count)

    def count(self, counter: str) -> int:
        """Return a counter of the network's statistics."""
        return self.network.get_statistics().counters.get(counter, 0)


@asynccontextmanager
async def run_cluster(count: int, **overrides: Any) -> AsyncIterator[list[RunningNetwork]]:
    """Yield `count` fully connected nodes. `overrides` replace fields of their `NetworkConfig`."""
    addresses: dict[int, dict[StreamName, str]] = {}
    nodes: list[RunningNetwork] = []
    async with trio.open_nursery() as nursery:
        for number in reversed(range(count)):
            config = make_config(number, count, addresses)
            node = RunningNetwork(replace(config, **overrides))
            await nursery.start(node.run)
            addresses[number] = node.network.get_listen_addresses()
            nodes.insert(0, node)
        for node in nodes:
            await node.wait_for(lambda log: sum(isinstance(event, PeerUp) for event in log) == count - 1)
        yield nodes
        for node in nodes:
            await node.stop()
        nursery.cancel_scope.cancel()


@asynccontextmanager
async def run_node(config: NetworkConfig) -> AsyncIterator[RunningNetwork]:
    """Run one node until the block exits."""
    node = RunningNetwork(config)
    async with trio.open_nursery() as nursery:
        await nursery.start(node.run)
        yield node
        await node.stop()
        nursery.cancel_scope.cancel()


@asynccontextmanager
async def run_raw_host(seed: bytes, stream: StreamName) -> AsyncIterator[Host]:
    """Run a host without sessions, so that a test can write arbitrary bytes."""
    local = LocalHost(seed, ANY_PORT)
    host = Host(NetworkConfig("raw", NETWORK_ID, local, local, local, ()), stream, Counter())
    await host.bind()
    async with trio.open_nursery() as nursery:
        await nursery.start(host.run, _reject)
        yield host
        nursery.cancel_scope.cancel()


async def _reject(_: object) -> bool:
    return False


class FreezableProxy:
    """A TCP proxy that can stop forwarding without closing its connections."""

    def __init__(self, target: str) -> None:
        parts = target.split("/")
        self._host = parts[2]
        self._port = int(parts[4])
        self._thawed = trio.Event()
        self._thawed.set()
        self.address = ""

    def freeze(self) -> None:
        """Hold back all data until `thaw`."""
        self._thawed = trio.Event()

    def thaw(self) -> None:
        """Forward data again."""
        self._thawed.set()

    async def run(self, *, task_status: TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        [listener] = await trio.open_tcp_listeners(0, host="127.0.0.1")
        self.address = f"/ip4/127.0.0.1/tcp/{listener.socket.getsockname()[1]}"
        task_status.started()
        await trio.serve_listeners(self._forward, [listener])

    async def _forward(self, inner: trio.SocketStream) -> None:
        try:
            async with (
                inner,
                await trio.open_tcp_stream(self._host, self._port) as outer,
                trio.open_nursery() as nursery,
            ):
                nursery.start_soon(self._pump, inner, outer, nursery.cancel_scope)
                nursery.start_soon(self._pump, outer, inner, nursery.cancel_scope)
        except* OSError:
            pass

    async def _pump(self, source: trio.SocketStream, sink: trio.SocketStream, scope: trio.CancelScope) -> None:
        try:
            async for data in source:
                await self._thawed.wait()
                await sink.send_all(data)
        except trio.BrokenResourceError, trio.ClosedResourceError:
            pass
        scope.cancel()
