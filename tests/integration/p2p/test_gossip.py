"""Delivery, deduplication and validation of gossip between real libp2p hosts."""

import itertools
from contextlib import AsyncExitStack
from dataclasses import replace

import pytest
import trio

from p2p.addresses import compute_peer_id
from p2p.errors import ConfigurationError
from p2p.gossip_mesh import DEGREE, HIGH_DEGREE
from p2p.limits import PeerLimits
from p2p.network import GossipArrived, LocalHost, NetworkConfig, NetworkEvent, RemotePeer
from p2p.protocols import MAX_GOSSIP_BYTES, get_gossip_topic
from tests.support.p2p_cluster import (
    ANY_PORT,
    NETWORK_ID,
    TIMEOUT_SECONDS,
    RunningNetwork,
    get_peer,
    make_config,
    run_cluster,
    run_node,
)
from tests.support.waiting import pass_virtual_time, wait_until


async def wait_for_mesh(nodes: list[RunningNetwork]) -> None:
    await wait_until(lambda: all(node.network.get_statistics().gossip_peers >= len(nodes) - 1 for node in nodes))


def get_gossip(log: list[NetworkEvent]) -> list[bytes]:
    return [event.data for event in log if isinstance(event, GossipArrived)]


async def publish_all(node: RunningNetwork, messages: list[bytes]) -> None:
    for data in messages:
        assert await node.network.publish(data)


async def test_burst_of_200_reaches_every_peer() -> None:
    """With libp2p's default queues and rate limit, only 32 arrive."""
    async with run_cluster(3) as nodes:
        await wait_for_mesh(nodes)
        sent = [b"message %d" % number for number in range(200)]
        await publish_all(nodes[0], sent)
        for node in nodes[1:]:
            for count in range(len(sent)):  # One timeout per message tolerates slow machines.
                await node.wait_for_count("items_received", count + 1)
            log = await node.wait_for(lambda log: len(get_gossip(log)) >= len(sent))
            assert sorted(get_gossip(log)) == sorted(sent)
            assert {event.peer_id for event in log if isinstance(event, GossipArrived)} == {get_peer(0, "open").peer_id}
        assert get_gossip(nodes[0].log) == []


async def test_largest_message_is_delivered_and_a_larger_one_raises() -> None:
    async with run_cluster(2) as nodes:
        await wait_for_mesh(nodes)
        await publish_all(nodes[0], [bytes(MAX_GOSSIP_BYTES)])
        await nodes[1].wait_for(lambda log: get_gossip(log) == [bytes(MAX_GOSSIP_BYTES)])
        with pytest.raises(ConfigurationError, match="data"):
            await nodes[0].network.publish(bytes(MAX_GOSSIP_BYTES + 1))


async def test_same_content_from_two_origins_is_delivered_once() -> None:
    async with run_cluster(3) as nodes:
        await wait_for_mesh(nodes)
        await publish_all(nodes[0], [b"same"])
        await nodes[2].wait_for(lambda log: get_gossip(log) == [b"same"])
        await publish_all(nodes[1], [b"same", b"other"])
        log = await nodes[2].wait_for(lambda log: b"other" in get_gossip(log))
        assert get_gossip(log) == [b"other"]


@pytest.mark.parametrize("size", [10, 65_400])
async def test_gossip_resumes_in_both_directions_after_each_reconnection(size: int) -> None:
    """libp2p may report the new connection before the end of the old one.

    It also resends recent messages then, and large ones must not be interleaved with other writes.
    """
    async with run_cluster(2) as nodes:
        await wait_for_mesh(nodes)
        for number in range(4):
            nodes[0].network._hosts["open"].close_peer(get_peer(1, "open").peer_id, "a test")
            for direction, (node, other) in enumerate((nodes, nodes[::-1])):
                await publish_until_received(node, other, b"%d %d" % (number, direction) + bytes(size))


async def publish_until_received(node: RunningNetwork, other: RunningNetwork, data: bytes) -> None:
    """Publish variants of `data`, within the rate limit, until `other` receives one."""
    with trio.fail_after(TIMEOUT_SECONDS):
        for number in itertools.count():
            await node.network.publish(data + b"%d" % number)
            with trio.move_on_after(0.3):
                await other.wait_for(lambda log: any(received.startswith(data) for received in get_gossip(log)))
                return


