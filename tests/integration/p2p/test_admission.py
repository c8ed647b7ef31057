"""Listening, admission control and bans on real libp2p hosts."""

import socket
from dataclasses import replace

import pytest
import trio

from p2p.connection import PeerConnection
from p2p.errors import ListenError
from p2p.libp2p_network import Libp2pNetwork
from p2p.limits import PeerLimits
from p2p.network import (
    FollowerDown,
    FollowerUp,
    MessageArrived,
    NetworkConfig,
)
from p2p.protocols import MAX_FOLLOWER_MESSAGE_BYTES, StreamName
from tests.support.event_log import EventLog
from tests.support.p2p_cluster import (
    SEEDS,
    TIMEOUT_SECONDS,
    RunningNetwork,
    create_remote,
    get_peer,
    make_config,
    run_node,
    run_raw_host,
)
from tests.support.waiting import wait_until

UNTRUSTED = bytes([99]) * 32


@pytest.fixture(autouse=True)
def short_refusals(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("p2p.libp2p_network.REFUSAL_SECONDS", 0.1)


def create_isolated_validator() -> NetworkConfig:
    """Return the configuration of a validator without peers."""
    return replace(make_config(1, 2, {}), peers=())


def create_full_node(addresses: dict[StreamName, str]) -> NetworkConfig:
    """Return a node without votes and data hosts that follows node 1."""
    config = make_config(0, 2, {})
    return replace(config, name="full", votes=None, data=None, peers=(create_remote(1, addresses),))


async def test_busy_port_raises_an_error_with_the_address() -> None:
    with socket.socket() as busy:
        busy.bind(("127.0.0.1", 0))
        busy.listen()
        address = f"/ip4/127.0.0.1/tcp/{busy.getsockname()[1]}"
        with pytest.raises(ListenError) as caught:
            await Libp2pNetwork(make_config(1, 2, {}, {"data": address})).run(EventLog())
        assert caught.value.address == f"127.0.0.1:{busy.getsockname()[1]}"


async def test_port_of_another_libp2p_host_is_not_shared() -> None:
    """libp2p's own listener sets SO_REUSEPORT, so two nodes would each get half of the connections."""
    async with run_node(make_config(1, 2, {})) as node:
        address = node.network.get_listen_addresses()["open"]
        with pytest.raises(ListenError):
            await Libp2pNetwork(make_config(0, 2, {}, {"open": address})).run(EventLog())


async def test_all_hosts_accept_connections_after_startup() -> None:
    async with run_node(make_config(1, 2, {})) as node:
        addresses = node.network.get_listen_addresses()
        assert list(addresses) == ["votes", "data", "open"]
        for address in addresses.values():
            stream = await trio.open_tcp_stream("127.0.0.1", int(address.rsplit("/", 1)[1]))
            await stream.aclose()


@pytest.mark.parametrize("stream", ["votes", "data"])
async def test_untrusted_peer_is_rejected_by_validator_hosts(stream: StreamName) -> None:
    async with run_node(make_config(1, 2, {})) as node:
        await connect_until_closed(node, stream, UNTRUSTED)
        assert node.count(f"{stream}_untrusted_rejected") == 1


async def test_open_host_identity_is_rejected_by_the_votes_host() -> None:
    async with run_node(make_config(1, 2, {})) as node:
        await connect_until_closed(node, "votes", SEEDS["open"][0])
        assert node.count("votes_untrusted_rejected") == 1


async def test_full_host_rejects_untrusted_peers_but_accepts_allowed_peers() -> None:
    allowed = frozenset({get_peer(4, "open").peer_id})
    config = replace(make_config(1, 2, {}), limits=PeerLimits(max_peers=0), allowed_peer_ids=allowed)
    async with run_node(config) as node:
        await connect_until_closed(node, "open", UNTRUSTED)
        assert node.count("untrusted_rejected") == 1
        full = replace(
            create_full_node(node.network.get_listen_addresses()),
            open=replace(config.open, seed=SEEDS["open"][4], address="/ip4/127.0.0.1/tcp/0"),
        )
        async with run_node(full) as follower:
            await wait_until(lambda: "node1" in follower.open_peers)


async def test_full_node_replaces_an_idle_peer_at_its_own_address() -> None:
    config = replace(create_isolated_validator(), limits=PeerLimits(max_peers_per_address=2))
    async with run_node(config) as node, trio.open_nursery() as squatters:
        for number in range(2):
            squatters.start_soon(connect_until_closed, node, "open", bytes([90 + number]) * 32)
        await wait_until(lambda: node.network.get_statistics().untrusted_peers == 2)
        async with run_node(create_full_node(node.network.get_listen_addresses())) as follower:
            await wait_until(lambda: "node1" in follower.open_peers)
            await node.wait_for_count("open_evicted")
        squatters.cancel_scope.cancel()


async def test_follower_that_sends_more_than_a_request_is_disconnected() -> None:
    async with (
        run_node(create_isolated_validator()) as node,
        run_node(create_full_node(node.network.get_listen_addresses())) as follower,
    ):
        await wait_until(lambda: follower.network.send("node1", "open", bytes(MAX_FOLLOWER_MESSAGE_BYTES + 1)))
        await node.wait_for_count("open_violation")


async def test_third_strike_disconnects_and_bans_a_follower() -> None:
    async with run_node(create_isolated_validator()) as node:
        async with run_node(create_full_node(node.network.get_listen_addresses())):
            name = get_peer(0, "open").peer_id
            await node.wait_for_event(FollowerUp(name))
            for _ in range(3):
                node.network.report_misbehaviour(name, "invalid greeting")
            await node.wait_for_event(FollowerDown(name))
        await connect_until_closed(node, "open", SEEDS["open"][0])
        assert node.count("banned_rejected") >= 1


async def test_full_node_exchanges_messages_on_the_open_stream() -> None:
    async with run_node(create_isolated_validator()) as node:
        name = get_peer(0, "open").peer_id
        async with run_node(create_full_node(node.network.get_listen_addresses())) as follower:
            await wait_until(lambda: "node1" in follower.open_peers)
            await node.wait_for_event(FollowerUp(name))
            assert follower.network.send("node1", "open", b"question")
            await node.wait_for_event(MessageArrived(name, "open", b"question"))
            assert node.network.send(name, "open", bytes(1 << 20))
            await follower.wait_for_event(MessageArrived("node1", "open", bytes(1 << 20)))
            assert not node.network.send(name, "votes", b"x")
        await node.wait_for_event(FollowerDown(name))


async def test_nodes_with_different_network_ids_never_come_up() -> None:
    async with run_node(make_config(1, 2, {})) as node:
        addresses = node.network.get_listen_addresses()
        other = replace(make_config(0, 2, {1: addresses}), genesis_hash=b"other-net")
        async with run_node(other) as untrusted:
            await node.wait_for_count("votes_connection_lost", 2)
            assert node.log == untrusted.log == []


async def test_closed_inbound_connections_leak_no_slots_or_tasks() -> None:
    async with run_node(make_config(1, 2, {})) as node:
        await connect_until_closed(node, "votes", UNTRUSTED)
        await node.wait_for_count("votes_untrusted_rejected", 1)
        before = trio.lowlevel.current_statistics().tasks_living
        for _ in range(12):
            await connect_until_closed(node, "votes", UNTRUSTED)
        await wait_until(lambda: trio.lowlevel.current_statistics().tasks_living <= before)
        swarm = node.network._hosts["votes"].libp2p._swarm
        assert swarm.connections == {}
        assert swarm.auto_connector._recent_disconnects == {}


async def test_idle_handshakes_are_evicted_so_that_new_peers_can_connect() -> None:
    async with run_node(make_config(1, 2, {})) as node:
        address = node.network.get_listen_addresses()["votes"]
        port = int(address.rsplit("/", 1)[1])
        idle = [await trio.open_tcp_stream("127.0.0.1", port) for _ in range(70)]
        await node.wait_for_count("handshake_evicted", 6)
        await connect_until_closed(node, "votes", UNTRUSTED)
        assert node.count("votes_untrusted_rejected") == 1
        for stream in idle:
            await stream.aclose()


async def test_dial_fails_if_the_host_has_another_identity() -> None:
    async def serve(connection: PeerConnection) -> bool:
        return True

    async with run_node(make_config(1, 2, {})) as node, run_raw_host(UNTRUSTED, "open") as host:
        address = node.network.get_listen_addresses()["open"]
        assert await host.dial(get_peer(1, "open", address), serve)
        assert not await host.dial(get_peer(2, "open", address), serve)


async def connect_until_closed(node: RunningNetwork, stream: StreamName, seed: bytes) -> None:
    """Connect to a host with the key `seed`, and wait for the host to close the connection."""

    async def serve(connection: PeerConnection) -> bool:
        await connection.wait_closed()
        return True

    async with run_raw_host(seed, stream) as host:
        with trio.fail_after(TIMEOUT_SECONDS):
            assert await host.dial(get_peer(1, stream, node.network.get_listen_addresses()[stream]), serve)
