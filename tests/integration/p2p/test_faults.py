"""Reconnection, keepalive and protocol violations on real libp2p connections."""

import contextlib
from collections.abc import Awaitable, Callable
from dataclasses import replace

import pytest
import trio

from p2p import session
from p2p.connection import PeerConnection
from p2p.errors import ConnectionLost
from p2p.network import MessageArrived, PeerDown, PeerUp
from p2p.protocols import LIMITS, StreamName, get_protocol_id
from p2p.session import LENGTH
from p2p.yamux import MAX_STREAMS, Stream
from tests.support.p2p_cluster import (
    NETWORK_ID,
    SEEDS,
    TIMEOUT_SECONDS,
    FreezableProxy,
    get_peer,
    make_config,
    run_cluster,
    run_node,
    run_raw_host,
)
from tests.support.waiting import pass_virtual_time, wait_until

VOTES = get_protocol_id("votes", NETWORK_ID)


async def test_restarted_peer_is_reconnected_after_failed_dials() -> None:
    """libp2p's own dialer would block the peer for 60 s."""
    async with run_cluster(2) as (first, second):
        addresses = second.network.get_listen_addresses()
        await second.stop()
        await first.wait_for_event(PeerDown("node1"))
        assert not first.network.send("node1", "votes", b"lost")
        await first.wait_for_count("dial_failed", 5)  # The connected host is not dialed again.
        async with run_node(make_config(1, 2, {}, addresses)) as restarted:
            await first.wait_for_event(PeerUp("node1"))
            await restarted.wait_for_event(PeerUp("node0"))
            first.network.send("node1", "votes", b"new")
            assert await restarted.wait_for_messages(1) == [b"new"]


async def test_inbound_connection_skips_the_backoff_on_other_hosts() -> None:
    async with run_node(make_config(1, 2, {})) as stopped:
        addresses = stopped.network.get_listen_addresses()
    long_backoff = replace(make_config(0, 2, {1: addresses}), min_backoff_seconds=30.0, max_backoff_seconds=60.0)

    async def leave(connection: PeerConnection) -> bool:
        return connection.is_outbound

    async with run_node(long_backoff) as node, run_raw_host(SEEDS["open"][1], "open") as host:
        own = node.network.get_listen_addresses()["open"]
        with trio.fail_after(TIMEOUT_SECONDS):
            await node.wait_for_count("dial_failed", 3)
            await host.dial(get_peer(0, "open", own), leave)
            await node.wait_for_count("dial_failed", 5)  # The connected host is not dialed again.


@pytest.mark.parametrize("stream", ["votes", "data"])
async def test_failure_of_one_stream_reconnects_the_peer_on_both_sides(stream: StreamName) -> None:
    async with run_cluster(2) as (first, second):
        first.network._hosts[stream].close_peer(get_peer(1, stream).peer_id, "a test")
        for node, other in ((first, "node1"), (second, "node0")):
            log = await node.wait_for(lambda log: len(log) == 2)
            assert log == [PeerDown(other), PeerUp(other)]


async def test_messages_stay_ordered_and_gapless_within_each_connection() -> None:
    async with run_cluster(2) as (first, second):
        for number in range(10):
            for payload in range(50):
                first.network.send("node1", "votes", b"%d %d" % (number, payload))
            second.network._hosts["data" if number % 2 else "votes"].connections[0].abort("a test")
            await first.wait_for_event(PeerUp("node1"))
        first.network.send("node1", "votes", b"10 0")
        log = await second.wait_for(lambda log: MessageArrived("node0", "votes", b"10 0") in log)
        is_up = True
        expected = 0
        for event in log:
            if isinstance(event, MessageArrived):
                assert is_up
                assert int(event.payload.split()[1]) == expected
                expected += 1
            else:
                assert isinstance(event, PeerDown if is_up else PeerUp)
                is_up = not is_up
                expected = 0


