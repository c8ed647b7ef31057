"""Ordering, flow control and backpressure of messages between real libp2p hosts."""

from unittest.mock import patch

import pytest
import trio

from p2p import session
from p2p.errors import ConfigurationError
from p2p.network import MessageArrived, PeerDown, PeerUp
from p2p.protocols import LIMITS, PARTIAL_MESSAGE_BYTES_PER_SECOND, PARTIAL_MESSAGE_SECONDS
from p2p.yamux import INITIAL_WINDOW_BYTES, MAX_BODY_BYTES
from tests.support.p2p_cluster import TIMEOUT_SECONDS, run_cluster
from tests.support.waiting import wait_until


async def test_broadcast_burst_reaches_every_peer_in_order() -> None:
    async with run_cluster(4) as nodes:
        sent = [b"message %d" % number for number in range(300)]
        for payload in sent:
            nodes[1].network.broadcast("votes", payload)
        for node in (nodes[0], nodes[2], nodes[3]):
            log = await node.wait_for(lambda log: len(log) >= 300)
            assert log == [MessageArrived("node1", "votes", payload) for payload in sent]


async def test_messages_of_any_size_up_to_the_limit_arrive() -> None:
    async with run_cluster(2) as (first, second):
        sizes = [0, 1, MAX_BODY_BYTES, 3 * INITIAL_WINDOW_BYTES + 7, LIMITS["data"].max_message_bytes]
        assert all(first.network.send("node1", "data", bytes(size)) for size in sizes)
        assert [len(payload) for payload in await second.wait_for_messages(len(sizes))] == sizes


async def test_message_in_transit_is_omitted_only_until_it_has_arrived() -> None:
    async with run_cluster(2) as (first, second):
        payload = bytes(3 * MAX_BODY_BYTES)
        for message in (payload, payload, b"other"):
            assert first.network.send_unless_in_transit("node1", "data", message)
        assert await second.wait_for_messages(2) == [payload, b"other"]
        second.network.send("node0", "data", b"again")
        await first.wait_for_messages(1)
        first.network.send_unless_in_transit("node1", "data", payload)
        assert await second.wait_for_messages(1) == [payload]


async def test_bulk_transfer_in_both_directions_does_not_deadlock() -> None:
    async with run_cluster(2) as nodes:
        sent = [bytes([number]) * (1 << 20) for number in range(16)]
        for node in nodes:
            for payload in sent:
                node.network.broadcast("data", payload)
        for node in nodes:
            assert await node.wait_for_messages(len(sent)) == sent


async def test_send_writes_without_awaiting_and_coalesced_sends_share_one_write() -> None:
    async with run_cluster(2) as (first, second):
        socket = first.network._hosts["votes"].connections[0].muxer._socket
        with patch.object(socket, "send", wraps=socket.send) as write:
            first.network.send("node1", "votes", b"a")
            assert write.call_count == 1
            with first.network.coalesce():
                first.network.send("node1", "votes", b"b")
                first.network.broadcast("votes", b"c")
            assert write.call_count == 2
        assert await second.wait_for_messages(3) == [b"a", b"b", b"c"]


async def test_votes_arrive_while_data_and_gossip_are_under_backpressure() -> None:
    async with run_cluster(2) as (first, second):
        second.pause("data")
        second.pause("items")
        for _ in range(3):
            first.network.send("node1", "data", bytes(4 << 20))
        await first.network.publish(b"gossip")
        await second.wait_for_count("items_received")
        first.network.send("node1", "votes", b"vote")
        assert await second.wait_for(bool) == [MessageArrived("node0", "votes", b"vote")]
        second.resume()
        await second.wait_for(lambda log: len(log) == 4)


async def test_full_send_queue_reconnects_instead_of_leaving_a_gap() -> None:
    async with run_cluster(2) as (first, second):
        second.pause("data")
        payload = bytes(1 << 20)
        while first.network.send("node1", "data", payload):
            pass
        assert first.count("data_queue_full") == 1
        assert await second.wait_for(lambda log: len(log) == 2) == [PeerDown("node0"), PeerUp("node0")]


async def test_messages_above_the_rate_limit_are_delayed_but_not_lost(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(session, "SESSION_BURST_SECONDS", 0.01)
    async with run_cluster(2) as (first, second):
        sent = [b"%d" % number for number in range(50)]
        with first.network.coalesce():
            for payload in sent:
                first.network.send("node1", "votes", payload)
        assert await second.wait_for_messages(len(sent)) == sent
        assert second.count("votes_throttled") > 0


async def test_message_stalled_by_backpressure_is_not_a_violation() -> None:
    """The receiver pauses, so the window runs out in the middle of the second message."""
    async with run_cluster(2) as (first, second):
        second.pause("data")
        sent = [b"first" * 100_000, bytes(LIMITS["data"].max_message_bytes)]
        for payload in sent:
            assert first.network.send("node1", "data", payload)
        stalled = second.network._links["node0"]["data"].peer.get_session("data")
        assert stalled is not None
        await wait_until(lambda: stalled._incoming._receive_window == 0)
        stalled.connection.on_heartbeat(2 * PARTIAL_MESSAGE_SECONDS)
        second.resume()
        assert await second.wait_for_messages(len(sent)) == sent


async def test_incomplete_message_gets_more_time_for_the_bytes_that_have_arrived() -> None:
    async with run_cluster(2) as (first, second):
        sender = first.network._links["node1"]["data"].peer.get_session("data")
        receiver = second.network._links["node0"]["data"].peer.get_session("data")
        assert sender is not None
        assert receiver is not None
        size = 30 * PARTIAL_MESSAGE_BYTES_PER_SECOND
        sender._outgoing.enqueue(session.LENGTH.pack(size + 1) + bytes(size))
        sender.flush()
        await wait_until(lambda: len(receiver._incoming.unread) > size)
        receiver.connection.on_heartbeat(PARTIAL_MESSAGE_SECONDS + 1)
        assert receiver.is_usable
        receiver.connection.on_heartbeat(30)
        assert receiver.connection.is_closed


async def test_sending_an_oversized_message_raises() -> None:
    async with run_cluster(2) as (first, _):
        with pytest.raises(ConfigurationError, match="payload"):
            first.network.send("node1", "votes", bytes(LIMITS["votes"].max_message_bytes + 1))


async def test_send_to_an_unknown_peer_returns_false() -> None:
    async with run_cluster(2) as (first, _):
        assert not first.network.send("unknown", "votes", b"x")


async def test_cancellation_during_traffic_stops_all_tasks() -> None:
    with trio.fail_after(TIMEOUT_SECONDS):
        async with run_cluster(2) as (first, second):
            for _ in range(4):
                first.network.send("node1", "data", bytes(1 << 20))
            await second.stop()
            await first.stop()
