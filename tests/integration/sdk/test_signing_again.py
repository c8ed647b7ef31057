"""Calls and commands that queue behind a stranger's chain of failing bundles, at 300 ms of delay."""

import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from sequencer.api.mnemonic import derive_key
from sequencer.cli.common import ExitCode
from sequencer.cli.sending import bundles
from sequencer.sdk import Account, AtLeast, BundleBuilder, SyncClient, operation, sign_bundle
from sequencer.sdk.errors import UnreachableError
from sequencer.sdk.evm import Call, SyncEvmClient
from sequencer.testing import Devnet
from tests.support.devnet import INIT_TIMING, run_cli
from tests.support.waiting import wait_virtual_time

LINKS = 80
ROLLUPS = ("left", "right")
PAYEE = Account(b"\x77" * 32).address


def make_payment(genesis, payer, amount=1):
    builder = BundleBuilder(genesis)
    for rollup in ROLLUPS:
        builder.add_leg(rollup, payer, [operation("transfer", "gold", PAYEE, amount)])
    return builder


def make_link(genesis, stranger, number):
    """Return a bundle that needs a key of the previous link, on the rollup that has not refused that link."""
    builder = BundleBuilder(genesis)
    for side, rollup in enumerate(ROLLUPS):
        conditions = [AtLeast(f"kv/{number - 1}", 1)] if side == number % 2 else []
        writes = [operation("transfer", "gold", PAYEE, 1_000), operation("set", f"kv/{number}", 1)]
        builder.add_leg(rollup, stranger, writes, conditions=conditions)
    return builder


@contextmanager
def start_behind_chain(*other_rollups):
    """Yield a devnet on which a chain has just been sent, its genesis, and the accounts of the other users."""
    rollups = ",".join([*(f"{name}:transfer:executors=1" for name in ROLLUPS), *other_rollups])
    with (
        Devnet(4, rollups, options=INIT_TIMING, time="virtual", seed=1, strict=False) as devnet,
        ThreadPoolExecutor(1) as pool,
    ):
        for node in devnet.nodes:
            devnet.delay(node, 300)
        with SyncClient(devnet.get_url("val0")) as client:
            genesis = client.fetch_genesis()
            stranger, *users = (Account(entry.seed, entry.name) for entry in client.get_dev_accounts())
            # One quick decision lets the validator order the whole chain at once (O12).
            height = client.transact(make_payment(genesis, stranger, 1_000), stranger).height
            links = [
                make_link(genesis, stranger, number).build(stranger, number + 1, height) for number in range(LINKS)
            ]
            client.send_many([sign_bundle(link, [stranger]) for link in links])

        def queue_behind_users():
            """Bundles time out sooner if they keep somebody waiting (A25)."""
            wait_virtual_time(2)
            builder = BundleBuilder(genesis).add_leg("left", stranger, [operation("transfer", "gold", PAYEE, 1_000)])
            with SyncClient(devnet.get_url("val0"), genesis) as client:
                client.transact(builder, stranger, nonce_key=1)

        bystander = pool.submit(queue_behind_users)
        wait_virtual_time(0.3)
        yield devnet, genesis, users
        bystander.result()


def count_paid(devnet):
    """Return the gold that the payee has from the users."""
    devnet.wait_for_height(["right-0"], devnet.get_height("val0") + 2)
    return (
        int(devnet.call("right-0", "seq_getBalances", rollup="right", address=f"0x{PAYEE.hex()}")["balances"]["gold"])
        % 1_000
    )


def write_draft(path, payer, amount):
    transfer = {"name": "transfer", "arguments": ["gold", f"0x{PAYEE.hex()}", amount]}
    legs = [{"rollup": rollup, "signer": payer.name, "operations": [transfer]} for rollup in ROLLUPS]
    path.write_text(json.dumps({"payer": payer.name, "legs": legs}))
    return ["bundle", "send", str(path), "--json"]