async def test_frozen_peer_is_disconnected_despite_pending_writes_and_reconnects() -> None:
    async with trio.open_nursery() as nursery, run_node(make_config(1, 2, {})) as second:
        addresses = second.network.get_listen_addresses()
        proxy = FreezableProxy(addresses["data"])
        await nursery.start(proxy.run)
        through_proxy: dict[StreamName, str] = {**addresses, "data": proxy.address}
        async with run_node(make_config(0, 2, {1: through_proxy})) as first:
            await first.wait_for_event(PeerUp("node1"))
            proxy.freeze()
            for _ in range(8):
                first.network.send("node1", "data", bytes(1 << 20))
            await first.wait_for_event(PeerDown("node1"))
            await second.wait_for_event(PeerDown("node0"))
            await wait_until(lambda: first.count("data_silent") + second.count("data_silent"))
            proxy.thaw()
            await first.wait_for_event(PeerUp("node1"))
        nursery.cancel_scope.cancel()


async def test_oversized_message_closes_the_connection_before_its_body_arrives() -> None:

    async def announce(connection: PeerConnection, stream: Stream) -> None:
        await stream.write(LENGTH.pack(LIMITS["votes"].max_message_bytes + 1))

    await expect_violation(announce)


async def test_forged_noise_message_closes_the_connection() -> None:

    async def forge(connection: PeerConnection, stream: Stream) -> None:
        connection.muxer._socket._socket.send(b"\x00\x20" + bytes(32))  # type: ignore[attr-defined]

    await expect_violation(forge)


async def test_sender_that_ignores_the_window_is_disconnected() -> None:
    """The peer has no data connection, so it never comes up and its messages are never consumed."""

    async def flood(connection: PeerConnection, stream: Stream) -> None:
        stream._send_window = 1 << 30
        await stream.write(bytes(2 * LIMITS["votes"].max_message_bytes))

    await expect_violation(flood)


async def test_message_that_never_completes_closes_the_connection(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(session, "PARTIAL_MESSAGE_SECONDS", 0.5)

    async def trickle(connection: PeerConnection, stream: Stream) -> None:
        await stream.write(LENGTH.pack(1_000))
        while True:
            await stream.write(b"x")
            with trio.move_on_after(0.1):
                await connection.wait_closed()

    await expect_violation(trickle)


async def test_too_many_streams_close_the_connection() -> None:

    async def open_streams(connection: PeerConnection, stream: Stream) -> None:
        for _ in range(MAX_STREAMS):
            connection.muxer.open_stream()
        connection.muxer.flush()

    await expect_violation(open_streams)


async def expect_violation(act: Callable[[PeerConnection, Stream], Awaitable[None]]) -> None:
    """Connect to node 1's votes host as node 0, run `act`, and check that node 1 disconnects for a violation."""
    async with run_node(replace(make_config(1, 2, {}), silence_seconds=TIMEOUT_SECONDS)) as node:
        address = node.network.get_listen_addresses()["votes"]

        async def serve(connection: PeerConnection) -> bool:
            outgoing = await connection.open_stream(VOTES)
            await connection.accept_stream()
            with contextlib.suppress(ConnectionLost):
                await act(connection, outgoing)
            await connection.wait_closed()
            return True

        async with run_raw_host(SEEDS["votes"][0], "votes") as host:
            with trio.fail_after(TIMEOUT_SECONDS):
                assert await host.dial(get_peer(1, "votes", address), serve)
        await node.wait_for_count("votes_violation")


@pytest.mark.usefixtures("world")
async def test_negotiations_that_are_cancelled_leave_no_stream_and_keep_the_connection() -> None:
    async with run_cluster(2) as (first, second):
        (connection,) = first.network._hosts["votes"].connections
        for _ in range(2 * MAX_STREAMS):
            with trio.move_on_after(0):
                await connection.open_stream(VOTES)
            await pass_virtual_time(0.1)  # The peer answers too late.
        await wait_until(lambda: not connection.muxer.buffered_bytes)
        first.network.send("node1", "votes", b"vote")
        assert await second.wait_for_messages(1) == [b"vote"]
        assert not connection.is_closed
