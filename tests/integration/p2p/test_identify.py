"""The node's answer to libp2p's identify protocol."""

from dataclasses import replace

import pytest
import trio
from libp2p.identity.identify.identify import parse_identify_response
from multiaddr import Multiaddr

from p2p.connection import PeerConnection
from p2p.py_libp2p.handshake import IDENTIFY_PROTOCOL
from p2p.yamux import MAX_BODY_BYTES
from tests.support.p2p_cluster import get_peer, make_config, run_node, run_raw_host


@pytest.mark.parametrize("advertised", ["", "/dns/node.test/tcp/7"])
@pytest.mark.usefixtures("world")
async def test_answer_needs_no_timer_and_names_the_advertised_or_else_the_dialed_address(advertised: str) -> None:
    """Virtual time stands still unless a task waits for a timer or for the network."""

    async def serve(connection: PeerConnection) -> bool:
        started = trio.current_time()
        stream = await connection.open_stream(IDENTIFY_PROTOCOL)
        await stream.wait_for_bytes(1)
        answer = parse_identify_response(await stream.read(MAX_BODY_BYTES))
        assert trio.current_time() - started < 0.1
        assert [str(Multiaddr(encoded)) for encoded in answer.listen_addrs] == [advertised or address]
        assert "/meshsub/1.1.0" in answer.protocols
        return True

    config = replace(make_config(0, 1, {}), advertised_address=advertised, silence_seconds=60.0)
    async with run_node(config) as node, run_raw_host(bytes([77]) * 32, "open") as host:
        address = node.network.get_listen_addresses()["open"]
        assert await host.dial(get_peer(0, "open", address), serve)
