"""The durability of `accepted`, on a validator that reaches no peer (O5)."""

from pathlib import Path

from sequencer.protocol.items.outcome import Status
from sequencer.sdk.builder import BundleBuilder, operation, sign_bundle
from sequencer.testing.devnet.virtual.world import World
from tests.support.homes import Homes
from tests.support.node_calls import get_gold
from tests.support.waiting import sleep_between_polls


async def test_O5_transactions_accepted_just_before_sigkill_commit_without_being_resent(
    world: World, tmp_path: Path
) -> None:
    homes = Homes(tmp_path, world)
    alice = homes.accounts["alice"]
    bob = homes.accounts["bob"]
    builder = BundleBuilder(homes.genesis).add_leg("alpha", alice, [operation("transfer", "gold", bob.address, 1)])
    bundles = [sign_bundle(builder.build(alice, sequence, 0), [alice]) for sequence in range(40)]

    await homes.start()
    async with homes.client("val0") as client:
        # The validator must first catch up, and hear from a quorum (D3b).
        while (await client.get_status()).problems:
            await sleep_between_polls()
    await homes.kill("val1", "val2", "val3")
    async with homes.client("val0") as client:
        assert {result.status for result in await client.send_many(bundles)} == {"accepted"}
        await homes.kill("val0")
    await homes.start()

    async with homes.client("val1") as client:
        assert (await client.wait_for_final(bundles[-1].id, seconds=60)).status is Status.COMMIT
    assert await get_gold(homes, "val1", "bob") == 1_000_040
