"""Ordering, flow control and backpressure of messages between real libp2p hosts."""

from __future__ import annotations

import pytest
import trio
from libp2p.stream_muxer.yamux import yamux

from p2p import libp2p_network, session
from p2p.connection import tune_socket
from p2p.errors import ConfigurationError
from p2p.framing import MAX_BODY_BYTES
from p2p.network import MessageArrived, PeerDown
from p2p.protocols import CREDIT_BYTES, LIMITS, MAX_RECORD_BYTES
from tests.support.p2p_cluster import TIMEOUT_SECONDS, run_cluster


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
        sizes = [0, 1, CREDIT_BYTES - 1, CREDIT_BYTES, 3 * CREDIT_BYTES + 7, LIMITS["data"].max_message_bytes]
        assert all(first.network.send("node1", "data", bytes(size)) for size in sizes)
        assert [len(payload) for payload in await second.wait_for_messages(len(sizes))] == sizes


async def test_bulk_transfer_in_both_directions_does_not_deadlock(monkeypatch: pytest.MonkeyPatch) -> None:
    """The yamux reader writes to answer a ping, so it stalls if the socket is full."""
    monkeypatch.setattr(yamux, "RTT_MEASURE_INTERVAL", 0.01)
    async with run_cluster(2) as nodes:
        started = trio.current_time()
        # libp2p's first ping comes after half a second.
        while trio.current_time() - started < 1.0:
            for node, other in ((nodes[0], "node1"), (nodes[1], "node0")):
                for number in range(8):
                    assert node.network.send(other, "data", bytes([number]) * (1 << 20))
            for node in nodes:
                assert [payload[0] for payload in await node.wait_for_messages(8)] == list(range(8))
        assert nodes[0].count("data_silent") == 0


async def test_socket_buffers_hold_a_full_window_when_the_peer_does_not_read() -> None:
    [listener] = await trio.open_tcp_listeners(0, host="127.0.0.1")
    sender = tune_socket(await trio.open_tcp_stream("127.0.0.1", listener.socket.getsockname()[1]))
    async with listener, sender, await listener.accept():
        with trio.fail_after(TIMEOUT_SECONDS):
            await sender.send_all(bytes(CREDIT_BYTES + MAX_RECORD_BYTES))


async def test_vote_overtakes_queued_bulk_data() -> None:
    async with run_cluster(2) as (first, second):
        for _ in range(3):
            first.network.send("node1", "data", bytes(4 << 20))
        first.network.send("node1", "votes", b"vote")
        messages = await second.wait_for_messages(4)
        assert messages.index(b"vote") < 3


async def test_full_send_queue_rejects_messages_and_later_delivers_the_accepted_ones() -> None:
    async with run_cluster(2) as (first, second):
        second.pause()
        accepted = 0
        while first.network.send("node1", "data", bytes(1 << 20)):
            accepted += 1
        assert first.count("data_queue_full") == 1
        assert accepted <= LIMITS["data"].max_queue_bytes // (1 << 20) + 1
        second.resume()
        assert len(await second.wait_for_messages(accepted)) == accepted


async def test_message_stalled_by_backpressure_is_not_a_violation(monkeypatch: pytest.MonkeyPatch) -> None:
    """The receiver pauses, so the sender runs out of credit in the middle of the sixth message."""
    monkeypatch.setattr(session, "PARTIAL_MESSAGE_SECONDS", 0.3)
    monkeypatch.setattr(libp2p_network, "MAX_QUEUED_EVENTS", 1)
    async with run_cluster(2) as (first, second):
        second.pause()
        sent = [bytes([number]) * MAX_BODY_BYTES for number in range(5)] + [bytes(3 * MAX_BODY_BYTES)]
        for payload in sent:
            assert first.network.send("node1", "data", payload)
        with trio.move_on_after(1):
            await first.wait_for_event(PeerDown("node1"))
        second.resume()
        assert await second.wait_for_messages(len(sent)) == sent
        assert second.count("data_violation") == 0


async def test_sending_an_oversized_message_raises() -> None:
    async with run_cluster(2) as (first, _):
        with pytest.raises(ConfigurationError, match="payload"):
            first.network.send("node1", "votes", bytes(LIMITS["votes"].max_message_bytes + 1))


async def test_send_to_an_unknown_peer_or_unused_channel_returns_false() -> None:
    async with run_cluster(2) as (first, _):
        assert not first.network.send("unknown", "votes", b"x")
        assert not first.network.send("node1", "open", b"x")


async def test_cancellation_during_traffic_stops_all_tasks() -> None:
    with trio.fail_after(TIMEOUT_SECONDS):
        async with run_cluster(2) as (first, second):
            for _ in range(4):
                first.network.send("node1", "data", bytes(1 << 20))
            await second.stop()
            await first.stop()
