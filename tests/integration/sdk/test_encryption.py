"""Tests of what a client that encrypts reveals to a node, which may be Byzantine (H11)."""

from hashlib import sha256
from typing import Any

import pytest
import trio
from msgspec import structs
from trio.testing import wait_all_tasks_blocked

from sequencer.api.encoding import to_json
from sequencer.protocol.committee import Committee, make_committee
from sequencer.protocol.crypto.pvss import derive_public_key
from sequencer.protocol.errors import LocalError, VerificationError
from sequencer.protocol.items import fees
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.outcome import Status
from sequencer.sdk import (
    Account,
    BundleBuilder,
    Client,
    Completion,
    DecryptionError,
    open_sender,
    operation,
    sign_bundle,
)
from sequencer.sdk.connection.transport import Endpoint, Params
from sequencer.sdk.encryption import round_gas
from sequencer.sdk.errors import NotFinalError, RejectedError
from sequencer.sdk.plaintext_costs import estimate_waiting
from sequencer.sdk.verification.epoch_sync import get_time_ms
from tests.integration.rpc.conftest import RunningServer, serve
from tests.integration.sdk.test_client import build_swap, producing_blocks
from tests.support.core.encryption import add_encryption_keys
from tests.support.rpc_backend import InMemoryBackend, make_genesis
from tests.support.waiting import wait_until

ALICE, BOB = Account(sha256(b"alice").digest()), Account(sha256(b"bob").digest())
Requests = list[tuple[str, str]]


class KeySubstitutingNode(InMemoryBackend):
    async def get_committee(self, epoch: int | None, height: int | None = None) -> Committee:
        key, committee = derive_public_key(b"\7" * 32), await super().get_committee(epoch)
        validators = tuple(structs.replace(each, encryption_key=key) for each in committee.validators)
        return make_committee(self.amended_genesis.network_id, committee.epoch, validators)


async def start(nursery: trio.Nursery, kind: type[InMemoryBackend] = InMemoryBackend, age_ms: int = 0) -> RunningServer:
    node = kind(structs.replace(add_encryption_keys(make_genesis()), time_ms=get_time_ms() - age_ms))
    node.advance()
    return await serve(nursery, node)


def record_requests(monkeypatch: pytest.MonkeyPatch) -> Requests:
    """Record the method and the parameters of every request that any client makes."""
    recorded: Requests = []
    call = Endpoint.call

    async def record(self: Endpoint, method: str, parameters: Params, path: str = "") -> Any:
        recorded.append((method, str(to_json(parameters))))
        return await call(self, method, parameters, path)

    monkeypatch.setattr(Endpoint, "call", record)
    return recorded


def make_payment(client: Client, amount: int = 1) -> BundleBuilder:
    return BundleBuilder(client.genesis).add_leg("alpha", ALICE, [operation("transfer", "gold", BOB.address, amount)])


async def test_cosigned_bundle_gets_the_receipt_of_its_plaintext_and_pays_both_fees(nursery: trio.Nursery) -> None:
    server = await start(nursery)
    node, swap = server.node, build_swap(server.node, 1)
    before = node.engine.state.system.get_fee_balance(ALICE.address)
    async with Client(server.url, node.amended_genesis) as client, producing_blocks(node):
        quoted = (await client.encrypt(swap, ALICE)).fee
        receipt = await client.send_and_wait(swap, encrypt=True, payer=ALICE)
        assert (receipt.bundle_id, receipt.status, receipt.index) == (swap.id, Status.COMMIT, 0)
        assert before - node.engine.state.system.get_fee_balance(ALICE.address) == quoted
        overdraft = await client.transact(make_payment(client, 10**6), ALICE, encrypt=True)
        assert (overdraft.status, overdraft.reason[:8]) == (Status.ABORT, "NO:alpha")


async def test_repeated_send_of_a_signed_bundle_returns_its_receipt_and_pays_once(nursery: trio.Nursery) -> None:
    server = await start(nursery)
    node, carol = server.node, Account(bytes(32))
    async with Client(server.url, node.amended_genesis) as client, producing_blocks(node):
        signed = sign_bundle(make_payment(client).build(carol, 0, 0), [ALICE, carol])
        encrypted = await client.encrypt(signed, carol)
        assert repr(encrypted.plaintext) not in repr(encrypted)
        await client.pay(ALICE, carol.address, encrypted.fee + estimate_waiting(signed.bundle, client.genesis).lowest)
        first = await client.send_and_wait(signed, encrypt=True, payer=carol)
        balance = node.engine.state.system.get_fee_balance(carol.address)
        second = await client.send_and_wait(signed, encrypt=True, payer=carol)
    assert (second.bundle_id, second.height) == (signed.id, first.height)
    assert node.engine.state.system.get_fee_balance(carol.address) == balance


