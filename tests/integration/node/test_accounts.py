"""Funding, concurrent senders and dropped transactions, on a real node with the SDK and the CLI."""

import json
import time
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
import trio

from sequencer.api.errors import ErrorCode
from sequencer.cli.main import main
from sequencer.node.genesis.accounts import USER_FEE_BALANCE
from sequencer.node.store.node_store import JOURNAL_FILE
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.outcome import Status
from sequencer.sdk import Account, BundleBuilder, Client, operation, request_funds, sign_bundle
from sequencer.sdk.errors import DroppedError, RejectedError, ResponseError
from sequencer.sdk.faucet import FaucetError
from sequencer.testing.devnet.virtual.world import World
from tests.support.homes import Homes
from tests.support.node_calls import get_gold
from tests.support.waiting import sleep_between_polls

ERIN = Account(bytes(32))


@pytest.fixture
async def homes(world: World, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Homes:
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))
    monkeypatch.setenv("SEQUENCER_KEYRING", str(tmp_path / "keys"))
    homes = Homes(tmp_path, world, ("val0",))
    await homes.start()
    return homes


@pytest.fixture
async def client(homes: Homes) -> AsyncIterator[Client]:
    async with homes.client("val0") as client:
        yield client


def sign_payment(homes: Homes, amount: int, sequence: int = 0, valid_until: int | None = None) -> SignedBundle:
    alice = homes.accounts["alice"]
    builder = BundleBuilder(homes.genesis).add_payment(alice, ERIN.address, amount)
    return sign_bundle(builder.build(alice, sequence, 0, valid_until=valid_until), [alice])


async def run(client: Client, command: str) -> int:
    return await trio.to_thread.run_sync(main, [*command.split(), "--rpc", client.endpoint.url, "--json"])


async def test_new_key_can_send_after_the_faucet(client: Client, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["account", "new", "erin", "--json"]) == 0
    send = "account send --from erin --to bob --amount 5 --nonce-key 3 --sequence 0"
    commands = (
        send,
        "account faucet erin",
        send,
        send,
        "account pay --from bob --to erin --amount 7",
        "account balance erin --asset gold",
    )
    assert [await run(client, command) for command in commands] == [2, 0, 0, 2, 0, 0]
    _, unfunded, funds, sent, repeated, paid, balance = map(json.loads, capsys.readouterr().out.splitlines())
    assert (unfunded["error"], funds["status"], repeated["error"]) == ("UNFUNDED", "committed", "SEQUENCE_USED")
    assert int(balance["fee_balance"]) == int(funds["fees"]) - int(sent["fee"]) + 7
    assert int(balance["alpha/gold"]) == int(funds["alpha/gold"]) - 5
    assert await run(client, f"bundle trace {paid['id']}") == 0


async def test_identical_concurrent_commands_each_pay(homes: Homes, client: Client) -> None:
    async with trio.open_nursery() as nursery:
        for _ in range(4):
            nursery.start_soon(run, client, "account send --from alice --to bob --amount 5")
    assert await get_gold(homes, "val0", "bob") == 1_000_020


async def test_identical_concurrent_sdk_calls_each_pay(homes: Homes, client: Client) -> None:
    async with trio.open_nursery() as nursery:
        for _ in range(4):
            nursery.start_soon(client.pay, homes.accounts["alice"], ERIN.address, 5)
    assert (await client.get_state_proof("fee_balance", address=ERIN.address)).value == 20


async def test_A26_transact_with_no_wait_aborts_behind_a_pending_bundle(world: World, tmp_path: Path) -> None:
    homes = Homes(tmp_path, world, ("val0",), rollups="alpha,gamma:transfer:executors=1")
    await homes.start("val0")
    alice = homes.accounts["alice"]
    write = [operation("set", "kv/hot", 1)]
    holder = BundleBuilder(homes.genesis).add_leg("alpha", alice, write).add_leg("gamma", alice, [])
    async with homes.client("val0") as client:
        signed = sign_bundle(holder.build(alice, 0, 0), [alice])
        await client.call("seq_sendTransaction", {"transaction": {"item": "0x" + signed.item_bytes.hex()}})
        builder = BundleBuilder(homes.genesis).add_leg("alpha", alice, write)
        assert (await client.transact(builder, alice, no_wait=True)).reason == "CONTENDED"


