"""A slow name server delays connections to peers, nodes and providers, and does not prevent them."""

from collections.abc import Iterator
from contextlib import aclosing
from dataclasses import replace
from typing import Any

import anyio
import pytest
import trio

from p2p import host_names
from p2p.errors import DialFailure
from p2p.network import LocalHost, NetworkConfig, RemotePeer
from sequencer.node.extensions.development.provider import Provider
from sequencer.sdk import Client
from sequencer.sdk.bridge import L1Client
from sequencer.sdk.connection.transport import Endpoint
from sequencer.sdk.errors import UnreachableError
from sequencer.testing.devnet.api import Devnet
from tests.support.name_server import NAME, NameServer, run_name_server
from tests.support.p2p_cluster import ANY_PORT, NETWORK_ID, SEEDS, get_peer, make_config, run_node, run_raw_host
from tests.support.upstream import run_proxy

SILENT_SERVER_SECONDS = 5.1
"""What a silent first name server adds to each lookup."""


@pytest.fixture
def names() -> Iterator[NameServer]:
    with run_name_server() as server:
        server.delay_seconds = SILENT_SERVER_SECONDS
        yield server


@pytest.fixture(scope="module")
def urls() -> Iterator[list[str]]:
    with Devnet(1, "alpha", full_nodes=1, options=["--set", f'rpc.allowed_hosts=["{NAME}"]']) as devnet:
        yield [devnet.get_url(node).replace("127.0.0.1", NAME) for node in devnet.nodes]


@pytest.mark.release
async def test_peer_is_dialed_at_the_first_attempt(names: NameServer) -> None:
    async with run_node(replace(make_config(0, 1, {}), heartbeat_seconds=1.0, silence_seconds=30.0)) as validator:
        address = validator.network.get_listen_addresses()["open"].replace("ip4/127.0.0.1", f"dns/{NAME}")
        upstream = RemotePeer("node0", None, None, get_peer(0, "open", address))
        config = NetworkConfig("follower", NETWORK_ID, LocalHost(b"f" * 32, ANY_PORT), None, None, (upstream,))
        async with run_node(config) as follower:
            await follower.wait_for(lambda _: bool(follower.open_peers))
            assert (follower.count("dial_failed"), names.lookups) == (0, 1)


@pytest.mark.release
@pytest.mark.parametrize("is_fork", [False, True])
async def test_l1_and_the_provider_of_a_fork_are_reached(names: NameServer, is_fork: bool) -> None:
    with run_proxy("") as proxy:
        proxy.intercept = lambda call: {"result": "0x7"}
        url = proxy.url.replace("127.0.0.1", NAME)
        async with aclosing(Provider("a", [url]) if is_fork else L1Client(url, attempts=1)) as chain:
            assert await chain.get_chain_id() == 7
    assert names.lookups == 1


@pytest.mark.release
@pytest.mark.parametrize("library", ["trio", "asyncio"])
def test_client_of_several_nodes_calls_them_and_opens_a_websocket(
    urls: list[str], names: NameServer, library: str
) -> None:
    async def use_nodes() -> None:
        async with Client(urls) as client:
            await client.fetch_genesis()
            async with aclosing(client.follow_final(1)) as blocks:
                assert (await anext(blocks)).height == 1

    anyio.run(use_nodes, backend=library)
    assert names.lookups


@pytest.mark.parametrize(("delay", "subject"), [(300, "the lookup of the host name"), (0, "the connection")])
async def test_error_says_whether_the_lookup_or_the_connection_has_timed_out(
    names: NameServer, monkeypatch: pytest.MonkeyPatch, delay: float, subject: str
) -> None:
    async def stay_silent(*arguments: Any, **options: Any) -> Any:
        await trio.sleep_forever()

    names.delay_seconds = delay
    monkeypatch.setattr(host_names, "LOOKUP_SECONDS", 0.01 if delay else 300)
    monkeypatch.setattr("p2p.sockets.CONNECT_SECONDS", 0.01)
    monkeypatch.setattr("sequencer.sdk.connection.transport.CONNECT_TIMEOUT_SECONDS", 0.01)
    monkeypatch.setattr(trio, "open_tcp_stream", stay_silent)
    monkeypatch.setattr(anyio, "connect_tcp", stay_silent)
    async with Endpoint(f"http://{NAME}:9") as endpoint:
        with pytest.raises(UnreachableError, match=f"{subject} timed out") as failed_call:
            await endpoint.call("method", {})
        with pytest.raises(UnreachableError, match=f"{subject} timed out") as failed_stream:
            await endpoint.connect("/blocks", 0.01)
    assert (failed_call.value.check, failed_stream.value.check) == ("connect", "connect")
    failures: list[DialFailure] = []
    async with run_raw_host(SEEDS["open"][4], "open") as host:
        await host.dial(get_peer(1, "open", f"/dns/{NAME}/tcp/9"), stay_silent, failures.append)
    assert [failure.description.partition(" timed out")[0] for failure in failures] == [subject]