async def test_gossip_from_a_banned_origin_is_dropped_even_when_forwarded() -> None:
    async with run_cluster(3) as nodes:
        await wait_for_mesh(nodes)
        nodes[2].network.ban(get_peer(0, "open").peer_id, 60.0)
        await publish_all(nodes[0], [b"from the banned"])
        await nodes[1].wait_for(lambda log: get_gossip(log) == [b"from the banned"])
        await publish_all(nodes[1], [b"from another"])
        log = await nodes[2].wait_for(lambda log: b"from another" in get_gossip(log))
        assert get_gossip(log) == [b"from another"]


async def test_same_content_is_delivered_on_both_topics() -> None:
    async with run_cluster(3, is_verdict_gossip_enabled=True) as nodes:
        await wait_for_mesh(nodes)
        await nodes[0].network.publish(b"same bytes")
        await nodes[2].wait_for(lambda log: get_gossip(log) == [b"same bytes"])
        await nodes[0].network.publish(b"same bytes", "verdicts")
        log = await nodes[2].wait_for(lambda log: bool(get_gossip(log)))
        received = next(event for event in log if isinstance(event, GossipArrived))
        assert received == GossipArrived(get_peer(0, "open").peer_id, b"same bytes", "verdicts")


async def test_invalid_verdicts_are_dropped_and_ban_their_origin() -> None:
    async with run_cluster(3, is_verdict_gossip_enabled=True) as nodes:
        await wait_for_mesh(nodes)
        for number in range(3):
            await nodes[0].network.publish(b"invalid %d" % number, "verdicts")
        await wait_until(lambda: all(node.count("banned") for node in nodes[1:]))
        assert [node.count("verdicts_invalid") for node in nodes] == [0, 3, 3]
        assert [get_gossip(node.log) for node in nodes] == [[], [], []]


async def test_verdict_topic_is_disabled_by_default() -> None:
    async with run_cluster(2) as nodes:
        await wait_for_mesh(nodes)
        assert not await nodes[0].network.publish(b"verdict", "verdicts")
        assert await nodes[0].network.publish(b"item")


def make_follower_config(name: bytes, validator: RunningNetwork) -> NetworkConfig:
    """Return the settings of a full node that is connected only to node 0."""
    upstream = RemotePeer("node0", None, None, get_peer(0, "open", validator.network.get_listen_addresses()["open"]))
    return NetworkConfig(name.decode(), NETWORK_ID, LocalHost(name.ljust(32), ANY_PORT), None, None, (upstream,))


async def test_message_for_validators_is_forwarded_to_them_but_not_to_followers() -> None:
    async with (
        run_cluster(2) as validators,
        run_node(make_follower_config(b"origin", validators[0])) as origin,
        run_node(make_follower_config(b"listener", validators[0])) as listener,
    ):
        await publish_until_received(origin, validators[1], b"first")
        await publish_until_received(origin, listener, b"second")
        await publish_until_received(origin, validators[1], b"for validators")
        await publish_until_received(origin, listener, b"last")
        assert validators[0].count("items_accepted_for_validators") > 0
        assert listener.count("items_accepted_for_validators") == 0


@pytest.mark.parametrize("data", [b"for everybody", b"for validators"])
async def test_message_is_not_forwarded_to_omitted_peers(data: bytes) -> None:
    async with (
        run_cluster(2) as validators,
        run_node(make_follower_config(b"origin", validators[0])) as origin,
    ):
        await publish_until_received(origin, validators[1], b"first")
        validators[0].omitted = frozenset({get_peer(1, "open").peer_id})
        await publish_until_received(origin, validators[0], data)
        await publish_until_received(validators[0], validators[1], b"last")
        assert not any(received.startswith(data) for received in get_gossip(validators[1].log))


async def test_recipients_are_the_known_peers_that_are_connected() -> None:
    async with run_cluster(3) as nodes:
        network = nodes[0].network
        peer_ids = [get_peer(number, "open").peer_id for number in (1, 2)]
        await wait_until(lambda: network.list_gossip_recipients("items") == set(peer_ids))
        await nodes[2].stop()
        await wait_until(lambda: network.list_gossip_recipients("items") == {peer_ids[0]})
        assert not network.list_gossip_recipients("verdicts")


