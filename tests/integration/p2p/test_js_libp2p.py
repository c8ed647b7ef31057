"""Wire compatibility with stock js-libp2p: the handshake in both roles, yamux flow control and gossip."""

import random
import subprocess
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

import trio

from p2p.network import FollowerUp, GossipArrived, NetworkConfig, RemotePeer
from p2p.protocols import LIMITS, MAX_GOSSIP_BYTES, get_exchange_protocol_id, get_gossip_topic, get_protocol_id
from p2p.yamux import INITIAL_WINDOW_BYTES
from tests.support.p2p_cluster import (
    NETWORK_ID,
    SEEDS,
    TIMEOUT_SECONDS,
    RunningNetwork,
    create_remote,
    get_peer,
    make_config,
    run_node,
)
from tests.support.tools import needs_node
from tests.support.waiting import wait_until

JS_DIRECTORY = Path(__file__).parent / "js"
JS_PEER_ID = get_peer(1, "open").peer_id

pytestmark = needs_node


def make_full_node(*peers: RemotePeer) -> NetworkConfig:
    return replace(make_config(0, 1, {}), votes=None, data=None, peers=peers, silence_seconds=TIMEOUT_SECONDS)


@asynccontextmanager
async def run_js_peer(*dial: str) -> AsyncIterator[str]:
    """Run the echoing peer and yield its listen address."""
    protocol = get_protocol_id("open", NETWORK_ID)
    topic = get_gossip_topic("items", NETWORK_ID)
    command = ["node", str(JS_DIRECTORY / "peer.mjs"), SEEDS["open"][1].hex(), protocol, topic, *dial]
    process = await trio.lowlevel.open_process(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    assert process.stdio is not None
    try:
        address, _, peer_id = (await process.stdio.receive_some()).decode().strip().partition("/p2p/")
        assert peer_id == JS_PEER_ID
        yield address
    finally:
        process.kill()
        with trio.CancelScope(shield=True):
            await process.stdio.aclose()
            await process.wait()


async def exchange_messages_and_gossip(node: RunningNetwork, name: str) -> None:
    """Both exchanges exceed the windows of their streams, so they depend on window updates in both directions."""
    generate = random.Random(1).randbytes
    largest = LIMITS["open"].max_message_bytes
    for size in (0, 1, INITIAL_WINDOW_BYTES + 1, largest, largest):
        payload = generate(size)
        assert node.network.send(name, "open", payload)
        assert await node.wait_for_messages(1) == [payload]
    await wait_until(lambda: node.network.get_statistics().gossip_peers == 1)
    for _ in range(2 * INITIAL_WINDOW_BYTES // MAX_GOSSIP_BYTES):
        data = generate(MAX_GOSSIP_BYTES)
        assert await node.network.publish(data)
        await node.wait_for_event(GossipArrived(JS_PEER_ID, data[::-1]))
    # An idle connection stays open only if js-libp2p answers a ping.
    muxer = node.network._hosts["open"].connections[0].muxer
    await wait_until(lambda: muxer._silent_intervals > 0)
    await wait_until(lambda: muxer._silent_intervals == 0)
    assert muxer.close_reason is None


async def test_js_peer_that_dials_the_node_exchanges_large_messages_and_gossip() -> None:
    async with run_node(replace(make_full_node(), allowed_peer_ids=frozenset({JS_PEER_ID}))) as node:
        address = node.network.get_listen_addresses()["open"]
        async with run_js_peer(f"{address}/p2p/{get_peer(0, 'open').peer_id}"):
            await node.wait_for_event(FollowerUp(JS_PEER_ID))
            await exchange_messages_and_gossip(node, JS_PEER_ID)


async def test_js_peer_that_the_node_dials_exchanges_large_messages_and_gossip() -> None:
    async with run_js_peer() as address, run_node(make_full_node(create_remote(1, {"open": address}))) as node:
        await wait_until(lambda: "node1" in node.open_peers)
        await exchange_messages_and_gossip(node, "node1")


async def test_js_peer_and_the_node_verify_each_others_peer_records() -> None:
    config = replace(make_full_node(), advertised_address="/ip4/127.0.0.1/tcp/21002")
    suffix = f"/p2p/{get_peer(0, 'open').peer_id}"
    async with run_node(config) as node:
        target = node.network.get_listen_addresses()["open"] + suffix
        arguments = [get_exchange_protocol_id(NETWORK_ID), target, "/ip4/127.0.0.1/tcp/9"]
        result = await trio.run_process(["node", str(JS_DIRECTORY / "records.mjs"), *arguments], capture_stdout=True)
    node_address, returned_address = result.stdout.decode().split()
    assert node_address == config.advertised_address + suffix
    assert returned_address.startswith("/ip4/127.0.0.1/tcp/9/p2p/")  # The node has verified and stored that record.
