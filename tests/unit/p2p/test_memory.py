"""The in-memory network's delivery guarantees and fault injection."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest
import trio
from trio.testing import MockClock

from p2p.errors import ConfigurationError
from p2p.memory import MemoryHub, MemoryNetwork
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

ADDRESS = "/ip4/127.0.0.1/tcp/1"
NAMES = ("a", "b", "c")


def make_config(name: str) -> NetworkConfig:
    host = RemoteHost("unused", ADDRESS)
    peers = tuple(RemotePeer(other, host, host, host) for other in NAMES if other != name)
    local = LocalHost(name.encode() * 32, ADDRESS)
    return NetworkConfig(name, b"network1", local, local, local, peers)


@asynccontextmanager
async def run_all(hub: MemoryHub) -> AsyncIterator[dict[str, MemoryNetwork]]:
    networks = {name: hub.create(make_config(name)) for name in NAMES}
    async with trio.open_nursery() as nursery:
        for network in networks.values():
            await nursery.start(network.run)
        for network in networks.values():
            assert {type(event) for event in await receive(network, 2)} == {PeerUp}
        yield networks
        nursery.cancel_scope.cancel()


async def receive(network: MemoryNetwork, count: int) -> list[NetworkEvent]:
    with trio.fail_after(5):
        return [await network.events.receive() for _ in range(count)]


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


async def test_full_data_queue_drops_the_message_but_keeps_the_connection() -> None:
    hub = MemoryHub()
    async with run_all(hub) as networks:
        hub.hold("a", "b")
        size = LIMITS["data"].max_message_bytes
        assert [networks["a"].send("b", "data", bytes(size)) for _ in range(5)] == [True] * 4 + [False]
        assert networks["a"].get_statistics().counters["data_queue_full"] == 1
        assert networks["a"].get_statistics().peers_up == ("b", "c")


async def test_running_endpoint_cannot_be_replaced() -> None:
    hub = MemoryHub()
    async with run_all(hub) as networks:
        with pytest.raises(ConfigurationError, match="name"):
            hub.create(networks["b"].config)


async def test_peer_sees_an_endpoint_stop_and_restart() -> None:
    hub = MemoryHub()
    first, second = (hub.create(make_config(name)) for name in ("a", "b"))
    async with trio.open_nursery() as outer:
        await outer.start(first.run)
        async with trio.open_nursery() as inner:
            await inner.start(second.run)
            assert await receive(first, 1) == [PeerUp("b")]
            inner.cancel_scope.cancel()
        assert await receive(first, 1) == [PeerDown("b")]
        await outer.start(hub.create(make_config("b")).run)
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
        assert networks["a"].publish(b"news")
        [event] = await receive(networks["b"], 1)
        assert isinstance(event, GossipArrived)
        assert event.data == b"news"
        assert networks["a"].events.statistics().current_buffer_used == 0


async def test_invalid_verdict_is_dropped_and_gives_its_origin_a_strike() -> None:
    hub = MemoryHub()
    async with run_all(hub) as networks:
        assert not networks["a"].publish(b"verdict", "verdicts")
        for network in networks.values():
            network.config = replace(network.config, validate_verdicts=lambda data: data == b"good")
        assert networks["a"].publish(b"bad", "verdicts")
        assert networks["a"].publish(b"good", "verdicts")
        assert await receive(networks["b"], 1) == [GossipArrived(networks["a"].peer_id, b"good", "verdicts")]
        assert networks["b"].strikes == {networks["a"].peer_id: 1}


async def test_sending_an_oversized_message_raises() -> None:
    async with run_all(MemoryHub()) as networks:
        with pytest.raises(ConfigurationError, match="payload"):
            networks["a"].send("b", "votes", bytes(LIMITS["votes"].max_message_bytes + 1))
