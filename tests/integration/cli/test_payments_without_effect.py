"""A payment that may have done nothing is never reported as committed."""

import json
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import AsyncMock

import pytest
import trio

from sequencer import sdk
from sequencer.api.encoding import to_hex
from sequencer.sdk.evm import SyncEvmClient, derive_key
from sequencer.testing import Devnet
from tests.support.addresses import make_address
from tests.support.devnet import run_cli, run_json
from tests.support.tools import needs_engine

pytestmark = needs_engine

KEY = derive_key(0)
PAYEE = "0x" + "77" * 20
ALWAYS_FALSE = bytes.fromhex("6460206000f36000526005601bf3")
"""Creates a contract that returns a zero word."""
RETURNS_NOTHING = bytes.fromhex("60016000f3")
"""Creates a contract that only stops, like a token whose `transfer` has no result."""


@pytest.fixture(scope="module")
def devnet() -> Iterator[Devnet]:
    rollups = "alpha,inner:evm,vault:transfer:executors=1:security=optimistic"
    with Devnet(1, rollups, time="virtual", seed=1) as running:
        yield running


def build_transfer(client: sdk.SyncClient, amount: int) -> tuple[sdk.BundleBuilder, sdk.Account]:
    alice = sdk.Account(client.get_dev_accounts()[0].seed)
    transfer = sdk.operation("transfer", "gold", make_address(0), amount)
    return sdk.BundleBuilder(client.fetch_genesis()).add_leg("vault", alice, [transfer]), alice


@pytest.mark.parametrize(("escape", "status"), [(True, sdk.Status.PUBLISHED), (False, sdk.Status.COMMIT)])
def test_A21_every_receipt_of_a_bundle_without_a_verdict_is_published(
    devnet: Devnet, escape: bool, status: sdk.Status
) -> None:
    with devnet.client() as client:
        builder, alice = build_transfer(client, 1)
        receipt = client.transact(builder, alice, escape=escape)
        proof = client.get_receipt(receipt.bundle_id).proof
        assert proof is not None
        by_id = [client.wait_for_final(receipt.bundle_id), client.verify_receipt(proof, receipt.bundle_id)]
        by_id.append(sdk.verify_receipt(proof, client.genesis, sdk.verify_ed25519, client.light))
        account = client.get_account(alice)
        bundle = builder.build(alice, account.pending_sequences[0], account.height, no_verdict=escape)
        signed = sdk.sign_bundle(bundle, [alice])
        encrypted = client.transact(builder, alice, escape=escape, encrypt=True, nonce_key=1)
    completions: list[sdk.Completion] = []

    async def send() -> None:
        async with sdk.Client(devnet.get_url("val0")) as client:
            await client.fetch_genesis()
            async with sdk.open_sender(client, completions.append) as sender:
                sender.send_raw_nowait(signed.item_bytes, signed.id, alice.address, 0, bundle.sequence)
                await sender.drain()

    trio.run(send)
    assert [each.status for each in (receipt, *by_id, encrypted)] == [status] * 5
    assert [completion.status for completion in completions] == [status]


def test_A21_commands_call_a_void_escape_published(devnet: Devnet, tmp_path: Path) -> None:
    operation = {"name": "transfer", "arguments": ["gold", "bob", 10**15]}
    leg = {"rollup": "vault", "signer": "alice", "operations": [operation]}
    (tmp_path / "escape.json").write_text(json.dumps({"payer": "alice", "no_verdict": True, "legs": [leg]}))
    sent = run_json(devnet, "bundle", "send", str(tmp_path / "escape.json"))
    assert [sent["status"], run_json(devnet, "bundle", "trace", sent["id"])["status"]] == ["published"] * 2
    assert "committed" not in run_cli(devnet, "bundle", "trace", sent["id"]).stdout
    saved = run_json(devnet, "proof", "receipt", sent["id"], "--out", str(tmp_path / "receipt"))
    assert saved["status"] == "published"


@pytest.mark.parametrize("is_bundle", [False, True], ids=["account send", "bundle send"])
@pytest.mark.parametrize(
    ("initcode", "code", "status", "is_sent"),
    [
        (ALWAYS_FALSE, 1, "aborted", False),
        (ALWAYS_FALSE, 1, "failed", True),
        (RETURNS_NOTHING, 0, "committed", True),
    ],
    ids=["always false", "false only when it runs", "no result"],
)
def test_token_transfer_fails_if_and_only_if_it_returns_false(
    devnet: Devnet,
    monkeypatch: pytest.MonkeyPatch,
    is_bundle: bool,
    initcode: bytes,
    code: int,
    status: str,
    is_sent: bool,
) -> None:
    if status == "failed":  # As if the token's state had changed since the simulation.
        monkeypatch.setattr("sequencer.cli.sending.evm._check_tokens", AsyncMock())
    with SyncEvmClient(devnet.get_url("val0")) as evm:
        token = to_hex(evm.deploy("inner", initcode, key=KEY))
    words = ["account", "send", "--to", PAYEE, "--amount", "5", "--asset", token]
    if is_bundle:
        words = ["bundle", "send", "--leg", "inner", token, "transfer(address,uint256)", PAYEE, "5"]
    command = run_cli(devnet, *words, "--private-key", KEY.hex(), "--json")
    result = json.loads(command.stdout)
    assert (command.returncode, result["status"], not result["simulated"]) == (code, status, is_sent)
