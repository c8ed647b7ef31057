"""Full nodes following validators, switching between them and relaying transactions."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest
import trio

from p2p.protocols import StreamName
from sequencer.node.node import make_libp2p_network
from sequencer.protocol.host.peer_messages import Stream, SyncResponse, decode_message, encode_message
from sequencer.protocol.items.outcome import Status
from sequencer.replica.sync import servers
from tests.support.node_cluster import NAMES, NodeCluster

FULL = "full0"


class BlockForger:
    """Alters the timestamp of the last block in each response that one validator sends to followers."""

    def __init__(self, cluster: NodeCluster, name: str) -> None:
        self.forged_count = 0
        network = cluster.hub.get(name)
        self._send, network.send = network.send, self.send  # type: ignore[method-assign]  # intercepts responses

    def send(self, name: str, stream: StreamName, payload: bytes) -> bool:
        message = decode_message(payload, Stream.DATA) if stream == "open" else None
        if isinstance(message, SyncResponse) and message.blocks:
            self.forged_count += 1
            last = message.blocks[-1]
            forged = replace(last, header=replace(last.header, time_ms=last.header.time_ms + 1))
            payload = encode_message(replace(message, blocks=(*message.blocks[:-1], forged)))
        return self._send(name, stream, payload)


async def test_transfer_sent_to_a_full_node_is_finalized(nursery: trio.Nursery, tmp_path: Path) -> None:
    cluster = NodeCluster(tmp_path, nursery)
    await cluster.start()
    await cluster.start_full_node(FULL)

    receipt = await cluster.transfer(FULL, 100)

    assert receipt.status is Status.COMMIT
    await cluster.wait_for_height(receipt.height)
    assert {await cluster.get_gold(name, "bob") for name in (*NAMES, FULL)} == {1_000_100}
    assert await cluster.get_commitments(FULL, receipt.height) == await cluster.get_commitments("val0", receipt.height)
    async with cluster.nodes[FULL].client as client:
        status = await client.call("seq_status", {})
    assert (status["role"], status["alarm"], status["peers"]) == ("full", None, 4)
    nursery.cancel_scope.cancel()


async def test_restarted_full_node_catches_up(nursery: trio.Nursery, tmp_path: Path) -> None:
    cluster = NodeCluster(tmp_path, nursery)
    await cluster.start()
    await cluster.start_full_node(FULL)
    await cluster.wait_for_height((await cluster.transfer("val0", 5)).height, FULL, "val1")
    await cluster.kill(FULL)
    await cluster.transfer("val1", 6)

    await cluster.start(FULL)

    height = await cluster.get_height("val1")
    await cluster.wait_for_height(height, FULL, "val0")
    assert await cluster.get_gold(FULL, "bob") == 1_000_011
    assert await cluster.get_commitments(FULL, height) == await cluster.get_commitments("val0", height)
    nursery.cancel_scope.cancel()


@pytest.mark.parametrize("fault", ["hold", "partition"])
async def test_full_node_switches_away_from_an_unresponsive_validator(
    nursery: trio.Nursery, tmp_path: Path, fault: str
) -> None:
    cluster = NodeCluster(tmp_path, nursery)
    await cluster.start()
    await cluster.start_full_node(FULL)
    await cluster.wait_for_height(3, FULL)
    followed = await get_followed(cluster)
    if fault == "hold":
        cluster.hub.hold(followed, FULL)
    else:
        cluster.hub.partition(followed, FULL)

    await cluster.wait_for_height(await cluster.get_height("val0") + 10, FULL)

    assert await get_followed(cluster) != followed
    nursery.cancel_scope.cancel()


async def test_full_node_bans_a_validator_that_forges_a_block_and_switches(
    nursery: trio.Nursery, tmp_path: Path
) -> None:
    cluster = NodeCluster(tmp_path, nursery)
    await cluster.start()
    forger = BlockForger(cluster, "val0")
    await cluster.start_full_node(FULL)

    await cluster.wait_for_height(await cluster.get_height("val1") + 3, FULL)

    assert forger.forged_count == 1
    assert await get_followed(cluster) != "val0"
    assert [entry["peer"] for entry in cluster.read_log(FULL) if entry["event"] == "peer_banned"] == ["val0"]
    height = await cluster.get_height(FULL)
    assert await cluster.get_commitments(FULL, height) == await cluster.get_commitments("val1", height)
    nursery.cancel_scope.cancel()


async def test_L6_batches_of_an_oversized_block_are_fetched_separately(
    nursery: trio.Nursery, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(servers, "MAX_RESPONSE_BYTES", 2_000)  # no block with a batch fits
    cluster = NodeCluster(tmp_path, nursery)
    await cluster.start()
    await cluster.start_full_node(FULL)

    receipt = await cluster.transfer("val0", 7)

    await cluster.wait_for_height(receipt.height, FULL)
    assert await cluster.get_gold(FULL, "bob") == 1_000_007
    assert await count(cluster, "follower_batches_served") >= 1
    assert await count(cluster, "follower_messages_invalid") == 0
    nursery.cancel_scope.cancel()


async def test_full_node_follows_and_gossips_over_libp2p(nursery: trio.Nursery, tmp_path: Path) -> None:
    cluster = NodeCluster(tmp_path, nursery, ("val0",), make_libp2p_network)
    await cluster.start()
    await cluster.start_full_node(FULL)

    receipt = await cluster.transfer(FULL, 100)

    assert receipt.status is Status.COMMIT
    assert await cluster.get_commitments(FULL, receipt.height) == await cluster.get_commitments("val0", receipt.height)
    assert await count(cluster, "gossip_items_published", FULL) >= 1
    nursery.cancel_scope.cancel()


async def count(cluster: NodeCluster, event: str, *names: str) -> float:
    """Return the sum of an event counter over the named nodes, or over all nodes."""
    found = [await cluster.get_metrics(name, f'event="{event}"') for name in names or cluster.nodes]
    return sum(sum(samples) for samples in found)


async def get_followed(cluster: NodeCluster) -> str:
    """Wait until the full node follows a validator, and return that validator's name."""
    async with cluster.nodes[FULL].client as client:
        while (followed := (await client.call("seq_status", {}))["following"]) is None:
            await trio.lowlevel.checkpoint()
    return str(followed)


async def test_full_node_without_peers_reports_its_dial_errors(
    nursery: trio.Nursery, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = NodeCluster(tmp_path, nursery)
    await cluster.start_full_node(FULL)
    network = cluster.hub.get(FULL)
    statistics = replace(network.get_statistics(), dial_errors={"val0": "timed out"})
    monkeypatch.setattr(network, "get_statistics", lambda: statistics)
    async with cluster.nodes[FULL].client as client:
        assert "val0: timed out" in (await client.call("seq_status", {}))["sync_state"]
    nursery.cancel_scope.cancel()