async def test_messages_are_advertised_under_the_ids_by_which_they_are_recognized() -> None:
    """A peer would otherwise request every advertised message, although it has it."""
    async with run_cluster(2) as nodes:
        await wait_for_mesh(nodes)
        await publish_until_received(nodes[0], nodes[1], b"message")
        sender, receiver = (node.network._gossip for node in nodes)
        assert sender is not None
        assert receiver is not None
        advertised = sender._router.mcache.window(get_gossip_topic("items", NETWORK_ID))
        assert any(map(receiver._gossipsub._pubsub.seen_messages.has, advertised))


@pytest.mark.parametrize(
    ("count", "are_allowed"), [(14, False), (14, True), pytest.param(40, False, marks=pytest.mark.release)]
)
@pytest.mark.usefixtures("world")
async def test_every_follower_of_one_validator_hears_every_message(count: int, are_allowed: bool) -> None:
    """The messages span two backoffs. A full mesh refuses untrusted peers, but allowed ones make it change."""
    messages = [b"message %d" % number for number in range(26)]
    limits = PeerLimits(max_peers_per_address=count)
    names = [b"follower %d" % number for number in range(count)]
    allowed = frozenset(compute_peer_id(name.ljust(32)) for name in names if are_allowed)
    async with AsyncExitStack() as stack:
        config = replace(make_config(0, 1, {}), heartbeat_seconds=10.0, silence_seconds=60.0, limits=limits)
        validator = await stack.enter_async_context(run_node(replace(config, allowed_peer_ids=allowed)))
        followers = []
        for name in names:
            config = make_follower_config(name, validator)
            config = replace(config, heartbeat_seconds=10.0, silence_seconds=60.0)
            followers.append(await stack.enter_async_context(run_node(config)))
        await wait_until(lambda: validator.network.get_statistics().gossip_peers == count)
        assert validator.network._gossip is not None
        mesh = validator.network._gossip._router.meshes[get_gossip_topic("items", NETWORK_ID)]
        meshes = set()
        for data in messages:
            assert await followers[0].network.publish(data)
            await pass_virtual_time(5)
            meshes.add(frozenset(mesh.members))
        assert [get_gossip(follower.log) for follower in followers[1:]] == [messages] * (count - 1)
        assert (len(meshes) > 1, min(map(len, meshes))) == ((True, DEGREE) if are_allowed else (False, HIGH_DEGREE))


@pytest.mark.parametrize(
    ("origins", "size", "rounds"),
    [
        (4, 20, 200),
        pytest.param(16, 20, 150, marks=pytest.mark.release),
        pytest.param(4, 10_000, 150, marks=pytest.mark.release),
    ],
)
@pytest.mark.usefixtures("world")
async def test_follower_outside_the_mesh_hears_many_busy_origins(origins: int, size: int, rounds: int) -> None:
    """Each origin publishes 25 messages per second, so together they exceed the rate of one origin."""
    names = [b"follower %d" % number for number in range(origins + 1)]
    limits = PeerLimits(max_peers_per_address=len(names))
    allowed = frozenset(compute_peer_id(name.ljust(32)) for name in names[1:])
    quiet = {"heartbeat_seconds": 10.0, "silence_seconds": 60.0}
    async with AsyncExitStack() as stack:
        config = replace(make_config(0, 1, {}), limits=limits, allowed_peer_ids=allowed, **quiet)
        validator = await stack.enter_async_context(run_node(config))
        listener, *publishers = [
            await stack.enter_async_context(run_node(replace(make_follower_config(name, validator), **quiet)))
            for name in names
        ]
        await wait_until(lambda: validator.network.get_statistics().gossip_peers == len(names))
        await pass_virtual_time(3)
        mesh = validator.network._gossip._router.meshes[get_gossip_topic("items", NETWORK_ID)]
        for peer in mesh.subscribers:
            mesh.prune(peer, trio.current_time())
        for number in range(rounds):
            for origin, publisher in enumerate(publishers):
                assert await publisher.network.publish((b"%d of %d" % (number, origin)).ljust(size))
            await pass_virtual_time(1 / 25)
        await pass_virtual_time(3)
        assert not mesh.members
        assert len(set(get_gossip(listener.log))) == origins * rounds
