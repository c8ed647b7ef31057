"""A client's reads include the outcomes that it has verified (E11)."""

import json
from pathlib import Path

import pytest
import trio
from msgspec import structs

from sequencer import sdk
from sequencer.api import methods
from sequencer.api.errors import ErrorCode
from sequencer.protocol.errors import VerificationError
from sequencer.protocol.items.assets import make_balance_key
from sequencer.sdk import Transfer
from sequencer.sdk.connection.routing import Router
from sequencer.sdk.connection.transport import Params
from sequencer.sdk.evm import Call, EvmClient, SyncEvmClient, derive_key
from sequencer.sdk.verification import freshness
from sequencer.testing import Devnet
from tests.support.addresses import make_address
from tests.support.devnet import run_cli
from tests.support.geth import needs_geth
from tests.support.tools import needs_engine

RECIPIENT = bytes([7]) * 20


def make_devnet(rollups: str = "alpha,gamma:executors=1") -> Devnet:
    return Devnet(1, rollups, time="virtual", seed=1)


def add_one(client: sdk.SyncClient, *rollups: str) -> sdk.VerifiedReceipt:
    alice = sdk.Account(client.get_dev_accounts()[0].seed)
    builder = sdk.BundleBuilder(client.genesis)
    for rollup in rollups:
        builder.add_leg(rollup, alice, [sdk.operation("add", "kv/n", 1)])
    receipt = client.transact(builder, alice)
    assert receipt.status is sdk.Status.COMMIT
    return receipt


def read(client: sdk.SyncClient, rollup: str, height: int | None = None) -> object:
    return client.get_state_proof("state", rollup=rollup, key="kv/n", height=height).value


@pytest.mark.parametrize("kind", ["executors=1", "executors=1:security=optimistic"])
def test_E11_proof_includes_the_last_commit_also_after_an_upgrade(kind: str) -> None:
    with (
        Devnet(1, f"alpha,gamma:{kind}", options=["--epoch-seconds", "2"], time="virtual", seed=1) as devnet,
        devnet.client() as client,
    ):
        for count in (1, 2, 3):
            add_one(client, "gamma")
            assert read(client, "gamma") == count
        devnet.schedule_upgrade()
        devnet.wait_for_upgrade()
        assert read(client, "gamma") == 3
        add_one(client, "gamma")
        assert read(client, "gamma") == 4


def test_E11_proof_at_the_height_of_a_receipt_shows_its_bundle() -> None:
    with make_devnet() as devnet, devnet.client() as client, devnet.client() as other:
        heights = []
        for count in (1, 2, 3):
            heights.append(add_one(client, "alpha", "gamma").decided_height)
            assert read(other, "gamma", heights[-1]) == count
        assert [read(other, "gamma", height) for height in heights] == [1, 2, 3]


def test_E11_proof_includes_a_delivery() -> None:
    with make_devnet("alpha:transfer,gamma:transfer:executors=1") as devnet, devnet.client() as client:
        alice = sdk.Account(client.get_dev_accounts()[0].seed)
        alpha, gamma = (rollup.id for rollup in client.genesis.rollups)
        payee = make_address(0)
        builder = sdk.BundleBuilder(client.genesis)
        builder.add_leg("alpha", alice, [sdk.operation("send", gamma, "gold", payee, 5)])
        receipt = client.transact(builder, alice)
        assert receipt.status is sdk.Status.COMMIT
        client.wait_for_final(Transfer(alpha, gamma, "gold", alice.address, payee, 5, receipt.bundle_id, 0, 0).id)
        assert client.get_state_proof("state", rollup="gamma", key=make_balance_key("gold", payee)).value == 5


def test_E11_node_that_is_behind_gives_an_error_until_it_has_caught_up(monkeypatch: pytest.MonkeyPatch) -> None:
    query = methods.StateParams("alpha", "kv/n")
    with (
        make_devnet() as devnet,
        devnet.client() as writer,
        sdk.SyncClient(devnet.get_url("gamma-0"), writer.genesis) as reader,
    ):
        add_one(writer, "gamma")
        read(writer, "gamma")
        devnet.partition("val0", "gamma-0")
        bundle_id = add_one(writer, "alpha").bundle_id
        reader.verify_receipt(writer.get_receipt(bundle_id).proof or b"", bundle_id)
        with monkeypatch.context() as patch:
            patch.setattr(freshness, "MAX_CATCH_UP_SECONDS", 0)
            with pytest.raises(sdk.ResponseError) as caught:
                reader.request(methods.GET_STATE, query)
            assert (caught.value.code, caught.value.data) == (ErrorCode.UNAVAILABLE, {"reason": "behind"})
            # Neither read depends on the block that the executor lacks.
            assert (read(writer, "alpha"), read(reader, "gamma")) == (1, 1)
        devnet.heal(wait=False)
        assert reader.request(methods.GET_STATE, query).value == "1"
        assert read(reader, "alpha") == 1


