"""Clients that were told nothing follow planned upgrades, and send nothing once they cannot (U6)."""

from collections.abc import Awaitable, Callable, Iterator
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import trio
from msgspec.structs import replace

from sequencer import sdk
from sequencer.api.encoding import to_hex
from sequencer.api.genesis_file import read_genesis
from sequencer.api.mnemonic import derive_key
from sequencer.cli.journals import get_payments_directory
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.light import TrustedEpoch, TrustExpiredError, VerifiedReceipt
from sequencer.protocol.version import PROTOCOL_VERSION
from sequencer.sdk.connection.transport import Endpoint
from sequencer.sdk.evm import Call, EvmClient
from sequencer.testing import Devnet, wait_until
from tests.support.addresses import make_address
from tests.support.cli import JsonCli
from tests.support.geth import needs_geth
from tests.support.tools import needs_node
from tests.support.typescript import compile_package, run_node

pytestmark = pytest.mark.release

FEES = (500, 2_000)
OPTIONS = ("--epoch-seconds", "2")
PAYEE = make_address(0)
WAIT_SECONDS = 120


@dataclass(frozen=True)
class Upgraded:
    """A network after two upgrades, and a client that has sent payments through both halts."""

    url: str
    first: Genesis
    client: sdk.SyncClient
    payer: sdk.Account
    receipts: list[VerifiedReceipt]
    trusted_epochs: list[TrustedEpoch | None]
    """One under each genesis."""

    def pay(self, client: sdk.SyncClient, *, encrypt: bool = False) -> VerifiedReceipt:
        builder = sdk.BundleBuilder(self.first)
        builder.add_leg("alpha", self.payer, [sdk.operation("transfer", "gold", PAYEE, 1)])
        receipt = client.transact(builder, self.payer, encrypt=encrypt)
        assert receipt.status is sdk.Status.COMMIT
        return receipt

    def sign(self) -> sdk.SignedBundle:
        account = self.client.get_account(self.payer)
        builder = sdk.BundleBuilder(self.first).add_leg("alpha", self.payer, [sdk.operation("set", "kv/key", 1)])
        return sdk.sign_bundle(builder.build(self.payer, account.pending_sequences[0], account.height), [self.payer])

    def make_unaware_client(self) -> sdk.Client:
        """Return a client in the state of one whose node has reported the first genesis a moment ago."""
        client = sdk.Client(self.url, self.first)
        client.upgrades.confirm()
        return client

    def check_nothing_is_sent(self, client: sdk.SyncClient, error: type[Exception], remedy: str) -> None:
        sequences = self.client.get_account(self.payer).pending_sequences
        for _ in range(2):
            with pytest.raises(error, match=remedy):
                self.pay(client)
        assert self.client.get_account(self.payer).pending_sequences == sequences

    def save_trusted_epoch(self) -> None:
        def has_ended() -> bool:
            trust = self.client.sync_epochs()
            return trust is not None and trust.epoch >= self.client.genesis.first_epoch

        wait_until(has_ended, WAIT_SECONDS, "the end of an epoch")
        self.trusted_epochs.append(self.client.sync_epochs())


@pytest.fixture(scope="class")
def network() -> Iterator[Upgraded]:
    with Devnet(1, "alpha", options=OPTIONS, time="virtual", seed=1) as devnet, devnet.client() as client:
        payer = sdk.Account(client.get_dev_accounts()[0].seed)
        upgraded = Upgraded(devnet.get_url("val0"), client.fetch_genesis(), client, payer, [], [])
        upgraded.save_trusted_epoch()
        for fee, encrypt in zip(FEES, (False, True), strict=True):
            devnet.schedule_upgrade(f"fee_base={fee}")
            devnet.wait_for_upgrade_stage("last_epoch")
            while client.genesis.parameters.fee_base != fee:
                upgraded.receipts.append(upgraded.pay(client, encrypt=encrypt))
            devnet.wait_for_upgrade()
            upgraded.save_trusted_epoch()
        yield upgraded


def change_parameters(genesis: Genesis) -> Genesis:
    return replace(genesis, parameters=replace(genesis.parameters, fee_base=1))


def make_recovery(genesis: Genesis) -> Genesis:
    assert genesis.predecessor is not None
    return replace(genesis, predecessor=replace(genesis.predecessor, is_recovery=True))


def raise_version(genesis: Genesis) -> Genesis:
    return replace(genesis, protocol_version=PROTOCOL_VERSION + 1)


