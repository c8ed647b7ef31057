"""An encrypted bundle is not revealed for a cause that its client could know or pay for in advance (H8, H11)."""

import json
from pathlib import Path
from threading import Event

import pytest

from sequencer.protocol.items.bundle import HeightWindow, TimeWindow
from sequencer.protocol.items.outcome import Status
from sequencer.sdk import Account, BundleBuilder, LocalError, RejectedError, SyncClient, operation, sign_bundle
from sequencer.sdk.evm import Call, SyncEvmClient, derive_key
from sequencer.sdk.plaintext_costs import estimate_waiting
from sequencer.testing import Devnet, wait_until
from tests.support.devnet import INIT_TIMING, run_cli
from tests.support.tools import needs_engine

PAYEE = Account(b"\x77" * 32).address
GAMMA = "alpha,gamma:transfer:executors=1"


def start(rollups: str, *options: str, **more) -> Devnet:
    return Devnet(1, rollups, options=[*INIT_TIMING, *options], time="virtual", seed=1, strict=False, **more)


def get_account(client: SyncClient, index: int = 0) -> Account:
    return Account(client.get_dev_accounts()[index].seed)


def make_payment(client: SyncClient, sender: Account, *rollups: str, conditions=()) -> BundleBuilder:
    builder = BundleBuilder(client.fetch_genesis())
    for rollup in rollups:
        builder.add_leg(rollup, sender, [operation("transfer", "gold", PAYEE, 1)], conditions=conditions)
    return builder


def get_warnings(devnet: Devnet, node: str = "val0") -> list[str]:
    return list(devnet.call(node, "seq_status")["warnings"])


def test_idle_rollup_with_dead_executors_gets_no_encrypted_bundle_until_they_return(tmp_path: Path) -> None:
    with start(GAMMA) as devnet, SyncClient(devnet.get_url("val0")) as client:
        alice = get_account(client)
        devnet.kill("gamma-0")
        Event().wait(120)
        status = client.get_status()
        assert (list(status.warnings), status.problems) == (["roots_overdue:gamma"], {})
        assert devnet.get_metrics("val0")['sequencer_roots_overdue{rollup="gamma"}'] == 0
        with pytest.raises(LocalError) as raised:
            client.transact(make_payment(client, alice, "alpha", "gamma"), alice, encrypt=True)
        assert raised.value.check == "encrypt.suspended"
        leg = {
            "rollup": "gamma",
            "signer": "alice",
            "operations": [{"name": "transfer", "arguments": ["gold", "bob", 1]}],
        }
        (tmp_path / "bundle.json").write_text(json.dumps({"payer": "alice", "legs": [leg]}))
        assert "are silent" in run_cli(devnet, "bundle", "send", str(tmp_path / "bundle.json"), "--encrypt").stderr
        assert client.get_account(alice).pending_sequences == (0,) * 16
        assert client.transact(make_payment(client, alice, "alpha"), alice, encrypt=True).status is Status.COMMIT

        devnet.restart("gamma-0")
        wait_until(lambda: not get_warnings(devnet), 60, "the end of the warning")
        assert client.transact(make_payment(client, alice, "gamma"), alice, encrypt=True).status is Status.COMMIT


@pytest.mark.parametrize(
    ("layout", "rollups"),
    [
        (GAMMA, ("alpha", "gamma")),
        pytest.param(
            f"{GAMMA},safe:transfer:executors=1:security=optimistic", ("gamma", "safe"), marks=pytest.mark.release
        ),
    ],
)
def test_client_demands_exactly_the_funds_that_the_network_does(layout: str, rollups: tuple[str, ...]) -> None:
    with start(layout) as devnet, SyncClient(devnet.get_url("val0")) as client:
        alice = get_account(client)
        for shortfall in (1, 0):
            payer = Account(bytes([shortfall]) * 32)
            signed = sign_bundle(make_payment(client, alice, *rollups).build(payer, 0, 0), [payer, alice])
            encrypted = client.encrypt(signed, payer)
            deposit = estimate_waiting(signed.bundle, client.fetch_genesis()).lowest
            client.pay(alice, payer.address, encrypted.fee + deposit - shortfall)
            if shortfall:
                with pytest.raises(RejectedError, match=f"a deposit of {deposit}"):
                    client.send_and_wait(signed, encrypt=True, payer=payer)
                client.send(encrypted.signed)
                assert client.wait_for_plaintext(encrypted).reason == "DEPOSIT_UNFUNDED"
            else:
                assert client.send_and_wait(signed, encrypt=True, payer=payer).status is Status.COMMIT


