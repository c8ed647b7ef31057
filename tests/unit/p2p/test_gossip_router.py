"""What a stranger may ask of gossip's router costs no more than it would cost the stranger."""

from __future__ import annotations

from types import SimpleNamespace

import trio
from libp2p.peer.id import ID
from libp2p.pubsub.pb import rpc_pb2
from libp2p.pubsub.rpc_queue import RpcQueue
from trio.testing import wait_all_tasks_blocked

from p2p.gossip_router import MAX_IHAVE_IDS, HardenedRouter, PeerQueue
from p2p.protocols import MAX_GOSSIP_BYTES, MAX_GOSSIP_PEER_QUEUE_BYTES

STRANGER = ID(b"stranger")


class Line:
    """A router that has joined one topic, and what leaves it for the stranger."""

    def __init__(self) -> None:
        self.router = HardenedRouter(frozenset())
        self.router.mesh["topic"] = set()
        self._queue = RpcQueue(max_size=1_000)
        seen = SimpleNamespace(has=lambda _: False)
        self.router.pubsub = SimpleNamespace(peer_queues={STRANGER: self._queue}, seen_messages=seen, peer_topics={})  # type: ignore[assignment] # all that is asked

    async def take_all(self) -> list[rpc_pb2.RPC]:
        self._queue.close()
        packets = []
        while (packet := await self._queue.pop()) is not None:
            packets.append(packet)
        return packets


def make_message(number: int) -> rpc_pb2.Message:
    return rpc_pb2.Message(from_id=b"origin", seqno=b"%d" % number, data=bytes(MAX_GOSSIP_BYTES), topicIDs=["topic"])


async def test_message_that_is_asked_for_a_thousand_times_is_sent_once() -> None:
    """One packet could else make a node copy gigabytes."""
    line = Line()
    line.router.mcache.put(make_message(1))
    await line.router.handle_iwant(rpc_pb2.ControlIWant(messageIDs=[b"origin1"] * 1_000), STRANGER)
    assert sum(len(packet.publish) for packet in await line.take_all()) == 1


async def test_what_one_peer_draws_is_bounded() -> None:
    """It gets as many bytes as it might publish itself: 28 of the largest messages at once."""
    line = Line()
    for number in range(100):
        line.router.mcache.put(make_message(number))
    wanted = [b"origin%d" % number for number in range(100)]
    await line.router.handle_iwant(rpc_pb2.ControlIWant(messageIDs=wanted), STRANGER)
    assert sum(len(packet.publish) for packet in await line.take_all()) == 28


async def test_topics_that_a_stranger_makes_up_are_not_remembered() -> None:
    """What it tells about others than ours leaves nothing here, and is not answered."""
    line = Line()
    names = [f"made up {number}" for number in range(100)]
    control = rpc_pb2.ControlMessage(
        graft=[rpc_pb2.ControlGraft(topicID=name) for name in names],
        prune=[rpc_pb2.ControlPrune(topicID=name) for name in (*names, "topic")],
        ihave=[rpc_pb2.ControlIHave(topicID=name, messageIDs=[b"x"]) for name in names],
    )
    await line.router.handle_rpc(rpc_pb2.RPC(control=control), STRANGER)
    assert list(line.router.back_off) == ["topic"]
    assert await line.take_all() == []


async def test_of_what_a_stranger_says_to_have_not_all_is_asked_for() -> None:
    """Its answers pile up here if it does not read them."""
    line = Line()
    ids = [b"id %d" % number for number in range(MAX_IHAVE_IDS + 1)]
    control = rpc_pb2.ControlMessage(ihave=[rpc_pb2.ControlIHave(topicID="topic", messageIDs=ids)] * 2)
    await line.router.handle_rpc(rpc_pb2.RPC(control=control), STRANGER)
    [packet] = await line.take_all()
    assert [len(asked.messageIDs) for asked in packet.control.iwant] == [MAX_IHAVE_IDS]


async def test_heartbeat_stays_quick_where_peers_are_few(nursery: trio.Nursery) -> None:
    """Messages are let go of after five beats: at one a minute they would fill memory."""
    line = Line()
    line.router.last_health_update = 0
    nursery.start_soon(line.router.heartbeat)
    while not line.router.last_health_update:
        await wait_all_tasks_blocked(0.01)
    assert line.router.heartbeat_interval == 1
    nursery.cancel_scope.cancel()


async def test_peer_that_reads_nothing_costs_4_mib() -> None:
    """What does not fit is dropped, and there is room again when it reads."""
    queue = PeerQueue()
    packet = rpc_pb2.RPC(publish=[make_message(1)])
    taken = 0
    while queue.push(packet):
        taken += 1
    assert taken == MAX_GOSSIP_PEER_QUEUE_BYTES // packet.ByteSize()
    assert await queue.pop() == packet
    assert [queue.push(packet), queue.push(packet)] == [True, False]
