"""Completing an id must not reveal the bundles that a validator holds in private."""

import pytest

from sequencer.node.home.home import ACCOUNTS_FILE
from sequencer.sdk import BundleBuilder, operation, sign_bundle
from tests.support.homes import Homes


@pytest.mark.parametrize("is_devnet", [True, False])
async def test_only_a_devnet_completes_the_id_of_a_waiting_bundle(world, tmp_path, is_devnet):
    homes = Homes(tmp_path, world, ("val0", "val1"))
    if not is_devnet:
        (homes.get_home("val0") / ACCOUNTS_FILE).unlink()
    await homes.start()
    alice = homes.accounts["alice"]
    builder = BundleBuilder(homes.genesis).add_leg("alpha", alice, [operation("add", "kv/held", 1)])
    async with homes.client("val0") as client:
        await client.transact(builder, alice)
        held = sign_bundle(builder.build(alice, 0, (await client.get_status()).height, nonce_key=7), [alice])
        await homes.kill("val1")
        await client.send(held)
        whole = f"0x{held.id.hex()}"
        found = await client.call("seq_findIds", {"prefix": whole[:10]}, "?allow_stale=true")
    assert found == ([whole] if is_devnet else [])
