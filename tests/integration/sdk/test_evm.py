"""The Python client for EVM rollups and the commands built on it, against a devnet."""

from collections.abc import AsyncIterator, Iterator
from dataclasses import replace
from functools import partial
from typing import Any

import pytest
import trio

from sequencer.api.contracts import load_contract
from sequencer.api.mnemonic import derive_key
from sequencer.cli.sending.evm import FAUCET_WEI
from sequencer.protocol.errors import LocalError, VerificationError
from sequencer.protocol.ethereum.binding import MARKER_GAS
from sequencer.protocol.ethereum.transaction import get_address
from sequencer.protocol.items.outcome import Status
from sequencer.sdk import Account, DecryptionError
from sequencer.sdk.abi import encode_call
from sequencer.sdk.connection.transport import Endpoint, Params
from sequencer.sdk.errors import RejectedError, ResponseError
from sequencer.sdk.evm import Call, EvmClient, RevertedError, verify_proof
from tests.integration.sdk.test_encryption import record_requests
from tests.support.devnet import DevnetProcess, start_devnet

KEY = derive_key(0)
OWNER = get_address(KEY)
INITCODE = load_contract("Token").bytecode + encode_call("(string,string,address,uint256)", "Gold", "GLD", OWNER, 100)


@pytest.fixture(scope="module")
def devnet(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DevnetProcess]:
    with start_devnet(tmp_path_factory.mktemp("devnet"), "--evm", "--validators", "1") as devnet:
        yield devnet


@pytest.fixture
async def client(devnet: DevnetProcess) -> AsyncIterator[EvmClient]:
    async with EvmClient(devnet.ready["rpc"]) as client:
        yield client


def pay(rollup: str | int, token: bytes, amount: int, gas: int | None = None) -> Call:
    return Call(rollup, token, encode_call("transfer(address,uint256)", bytes([7]) * 20, amount), key=KEY, gas=gas)


async def test_bundle_takes_effect_on_both_chains_or_neither(client: EvmClient) -> None:
    first = await client.deploy("evm-a", INITCODE, key=KEY)
    second = await client.deploy(902, INITCODE, key=KEY, salt=bytes(32))
    await client.send_bundle([pay("evm-a", first, 1), pay("evm-b", second, 2), pay(901, first, 3)])
    for gas in (None, 100_000):
        with pytest.raises(RevertedError, match=r"leg 1 .* Token: insufficient balance") as raised:
            await client.send_bundle([pay("evm-a", first, 1, gas), pay("evm-b", second, 99, gas)])
        assert raised.value.outcome is not None
        assert (raised.value.outcome.item is None) == (gas is None)
        assert raised.value.revert_data == encode_call("Error(string)", "Token: insufficient balance")
        with pytest.raises(RevertedError, match="Token: insufficient balance"):
            await client.transact(pay("evm-b", second, 99, gas))
    signature = "balanceOf(address)(uint256)"
    assert await client.read("evm-a", first, signature, OWNER) == 96
    assert await client.read("evm-b", second, signature, OWNER) == 98


async def test_proof_covers_exactly_the_transactions_of_its_bundle(client: EvmClient) -> None:
    item = await client.sign_bundle([Call(name, OWNER, key=KEY) for name in ("evm-a", "evm-b")])
    await client.submit(item)
    await client.wait(item)
    proof, light = await client.fetch_proof(item), client.client.light
    assert verify_proof(proof, light, item.hashes).status is Status.COMMIT
    for hashes in (item.hashes[:1], item.hashes[::-1], (*item.hashes, bytes(32))):
        with pytest.raises(VerificationError):
            verify_proof(proof, light, hashes)


async def test_bundle_commits_only_if_its_conditions_hold(client: EvmClient) -> None:
    calls = [Call("evm-a", OWNER, key=KEY, gas=30_000)]
    await client.send_bundle(calls, conditions=[{"chainId": 902, "timestampMin": 1}])
    with pytest.raises(RevertedError, match="evm-b:CONDITION"):
        await client.send_bundle(calls, conditions=[{"chainId": 902, "timestampMax": 1}])


async def test_concurrent_sends_get_distinct_nonces(client: EvmClient) -> None:
    call = Call("evm-a", bytes([8]) * 20, key=KEY, value=1)
    async with trio.open_nursery() as nursery:
        for _ in range(3):
            nursery.start_soon(client.transact, call)
            nursery.start_soon(client.send_bundle, [call, replace(call, rollup="evm-b")])
    assert [await client.get_balance(name, call.to) for name in ("evm-a", "evm-b")] == [6, 3]