@pytest.mark.parametrize(("rollup", "age"), [("alpha", 1), ("gamma", 0)])
def test_E11_valid_proof_without_the_last_commit_is_refused(
    rollup: str, age: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    with make_devnet() as devnet, devnet.client() as client:
        stale_height = add_one(client, "alpha", "gamma").decided_height - age
        call = Router.call

        async def replay(router: Router, method: str, parameters: Params, path: str, *, rollup: str | None) -> object:
            if isinstance(parameters, methods.StateProofParams) and parameters.height is None:
                parameters = structs.replace(parameters, height=stale_height)
            return await call(router, method, parameters, path, rollup=rollup)

        with monkeypatch.context() as patch:
            patch.setattr(Router, "call", replay)
            with pytest.raises(VerificationError) as caught:
                read(client, rollup)
        assert caught.value.check == "state.min_height"


def test_E11_command_proves_a_commit_that_another_client_has_just_made(tmp_path: Path) -> None:
    with make_devnet() as devnet, devnet.client() as client:
        for count, has_height in enumerate((False, True), start=1):
            height = add_one(client, "gamma").decided_height
            options = ["--rollup", "gamma", "--key", "kv/n", "--out", str(tmp_path / f"{count}.proof"), "--json"]
            if has_height:
                options += ["--height", str(height)]
            result = run_cli(devnet, "proof", "get", "state", *options)
            assert json.loads(result.stdout)["value"] == str(count)


@needs_engine
def test_E11_read_after_a_revert_shows_the_reverted_state() -> None:
    with (
        Devnet(1, "inner:evm", profile="development", time="virtual", seed=1) as devnet,
        SyncEvmClient(devnet.list_urls()) as client,
    ):
        snapshot = client.request("inner", "evm_snapshot")
        client.transact(Call("inner", RECIPIENT, value=1, key=derive_key(0)))
        assert client.get_balance("inner", RECIPIENT) == 1
        client.request("inner", "evm_revert", snapshot)
        assert client.get_balance("inner", RECIPIENT) == 0


@needs_engine
def test_E11_synchronous_clients_that_are_shared_read_what_a_mixed_bundle_has_written() -> None:
    with make_devnet("inner:evm,gamma:executors=1") as devnet, devnet.client() as client:
        alice = sdk.Account(client.get_dev_accounts()[0].seed)
        payment = Call("inner", RECIPIENT, value=1, key=derive_key(0))
        for count in (1, 2, 3):
            leg = sdk.BundleBuilder(client.genesis).add_leg("gamma", alice, [sdk.operation("add", "kv/sold", 1)])
            with SyncEvmClient(client) as evm:
                evm.send_bundle([payment, leg], payer=alice)
            assert client.get_state_proof("state", rollup="gamma", key="kv/sold").value == count

        survivor = SyncEvmClient(client)
        client.close()
        for closed in (evm, survivor):
            with pytest.raises(sdk.LocalError, match="closed"):
                closed.get_balance("inner", RECIPIENT)


def test_first_read_after_a_power_cut_gets_past_the_broken_connection() -> None:
    with make_devnet() as devnet, devnet.client() as client:
        for count in (1, 2):
            add_one(client, "gamma")
            read(client, "gamma")
            devnet.power_cut("gamma-0")
            devnet.heal(wait=False)
            assert read(client, "gamma") == count


async def check_balance_after_payments(url: str) -> None:
    """Read directly after each receipt. `EvmClient.wait` would hide a stale read by waiting for the executor."""
    async with EvmClient(url) as evm:
        payer = sdk.Account((await evm.client.get_dev_accounts())[0].seed)
        for count in (1, 2):
            item = await evm.sign_wrapper([Call("outer", RECIPIENT, value=1, key=derive_key(0))], payer)
            assert item.wrapper is not None
            await evm.client.send_and_wait(item.wrapper)
            assert await evm.get_balance("outer", RECIPIENT) == count


@needs_engine
def test_E11_read_through_a_relay_waits_for_an_executor_that_is_behind() -> None:
    with make_devnet("outer:evm:executors=1") as devnet:
        devnet.delay("outer-0", 300)
        trio.run(check_balance_after_payments, devnet.get_url("val0"))


@pytest.mark.release
@needs_geth
def test_E11_reads_on_real_processes_wait_for_geth_and_for_attestations() -> None:
    with Devnet(1, "outer:geth:executors=1,gamma:executors=1") as devnet, devnet.client() as client:
        trio.run(check_balance_after_payments, devnet.get_url("val0"))
        for count in range(1, 11):
            add_one(client, "gamma")
            assert read(client, "gamma") == count


def test_command_reports_the_height_at_which_a_bundle_took_effect(tmp_path: Path) -> None:
    operation = {"name": "set", "arguments": ["kv/n", 1]}
    legs = [{"rollup": rollup, "signer": "alice", "operations": [operation]} for rollup in ("alpha", "gamma")]
    path = tmp_path / "bundle.json"
    path.write_text(json.dumps({"payer": "alice", "legs": legs}))
    with make_devnet() as devnet, devnet.client() as client:
        result = json.loads(run_cli(devnet, "bundle", "send", str(path), "--json").stdout)
        assert read(client, "alpha", result["decided_height"]) == 1
        assert "(decided at " in run_cli(devnet, "bundle", "send", str(path)).stdout


@needs_engine
def test_ethereum_outcome_has_the_height_of_its_decision() -> None:
    with make_devnet("inner:evm,left:evm:executors=1") as devnet, devnet.client() as client:
        calls = [Call(rollup, RECIPIENT, value=1, key=derive_key(0)) for rollup in ("inner", "left")]
        with SyncEvmClient(devnet.list_urls()) as ethereum:
            for payer in (None, sdk.Account(client.get_dev_accounts()[0].seed)):
                outcome = ethereum.send_bundle(calls, payer=payer)
                assert outcome.wrapper_id is not None
                receipt = client.wait_for_final(outcome.wrapper_id)
                assert outcome.height == receipt.decided_height > receipt.height