def forge_successors(patch: pytest.MonkeyPatch, endpoint: Endpoint, forge: Callable[[Genesis], Genesis]) -> None:
    call = endpoint.call

    async def lie(method: str, *arguments: Any) -> Any:
        result = await call(method, *arguments)
        if method == "seq_status":
            result["genesis_hash"] = to_hex(bytes(32))
        if method == "seq_genesis":
            genesis = Genesis.from_bytes(bytes.fromhex(result["genesis"][2:]))
            result["genesis"] = to_hex(forge(genesis).to_bytes())
        return result

    patch.setattr(endpoint, "call", lie)


class TestAfterTwoUpgrades:
    def test_running_client_still_verifies_the_receipts_of_each_genesis(self, network: Upgraded) -> None:
        for receipt in network.receipts:
            assert network.client.wait_for_final(receipt.bundle_id).decided_height == receipt.decided_height

    def test_client_of_the_newest_genesis_verifies_the_receipts_of_each_earlier_one(self, network: Upgraded) -> None:
        with sdk.SyncClient(network.url, network.client.genesis, pin_genesis=True) as client:
            for receipt in network.receipts:
                assert client.wait_for_final(receipt.bundle_id).decided_height == receipt.decided_height

    def test_stream_from_the_first_genesis_yields_every_block(self, network: Upgraded) -> None:
        heights = range(1, network.client.genesis.header.height + 2)
        with sdk.SyncClient(network.url, network.first) as client, closing(client.follow_final(1)) as blocks:
            assert [next(blocks).height for _ in heights] == list(heights)

    def test_new_client_starts_from_the_first_genesis_and_any_trusted_epoch(self, network: Upgraded) -> None:
        for trust in (None, *network.trusted_epochs):
            with sdk.SyncClient(network.url, network.first, trust=trust) as client:
                network.pay(client)
                for genesis_hash in (network.first.hash, None):
                    assert client.fetch_genesis(genesis_hash).parameters.fee_base == FEES[-1]
                    client.get_state_proof("fee_balance", address=PAYEE)

    def test_pinned_client_sends_nothing(self, network: Upgraded) -> None:
        for trust in (None, network.trusted_epochs[-1]):
            with sdk.SyncClient(network.url, network.first, trust=trust, pin_genesis=True) as client:
                network.check_nothing_is_sent(client, sdk.OutdatedGenesisError, "pin_genesis")

    @pytest.mark.parametrize("method", ["send", "send_and_wait"])
    def test_client_that_has_missed_the_restart_pays_only_if_it_can_follow(
        self, network: Upgraded, monkeypatch: pytest.MonkeyPatch, method: str
    ) -> None:
        signed = network.sign()

        async def send() -> None:
            async with network.make_unaware_client() as client:
                await getattr(client, method)(signed)

        with monkeypatch.context() as patch:
            patch.setattr("sequencer.sdk.verification.upgrades.PROTOCOL_VERSION", PROTOCOL_VERSION - 1)
            with pytest.raises(sdk.OutdatedGenesisError):
                trio.run(send)
        assert network.client.get_receipt(signed.id).status == "unknown"
        trio.run(send)
        network.client.wait_for_final(signed.id)

    def test_sender_that_has_missed_the_restart_pays_only_if_it_can_follow(
        self, network: Upgraded, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        signed = network.sign()
        completions: list[sdk.Completion] = []

        async def send() -> None:
            async with network.make_unaware_client() as client, sdk.open_sender(client, completions.append) as sender:
                await sender.send(signed)
                await sender.drain()

        with monkeypatch.context() as patch:
            patch.setattr("sequencer.sdk.verification.upgrades.PROTOCOL_VERSION", PROTOCOL_VERSION - 1)
            with pytest.RaisesGroup(sdk.OutdatedGenesisError, flatten_subgroups=True):
                trio.run(send)
        assert network.client.get_receipt(signed.id).status == "unknown"
        trio.run(send)
        assert [completion.fate for completion in completions] == [sdk.Fate.UNSENT, sdk.Fate.FINAL]

    def test_bridge_commands_find_their_journals_under_a_later_genesis(self, network: Upgraded) -> None:
        assert network.client.genesis.hash != network.first.hash
        assert get_payments_directory(network.client.genesis) == get_payments_directory(network.first)

    def test_client_with_expired_trust_sends_nothing(self, network: Upgraded, monkeypatch: pytest.MonkeyPatch) -> None:
        with sdk.SyncClient(network.url, network.first) as client:
            monkeypatch.setattr(client.light, "get_expiry", lambda epoch: 0)
            network.check_nothing_is_sent(client, TrustExpiredError, "--trust")

    @pytest.mark.parametrize("forge", [change_parameters, make_recovery, raise_version])
    def test_forged_successor_stops_only_a_client_without_a_correct_node(
        self, network: Upgraded, monkeypatch: pytest.MonkeyPatch, forge: Callable[[Genesis], Genesis]
    ) -> None:
        with sdk.SyncClient(network.url, network.first) as client:
            forge_successors(monkeypatch, client.endpoints[0], forge)
            network.check_nothing_is_sent(client, sdk.OutdatedGenesisError, "copy genesis.bin")
            assert client.genesis.hash == network.first.hash
        with sdk.SyncClient([network.url] * 2, network.first) as client:
            forge_successors(monkeypatch, client.endpoints[0], forge)
            network.pay(client)

    def test_client_of_an_older_release_names_the_version(
        self, network: Upgraded, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        monkeypatch.setattr("sequencer.sdk.verification.upgrades.PROTOCOL_VERSION", PROTOCOL_VERSION - 1)
        with sdk.SyncClient(network.url, network.first) as client:
            network.check_nothing_is_sent(client, sdk.OutdatedGenesisError, f"protocol version {PROTOCOL_VERSION}")

    def test_commands_save_the_upgrades_and_verify_files_with_the_first_genesis(
        self, network: Upgraded, tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
    ) -> None:
        monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
        run = JsonCli(capsys)
        genesis = tmp_path / "genesis.bin"
        genesis.write_bytes(network.first.to_bytes())
        file = tmp_path / "receipt"
        options = ("--genesis", genesis, "--rpc", network.url)
        for receipt in (network.receipts[0], network.pay(network.client)):
            assert "pinned" in str(run("proof", "sync", *options, "--pin-genesis", code=2))
            run("proof", "get", "outcome", "--id", to_hex(receipt.bundle_id), "--out", file, *options)
            run("proof", "verify", file, "--genesis", genesis)
        run("proof", "verify", file, "--genesis", genesis, "--pin-genesis", code=1)


async def upgrade_under_load(devnet: Devnet, package: Path) -> None:
    """Upgrade twice while three clients send. Any transaction that lacks its receipt or aborts raises an error."""
    genesis = read_genesis(Path(devnet.ready["genesis"]))
    url = devnet.get_url("full0")
    is_upgraded = trio.Event()

    async def repeat(send: Callable[[], Awaitable[object]]) -> None:
        while not is_upgraded.is_set():
            await send()
        await send()

    def is_executor_healthy() -> bool:
        return devnet.is_responding("outer-0") and not devnet.call("outer-0", "seq_status")["problems"]

    async def pay() -> None:
        receipt = await client.pay(sdk.Account(alice.seed), PAYEE, 1)
        assert receipt.status is sdk.Status.COMMIT

    async with (
        sdk.Client(url, genesis) as client,
        EvmClient(devnet.get_url("outer-0"), genesis) as evm,
        trio.open_nursery() as nursery,
    ):
        alice, bob, *_ = await client.get_dev_accounts()
        environment = {
            "RPC": url,
            "GENESIS_HASH": to_hex(genesis.hash),
            "SEED": to_hex(bob.seed),
            "LAST_FEE": str(FEES[-1]),
        }
        nursery.start_soon(trio.to_thread.run_sync, partial(run_node, package, "dist/test/upgrades.js", **environment))
        while not (await client.get_account(sdk.Account(bob.seed))).sequences[0]:
            await pay()
        nursery.start_soon(repeat, pay)
        nursery.start_soon(repeat, partial(evm.send_bundle, [Call("outer", PAYEE[:20], value=1, key=derive_key(0))]))
        for fee in FEES:
            await trio.to_thread.run_sync(devnet.schedule_upgrade, f"fee_base={fee}")
            await trio.to_thread.run_sync(devnet.wait_for_upgrade)
            # A bundle that waits through two restarts of geth can miss its deadline on a busy machine.
            await trio.to_thread.run_sync(wait_until, is_executor_healthy, WAIT_SECONDS, "geth to restart")
        is_upgraded.set()
    assert client.genesis.parameters.fee_base == evm.client.genesis.parameters.fee_base == FEES[-1]


@needs_geth
@needs_node
def test_clients_a_geth_executor_and_a_full_node_follow_two_upgrades_under_load(tmp_path: Path) -> None:
    package = compile_package(tmp_path)
    with Devnet(1, "alpha,outer:geth:executors=1", full_nodes=1, options=OPTIONS, time="real") as devnet:
        trio.run(upgrade_under_load, devnet, package)
        assert not any(rollup["is_suspended"] for rollup in devnet.call("val0", "seq_status")["rollups"])