def test_closed_window_and_raised_price_are_refused_before_anything_is_sent() -> None:
    with start("alpha") as devnet, SyncClient(devnet.get_url("val0")) as client:
        alice = get_account(client)
        account = client.get_account(alice)
        for window in (TimeWindow(account.time_ms + 60_000, account.time_ms + 90_000), HeightWindow(0, account.height)):
            with pytest.raises(LocalError) as raised:
                client.transact(make_payment(client, alice, "alpha", conditions=[window]), alice, encrypt=True)
            assert raised.value.check == "encrypt.window"
        genesis = client.fetch_genesis()
        cost = estimate_waiting(make_payment(client, alice, "alpha").build(alice, 0, 0), genesis)
        assert cost.compute_total({"alpha": {"state": 3}}, 3, genesis) == 3 * cost.lowest
        with pytest.raises(LocalError) as raised:
            cost.compute_total({"alpha": {"state": 3}}, 2, genesis)
        assert raised.value.check == "encrypt.max_price"


@needs_engine
def test_encrypted_call_on_an_external_rollup_waits_for_the_senders_pending_one_and_needs_its_ether() -> None:
    with start("left:evm:executors=1") as devnet, SyncEvmClient(devnet.list_urls()) as evm:
        with devnet.client() as client:
            alice = get_account(client)
        devnet.delay("left-0", 100)
        call = Call("left", b"\x71" * 20, value=5, key=derive_key(0), gas=30_000)
        evm.transact(call)
        evm.submit(evm.sign_transaction(call))
        assert not evm.transact(call, encrypt=True, payer=alice).reason
        with pytest.raises(RejectedError, match="fund it first"):
            evm.transact(Call("left", b"\x71" * 20, key=b"\x33" * 32, gas=30_000), encrypt=True, payer=alice)


@needs_engine
def test_H8_encrypted_payment_commits_although_others_have_spent_a_validity_rollups_gas() -> None:
    with start("vault:transfer:executors=1:security=validity") as devnet, SyncClient(devnet.get_url("val0")) as client:
        alice, bob = get_account(client), get_account(client, 1)
        height = client.transact(make_payment(client, alice, "vault"), alice).height
        payment = make_payment(client, bob, "vault")
        client.send_many([sign_bundle(payment.build(bob, number, height), [bob]) for number in range(20)])
        Event().wait(0.3)
        assert client.transact(make_payment(client, alice, "vault"), alice, encrypt=True).status is Status.COMMIT


@pytest.mark.release
@pytest.mark.parametrize("options", [{}, {"profile": "public"}])
def test_idle_rollups_are_never_overdue_despite_delay_restarts_and_an_upgrade(options) -> None:
    layout = f"{GAMMA},safe:transfer:executors=1:security=optimistic"
    with start(layout, "--epoch-seconds", "60", **options) as devnet:

        def watch(seconds: int) -> None:
            for _ in range(seconds // 5):
                Event().wait(5)
                assert not [code for code in get_warnings(devnet) if code.startswith("roots_overdue")]

        for node in ("val0", "gamma-0", "safe-0"):
            devnet.delay(node, 300)
        watch(130)
        devnet.restart("gamma-0")
        devnet.restart("val0")
        watch(130)
        devnet.schedule_upgrade("idle_ms=400")
        wait_until(lambda: "val0" not in devnet.list_upgrading_nodes(), 300, "the upgrade")
        watch(130)
