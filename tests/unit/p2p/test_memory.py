"""The in-memory network's delivery guarantees and fault injection."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from weakref import WeakKeyDictionary

import pytest
import trio
from trio.testing import MockClock, wait_all_tasks_blocked

from p2p.addresses import compute_peer_id
from p2p.errors import ConfigurationError
from p2p.network import (
    GossipArrived,
    LocalHost,
    MessageArrived,
    NetworkConfig,
    NetworkEvent,
    PeerDown,
    PeerUp,
    RemoteHost,
    RemotePeer,
)
from p2p.protocols import LIMITS
from tests.support.event_log import EventLog
from tests.support.memory_network import MemoryHub, MemoryNetwork

ADDRESS = "/ip4/127.0.0.1/tcp/1"
NAMES = ("a", "b", "c")
LOGS: WeakKeyDictionary[MemoryNetwork, EventLog] = WeakKeyDictionary()


def make_config(name: str) -> NetworkConfig:
    hosts = {other: RemoteHost(compute_peer_id(other.encode() * 32), ADDRESS) for other in NAMES if other != name}
    peers = tuple(RemotePeer(other, host, host, host) for other, host in hosts.items())
    local = LocalHost(name.encode() * 32, ADDRESS)
    return NetworkConfig(name, b"network1", local, local, local, peers)


async def start(nursery: trio.Nursery, network: MemoryNetwork) -> None:
    LOGS[network] = EventLog()
    await nursery.start(network.run, LOGS[network])


@asynccontextmanager
async def run_all(hub: MemoryHub) -> AsyncIterator[dict[str, MemoryNetwork]]:
    networks = {name: hub.create(make_config(name)) for name in NAMES}
    async with trio.open_nursery() as nursery:
        for network in networks.values():
            await start(nursery, network)
        for network in networks.values():
            assert {type(event) for event in await receive(network, 2)} == {PeerUp}
        yield networks
        nursery.cancel_scope.cancel()


async def receive(network: MemoryNetwork, count: int) -> list[NetworkEvent]:
    with trio.fail_after(5):
        return [await LOGS[network].pop() for _ in range(count)]


async def test_messages_arrive_in_order_with_the_sender_name() -> None:
    async with run_all(MemoryHub()) as networks:
        for number in range(5):
            assert networks["a"].send("b", "votes", b"%d" % number)
        assert await receive(networks["b"], 5) == [MessageArrived("a", "votes", b"%d" % number) for number in range(5)]


async def test_broadcast_reaches_all_other_peers() -> None:
    async with run_all(MemoryHub()) as networks:
        networks["a"].broadcast("data", b"x")
        assert await receive(networks["b"], 1) == await receive(networks["c"], 1) == [MessageArrived("a", "data", b"x")]


async def test_partition_loses_undelivered_messages_and_disconnects_both_sides() -> None:
    hub = MemoryHub()
    async with run_all(hub) as networks:
        networks["a"].send("b", "votes", b"kept")
        assert await receive(networks["b"], 1) == [MessageArrived("a", "votes", b"kept")]
        hub.hold("a", "b")
        networks["a"].send("b", "votes", b"lost")
        hub.partition("a", "b")
        assert await receive(networks["a"], 1) == [PeerDown("b")]
        assert not networks["a"].send("b", "votes", b"rejected")
        hub.release("a", "b")
        hub.heal("a", "b")
        assert networks["a"].send("b", "votes", b"new")
        assert await receive(networks["b"], 3) == [PeerDown("a"), PeerUp("a"), MessageArrived("a", "votes", b"new")]


async def test_full_votes_queue_resets_the_connection() -> None:
    hub = MemoryHub()
    async with run_all(hub) as networks:
        hub.hold("a", "b")
        size = LIMITS["votes"].max_message_bytes
        sent = [networks["a"].send("b", "votes", bytes(size)) for _ in range(5)]
        assert sent == [True] * 4 + [False]
        assert await receive(networks["a"], 2) == [PeerDown("b"), PeerUp("b")]


async def test_full_data_queue_reconnects_instead_of_leaving_a_gap() -> None:
    hub = MemoryHub()
    async with run_all(hub) as networks:
        payload = bytes(LIMITS["data"].max_message_bytes)
        while networks["a"].send("b", "data", payload):
            pass
        assert networks["a"].get_statistics().counters["data_queue_full"] == 1
        assert await receive(networks["b"], 2) == [PeerDown("a"), PeerUp("a")]


async def test_backpressure_on_data_does_not_delay_votes() -> None:
    async with run_all(MemoryHub()) as networks:
        LOGS[networks["b"]].pause("data")
        networks["a"].send("b", "data", b"batch")
        await wait_all_tasks_blocked()
        networks["a"].send("b", "votes", b"vote")
        assert await receive(networks["b"], 1) == [MessageArrived("a", "votes", b"vote")]
        await wait_all_tasks_blocked()
        LOGS[networks["b"]].resume()
        assert await receive(networks["b"], 1) == [MessageArrived("a", "data", b"batch")]


async def test_running_endpoint_cannot_be_replaced() -> None:
    hub = MemoryHub()
    async with run_all(hub) as networks:
        with pytest.raises(ConfigurationError, match="name"):
            hub.create(networks["b"].config)


async def test_peer_sees_an_endpoint_stop_and_restart() -> None:
    hub = MemoryHub()
    first, second = (hub.create(make_config(name)) for name in ("a", "b"))
    async with trio.open_nursery() as outer:
        await start(outer, first)
        async with trio.open_nursery() as inner:
            await start(inner, second)
            assert await receive(first, 1) == [PeerUp("b")]
            inner.cancel_scope.cancel()
        assert await receive(first, 1) == [PeerDown("b")]
        await start(outer, hub.create(make_config("b")))
        assert await receive(first, 1) == [PeerUp("b")]
        outer.cancel_scope.cancel()


async def test_banned_peer_reconnects_only_after_the_ban_expires(autojump_clock: MockClock) -> None:
    hub = MemoryHub()
    async with run_all(hub) as networks:
        networks["b"].ban("a", 60.0)
        hub.connect_all()
        assert networks["b"].get_statistics().peers_up == ("c",)
        autojump_clock.jump(60.0)
        hub.connect_all()
        assert networks["b"].get_statistics().peers_up == ("a", "c")


async def test_gossip_reaches_peers_but_not_its_origin() -> None:
    async with run_all(MemoryHub()) as networks:
        assert await networks["a"].publish(b"news")
        [event] = await receive(networks["b"], 1)
        assert isinstance(event, GossipArrived)
        assert event.data == b"news"
        assert LOGS[networks["a"]].log == []


async def test_invalid_verdict_is_dropped_and_gives_its_origin_a_strike() -> None:
    hub = MemoryHub()
    async with run_all(hub) as networks:
        assert not await networks["a"].publish(b"verdict", "verdicts")
        for network in networks.values():
            network.config = replace(network.config, is_verdict_gossip_enabled=True)
        assert await networks["a"].publish(b"invalid", "verdicts")
        assert await networks["a"].publish(b"good", "verdicts")
        assert await receive(networks["b"], 1) == [GossipArrived(networks["a"].peer_id, b"good", "verdicts")]
        assert networks["b"].strikes == {networks["a"].peer_id: 1}


async def test_sending_an_oversized_message_raises() -> None:
    async with run_all(MemoryHub()) as networks:
        with pytest.raises(ConfigurationError, match="payload"):
            networks["a"].send("b", "votes", bytes(LIMITS["votes"].max_message_bytes + 1))
