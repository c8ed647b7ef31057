"""Reconnection, keepalive and protocol violations on real libp2p connections."""

from __future__ import annotations

import contextlib
from collections.abc import Awaitable, Callable
from dataclasses import replace

import pytest
import trio
from libp2p.exceptions import BaseLibp2pError

from p2p import session
from p2p.connection import Connection, ConnectionLost, Stream
from p2p.framing import RecordType, encode_record
from p2p.network import MessageArrived, PeerDown, PeerUp
from p2p.protocols import CREDIT_BYTES, LIMITS, ChannelName, get_protocol_id
from tests.support.p2p_cluster import (
    NETWORK_ID,
    SEEDS,
    TIMEOUT_SECONDS,
    FreezableProxy,
    RunningNetwork,
    get_peer,
    make_config,
    run_cluster,
    run_node,
    run_raw_host,
)

VOTES = get_protocol_id("votes", NETWORK_ID)


async def test_restarted_peer_is_reconnected_after_failed_dials() -> None:
    """libp2p's own dialer would block the peer for 60 s."""
    async with run_cluster(2) as (first, second):
        addresses = second.network.get_listen_addresses()
        await second.stop()
        await first.wait_for_event(PeerDown("node1"))
        assert not first.network.send("node1", "votes", b"lost")
        await first.wait_for_count("dial_failed", 6)
        async with run_node(make_config(1, 2, {}, addresses)) as restarted:
            await first.wait_for_event(PeerUp("node1"))
            await restarted.wait_for_event(PeerUp("node0"))
            first.network.send("node1", "votes", b"new")
            assert await restarted.wait_for_messages(1) == [b"new"]


async def test_inbound_connection_skips_the_backoff_on_other_hosts() -> None:
    async with run_node(make_config(1, 2, {})) as stopped:
        addresses = stopped.network.get_listen_addresses()
    long_backoff = replace(make_config(0, 2, {1: addresses}), min_backoff_seconds=30.0, max_backoff_seconds=60.0)

    async def leave(connection: Connection) -> bool:
        return connection.is_outbound

    async with run_node(long_backoff) as node, run_raw_host(SEEDS["open"][1], VOTES) as host:
        own = node.network.get_listen_addresses()["open"]
        with trio.fail_after(TIMEOUT_SECONDS):
            await node.wait_for_count("dial_failed", 3)
            await host.dial(get_peer(0, "open", own), leave)
            await node.wait_for_count("dial_failed", 6)


@pytest.mark.parametrize("channel", ["votes", "data"])
async def test_failure_of_one_channel_reconnects_the_peer_on_both_sides(channel: ChannelName) -> None:
    async with run_cluster(2) as (first, second):
        first.network._hosts[channel].close_peer(get_peer(1, channel).peer_id)
        for node, other in ((first, "node1"), (second, "node0")):
            log = await node.wait_for(lambda log: len(log) == 2)
            assert log == [PeerDown(other), PeerUp(other)]


async def test_messages_stay_ordered_and_gapless_within_each_connection() -> None:
    async with run_cluster(2) as (first, second):
        for number in range(10):
            for payload in range(50):
                first.network.send("node1", "votes", b"%d %d" % (number, payload))
            second.network._hosts["data" if number % 2 else "votes"].connections[0].abort()
            await first.wait_for_event(PeerUp("node1"))
        first.network.send("node1", "votes", b"10 0")
        log = await second.wait_for(lambda log: MessageArrived("node0", "votes", b"10 0") in log)
        is_up, expected = True, 0
        for event in log:
            if isinstance(event, MessageArrived):
                assert is_up
                assert int(event.payload.split()[1]) == expected
                expected += 1
            else:
                assert isinstance(event, PeerDown if is_up else PeerUp)
                is_up, expected = not is_up, 0


async def test_frozen_peer_is_disconnected_despite_pending_writes_and_reconnects() -> None:
    async with trio.open_nursery() as nursery, run_node(make_config(1, 2, {})) as second:
        addresses = second.network.get_listen_addresses()
        proxy = FreezableProxy(addresses["data"])
        await nursery.start(proxy.run)
        through_proxy: dict[ChannelName, str] = {**addresses, "data": proxy.address}
        async with run_node(make_config(0, 2, {1: through_proxy})) as first:
            await first.wait_for_event(PeerUp("node1"))
            proxy.freeze()
            for _ in range(8):
                first.network.send("node1", "data", bytes(1 << 20))
            await first.wait_for_event(PeerDown("node1"))
            await second.wait_for_event(PeerDown("node0"))
            assert first.count("data_silent") == 1
            proxy.thaw()
            await first.wait_for_event(PeerUp("node1"))
        nursery.cancel_scope.cancel()


