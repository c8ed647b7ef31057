"""What a gateway pays for, what its rollup earns, and how its operator learns of a low balance (A32, A39c)."""

from pathlib import Path

import pytest

from sequencer.api.encoding import to_hex
from sequencer.api.keys import read_key
from sequencer.node.rpc.node_backend import NodeBackend
from sequencer.protocol.items.extensions.wrapper import make_plain_leg
from sequencer.sdk import Account, Bundle, choose_valid_until, sign_bundle
from sequencer.sdk.errors import ResponseError
from sequencer.sdk.evm import Call, SignedItem, SyncEvmClient, derive_key, get_address
from sequencer.testing import Devnet, wait_until
from tests.support.geth import needs_geth
from tests.support.tools import needs_engine

pytestmark = needs_engine
KEY = derive_key(0)
PAYEE = b"\x77" * 20
FEE_RECIPIENT = b"\x88" * 20
TIP = 3 * 10**9
PAYMENT = Call("left", PAYEE, key=KEY, value=1)
REQUIRE_COINBASE = bytes.fromhex(f"4173{FEE_RECIPIENT.hex()}14601b57fe5b")
"""Initcode that fails unless the block's coinbase is the fee recipient."""


def read_gateway_account(home: Path) -> Account:
    return Account(read_key(home / "keys" / "gateway.pem"))


def test_A39c_gateway_pays_for_plain_transactions_but_not_for_bundles() -> None:
    with Devnet(1, "left:evm:executors=1", time="virtual", seed=1) as devnet:
        for node in ("left-0", "val0"):
            with SyncEvmClient(devnet.get_url(node)) as evm:
                assert evm.transact(PAYMENT).is_committed
                funds = devnet.get_metrics("left-0")["sequencer_gateway_balance"]
                item = evm.sign_bundle([PAYMENT])
                with pytest.raises(ResponseError, match="--payer") as refusal:
                    evm.submit(SignedItem(item.transactions, item.valid_until))
                assert refusal.value.data["reason"] == "NO_PAYER"
                assert evm.send_bundle([PAYMENT]).is_committed
                assert devnet.get_metrics("left-0")["sequencer_gateway_balance"] == funds


