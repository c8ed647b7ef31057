"""Tests of the sender and the block stream against real nodes."""

from __future__ import annotations

from contextlib import aclosing
from pathlib import Path

import trio

from sequencer.sdk import BundleBuilder, Client, Completion, Fate, open_sender, operation, sign_bundle
from sequencer.sdk.finality import FinalBlock
from tests.support.node_cluster import NodeCluster


async def test_sender_survives_a_crash_and_a_restarted_node_streams_the_same_blocks(
    tmp_path: Path, nursery: trio.Nursery
) -> None:
    cluster = NodeCluster(tmp_path, nursery)
    await cluster.start()
    await cluster.wait_for_height(1)
    alice, bob = cluster.accounts["alice"], cluster.accounts["bob"]
    builder = BundleBuilder(cluster.genesis).add_leg("alpha", alice, [operation("transfer", "gold", bob.address, 1)])
    client = Client([node.addresses.rpc for node in cluster.nodes.values() if node.addresses], cluster.genesis)
    done: list[Completion] = []
    live: list[FinalBlock] = []
    first = cluster.names[0]
    async with client, open_sender(client, done.append, live.append, accept_seconds=30, max_transactions=40) as sender:
        for number in range(120):
            await sender.send(sign_bundle(builder.build(alice, number // 4, 1, nonce_key=number % 4), [alice]))
            if number == 60:
                await cluster.kill(first)
        await sender.drain()
    assert [completion.fate for completion in done] == [Fate.FINAL] * 120

    await cluster.start(first)
    async with cluster.nodes[first].client as client, aclosing(client.follow_final(live[0].height)) as stored:
        for block in live:
            assert (await anext(stored)).transactions == block.transactions
    await cluster.kill()