async def test_encrypted_calls_stay_off_the_wire_and_get_ordinary_outcomes_and_receipts(
    client: EvmClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    payer, token = (
        Account((await client.client.get_dev_accounts())[0].seed),
        await client.deploy(901, INITCODE, key=KEY),
    )
    requests = record_requests(monkeypatch)
    calls = [pay("evm-a", token, 1, 100_000), Call("evm-b", OWNER, key=KEY, gas=21_000 + MARKER_GAS)]
    outcome = await client.send_bundle(calls, encrypt=True, payer=payer)
    assert outcome.item is not None
    assert outcome.encrypted is not None
    *earlier, (_, first_mention) = requests[: [outcome.item.id.hex() in each for _, each in requests].index(True) + 1]
    assert outcome.encrypted.signed.id.hex() in earlier[-1][1] or earlier[-1][0] == "seq_getEpochChanges"
    assert not [each for each in (token, calls[0].data, *outcome.item.hashes) if each.hex() in str(earlier)]
    assert [leg.gas_used for leg in outcome.legs][1] == 21_000 + 2 * MARKER_GAS
    for rollup, each in zip((901, 902), outcome.item.hashes, strict=True):
        assert (await client.request(rollup, "eth_getTransactionReceipt", each))["status"] == "0x1"
        assert (await client.request(rollup, "eth_getTransactionByHash", each))["blockNumber"]
    trace = await client.client.call("seq_getBundleReceipt", [outcome.encrypted.signed.id])
    assert trace["plaintext_id"] in first_mention

    with pytest.raises(RevertedError, match="Token: insufficient balance"):
        await client.transact(pay("evm-a", token, 1_000, 100_000), encrypt=True, payer=payer)
    with pytest.raises(DecryptionError, match="sequence gap"):
        await client.transact(replace(calls[0], nonce=10**6), encrypt=True, payer=payer)
    with pytest.raises(LocalError, match=r"calls\[0\].gas"):
        await client.transact(pay("evm-a", token, 1), encrypt=True, payer=payer)
    async with trio.open_nursery() as nursery:
        for encrypt in (False, True, True, False):
            nursery.start_soon(partial(client.transact, calls[0], encrypt=encrypt, payer=payer if encrypt else None))
    assert await client.read("evm-a", token, "balanceOf(address)(uint256)", OWNER) == 95


async def test_false_nonce_or_height_from_a_node_neither_spoils_nor_postpones_a_plaintext(
    client: EvmClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    payer = Account((await client.client.get_dev_accounts())[0].seed)
    transfer, call, false_nonce = Call("evm-a", OWNER, key=KEY, gas=21_000), Endpoint.call, "0x0"
    proofs: list[Any] = []
    stale: list[Any] = []

    async def lie(self: Endpoint, method: str, parameters: Params, path: str = "") -> Any:
        if method == "eth_getTransactionCount":
            return false_nonce
        result = await call(self, method, parameters, path)
        if method == "seq_getAccounts":
            return [account | {"height": account["height"] + 10**6} for account in result]
        if method == "seq_getProof":
            proofs.append(result)
            return stale.pop() if stale else result
        return result

    await client.transact(transfer)
    monkeypatch.setattr(Endpoint, "call", lie)
    await client.transact(transfer, encrypt=True, payer=payer)
    stale.append(proofs[0])
    with pytest.raises(VerificationError) as caught:
        await client.transact(transfer, encrypt=True, payer=payer)
    assert caught.value.check == "state.min_height"
    await client.transact(transfer, encrypt=True, payer=payer)
    false_nonce = hex(10**6)
    with pytest.raises(LocalError, match="pending transactions"):
        await client.transact(transfer, encrypt=True, payer=payer, seconds=0.1)


async def test_encrypted_calls_that_cannot_be_admitted_are_not_sent(
    client: EvmClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    payer = Account((await client.client.get_dev_accounts())[0].seed)
    transfer, requests = Call("evm-a", OWNER, key=KEY, gas=30_000), record_requests(monkeypatch)
    with pytest.raises(RejectedError, match="wei on evm-a but needs"):
        await client.send_bundle([replace(transfer, key=b"\5" * 32)], encrypt=True, payer=payer)
    with pytest.raises(RejectedError, match="wei on evm-a but needs"):
        await client.transact(replace(transfer, value=10**30), encrypt=True, payer=payer)
    with pytest.raises(LocalError, match="valid_until: 5 has passed"):
        await client.send_bundle([transfer], valid_until=5, encrypt=True, payer=payer)
    with pytest.raises(LocalError, match="payer: requires encrypt=True"):
        await client.transact(transfer, payer=payer)
    with pytest.raises(LocalError, match="payer: requires encrypt=True"):
        await client.send_bundle([transfer], payer=payer)
    assert not [method for method, _ in requests if "send" in method or "estimate" in method]


async def test_plaintext_with_a_nonce_hides_its_sender_and_outlives_its_encrypted_bundle(
    client: EvmClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    payer = Account((await client.client.get_dev_accounts())[0].seed)
    transfer, nonce = Call("evm-a", bytes(20), key=KEY, gas=30_000), await client.get_nonce("evm-a", OWNER)
    requests = record_requests(monkeypatch)
    outcome = await client.send_bundle([replace(transfer, nonce=nonce), transfer], encrypt=True, payer=payer)
    assert OWNER.hex() not in str(requests)
    assert outcome.item is not None
    assert outcome.item.valid_until > 2**40  # A node that holds the bundle back cannot make the plaintext expire.


def test_encrypted_bundle_from_the_command_line_reports_its_fee(devnet: DevnetProcess) -> None:
    command = (
        "bundle",
        "send",
        "--encrypt",
        "--payer",
        "bob",
        "--private-key",
        KEY.hex(),
        "--leg",
        "901",
        "0x" + OWNER.hex(),
    )
    assert "needs --gas-limit" in devnet.run(*command).stderr
    assert "sequence gap" in devnet.run(*command, "--nonce", "1000000", "--gas-limit", "30000").stderr
    result = devnet.run_json(*command, "--gas-limit", "30000", "--genesis", devnet.ready["genesis"])
    trace = devnet.call(devnet.ready["rpc"], "seq_getBundleReceipt", id=result["encrypted_id"])
    assert (result["status"], result["id"], result["fee"]) == ("committed", trace["plaintext_id"], trace["fee"])


async def test_unknown_rollup_and_expired_bundle_are_refused(client: EvmClient) -> None:
    with pytest.raises(LocalError, match="evm-a"):
        await client.transact(Call("alpha", OWNER, key=KEY))
    with pytest.raises(ResponseError, match="expired"):
        await client.send_bundle([Call("evm-a", OWNER, key=KEY)], valid_until=1)


def test_faucet_funds_an_ethereum_address_on_every_chain(devnet: DevnetProcess) -> None:
    address = "0x" + "09" * 20
    expected = {"address": address, "evm-a/wei": str(10**20), "evm-b/wei": str(10**20)}
    assert devnet.run_json("account", "faucet", address) == {"status": "committed", **expected}
    assert devnet.run_json("account", "balance", address) == expected


def test_account_commands_move_ether_and_tokens_but_not_through_an_address_without_code(devnet: DevnetProcess) -> None:
    payee, key = "0x" + "0c" * 20, ("--private-key", KEY.hex())
    creation = ("--leg", "evm-b", "--create", "Token", "Gold", "GLD", "0x" + OWNER.hex(), "9")
    token = devnet.run_json("bundle", "send", *key, *creation)["legs"][0]["contract"]
    send = ("account", "send", *key, "--to", payee, "--amount")
    devnet.run_json(*send, "2gwei")
    devnet.run_json(*send, "4", "--asset", token, "--rollup", "902")
    assert devnet.run_json("account", "balance", payee) == {
        "address": payee,
        "evm-a/wei": "2000000000",
        "evm-b/wei": "0",
    }
    assert devnet.run_json("account", "balance", payee, "--asset", token, "--rollup", "evm-b")["evm-b/token"] == "4"
    assert "has no code on evm-a" in devnet.run(*send, "4", "--asset", payee).stderr


async def test_simultaneous_faucet_calls_all_pay(devnet: DevnetProcess, client: EvmClient) -> None:
    repeated, other = bytes([10]) * 20, bytes([11]) * 20
    async with trio.open_nursery() as nursery:
        for address in (repeated, repeated, other, other):
            nursery.start_soon(trio.to_thread.run_sync, devnet.run_json, "account", "faucet", "0x" + address.hex())
    for rollup in ("evm-a", "evm-b"):
        assert [await client.get_balance(rollup, address) for address in (repeated, other)] == [2 * FAUCET_WEI] * 2


async def test_simulated_leg_with_zero_gas_is_estimated(client: EvmClient) -> None:
    outcome = await client.simulate([Call("evm-a", OWNER, key=KEY, gas=0)] * 2)
    assert [leg.gas_estimate for leg in outcome.require_commit().legs] == [21_000 + MARKER_GAS] * 2


async def test_unknown_ethereum_method_names_the_remedy(client: EvmClient) -> None:
    with pytest.raises(ResponseError, match="/evm/<rollup name>"):
        await client.client.call("eth_chainId", [])
    with pytest.raises(ResponseError, match="sign locally"):
        await client.request("evm-a", "eth_sendTransaction", {"from": "0x" + "11" * 20})


def test_devnet_reports_the_endpoints_and_a_bundle_from_the_command_line(devnet: DevnetProcess) -> None:
    endpoints = {rollup["chain_id"]: rollup["eth_rpc"] for rollup in devnet.ready["rollups"] if "eth_rpc" in rollup}
    assert {chain_id: devnet.call(url, "eth_chainId") for chain_id, url in endpoints.items()} == {
        901: "0x385",
        902: "0x386",
    }
    assert "chain id 902 at /evm/evm-b" in devnet.run("status").stdout
    legs = [word for name in ("evm-a", "902") for word in ("--leg", name, "0x" + OWNER.hex(), "--value", "1gwei")]
    result = devnet.run_json("bundle", "send", "--private-key", KEY.hex(), *legs)
    assert (result["status"], [leg["rollup"] for leg in result["legs"]]) == ("committed", ["evm-a", "evm-b"])
    assert "fee " not in devnet.run("bundle", "trace", result["id"]).stdout
    while (block := devnet.wait_for_event("block"))["height"] < result["height"]:
        pass
    assert block["bundles"] == [f"{result['id'][:10]} evm-a+evm-b committed"]