async def test_nothing_about_the_plaintext_is_sent_until_its_position_is_certified(
    nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch
) -> None:
    server = await start(nursery)
    node, swap, requests = server.node, build_swap(server.node, 1), record_requests(monkeypatch)
    secrets = [each.hex() for each in (swap.id, BOB.address, b"silver", *swap.signatures)]
    async with Client(server.url, node.amended_genesis, failover_seconds=0.1) as client, trio.open_nursery() as tasks:
        tasks.start_soon(lambda: client.send_and_wait(swap, encrypt=True, payer=ALICE))
        await wait_until(lambda: node.pending)
        node.advance(is_certified=False)  # The node now reports a commit, but cannot prove it.
        seen = len(requests)
        await wait_until(lambda: len(requests) >= seen + 5)
        allowed = {"getNextCommittee", "getAccounts", "sendTransactions", "getOutcomes", "status"}
        assert {method.removeprefix("seq_") for method, _ in requests} <= allowed
        assert not [secret for secret in secrets if secret in str(requests)]
        node.advance()
    assert swap.id.hex() in requests[-1][1]


async def test_committees_are_cached_until_their_epoch_can_have_ended(
    nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch
) -> None:
    server, requests = await start(nursery), record_requests(monkeypatch)
    async with Client(server.url, server.node.amended_genesis) as client:
        verified = await client.get_committees()
        assert [each.epoch for each in verified.committees] == [0, 1]
        assert await client.get_committees() is verified
        assert len(requests) == 1
        end_ms = client.genesis.time_ms + client.genesis.parameters.epoch_ms
        monkeypatch.setattr("sequencer.sdk.client.get_time_ms", lambda: end_ms)
        await client.get_committees()
        assert len(requests) == 2


@pytest.mark.parametrize(
    ("kind", "age_ms", "ended_epochs", "check"),
    [
        (KeySubstitutingNode, 0, 0, "committees.next"),
        (InMemoryBackend, 600_000, 0, "committees.age"),
        (InMemoryBackend, 0, 2, "committees.epoch"),
    ],
)
async def test_node_that_offers_its_own_keys_or_a_former_committee_gets_no_ciphertext(
    nursery: trio.Nursery, kind: type[InMemoryBackend], age_ms: int, ended_epochs: int, check: str
) -> None:
    server = await start(nursery, kind, age_ms)
    async with Client(server.url, server.node.amended_genesis) as client:
        client.light.archive.end = ended_epochs  # type: ignore[misc]
        with pytest.raises(VerificationError) as raised:
            await client.transact(make_payment(client), ALICE, encrypt=True)
    assert (raised.value.check, server.node.submissions) == (check, 0)


async def test_client_takes_the_committees_from_the_next_node_after_a_substitution(nursery: trio.Nursery) -> None:
    honest = await start(nursery)
    faulty = await serve(nursery, KeySubstitutingNode(honest.node.amended_genesis))
    faulty.node.advance()
    async with Client([faulty.url, honest.url], honest.node.amended_genesis) as client:
        assert (await client.get_committees()).committees[1] == client.genesis.get_committee(1)


async def test_encrypted_transaction_may_wait_and_a_timeout_names_the_encrypted_bundle(
    nursery: trio.Nursery,
) -> None:
    server = await start(nursery)
    async with Client(server.url, server.node.amended_genesis) as client:
        with pytest.raises(NotFinalError) as raised:
            await client.transact(make_payment(client), ALICE, encrypt=True, seconds=0.2)
        await wait_until(lambda: server.node.pending)
        plaintext, encrypted = server.node.advance().block.results
        assert raised.value.bundle_id == encrypted.item_id
        bundle = (await server.node.get_bundle_trace(plaintext.item_id)).bundle
        assert bundle is not None
        assert not bundle.no_wait


async def test_balance_that_covers_only_one_fee_is_refused_early_or_explained(nursery: trio.Nursery) -> None:
    server = await start(nursery)
    node, carol = server.node, Account(bytes(32))
    builder = BundleBuilder(node.amended_genesis).add_leg("gamma", carol, [operation("set", "kv/a", b"1")])
    signed = sign_bundle(builder.build(carol, 0, 0), [carol])
    async with Client(server.url, node.amended_genesis) as client, producing_blocks(node):
        encrypted = await client.encrypt(signed, carol)
        await client.pay(
            ALICE, carol.address, fees.compute_fee(encrypted.signed.bundle, node.amended_genesis.parameters) + 99
        )
        with pytest.raises(RejectedError, match="for the encrypted bundle and its plaintext"):
            await client.transact(builder, carol, encrypt=True)
        with pytest.raises(RejectedError, match="for the encrypted bundle and its plaintext"):
            await client.send_and_wait(signed, encrypt=True, payer=carol)
        await client.send(encrypted.signed)
        with pytest.raises(DecryptionError, match="Fund the payer for both fees") as raised:
            await client.wait_for_plaintext(encrypted)
    assert raised.value.reason == "BAD_PLAINTEXT:UNFUNDED"


