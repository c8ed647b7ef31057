"""A network whose clocks were an hour ahead for a moment."""

from sequencer.sdk import Account, BundleBuilder, Status, operation
from sequencer.sdk.evm import Call, SyncEvmClient, derive_key
from sequencer.testing import Devnet, wait_until
from tests.support.addresses import make_address
from tests.support.tools import needs_engine

pytestmark = needs_engine

MAX_SECONDS = 120


def test_payments_deadlines_and_epochs_go_on_and_health_reports_the_difference() -> None:
    rollups = "alpha,inner:evm,outer:evm:executors=1"
    with (
        Devnet(2, rollups, options=["--epoch-seconds", "2"], time="virtual", seed=1) as devnet,
        devnet.client() as client,
    ):
        for name in ("val0", "val1"):
            devnet.clock_skew(name, 3_600)
        devnet.wait_for_height(["val0"], devnet.get_height("val0") + 4)
        devnet.heal()
        wait_until(lambda: "block_time_ahead" in client.get_status().warnings, MAX_SECONDS, "the warning")

        alice = Account(client.get_dev_accounts()[0].seed)
        payment = BundleBuilder(client.fetch_genesis()).add_leg(
            "alpha", alice, [operation("transfer", "gold", make_address(0), 1)]
        )
        assert client.transact(payment, alice).status is Status.COMMIT
        calls = [Call(name, b"\x77" * 20, key=derive_key(0), value=7, gas=51_000) for name in ("inner", "outer")]
        with SyncEvmClient(devnet.list_urls()) as evm:
            assert evm.send_bundle(calls, payer=alice).is_committed
            assert evm.transact(calls[1]).is_committed  # The gateway pays for this one.

        devnet.kill("val1")
        devnet.restart("val1")
        epoch = client.get_status().epoch
        wait_until(lambda: client.get_status().epoch > epoch + 1, MAX_SECONDS, "a whole epoch")