def test_A8f_calls_and_a_repeated_command_sign_again_and_pay_once(tmp_path, monkeypatch):
    wait_for_receipt = bundles.wait_for_receipt

    async def fail_in_second_attempt(client, submission):
        if submission.entry.earlier_attempts:
            raise UnreachableError("the connection broke")
        return await wait_for_receipt(client, submission)

    with start_behind_chain() as (devnet, genesis, users), ThreadPoolExecutor(4) as pool:

        def pay(payer, amount, **options):
            with SyncClient(devnet.get_url("val0"), genesis) as client:
                return client.transact(make_payment(genesis, payer, amount), payer, **options)

        calls = [
            pool.submit(pay, users[0], 1),
            pool.submit(pay, users[1], 2, max_price=100),
            pool.submit(pay, users[2], 100, max_price=1),
            pool.submit(pay, users[0], 200, nonce_key=8),
        ]
        command = write_draft(tmp_path / "draft.json", users[3], 4)
        with monkeypatch.context() as patch:
            patch.setattr(bundles, "wait_for_receipt", fail_in_second_attempt)
            interrupted = run_cli(devnet, *command)
        repeated = run_cli(devnet, *command)
        receipts = [call.result() for call in calls]

        outcomes = [(receipt.reason, len(receipt.earlier_attempts)) for receipt in receipts]
        assert outcomes == [("", 1), ("", 1), ("TIMEOUT", 0), ("TIMEOUT", 0)]
        assert (interrupted.returncode, repeated.returncode) == (ExitCode.INCOMPLETE, 0)
        result = json.loads(repeated.stdout)
        assert [result["id"]] == json.loads(interrupted.stdout)["transactions"]
        (attempt,) = result["earlier_attempts"]
        reported = devnet.call("val0", "seq_getTransactionReceipt", id=attempt["id"])
        assert (reported["reason"], reported["fee"]) == ("TIMEOUT", attempt["fee"])
        assert count_paid(devnet) == 1 + 2 + 4


@pytest.mark.release
def test_A8f_a_command_does_not_overtake_a_later_transaction_of_its_nonce_key(tmp_path):
    with start_behind_chain() as (devnet, genesis, (payer, *_)), ThreadPoolExecutor(1) as pool:

        def pay_later():
            wait_virtual_time(5)
            with SyncClient(devnet.get_url("val0"), genesis) as client:
                return client.pay(payer, PAYEE, 1, nonce_key=0)

        later = pool.submit(pay_later)
        result = json.loads(run_cli(devnet, *write_draft(tmp_path / "draft.json", payer, 1)).stdout)
        assert (result["reason"], later.result().reason, count_paid(devnet)) == ("TIMEOUT", "", 0)


@pytest.mark.release
def test_A8f_a_swap_that_went_to_a_validator_is_signed_again_only_on_request(tmp_path):
    with start_behind_chain("pool:amm") as (devnet, genesis, users), ThreadPoolExecutor(2) as pool:

        def trade(node, payer):
            builder = make_payment(genesis, payer).add_leg("pool", payer, [operation("swap", "gold", "silver", 9, 1)])
            with SyncClient(devnet.get_url(node), genesis) as client:
                return client.transact(builder, payer)

        calls = [pool.submit(trade, "val0", users[0]), pool.submit(trade, "left-0", users[1])]
        command = write_draft(tmp_path / "draft.json", users[2], 1)
        draft = json.loads((tmp_path / "draft.json").read_text())
        swap = {"name": "swap", "arguments": ["gold", "silver", 9, 1]}
        draft["legs"].append({"rollup": "pool", "signer": users[2].name, "operations": [swap]})
        (tmp_path / "draft.json").write_text(json.dumps(draft))
        result = json.loads(run_cli(devnet, *command, "--attempts", "2").stdout)
        outcomes = [(call.result().reason, len(call.result().earlier_attempts)) for call in calls]
        assert outcomes == [("TIMEOUT", 0), ("", 1)]
        assert (result["status"], len(result["earlier_attempts"])) == ("committed", 1)


@pytest.mark.release
def test_A8f_a_wrapper_is_signed_again_with_the_same_ethereum_nonce():
    with (
        start_behind_chain("chain:evm:executors=1") as (devnet, genesis, (payer, *_)),
        SyncEvmClient([devnet.get_url("val0"), devnet.get_url("chain-0")], genesis) as client,
    ):
        call = Call("chain", b"\x59" * 20, key=derive_key(0), value=5)
        outcome = client.send_bundle([call, make_payment(genesis, payer)], payer=payer, attempts=2)
        assert len(outcome.earlier_attempts) == 1
        assert outcome.item.id == outcome.wrapper_id != outcome.earlier_attempts[0].bundle_id
        assert (client.get_balance("chain", call.to), outcome.item.transactions[0].nonce, count_paid(devnet)) == (
            5,
            0,
            1,
        )
