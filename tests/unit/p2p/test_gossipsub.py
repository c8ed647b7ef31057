"""Limits on the traffic and memory that an untrusted peer can cause with gossipsub control messages."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
import trio
from libp2p.peer.id import ID
from libp2p.pubsub.pb import rpc_pb2
from trio.testing import MockClock, wait_all_tasks_blocked

from p2p.protocols import MAX_GOSSIP_BYTES, MAX_GOSSIP_PEER_QUEUE, MAX_GOSSIP_PEER_QUEUE_BYTES
from p2p.py_libp2p.gossipsub import MAX_IHAVE_IDS, HardenedRouter, PeerQueue

UNTRUSTED = ID(b"untrusted")


class GossipHarness:
    """A router with one topic, and the send queue of one untrusted peer."""

    def __init__(self) -> None:
        self.router = HardenedRouter(frozenset({"urgent"}))
        self.router.mesh["topic"] = set()
        self._queue = PeerQueue()
        seen = SimpleNamespace(has=lambda _: False)
        self.router.pubsub = SimpleNamespace(
            peer_queues={UNTRUSTED: self._queue}, seen_messages=seen, peer_topics={}, peers={}
        )  # type: ignore[assignment] # a minimal fake

    async def drain(self) -> list[rpc_pb2.RPC]:
        self._queue.close()
        packets = []
        while (packet := await self._queue.pop()) is not None:
            packets.append(packet)
        return packets


def make_message(number: int, topic: str = "topic") -> rpc_pb2.Message:
    return rpc_pb2.Message(from_id=b"origin", seqno=b"%d" % number, data=bytes(MAX_GOSSIP_BYTES), topicIDs=[topic])


async def test_iwant_with_repeated_ids_sends_the_message_once() -> None:
    harness = GossipHarness()
    harness.router.mcache.msgs[b"origin1"] = make_message(1)
    await harness.router.handle_iwant(rpc_pb2.ControlIWant(messageIDs=[b"origin1"] * 1_000), UNTRUSTED)
    assert sum(len(packet.publish) for packet in await harness.drain()) == 1


async def test_iwant_responses_are_rate_limited(mock_clock: MockClock) -> None:
    """The 2 MiB burst covers 28 messages at a cost of 64 + 8 KiB each."""
    harness = GossipHarness()
    for number in range(100):
        harness.router.mcache.msgs[b"origin%d" % number] = make_message(number)
    wanted = [b"origin%d" % number for number in range(100)]
    await harness.router.handle_iwant(rpc_pb2.ControlIWant(messageIDs=wanted), UNTRUSTED)
    assert sum(len(packet.publish) for packet in await harness.drain()) == 28


async def test_control_messages_for_unknown_topics_are_ignored() -> None:
    harness = GossipHarness()
    names = [f"unknown {number}" for number in range(100)]
    control = rpc_pb2.ControlMessage(
        graft=[rpc_pb2.ControlGraft(topicID=name) for name in names],
        prune=[rpc_pb2.ControlPrune(topicID=name) for name in (*names, "topic")],
        ihave=[rpc_pb2.ControlIHave(topicID=name, messageIDs=[b"x"]) for name in names],
    )
    await harness.router.handle_rpc(rpc_pb2.RPC(control=control), UNTRUSTED)
    assert list(harness.router.back_off) == ["topic"]
    assert await harness.drain() == []


async def test_large_ihave_causes_one_bounded_iwant() -> None:
    harness = GossipHarness()
    ids = [b"id %d" % number for number in range(MAX_IHAVE_IDS + 1)]
    control = rpc_pb2.ControlMessage(ihave=[rpc_pb2.ControlIHave(topicID="topic", messageIDs=ids)] * 2)
    await harness.router.handle_rpc(rpc_pb2.RPC(control=control), UNTRUSTED)
    [packet] = await harness.drain()
    assert [len(iwant.messageIDs) for iwant in packet.control.iwant] == [MAX_IHAVE_IDS]


async def test_heartbeat_does_not_slow_down_with_few_peers(nursery: trio.Nursery) -> None:
    """Messages are cached for five heartbeats, so a slow heartbeat would fill memory."""
    harness = GossipHarness()
    harness.router.last_health_update = 0
    nursery.start_soon(harness.router.heartbeat)
    while not harness.router.last_health_update:
        await wait_all_tasks_blocked(0.01)
    assert harness.router.heartbeat_interval == 1
    nursery.cancel_scope.cancel()


async def test_peer_queue_is_bounded_in_bytes() -> None:
    queue = PeerQueue()
    packet = rpc_pb2.RPC(publish=[make_message(1)])
    queued = 0
    while queue.push(packet, priority=True):
        queued += 1
    assert queued == MAX_GOSSIP_PEER_QUEUE_BYTES // packet.ByteSize()
    assert await queue.pop() == packet
    assert [queue.push(packet, priority=True), queue.push(packet, priority=True)] == [True, False]


@pytest.mark.parametrize("size", [1, MAX_GOSSIP_BYTES])
async def test_message_with_priority_overtakes_a_full_queue(size: int) -> None:
    harness = GossipHarness()
    for _ in range(MAX_GOSSIP_PEER_QUEUE + 1):
        harness.router.send_message(rpc_pb2.Message(data=bytes(size), topicIDs=["topic"]), [UNTRUSTED])
    urgent = make_message(1, "urgent")
    harness.router.send_message(urgent, [UNTRUSTED])
    first, *others = await harness.drain()
    assert list(first.publish) == [urgent]
    assert 0 < len(others) < MAX_GOSSIP_PEER_QUEUE