async def test_bundle_that_cannot_be_encrypted_is_refused_before_it_costs_a_fee(nursery: trio.Nursery) -> None:
    server = await start(nursery)
    swap = build_swap(server.node, 1)
    async with Client(server.url, server.node.amended_genesis) as client:
        large = BundleBuilder(client.genesis).add_leg("gamma", ALICE, [operation("set", "kv/a", bytes(1_000))] * 40)
        with pytest.raises(LocalError, match="split the bundle"):
            await client.transact(large, ALICE, encrypt=True)
        with pytest.raises(LocalError, match="must not address the system"):
            await client.transact(BundleBuilder(client.genesis).add_payment(ALICE, BOB.address, 1), ALICE, encrypt=True)
        with pytest.raises(LocalError, match="bad signature"):
            await client.encrypt(SignedBundle(swap.bundle, swap.signatures[::-1]), ALICE)
        with pytest.raises(LocalError, match="payer: pass the account"):
            await client.send_and_wait(swap, encrypt=True)
        with pytest.raises(LocalError, match=f"payer: .*{ALICE.address.hex()}"):
            await client.send_and_wait(swap, encrypt=True, payer=BOB)
        with pytest.raises(LocalError, match="payer: requires encrypt=True"):
            await client.send_and_wait(swap, 0.1, payer=ALICE)
    assert server.node.submissions == 0


async def test_request_for_the_committees_of_a_new_network_waits_for_its_first_certificate(
    nursery: trio.Nursery,
) -> None:
    server = await serve(nursery, InMemoryBackend(add_encryption_keys(make_genesis())))
    async with Client(server.url, server.node.amended_genesis) as client, trio.open_nursery() as tasks:
        tasks.start_soon(client.get_committees)
        await wait_all_tasks_blocked(cushion=0.05)
        server.node.advance()


async def test_genesis_from_a_remote_node_is_no_basis_for_encryption(nursery: trio.Nursery) -> None:
    server = await start(nursery)
    async with Client([server.url, "http://localhost.example.org"]) as client:
        genesis = await client.fetch_genesis()
        with pytest.raises(LocalError, match="a remote node must not choose the keys"):
            await client.get_committees()
        await client.fetch_genesis(genesis.network_id)
        await client.get_committees()


async def test_dry_run_of_an_encrypted_bundle_checks_only_its_admission(nursery: trio.Nursery) -> None:
    server = await start(nursery)
    async with Client(server.url, server.node.amended_genesis) as client:
        for sequence, status in ((0, "unknown"), (0, "unknown"), (1, "inadmissible")):
            signed = sign_bundle(make_payment(client, 10**6).build(ALICE, sequence, 0), [ALICE])
            bundle = (await client.encrypt(signed, ALICE)).signed.bundle
            result = await client.simulate(bundle)
            fee = 0 if sequence else fees.compute_fee(bundle, client.genesis.parameters)
            assert (result.predicted_status, result.fee) == (status, fee)


async def test_sender_reports_the_outcome_of_the_plaintext_or_the_abort_of_the_encrypted_bundle(
    nursery: trio.Nursery,
) -> None:
    server, done, carol = await start(nursery), list[Completion](), Account(bytes(32))
    async with Client(server.url, server.node.amended_genesis) as client, producing_blocks(server.node):
        drafts = [
            (make_payment(client), ALICE, 1),
            (make_payment(client, 10**6), ALICE, 2),
            (make_payment(client), carol, 0),
        ]
        items = [
            await client.encrypt(sign_bundle(builder.build(payer, sequence, 0), [ALICE, carol]), payer)
            for builder, payer, sequence in drafts
        ]
        await client.pay(ALICE, carol.address, items[2].fee - 1)
        async with open_sender(client, done.append) as sender:
            for item in items:
                await sender.send(item)
            await sender.drain()
    outcomes = {each.id: (each.status, each.reason.split(":")[0]) for each in done}
    expected = [(Status.COMMIT, ""), (Status.ABORT, "NO"), (Status.ABORT, "BAD_PLAINTEXT")]
    assert (len(done), [outcomes[item.signed.id] for item in items]) == (3, expected)


def test_declared_gas_is_a_power_of_two_within_the_limits() -> None:
    limits = (0, 21_000, 1 << 17, (1 << 17) + 1, 9_000_000)
    assert [round_gas(gas, 10**7) for gas in limits] == [0, 1 << 17, 1 << 17, 1 << 18, 10**7]