async def test_silent_peer_is_disconnected() -> None:

    async def keep_silent(connection: Connection, stream: Stream) -> None:
        await connection.wait_closed()

    assert (await run_scripted_peer(keep_silent, silence_seconds=0.5)).count("votes_silent") == 1


async def test_peer_that_sends_only_heartbeats_stays_connected() -> None:

    async def send_heartbeats(connection: Connection, stream: Stream) -> None:
        with trio.move_on_after(1.5):
            while True:
                await stream.write(encode_record(RecordType.HEARTBEAT))
                with trio.move_on_after(0.1):
                    await connection.wait_closed()
                    pytest.fail("the peer was closed")

    assert (await run_scripted_peer(send_heartbeats, silence_seconds=0.5)).count("votes_silent") == 0


@pytest.mark.parametrize(
    "data",
    [
        b"\x03\xff\xff\xff",  # a record of 16 MiB
        b"GET / HTTP/1.1\r\n\r\n",
        b"\x01\x00\x00\x08" + b"\xff" * 8,  # an acknowledgement of unsent bytes
    ],
)
async def test_invalid_record_closes_the_connection(data: bytes) -> None:

    async def break_framing(connection: Connection, stream: Stream) -> None:
        await stream.write(data)
        await connection.wait_closed()

    assert (await run_scripted_peer(break_framing)).count("votes_violation") == 1


@pytest.mark.parametrize("kind", [RecordType.LAST, RecordType.PIECE])
async def test_exceeding_the_credit_or_message_size_closes_the_connection(kind: RecordType) -> None:
    """The peer has no data connection, so it never comes up and its messages are never consumed."""
    sent = 0

    async def flood(connection: Connection, stream: Stream) -> None:
        nonlocal sent
        record = encode_record(kind, bytes(60_000))
        with contextlib.suppress(ConnectionLost):
            while True:
                await stream.write(record)
                sent += len(record)

    assert (await run_scripted_peer(flood)).count("votes_violation") == 1
    # The margin covers the socket buffers and one read.
    assert sent < LIMITS["votes"].max_message_bytes + 32 * CREDIT_BYTES


async def test_heartbeat_flood_closes_the_connection() -> None:
    """Heartbeats need no credit, so flow control does not limit them."""

    async def flood(connection: Connection, stream: Stream) -> None:
        heartbeats = encode_record(RecordType.HEARTBEAT) * 1_000
        with contextlib.suppress(ConnectionLost):
            while True:
                await stream.write(heartbeats)

    assert (await run_scripted_peer(flood)).count("votes_violation") == 1


async def test_message_that_never_completes_closes_the_connection(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(session, "PARTIAL_MESSAGE_SECONDS", 0.5)

    async def trickle(connection: Connection, stream: Stream) -> None:
        with contextlib.suppress(ConnectionLost):
            while not connection.is_closed:
                await stream.write(encode_record(RecordType.PIECE, b"x"))
                with trio.move_on_after(0.1):
                    await connection.wait_closed()

    assert (await run_scripted_peer(trickle)).count("votes_violation") == 1


async def test_too_many_streams_close_the_connection() -> None:

    async def open_streams(connection: Connection, stream: Stream) -> None:
        with contextlib.suppress(BaseLibp2pError):
            for _ in range(100):
                await connection._conn.new_stream()
        await connection.wait_closed()

    assert (await run_scripted_peer(open_streams)).count("overloaded") == 1


async def run_scripted_peer(
    act: Callable[[Connection, Stream], Awaitable[None]], silence_seconds: float = TIMEOUT_SECONDS
) -> RunningNetwork:
    """Connect to node 1's votes host as node 0, run `act` on the connection, and return node 1.

    The default idle timeout is long, so that it does not interfere with `act`.
    """
    async with run_node(replace(make_config(1, 2, {}), silence_seconds=silence_seconds)) as node:
        address = node.network.get_listen_addresses()["votes"]

        async def serve(connection: Connection) -> bool:
            outgoing = await connection.open_stream(VOTES)
            await connection.accept_stream()
            await act(connection, outgoing)
            return True

        async with run_raw_host(SEEDS["votes"][0], VOTES) as host:
            with trio.fail_after(TIMEOUT_SECONDS):
                assert await host.dial(get_peer(1, "votes", address), serve)
    return node