def test_bundle_without_a_payer_is_refused_where_no_faucet_is_public(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(NodeBackend, "get_dev_accounts", lambda backend: None)
    with (
        Devnet(1, "left:evm:executors=1", time="virtual", seed=1) as devnet,
        SyncEvmClient(devnet.get_url("left-0")) as evm,
        pytest.raises(ResponseError, match="--payer") as refusal,
    ):
        evm.send_bundle([PAYMENT])
    assert refusal.value.data["reason"] == "NO_PAYER"


@pytest.mark.parametrize(
    ("security", "max_fee"), [("attested", 3_000), pytest.param("optimistic", 70_000, marks=pytest.mark.release)]
)
def test_A39d_unused_gas_raises_no_price_and_does_not_hold_up_a_wallet(security: str, max_fee: int) -> None:
    with (
        Devnet(1, f"left:evm:executors=1:security={security}", time="virtual", seed=1) as devnet,
        SyncEvmClient(devnet.get_url("left-0")) as evm,
    ):
        assert evm.transact(PAYMENT).is_committed
        funds = devnet.get_metrics("left-0")["sequencer_gateway_balance"]
        for nonce in range(10):
            evm.submit(evm.sign_transaction(Call("left", PAYEE, key=derive_key(1), nonce=nonce, gas=7_900_000)))
        assert evm.transact(PAYMENT).is_committed
        assert int(evm.request("left", "eth_getTransactionCount", get_address(derive_key(1)), "latest"), 16) < 5
        assert evm.transact(Call("left", PAYEE, key=derive_key(1), nonce=10), seconds=90).is_committed
        assert evm.suggest_fees("left")[1] == 0
        assert funds - devnet.get_metrics("left-0")["sequencer_gateway_balance"] < 10 * max_fee


def test_A39c_transaction_whose_nonce_is_used_elsewhere_first_costs_the_gateway_no_more_than_a_transfer() -> None:
    with (
        Devnet(1, "left:evm:executors=1", time="virtual", seed=1) as devnet,
        devnet.client() as client,
        SyncEvmClient(devnet.get_url("left-0")) as evm,
    ):
        stranger = Account(client.get_dev_accounts()[0].seed)
        assert evm.transact(PAYMENT).is_committed
        funds = devnet.get_metrics("left-0")["sequencer_gateway_balance"]
        large = evm.sign_transaction(Call("left", PAYEE, key=KEY, nonce=1, gas=7_900_000))
        rival = evm.sign_transaction(Call("left", PAYEE, key=KEY, nonce=1, value=1))
        wrapper = Bundle(
            network_id=client.genesis.network_id,
            payer=stranger.address,
            nonce_key=0,
            sequence=0,
            valid_from=0,
            valid_until=choose_valid_until(),
            deps=(),
            legs=(make_plain_leg(1, rival.transactions, stranger.address),),
            no_verdict=True,
        )
        devnet.delay("val0", 300)
        client.send(sign_bundle(wrapper, [stranger]))
        evm.submit(large)
        wait_until(lambda: devnet.get_metrics("left-0")["sequencer_gateway_balance"] < funds, 30, "the gateway's fee")
        assert evm.get_balance("left", PAYEE) == 2
        assert funds - devnet.get_metrics("left-0")["sequencer_gateway_balance"] < 3_000


def test_gateway_warns_of_a_low_balance_until_it_is_refilled() -> None:
    def has_warning() -> bool:
        return "gateway_balance_low" in devnet.call("left-0", "seq_status")["warnings"]

    with Devnet(1, "left:evm:executors=1", time="virtual", seed=1) as devnet, devnet.client() as client:
        gateway = read_gateway_account(devnet.get_home("left-0"))
        alice = Account(client.get_dev_accounts()[0].seed)
        assert not has_warning()

        client.pay(gateway, alice.address, client.get_account(gateway.address).fee_balance - 10**7)
        wait_until(has_warning, 30, "the warning")
        metrics = devnet.get_metrics("left-0")
        assert metrics["sequencer_gateway_balance"] == client.get_account(gateway.address).fee_balance
        assert metrics["sequencer_gateway_balance_low"] == 1
        assert devnet.get_metrics("val0")["sequencer_gateway_balance_low"] == 0

        client.pay(alice, gateway.address, 10**6)
        wait_until(lambda: not has_warning(), 30, "the end of the warning")


def test_A39f_gateway_refuses_less_than_its_lowest_tip_and_suggests_enough() -> None:
    rollups = f"left:evm:executors=1:fee_recipient={to_hex(FEE_RECIPIENT)}"
    with (
        Devnet(1, rollups, options=["--set", f"executor.min_tip_wei={TIP}"], time="virtual", seed=1) as devnet,
        SyncEvmClient(devnet.get_url("val0")) as evm,
    ):
        for max_fee, tip in ((2 * TIP, TIP - 1), (TIP, TIP)):
            cheap = Call("left", PAYEE, key=KEY, max_fee_per_gas=max_fee, max_priority_fee_per_gas=tip)
            with pytest.raises(ResponseError, match="underpriced"):
                evm.submit(evm.sign_transaction(cheap))
        assert evm.transact(PAYMENT).is_committed
        assert evm.get_balance("left", FEE_RECIPIENT) == 21_000 * TIP
        assert evm.send_bundle([PAYMENT]).is_committed


@pytest.mark.parametrize(
    "kind",
    [
        "evm",
        "evm:executors=1",
        "evm:executors=1:security=optimistic",
        pytest.param("geth:executors=1", marks=[needs_geth, pytest.mark.release]),
    ],
)
def test_A32_fee_recipient_is_the_coinbase_and_gets_the_tips(kind: str) -> None:
    rollups = f"left:{kind}:fee_recipient={to_hex(FEE_RECIPIENT)}"
    devnet = Devnet(1, rollups, time="real") if "geth" in kind else Devnet(1, rollups, time="virtual", seed=1)
    call = Call("left", b"", key=KEY, data=REQUIRE_COINBASE, max_fee_per_gas=2 * TIP, max_priority_fee_per_gas=TIP)
    with devnet, SyncEvmClient(devnet.get_url("val0")) as evm:
        assert evm.transact(call).is_committed
        assert evm.send_bundle([call]).is_committed

        head = int(evm.request("left", "eth_blockNumber"), 16)
        blocks = [evm.request("left", "eth_getBlockByNumber", hex(number), False) for number in range(head + 1)]
        assert {block["miner"] for block in blocks} == {evm.request("left", "eth_coinbase")} == {to_hex(FEE_RECIPIENT)}
        gas = sum(int(block["gasUsed"], 16) for block in blocks)
        assert evm.get_balance("left", FEE_RECIPIENT) == gas * TIP > 0
        assert evm.get_balance("left", bytes(20)) == 0