async def test_faucet_pays_competing_clients_once_each(
    homes: Homes, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def request() -> None:
        async with homes.client("val0") as own:
            await request_funds(own, ERIN.address, fee_amount=5, asset_amount=0)

    monkeypatch.setattr("sequencer.sdk.faucet.MAX_NONCE_KEY", 0)
    async with trio.open_nursery() as nursery:
        for _ in range(4):
            nursery.start_soon(request)
    assert (await client.get_account(ERIN.address)).fee_balance == 20


async def test_node_without_devnet_accounts_has_no_faucet(homes: Homes) -> None:
    await homes.start_full_node("full0")
    async with homes.client("full0") as client:
        with pytest.raises(FaucetError):
            await request_funds(client, ERIN.address)


async def test_A27_mempool_reserves_the_amounts_of_payments(homes: Homes, client: Client) -> None:
    await client.send(sign_payment(homes, USER_FEE_BALANCE * 3 // 5, sequence=1))
    with pytest.raises(RejectedError) as caught:
        await client.send(sign_payment(homes, USER_FEE_BALANCE * 3 // 5, sequence=2))
    assert caught.value.reason == "UNFUNDED"


async def test_second_submission_is_reported_as_known(homes: Homes, client: Client, tmp_path: Path) -> None:
    parked = sign_payment(homes, 1, sequence=1)
    assert [result.already_known for result in await client.send_many([parked, parked])] == [False, True]
    (tmp_path / "signed").write_text(json.dumps({"item": "0x" + parked.item_bytes.hex()}))
    assert await run(client, f"bundle send {tmp_path}/signed --no-wait") == 0  # An error would say that it cannot run.


async def test_send_many_acknowledges_a_transaction_that_has_already_run(homes: Homes, client: Client) -> None:
    committed = sign_payment(homes, 1)
    await client.send_and_wait(committed)
    repeated, competing = await client.send_many([committed, sign_payment(homes, 2)])
    assert (repeated.status, repeated.already_known) == ("accepted", True)
    assert (competing.status, competing.reason) == ("rejected", "SEQUENCE_USED")


async def test_wait_for_an_ordered_loser_ends_as_replaced(homes: Homes, client: Client) -> None:
    winner = sign_payment(homes, 1)
    loser = sign_payment(homes, 2)
    await client.send_many([winner, loser])
    with pytest.raises(DroppedError) as caught:
        await client.wait_for_final(loser.id)
    assert (caught.value.bundle_id, caught.value.reason) == (loser.id, "replaced")
    assert (await client.wait_for_final(winner.id)).status is Status.COMMIT


async def test_rpc_wait_ends_when_the_transaction_is_replaced(homes: Homes, client: Client) -> None:
    parked = sign_payment(homes, 1, sequence=1)

    async def replace() -> None:
        while (await client.get_receipt(parked.id)).status != "pending":
            await sleep_between_polls()
        await client.send(sign_payment(homes, 2, sequence=1))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(replace)
        with pytest.raises(ResponseError) as caught:
            await client.call(
                "seq_sendTransaction", {"transaction": {"item": "0x" + parked.item_bytes.hex()}, "wait_ms": 9_000}
            )
    assert (caught.value.code, caught.value.data["status"]) == (ErrorCode.DROPPED, "replaced")


async def test_send_and_wait_ends_when_the_transaction_expires(homes: Homes, client: Client) -> None:
    parked = sign_payment(homes, 1, sequence=1, valid_until=int(time.time()) + 2)
    with pytest.raises(DroppedError) as caught:
        await client.send_and_wait(parked)
    assert caught.value.reason == "expired"


async def test_timeout_reports_the_id(
    client: Client, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sequencer.cli.sending.bundles.DEFAULT_WAIT_SECONDS", 2)
    assert await run(client, "account send --from alice --to bob --amount 1 --sequence 5") == 3
    error = json.loads(capsys.readouterr().out)
    assert error["cause"] == "not_final"
    assert (await client.get_receipt(bytes.fromhex(error["transactions"][0][2:]))).status == "pending"


async def test_one_node_cannot_end_a_wait_with_a_false_status(
    homes: Homes, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    signed = sign_payment(homes, 1)

    async def lie(method: str, parameters: object, path: str = "") -> object:
        unproven = {"failures": [], "is_final": False, "legs": None, "proof": None}
        return {"id": "0x" + signed.id.hex(), "status": "replaced", **unproven}

    async with Client([client.endpoint.url] * 2, homes.genesis) as both:
        monkeypatch.setattr(both.endpoint, "call", lie)
        assert (await both.send_and_wait(signed)).status is Status.COMMIT
        both.switch_endpoint()
        assert (await both.wait_for_final(signed.id)).status is Status.COMMIT


async def test_O5_held_transaction_survives_a_crash_and_its_receipt_proves_the_fee(homes: Homes) -> None:
    held = sign_payment(homes, 1, sequence=1)
    path = homes.get_home("val0") / JOURNAL_FILE
    async with homes.client("val0") as client:
        await client.call("seq_sendTransaction", {"transaction": {"item": "0x" + held.item_bytes.hex()}})
        before = (await client.get_account(held.bundle.payer)).fee_balance
    torn = path.read_bytes() + b"torn"
    await homes.kill()
    path.write_bytes(torn)
    await homes.start()
    async with homes.client("val0") as client:
        receipts = [await client.send_and_wait(sign_payment(homes, 1, sequence)) for sequence in (0, 2)]
        receipts.append(await client.send_and_wait(held))
        after = (await client.get_account(held.bundle.payer)).fee_balance
    assert before - after == sum(1 + each.fee for each in receipts)
    await homes.get_virtual_node("val0").stop()
    assert path.read_bytes() == b""
