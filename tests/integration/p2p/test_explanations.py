"""Each host says why a connection has ended."""

from collections.abc import Callable
from dataclasses import replace

import pytest
import trio

from p2p.addresses import parse_address
from p2p.connection import PeerConnection
from p2p.host import LOGGED_ENDS_BURST
from p2p.limits import PeerLimits
from p2p.network import NetworkConfig
from p2p.protocols import StreamName, get_protocol_id
from p2p.session import LENGTH
from p2p.yamux import HEADER, Stream
from tests.support.p2p_cluster import (
    NETWORK_ID,
    SEEDS,
    STREAMS,
    RunningNetwork,
    get_peer,
    make_config,
    run_cluster,
    run_node,
    run_raw_host,
)
from tests.support.waiting import wait_until

pytestmark = pytest.mark.usefixtures("world")
VALIDATOR = 0
STRANGER = 4


class Log:
    """The events of a network's `log_info`."""

    def __init__(self) -> None:
        self.entries: list[dict[str, str]] = []

    def record(self, event: str, **fields: str) -> None:
        self.entries.append({"event": event, **fields})

    async def wait_for_reason(self, **fields: str) -> str:
        """Return the reason of the first event with these fields."""

        def list_reasons() -> list[str]:
            return [entry["reason"] for entry in self.entries if fields.items() <= entry.items()]

        await wait_until(list_reasons)
        return list_reasons()[0]


def make_listener(log: Log) -> NetworkConfig:
    return replace(make_config(1, 2, {}), log_info=log.record, heartbeat_seconds=1, silence_seconds=4)


async def connect_until_closed(
    node: RunningNetwork, stream: StreamName, number: int, act: Callable[[Stream], None] | None = None
) -> None:
    """Dial a host as the peer with this number. With `act`, open the stream and pass it to that function."""

    async def serve(connection: PeerConnection) -> bool:
        if act is not None:
            outgoing = await connection.open_stream(get_protocol_id(stream, NETWORK_ID))
            act(outgoing)
            connection.muxer.flush()
        await connection.wait_closed()
        return True

    async with run_raw_host(SEEDS[stream][number], stream) as host:
        with trio.fail_after(60):
            await host.dial(get_peer(1, stream, node.network.get_listen_addresses()[stream]), serve)


@pytest.mark.parametrize("stream", STREAMS)
@pytest.mark.parametrize("lazy_number", [0, 1], ids=["inbound", "outbound"])
async def test_peer_that_does_not_negotiate_its_stream_is_disconnected_and_reported(
    stream: StreamName, lazy_number: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    protocol = get_protocol_id(stream, NETWORK_ID)
    open_stream = PeerConnection.open_stream

    async def open_lazily(connection: PeerConnection, *protocols: str) -> Stream:
        if protocol not in protocols or connection.peer_id == get_peer(lazy_number, stream).peer_id:
            return await open_stream(connection, *protocols)
        outgoing = connection.muxer.open_stream()
        outgoing.protocol = protocol
        return outgoing

    monkeypatch.setattr(PeerConnection, "open_stream", open_lazily)
    log = Log()
    lazy_name = f"node{lazy_number}"
    expected = f"has not opened its {stream} stream ({protocol})"
    async with run_node(make_listener(log)) as listener:
        config = make_config(0, 2, {1: listener.network.get_listen_addresses()})
        async with run_node(replace(config, log_info=log.record, heartbeat_seconds=1, silence_seconds=4)) as dialer:
            assert expected in await log.wait_for_reason(host=stream, peer=lazy_name)
            if stream != "open":  # A validator whose mesh connections work has no dial error.
                correct = dialer if lazy_number else listener
                await wait_until(lambda: expected in str(correct.network.get_statistics().dial_errors.get(lazy_name)))


@pytest.mark.parametrize(
    ("act", "reason"),
    [
        (lambda stream: stream.close(), "has closed its open stream"),
        (lambda stream: stream.enqueue(LENGTH.pack(2**31)), "exceeds the open stream's limit"),
        (lambda stream: stream.enqueue(LENGTH.pack(1)), "on the open stream incomplete"),
        (lambda stream: stream.muxer._control.append(HEADER.pack(7, 0, 0, 0, 0)), "unknown version 7"),
        (lambda stream: stream.muxer.go_away(1), "closed the connection with code 1"),
        (lambda stream: setattr(stream.muxer, "flush", lambda: None), "has sent nothing"),
    ],
)
async def test_mistake_of_a_connected_peer_is_logged(act: Callable[[Stream], None], reason: str) -> None:
    log = Log()
    async with run_node(make_listener(log)) as node:
        await connect_until_closed(node, "open", VALIDATOR, act)
        assert reason in await log.wait_for_reason(host="open", peer="node0")


@pytest.mark.parametrize("stream", STREAMS)
async def test_refusals_of_a_stranger_and_of_a_banned_peer_are_logged(stream: StreamName) -> None:
    log = Log()
    async with run_node(replace(make_listener(log), limits=PeerLimits(max_peers=0))) as node:
        await connect_until_closed(node, stream, STRANGER)
        expected = "no free slot" if stream == "open" else f"does not belong to the {stream} host of a validator"
        assert expected in await log.wait_for_reason(peer=get_peer(STRANGER, stream).peer_id)

        node.network.ban("node0", 60)
        await connect_until_closed(node, stream, VALIDATOR)
        assert "has banned" in await log.wait_for_reason(peer="node0")


async def test_votes_connection_that_ends_with_the_data_connection_names_it() -> None:
    log = Log()
    async with run_cluster(2, log_info=log.record) as (node, _):
        while node.network.send("node1", "data", bytes(4 << 20)):
            pass
        assert "send queue of the data stream is full" in await log.wait_for_reason(host="data", peer="node1")
        assert "the data connection" in await log.wait_for_reason(host="votes", peer="node1")


@pytest.mark.parametrize(("data", "reason"), [(b"", "within 20 s"), (b"\x04\x1b[m\n", "multiselect protocol ID")])
async def test_failed_inbound_handshake_is_logged_without_control_characters(data: bytes, reason: str) -> None:
    log = Log()
    async with run_node(make_listener(log)) as node:
        address = parse_address(node.network.get_listen_addresses()["votes"])
        async with await trio.open_tcp_stream(*address) as socket:
            await socket.send_all(data)
            logged = await log.wait_for_reason(event="handshake_ended", host="votes")
    assert reason in logged
    assert logged.isprintable()


async def test_strangers_can_neither_flood_the_log_nor_hide_a_validator(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("p2p.host.LOGGED_ENDS_PER_SECOND", 1e-6)
    log = Log()
    async with run_node(make_listener(log)) as node:
        for attempt in range(LOGGED_ENDS_BURST + 2):
            await connect_until_closed(node, "votes", STRANGER - attempt % 2)
        await node.wait_for_count("connection_ended_unlogged", 2)
        assert len(log.entries) == LOGGED_ENDS_BURST

        await connect_until_closed(node, "votes", VALIDATOR)
        assert "votes stream" in await log.wait_for_reason(peer="node0")
