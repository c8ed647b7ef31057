"""Gossip on the open hosts loses no burst, removes duplicates and is bounded per origin."""

from __future__ import annotations

import itertools
from functools import partial

import pytest
import trio

from p2p.errors import ConfigurationError
from p2p.network import GossipArrived, NetworkEvent
from p2p.protocols import MAX_GOSSIP_BYTES, MAX_GOSSIP_PUBLISH_QUEUE
from tests.support.p2p_cluster import TIMEOUT_SECONDS, RunningNetwork, get_peer, run_cluster
from tests.support.waiting import wait_until


async def wait_for_mesh(nodes: list[RunningNetwork]) -> None:
    await wait_until(lambda: all(node.network.get_statistics().gossip_peers >= len(nodes) - 1 for node in nodes))


def get_gossip(log: list[NetworkEvent]) -> list[bytes]:
    return [event.data for event in log if isinstance(event, GossipArrived)]


async def publish_all(node: RunningNetwork, messages: list[bytes]) -> None:
    for data in messages:
        await wait_until(partial(node.network.publish, data))


async def test_burst_of_200_reaches_every_peer() -> None:
    """Hazards (a) and (b): defaults deliver 32 of 200; here all arrive, each once, from the origin that signed."""
    async with run_cluster(3) as nodes:
        await wait_for_mesh(nodes)
        sent = [b"envelope %d" % number for number in range(200)]
        await publish_all(nodes[0], sent)
        for node in nodes[1:]:
            for count in range(len(sent)):  # a deadline for each: a slow machine is no loss
                await node.wait_for_count("items_received", count + 1)
            log = await node.wait_for(lambda log: len(get_gossip(log)) >= len(sent))
            assert sorted(get_gossip(log)) == sorted(sent)
            assert {event.peer_id for event in log if isinstance(event, GossipArrived)} == {get_peer(0, "open").peer_id}
        assert get_gossip(nodes[0].log) == []


async def test_largest_message_arrives_and_a_larger_one_is_the_callers_error() -> None:
    """64 KiB is the bound."""
    async with run_cluster(2) as nodes:
        await wait_for_mesh(nodes)
        await publish_all(nodes[0], [bytes(MAX_GOSSIP_BYTES)])
        await nodes[1].wait_for(lambda log: get_gossip(log) == [bytes(MAX_GOSSIP_BYTES)])
        with pytest.raises(ConfigurationError, match="data"):
            nodes[0].network.publish(bytes(MAX_GOSSIP_BYTES + 1))


async def test_same_content_of_two_origins_is_one_message() -> None:
    """The id of a message is its content, so a copy by another publisher is not delivered again."""
    async with run_cluster(3) as nodes:
        await wait_for_mesh(nodes)
        await publish_all(nodes[0], [b"same"])
        await nodes[2].wait_for(lambda log: get_gossip(log) == [b"same"])
        await publish_all(nodes[1], [b"same", b"other"])
        log = await nodes[2].wait_for(lambda log: b"other" in get_gossip(log))
        assert get_gossip(log) == [b"other"]


@pytest.mark.parametrize("size", [10, 65_400])
async def test_gossip_goes_on_both_ways_after_every_break(size: int) -> None:
    """The end of a connection may be reported later than the next one, and what a peer subscribes to it says once.

    Recent messages are said again meanwhile; large ones must not mix with others on the wire.
    """
    async with run_cluster(2) as nodes:
        await wait_for_mesh(nodes)
        for number in range(4):
            nodes[0].network._hosts["open"].close_peer(get_peer(1, "open").peer_id)
            for way, (node, other) in enumerate((nodes, nodes[::-1])):
                await publish_until_heard(node, other, b"%d %d" % (number, way) + bytes(size))


async def publish_until_heard(node: RunningNetwork, other: RunningNetwork, data: bytes) -> None:
    """Publish `data` under ever new numbers, more slowly than its budget fills, until one of them arrives."""
    with trio.fail_after(TIMEOUT_SECONDS):
        for number in itertools.count():
            node.network.publish(data + b"%d" % number)
            with trio.move_on_after(0.3):
                await other.wait_for(lambda log: any(heard.startswith(data) for heard in get_gossip(log)))
                return


async def test_banned_origin_is_not_heard() -> None:
    """Gossip of a banned origin is dropped even when another peer forwards it."""
    async with run_cluster(3) as nodes:
        await wait_for_mesh(nodes)
        nodes[2].network.ban(get_peer(0, "open").peer_id, 60.0)
        await publish_all(nodes[0], [b"from the banned"])
        await nodes[1].wait_for(lambda log: get_gossip(log) == [b"from the banned"])
        await publish_all(nodes[1], [b"from another"])
        log = await nodes[2].wait_for(lambda log: b"from another" in get_gossip(log))
        assert get_gossip(log) == [b"from another"]


async def test_publications_that_wait_are_bounded() -> None:
    """Above the bound a publication is refused at once."""
    async with run_cluster(2) as nodes:
        accepted = [nodes[0].network.publish(b"%d" % number) for number in range(MAX_GOSSIP_PUBLISH_QUEUE + 1)]
        assert accepted == [True] * MAX_GOSSIP_PUBLISH_QUEUE + [False]


def is_short(data: bytes) -> bool:
    """Stand in for the node's judge of verdicts."""
    return len(data) < 100


async def test_verdicts_travel_on_a_topic_of_their_own() -> None:
    """They arrive under their name; what is published on one topic is not taken for seen on the other."""
    async with run_cluster(3, is_verdict_message=is_short) as nodes:
        await wait_for_mesh(nodes)
        nodes[0].network.publish(b"same bytes")
        await nodes[2].wait_for(lambda log: get_gossip(log) == [b"same bytes"])
        nodes[0].network.publish(b"same bytes", "verdicts")
        log = await nodes[2].wait_for(lambda log: bool(get_gossip(log)))
        heard = next(event for event in log if isinstance(event, GossipArrived))
        assert heard == GossipArrived(get_peer(0, "open").peer_id, b"same bytes", "verdicts")


async def test_verdict_that_is_none_goes_no_further_and_bans_its_origin() -> None:
    """The first node that hears it drops it, and after three will not hear of the origin; items are not judged."""
    async with run_cluster(3, is_verdict_message=is_short) as nodes:
        await wait_for_mesh(nodes)
        for number in range(3):
            nodes[0].network.publish(bytes([number]) * 100, "verdicts")
        await wait_until(lambda: all(node.count("banned") for node in nodes[1:]))
        assert [node.count("verdicts_invalid") for node in nodes] == [0, 3, 3]
        assert [get_gossip(node.log) for node in nodes] == [[], [], []]


async def test_node_without_a_judge_carries_no_verdicts() -> None:
    """A network without split rollups has no such topic."""
    async with run_cluster(2) as nodes:
        await wait_for_mesh(nodes)
        assert not nodes[0].network.publish(b"verdict", "verdicts")
        assert nodes[0].network.publish(b"item")
