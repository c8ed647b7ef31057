"""Tests of the sender and the block stream against real nodes."""

from contextlib import aclosing
from pathlib import Path

from sequencer.sdk import BundleBuilder, Client, Completion, Fate, open_sender, operation, sign_bundle
from sequencer.sdk.verification.finality import FinalBlock
from sequencer.testing.devnet.virtual.world import World
from tests.support.homes import Homes
from tests.support.node_calls import wait_for_height


async def test_sender_survives_a_crash_and_a_restarted_node_streams_the_same_blocks(
    tmp_path: Path, world: World
) -> None:
    homes = Homes(tmp_path, world)
    await homes.start()
    await wait_for_height(homes, 1)
    alice = homes.accounts["alice"]
    bob = homes.accounts["bob"]
    builder = BundleBuilder(homes.genesis).add_leg("alpha", alice, [operation("transfer", "gold", bob.address, 1)])
    client = Client([node.addresses.rpc for node in homes.nodes.values() if node.addresses], homes.genesis)
    done: list[Completion] = []
    live: list[FinalBlock] = []
    first = homes.names[0]
    async with client, open_sender(client, done.append, live.append, accept_seconds=30, max_transactions=40) as sender:
        for number in range(120):
            await sender.send(sign_bundle(builder.build(alice, number // 4, 1, nonce_key=number % 4), [alice]))
            if number == 60:
                await homes.kill(first)
        await sender.drain()
    assert [completion.fate for completion in done] == [Fate.FINAL] * 120

    await homes.start(first)
    async with homes.client(first) as client, aclosing(client.follow_final(live[0].height)) as stored:
        for block in live:
            assert (await anext(stored)).transactions == block.transactions
    await homes.kill()
