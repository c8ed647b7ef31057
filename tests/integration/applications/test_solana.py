"""`sequencer example solana`."""

import sys
from hashlib import sha256

import pytest

from examples.clients.solana import demo
from examples.solana import load_demo
from sequencer import sdk
from sequencer.api.errors import ErrorCode
from sequencer.sdk import LocalError
from sequencer.testing import Devnet
from tests.support.terminal import Terminal


@pytest.mark.release
@pytest.mark.guide("solana", "example solana")
def test_solana_swap_commits_and_aborts_as_the_guide_shows(terminal: Terminal) -> None:
    job = terminal.run("example solana")
    assert job.has_printed("  solana  alice 1,000,010  bob   999,990", "  alpha   alice   999,986  bob 1,000,014")


def test_missing_solders_names_the_extra(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delitem(sys.modules, "examples.clients.solana.demo", raising=False)
    monkeypatch.setitem(sys.modules, "solders", None)
    with pytest.raises(LocalError, match="--extra solana"):
        load_demo("solana")


def pay(client: sdk.SyncClient, amount: int, *, plain: bool) -> str | None:
    """Let Bob pay Alice with the sequence number that the rollup reports, and return the transaction's error."""
    payer = sdk.Account(client.get_dev_accounts()[0].seed)
    account = client.query("solana", "query_account", str(demo.KEYS["bob"].pubkey()))
    memo = "" if plain else sdk.make_binding(payer.address)
    payment = demo.sign_payment("bob", "alice", amount, sequence=account["sequence"], memo=memo)
    builder = sdk.BundleBuilder(client.genesis).add_transactions("solana", payer, [payment], gas=demo.PAYMENT_GAS)
    assert client.transact(builder, payer=payer, plain=plain).reason == ""
    error: str | None = client.query("solana", "query_transaction", sha256(payment).digest())["error"]
    return error


def test_user_with_only_urls_reads_each_of_her_payments_at_once_and_can_call_only_queries() -> None:
    with (
        Devnet(1, "solana:client:executors=1", clients={"solana": demo.make_command()}, strict=False) as devnet,
        sdk.SyncClient([devnet.get_url("val0"), devnet.get_url("solana-0")]) as client,
    ):
        client.fetch_genesis()
        for count, plain in enumerate((False, True, False), start=1):
            assert pay(client, 5, plain=plain) is None
            assert client.query("solana", "query_balance", "alice") == demo.INITIAL_BALANCE + 5 * count
        assert "insufficient funds" in str(pay(client, demo.INITIAL_BALANCE, plain=True))
        devnet.kill_client("solana-0")
        assert client.query("solana", "query_balance", "alice") == demo.INITIAL_BALANCE + 15

        for method, code in (
            ("execution_head", ErrorCode.INVALID_PARAMS),
            ("query_unknown", ErrorCode.INVALID_PARAMS),
            ("query_account", ErrorCode.SERVER_ERROR),
        ):
            with pytest.raises(sdk.ResponseError) as refusal:
                client.query("solana", method)
            assert refusal.value.code == code
        with sdk.SyncClient(devnet.get_url("val0")) as validator, pytest.raises(sdk.ResponseError, match="solana-0"):
            validator.query("solana", "query_balance", "alice")
