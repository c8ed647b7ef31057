"""A slow link or an outage delays a transaction only for as long as it has to (L9b, O7). All times are virtual."""

import pytest
import trio

from sequencer import sdk
from sequencer.protocol.items.outcome import Status
from sequencer.testing import Devnet
from tests.support.waiting import pass_virtual_time


def list_accounts(devnet: Devnet) -> list[sdk.Account]:
    with devnet.client() as client:
        return [sdk.Account(entry.seed) for entry in client.get_dev_accounts() if entry.name.startswith("load")]


@pytest.mark.devnet(4, "alpha:key_value,gamma:key_value:executors=1", profile="public", time="virtual", seed=1)
def test_L9b_queue_does_not_grow_while_the_quorum_needs_a_slow_link(devnet: Devnet) -> None:
    accounts = list_accounts(devnet)
    for name in devnet.nodes:
        devnet.delay(name, 50)
    devnet.kill("val3")
    devnet.delay("val1", 1_500, to="val2")
    devnet.delay("val2", 1_500, to="val1")
    devnet.wait_for_height(["val0"], devnet.get_height("val0") + 3)

    async def write(client: sdk.Client, account: sdk.Account, rollups: list[str], key: str) -> None:
        builder = sdk.BundleBuilder(client.genesis)
        for rollup in rollups:
            builder.add_leg(rollup, account, [sdk.operation("add", key, 1)])
        receipt = await client.transact(builder, account, seconds=25)
        assert receipt.status is Status.COMMIT

    async def write_each_second() -> None:
        async with sdk.Client(devnet.get_url("val1")) as first, sdk.Client(devnet.get_url("val2")) as second:
            await first.fetch_genesis()
            await second.fetch_genesis()
            async with trio.open_nursery() as nursery:
                for number in range(20):
                    nursery.start_soon(write, first, accounts[number % 8], ["alpha"], f"kv/{number}")
                    if number % 2 == 0:
                        nursery.start_soon(write, second, accounts[8 + number // 2 % 8], ["alpha", "gamma"], "kv/pool")
                    await pass_virtual_time(1)

    trio.run(write_each_second)


@pytest.mark.parametrize("outage_seconds", [75, 300])
@pytest.mark.devnet(1, "alpha:key_value", full_nodes=1, profile="public", time="virtual", seed=1)
def test_O7_transactions_that_a_full_node_takes_during_an_outage_run_soon_after_it(
    devnet: Devnet, outage_seconds: int
) -> None:
    account = list_accounts(devnet)[0]
    devnet.delay("full0", 300)
    devnet.wait_for_height(["full0"], 4)
    with sdk.SyncClient(devnet.get_url("full0")) as client:
        builder = sdk.BundleBuilder(client.fetch_genesis()).add_leg("alpha", account, [sdk.operation("add", "kv/a", 1)])
        bundles = [sdk.sign_bundle(builder.build(account, sequence, 0), [account]) for sequence in range(3)]
        devnet.kill("val0")
        client.send_many(bundles)
        trio.run(pass_virtual_time, outage_seconds)
        devnet.restart("val0")
        assert client.wait_for_final(bundles[-1].id, 10).status is Status.COMMIT
