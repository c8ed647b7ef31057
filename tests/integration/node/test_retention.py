"""A node prunes according to its own settings, and its errors say so."""

import re
from pathlib import Path

import pytest
import trio

from sequencer.cli.main import main
from sequencer.node.home.home import change_setting
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.sdk import BundleBuilder, sign_bundle
from sequencer.sdk.errors import DroppedError, NotFinalError
from sequencer.sdk.sending.parcels import Parcel
from sequencer.sdk.sending.submission import Submission
from sequencer.testing.devnet.virtual.world import World
from tests.support.homes import Homes
from tests.support.node_calls import send_transfer
from tests.support.waiting import sleep_between_polls


async def prune(homes: Homes, item_id: str) -> None:
    """Shorten the retention only now, because the receipt could otherwise be pruned before it is fetched."""
    await homes.kill()
    change_setting(homes.get_home("val0"), "storage.retain_heights", "4")
    change_setting(homes.get_home("val0"), "storage.retain_seconds", "0")
    await homes.start()
    async with homes.client("val0") as client:
        with trio.fail_after(60):
            while (await client.call("seq_getBundleReceipt", {"id": item_id}))["status"] != "unknown":
                await sleep_between_polls()


async def test_L7_queries_for_pruned_data_report_the_oldest_height(
    tmp_path: Path, world: World, capsys: pytest.CaptureFixture[str]
) -> None:
    homes = Homes(tmp_path, world, ("val0",))
    await homes.start()
    item_id = "0x" + (await send_transfer(homes, "val0", 1)).bundle_id.hex()
    await prune(homes, item_id)
    out = ("--out", str(tmp_path / "proof"))
    for command in (
        ("proof", "receipt", item_id, *out),
        ("bundle", "trace", item_id),
        ("proof", "get", "outcome", "--id", item_id, *out),
        ("proof", "get", "inclusion", "--id", item_id, *out),
        ("proof", "get", "list", "--rollup", "alpha", "--height", "1", *out),
    ):
        assert await trio.to_thread.run_sync(main, [*command, "--rpc", homes.get_url("val0")]) == 2
        assert re.search(r"pruned.*oldest height.* \d+", capsys.readouterr().err)


async def test_executed_transaction_that_is_pruned_is_not_reported_as_replaced(tmp_path: Path, world: World) -> None:
    """A sender that believed such a report would pay again with the next sequence number."""
    homes = Homes(tmp_path, world, ("val0",))
    alice = homes.accounts["alice"]
    bob = homes.accounts["bob"]

    def pay(valid_from: int) -> SignedBundle:
        builder = BundleBuilder(homes.genesis).add_payment(alice, bob.address, 1)
        return sign_bundle(builder.build(alice, 0, valid_from), [alice])

    executed = pay(0)
    rival = pay(10**6)
    await homes.start()
    async with homes.client("val0") as client:
        await client.send_and_wait(executed)
    await prune(homes, "0x" + executed.id.hex())

    async with homes.client("val0") as client:

        async def resend(signed: SignedBundle) -> None:
            submission = Submission(Parcel.for_item(client, signed), 60)
            submission.is_exposed = True
            await submission.submit()

        with pytest.raises(NotFinalError, match="may have executed") as caught:
            await resend(executed)
        assert not isinstance(caught.value, DroppedError)
        with pytest.raises(DroppedError, match="was replaced"):  # No pruned block could contain it.
            await resend(rival)
