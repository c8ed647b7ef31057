"""Connections by name and from either side, and the diagnosis of failed dials."""

import socket
from dataclasses import replace
from functools import partial
from typing import Any

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from p2p.connection import PeerConnection
from p2p.dialer import Dialer
from p2p.network import PeerUp
from p2p.protocols import StreamName
from p2p.py_libp2p.handshake import Libp2pHost
from p2p.session import STREAM_SECONDS
from tests.support.p2p_cluster import SEEDS, STREAMS, get_peer, make_config, run_node, run_raw_host
from tests.support.waiting import pass_virtual_time, wait_until


@pytest.mark.parametrize("mover", [0, 1])
async def test_validators_connect_if_only_one_knows_the_other_by_name(mover: int) -> None:
    async with run_node(make_config(1 - mover, 2, {})) as stayed:
        listening = stayed.network.get_listen_addresses()
        named = {stream: listening[stream].replace("/ip4/127.0.0.1", "/dns/localhost") for stream in STREAMS}
        async with run_node(make_config(mover, 2, {1 - mover: named})):
            await stayed.wait_for_event(PeerUp(f"node{mover}"))


@pytest.mark.usefixtures("world")
async def test_overloaded_validators_connect_although_a_handshake_takes_ten_seconds(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    upgrade = Libp2pHost.upgrade

    async def upgrade_slowly(*arguments: Any) -> Any:
        await pass_virtual_time(10)
        return await upgrade(*arguments)

    async with run_node(make_config(1, 2, {})) as listener:
        for host in listener.network._hosts.values():
            monkeypatch.setattr(host.libp2p, "upgrade", partial(upgrade_slowly, host.libp2p))
        async with run_node(make_config(0, 2, {1: listener.network.get_listen_addresses()})):
            await listener.wait_for_event(PeerUp("node0"))


@pytest.mark.usefixtures("world")
async def test_peer_that_opens_its_stream_too_late_is_not_reported_as_one_of_another_network(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    reports: list[object] = []
    async with run_node(make_config(1, 2, {})) as listener:
        monkeypatch.setattr(listener.network._hosts["open"].libp2p, "_negotiate", lambda _: pass_virtual_time(1_000))
        monkeypatch.setattr(listener.network, "_run_open_session", lambda _, session: session.connection.wait_closed())
        config = make_config(0, 2, {1: listener.network.get_listen_addresses()})
        async with run_node(replace(config, log_warning=lambda event, **fields: reports.append(fields["reason"]))):
            await wait_until(lambda: reports)
    assert "in time" in str(reports[0])


async def test_unreachable_address_is_reported_once_per_host() -> None:
    reports: list[tuple[str, ...]] = []
    async with run_node(
        replace(make_config(0, 2, {}), log_warning=lambda event, **fields: reports.append(tuple(fields.values())))
    ) as node:
        await wait_until(lambda: len(reports) >= len(STREAMS))
        await node.wait_for_count("dial_failed", node.count("dial_failed") + len(STREAMS))
    assert [report[0] for report in reports] == ["node1"] * len(STREAMS)


async def wait_closed(connection: PeerConnection) -> bool:
    await connection.wait_closed()
    return True


async def test_connected_host_is_not_dialed_again(nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch) -> None:
    async with run_node(make_config(1, 2, {})) as node, run_raw_host(SEEDS["open"][4], "open") as host:
        remote = get_peer(1, "open", node.network.get_listen_addresses()["open"])
        nursery.start_soon(host.dial, remote, wait_closed)
        await wait_until(lambda: host.connections)
        monkeypatch.setattr(host, "dial", lambda *_: pytest.fail("dialed"))
        with trio.CancelScope() as scope:
            async with trio.open_nursery() as dialing:
                dialing.start_soon(Dialer(host, remote, wait_closed, lambda _: False, (1, 1), print).run)
                await wait_all_tasks_blocked()
                scope.cancel()


async def test_name_is_resolved_at_each_dial(monkeypatch: pytest.MonkeyPatch) -> None:
    names = []
    resolve = socket.getaddrinfo

    def record(name: Any, *arguments: Any) -> Any:
        results = resolve(name, *arguments)  # Trio first tries to parse the name as an address, which raises here.
        names.append(name)
        return results

    monkeypatch.setattr(socket, "getaddrinfo", record)
    async with run_raw_host(SEEDS["open"][4], "open") as host:
        for _ in range(2):
            assert not await host.dial(get_peer(1, "open", "/dns/localhost/tcp/9"), wait_closed)
    assert names.count(b"localhost") == 2


@pytest.mark.parametrize(("stream", "number"), [("votes", 0), ("open", 0), ("open", 4)])
async def test_second_connection_of_a_peer_closes_both(
    stream: StreamName, number: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The first connection does not answer in time. Peer 0 is a validator, and peer 4 is untrusted."""
    monkeypatch.setattr("p2p.host.PING_SECONDS", 0)
    async with (
        run_node(replace(make_config(1, 2, {}), silence_seconds=1_000)) as node,
        run_raw_host(SEEDS[stream][number], stream) as first,
        run_raw_host(SEEDS[stream][number], stream) as second,
    ):
        remote = get_peer(1, stream, node.network.get_listen_addresses()[stream])
        with trio.fail_after(STREAM_SECONDS):  # From then on, the node would close a connection without streams anyway.
            async with trio.open_nursery() as nursery:
                nursery.start_soon(first.dial, remote, wait_closed)
                await wait_until(lambda: node.network._hosts[stream].connections)
                nursery.start_soon(second.dial, remote, wait_closed)
        assert node.count("duplicate_connection") == 1
