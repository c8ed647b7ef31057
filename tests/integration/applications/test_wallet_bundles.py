"""Wallet bundles run completely or not at all on every kind of Ethereum rollup, whatever their relayer does."""

import secrets
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import chdir, suppress
from dataclasses import dataclass, replace
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple

import pytest
import trio
from eth_account import Account as EthereumAccount
from msgspec import structs

from sequencer.api.encoding import from_json, to_hex
from sequencer.protocol.ethereum.mailbox import Message
from sequencer.sdk import Account, DecodeError, LocalError, RejectedError, sign_bundle
from sequencer.sdk.abi import encode_call
from sequencer.sdk.builder import with_suggested_price
from sequencer.sdk.evm import (
    Authorization,
    BundleReport,
    Call,
    EvmClient,
    RevertedError,
    SignedWalletBundle,
    SyncEvmClient,
    WalletBundles,
    WalletCall,
    compile_contracts,
    derive_key,
    get_address,
    keccak,
    load_contract,
    sign_digest,
    wallet,
)
from sequencer.sdk.evm.wrappers import draft_wrapper, list_messages
from sequencer.testing import Devnet
from tests.support.devnet import SHORT_RETENTION, prune_first_blocks, run_json
from tests.support.geth import needs_geth
from tests.support.guides import read_blocks
from tests.support.repository import ROOT
from tests.support.tools import needs_node

pytestmark = [pytest.mark.release, needs_geth, needs_node]

KINDS = {"embedded": "evm", "neighbour": "evm", "attested": "evm:executors=1", "geth": "geth:executors=1"}
RELAYER_KEY = derive_key(1)
RELAYER = get_address(RELAYER_KEY)
SIGNER_KEY = derive_key(2)
"""The key that controls the contract wallet."""
LAST_COMMIT_WITHOUT_RELAYER = "39d702e46"
ADD = "add(uint256)"
GAS = 900_000
compile_once = cache(compile_contracts)
on_each_pair = pytest.mark.parametrize(
    "rollups",
    [("attested", "geth"), ("geth", "embedded"), ("embedded", "attested"), ("embedded", "neighbour")],
    ids="-".join,
)


class Deployment(NamedTuple):
    url: str
    contract: bytes
    foreign_contract: bytes
    """A copy of the contract that another network has."""
    target: bytes


class RelayedLeg(NamedTuple):
    """A relayer's transaction, and the messages that its wrapper declares for it."""

    call: Call
    messages: Sequence[Message]


@dataclass
class Scenario:
    """A new owner, and a relayer that has its own payer."""

    evm: EvmClient
    bundles: WalletBundles
    target: bytes
    payer: Account
    key: bytes

    async def sign(
        self, rollups: Sequence[str], amount: int = 1, method: str = ADD, nonce: bytes | None = None
    ) -> SignedWalletBundle:
        calls = [WalletCall(rollup, self.target, method, [amount]) for rollup in rollups]
        return await self.bundles.sign(calls, key=self.key, relayer=RELAYER, nonce=nonce)

    async def relay(self, signed: SignedWalletBundle) -> None:
        await self.bundles.relay(signed, key=RELAYER_KEY, payer=self.payer)

    async def fund(self, rollup: str, address: bytes) -> None:
        await self.evm.transact(Call(rollup, address, value=10**17, key=RELAYER_KEY))

    async def read_totals(self, rollups: Sequence[str], owner: bytes | None = None) -> list[int]:
        account = await self.bundles.get_account(rollups[0], owner or get_address(self.key))
        return [await self.evm.read(rollup, self.target, "totals(address)(uint256)", account) for rollup in rollups]

    async def list_legs(self, signed: SignedWalletBundle) -> list[RelayedLeg]:
        """Return the legs that an honest relayer would send."""
        calls = self.bundles.make_calls(signed, key=RELAYER_KEY)
        request = {"txs": list(map(self.evm.make_call_object, calls))}
        report = from_json(await self.evm.request(calls[0].rollup, "seq_simulateRawBundle", request), BundleReport)
        assert report.status == "committed"
        return [
            RelayedLeg(replace(call, gas=GAS), list_messages(leg)) for call, leg in zip(calls, report.legs, strict=True)
        ]

    async def force(self, *legs: RelayedLeg) -> str:
        """Send legs without any simulation. Return "committed", or the reason of the abort or the rejection."""
        item = await self.evm.sign_bundle([leg.call for leg in legs])
        if not any(self.evm.get_rollup(chain_id).is_external for chain_id in item.chain_ids):
            await self.evm.submit(item)
            return (await self.evm.wait(item)).reason or "committed"
        genesis = self.evm.client.genesis
        draft = draft_wrapper(
            genesis=genesis,
            payer=self.payer.address,
            parts=[structs.replace(transaction, access_list=()) for transaction in item.transactions],
            keys=[leg.call.key or b"" for leg in legs],
            valid_until=item.valid_until,
            messages=[leg.messages for leg in legs],
        )
        account = await self.evm.client.get_account(self.payer.address)
        wrapper = with_suggested_price(
            draft.build(account.pending_sequences[0], account.height), genesis, account.prices
        )
        try:
            receipt = await self.evm.client.send_and_wait(sign_bundle(wrapper, [self.payer]))
        except RejectedError as error:
            return error.reason
        return receipt.reason or "committed"


@pytest.fixture(scope="module")
def deployment() -> Iterator[Deployment]:
    rollups = ",".join(f"{name}:{kind}" for name, kind in KINDS.items())
    with Devnet(validators=1, rollups=rollups, options=SHORT_RETENTION.split(), time="real") as devnet:
        prune_first_blocks(devnet)
        with chdir(ROOT), pytest.MonkeyPatch.context() as patch, SyncEvmClient(devnet.ready["rpc"]) as evm:
            patch.setattr(wallet, "compile_contracts", compile_once)
            first = evm.run(WalletBundles.deploy, ["geth"], key=RELAYER_KEY)
            bundles = evm.run(WalletBundles.deploy, list(KINDS), key=RELAYER_KEY)
            assert bundles.address == first.address
            foreign_code = compile_once(wallet._SOURCE)["WalletBundles"] + keccak(b"another network")
            target_code = compile_once(Path(__file__).with_name("WalletTargets.sol"))["WalletTargets"]
            target_code += encode_call("(address)", get_address(SIGNER_KEY))
            for rollup in KINDS:
                foreign = evm.deploy(rollup, foreign_code, key=RELAYER_KEY, salt=bytes(32))
                target = evm.deploy(rollup, target_code, key=RELAYER_KEY, salt=bytes(32))
        yield Deployment(url=devnet.ready["rpc"], contract=bundles.address, foreign_contract=foreign, target=target)


@pytest.fixture
async def scenario(deployment: Deployment) -> AsyncIterator[Scenario]:
    async with EvmClient(deployment.url) as evm:
        yield Scenario(
            evm=evm,
            bundles=WalletBundles(evm, deployment.contract),
            target=deployment.target,
            payer=Account((await evm.client.get_dev_accounts())[0].seed),
            key=secrets.token_bytes(32),
        )


def change_call(
    leg: RelayedLeg, *, to: bytes | None = None, data: bytes | None = None, gas: int | None = None
) -> RelayedLeg:
    call = leg.call
    return leg._replace(call=replace(call, to=to or call.to, data=data or call.data, gas=gas or call.gas))


async def test_owner_without_ether_commits_twice_on_all_kinds_at_once(scenario: Scenario) -> None:
    for total in (1, 2):
        signed = await scenario.sign([*KINDS, "attested"], method="add(uint)")
        assert await scenario.bundles.get_status(signed.bundle) == "unused"
        await scenario.relay(SignedWalletBundle.from_json(signed.to_json()))
        assert await scenario.bundles.get_status(signed.bundle) == "executed"
        assert await scenario.read_totals(list(KINDS)) == [total, total, 2 * total, total]


@on_each_pair
async def test_relayer_that_omits_swaps_changes_mixes_or_repeats_legs_has_no_effect(
    scenario: Scenario, deployment: Deployment, rollups: Sequence[str]
) -> None:
    signed = await scenario.sign(rollups)
    first, second = await scenario.list_legs(signed)
    other_first, other_second = await scenario.list_legs(await scenario.sign(rollups, amount=10, nonce=bytes(32)))
    first_filler, second_filler = (change_call(leg, to=b"\x77" * 20) for leg in (first, second))
    changed_leg = structs.replace(signed.bundle.legs[1], data=(100).to_bytes(32))
    changed = structs.replace(signed.bundle, legs=(signed.bundle.legs[0], changed_leg))
    _, changed_call = scenario.bundles.make_calls(SignedWalletBundle(changed, signed.signatures), key=RELAYER_KEY)
    nested = encode_call("callBack(address,bytes)", deployment.contract, second.call.data)
    other_data = second.call.data.replace(encode_call("(uint,uint)", 32, 1), encode_call("(uint,uint)", 32, 100))
    other_method = second.call.data.replace(ADD.encode(), b"sub(uint256)")
    attacks = {
        "a leg within the relayer's own call": [first, change_call(second, to=scenario.target, data=nested)],
        "other data under the signed hash": [first, change_call(second, data=other_data)],
        "another method under the signed hash": [first, change_call(second, data=other_method)],
        "only the first leg": [first],
        "only the first leg, with its message undeclared": [first._replace(messages=[])],
        "only the second leg": [second],
        "another second leg": [first, second_filler],
        "another first leg that declares the message": [first_filler, second],
        "the reverse order": [second, first, second_filler],
        "the chains swapped": [change_call(first, data=second.call.data), change_call(second, data=first.call.data)],
        "another amount": [first, change_call(second, data=changed_call.data)],
        "two bundles mixed": [first, other_second],
        "two bundles mixed, with the other's message": [first._replace(messages=other_first.messages), other_second],
        "a whole bundle and half of another": [first, other_first, second],
        "the first leg twice": [first, first._replace(messages=[]), second],
        "the second leg twice": [first, second, second],
        "too little gas for the first leg": [change_call(first, gas=80_000), second],
        "too little gas for the second leg": [first, change_call(second, gas=80_000)],
        "another relayer": [leg._replace(call=replace(leg.call, key=SIGNER_KEY)) for leg in (first, second)],
        "another network": [change_call(leg, to=deployment.foreign_contract) for leg in (first, second)],
    }
    for name, legs in attacks.items():
        assert (await scenario.force(*legs)).startswith(("NO:", "MALFORMED")), name
        assert await scenario.read_totals(rollups) == [0, 0], name
    for leg in (first, second):
        with pytest.raises(RevertedError):
            await scenario.evm.transact(leg.call)

    assert await scenario.force(first, second) == "committed"
    assert "REVERT" in await scenario.force(first, second)
    assert await scenario.read_totals(rollups) == [1, 1]


@on_each_pair
async def test_relayer_cannot_starve_an_inner_call_whose_failure_the_target_ignores(
    scenario: Scenario, rollups: Sequence[str]
) -> None:
    signed = await scenario.sign(rollups, method="addIfGasSuffices(uint256)")
    first, second = await scenario.list_legs(signed)
    starved = [change_call(first, gas=2_100_000), change_call(second, gas=1_000_000)]
    simulation = await scenario.evm.simulate([leg.call for leg in starved])
    assert "needs twice the gas" in str(simulation.error)
    assert "REVERT@legs[1]" in await scenario.force(*starved)
    await scenario.relay(signed)
    assert await scenario.read_totals(rollups) == [1, 1]


@on_each_pair
@pytest.mark.parametrize(("count", "total_bytes"), [(16, 7_500), (2, 60_000)])
async def test_largest_bundle_that_the_client_signs_has_the_size_of_the_guide_and_commits(
    scenario: Scenario, rollups: Sequence[str], count: int, total_bytes: int
) -> None:
    async def sign(extra_bytes: int) -> SignedWalletBundle:
        sizes = [total_bytes // count - 96] * count
        sizes[0] += extra_bytes
        calls = [
            WalletCall(rollup, scenario.target, "callBack(address,bytes)", [scenario.target, data.ljust(size, b"\x01")])
            for rollup, size in zip(sorted([*rollups] * (count // 2)), sizes, strict=True)
        ]
        return await scenario.bundles.sign(calls, key=scenario.key, relayer=RELAYER)

    data = encode_call(ADD, 1)
    extra_bytes = 0
    for step in (4_096, 2_048, 1_024, 512, 256, 128, 64, 32):
        with suppress(LocalError):
            await sign(extra_bytes + step)
            extra_bytes += step
    with pytest.raises(LocalError) as caught:
        await sign(extra_bytes + 32)
    assert caught.value.check == "calls.size"
    signed = await sign(extra_bytes)
    await scenario.relay(signed)
    assert await scenario.bundles.get_status(signed.bundle) == "executed"


async def test_bundle_with_sixteen_messages_commits_and_one_with_more_is_not_signed(scenario: Scenario) -> None:
    rollups = ["embedded", "attested"] * 4 + ["embedded"] * 2
    signed = await scenario.sign(rollups)
    assert sum(len(leg.messages) for leg in await scenario.list_legs(signed)) == 16
    await scenario.relay(signed)
    with pytest.raises(LocalError) as caught:
        await scenario.sign([*rollups, "embedded"])
    assert caught.value.check == "calls.messages"


@on_each_pair
async def test_retry_replaces_its_first_attempt_although_independent_bundles_have_run_in_between(
    scenario: Scenario, rollups: Sequence[str]
) -> None:
    first = await scenario.sign(rollups, amount=100)
    first_legs = await scenario.list_legs(first)
    independent = [await scenario.sign(rollups, nonce=nonce) for nonce in (bytes(32), b"\xff" * 32)]
    independent += [await scenario.sign([rollup]) for rollup in rollups]
    for signed in reversed(independent):
        await scenario.relay(signed)
    retry = await scenario.sign(rollups[::-1], amount=10)
    await scenario.relay(retry)
    assert "REVERT" in await scenario.force(*first_legs)
    assert await scenario.bundles.get_status(first.bundle) == "replaced"
    assert await scenario.bundles.get_status(retry.bundle) == "executed"
    assert await scenario.read_totals(rollups) == [13, 13]


async def test_retry_with_the_nonce_of_an_attempt_that_has_run_is_replaced_even_on_other_chains(
    scenario: Scenario,
) -> None:
    first = await scenario.sign(["attested", "geth"])
    await scenario.relay(first)
    retry = await scenario.sign(["embedded", "attested"], nonce=first.bundle.nonce)
    with pytest.raises(RevertedError, match="replaced"):
        await scenario.relay(retry)
    assert await scenario.bundles.get_status(retry.bundle) == "replaced"


async def test_relayer_cannot_mix_the_legs_of_two_attempts(scenario: Scenario) -> None:
    rollups = ["attested", "geth"]
    first, _ = await scenario.list_legs(await scenario.sign(rollups))
    _, second = await scenario.list_legs(await scenario.sign(rollups, amount=10))
    assert (await scenario.force(first, second)).startswith("NO:")


async def test_next_bundle_commits_after_cancellations_on_alternating_chains(scenario: Scenario) -> None:
    rollups = ["attested", "embedded"]
    for rollup in rollups:
        await scenario.fund(rollup, get_address(scenario.key))
        signed = await scenario.sign(rollups)
        await scenario.bundles.cancel(rollup, signed.bundle, key=scenario.key)
    await scenario.relay(await scenario.sign(rollups))
    assert await scenario.read_totals(rollups) == [1, 1]


async def test_legs_around_a_third_chain_exchange_a_message_that_it_cannot_forge(scenario: Scenario) -> None:
    for last in ("geth", "embedded"):
        first, *later = await scenario.list_legs(await scenario.sign(["embedded", "attested", last]))
        assert [message.chain_id for message in first.messages] == [leg.call.rollup for leg in later]


@on_each_pair
async def test_aborted_bundle_moves_nothing_and_can_run_once_its_account_has_ether(
    scenario: Scenario, rollups: Sequence[str]
) -> None:
    calls = [WalletCall(rollup, scenario.target, ADD, [1], value=value) for value, rollup in enumerate(rollups)]
    signed = await scenario.bundles.sign(calls, key=scenario.key, relayer=RELAYER)
    with pytest.raises(RevertedError, match="too little ether"):
        await scenario.relay(signed)
    forced = [replace(call, gas=GAS) for call in scenario.bundles.make_calls(signed, key=RELAYER_KEY)]
    with pytest.raises(RevertedError) as caught:
        await scenario.evm.send_bundle(forced, payer=None if "neighbour" in rollups else scenario.payer)
    assert caught.value.outcome is not None
    assert caught.value.outcome.height is not None
    assert await scenario.read_totals(rollups) == [0, 0]

    await scenario.fund(rollups[1], await scenario.bundles.get_account(rollups[1], signed.bundle.owner))
    await scenario.relay(signed)
    assert await scenario.read_totals(rollups) == [1, 1]


@pytest.mark.parametrize("rollup", ["attested", "geth", "embedded"])
async def test_cancellation_on_one_chain_stops_all_legs_unless_it_is_late_or_a_strangers(
    scenario: Scenario, rollup: str
) -> None:
    rollups = ["attested", "geth", "embedded"]
    await scenario.fund(rollup, get_address(scenario.key))
    signed = await scenario.sign(rollups)
    legs = await scenario.list_legs(signed)
    for _ in range(2):
        await scenario.bundles.cancel(rollup, signed.bundle, key=scenario.key)
    assert await scenario.bundles.get_status(signed.bundle) == "cancelled"
    assert (await scenario.force(*legs)).startswith(f"NO:{rollup}:REVERT")

    signed = await scenario.sign(rollups)
    cancel = encode_call("cancel(bytes32)", signed.bundle.nonce)
    await scenario.evm.transact(Call(rollup, scenario.bundles.address, cancel, key=RELAYER_KEY))
    await scenario.relay(signed)
    with pytest.raises(RevertedError, match="already run"):
        await scenario.bundles.cancel(rollup, signed.bundle, key=scenario.key)
    assert await scenario.read_totals(rollups) == [1, 1, 1]


@pytest.mark.parametrize("rollup", ["attested", "geth", "embedded"])
async def test_only_the_owner_takes_ether_out_of_her_account_without_a_relayer(scenario: Scenario, rollup: str) -> None:
    account = await scenario.bundles.get_account(rollup, get_address(scenario.key))
    payee = secrets.token_bytes(20)
    await scenario.fund(rollup, get_address(scenario.key))
    for total in (5, 10):
        refund = encode_call("refund(address)", account)
        await scenario.evm.transact(Call(rollup, scenario.target, refund, value=6, key=RELAYER_KEY))
        await scenario.bundles.execute(WalletCall(rollup, payee, value=5), key=scenario.key)
        assert await scenario.evm.get_balance(rollup, payee) == total
    theft = encode_call("forward(address,uint256,bytes)", payee, 1, b"")
    with pytest.raises(RevertedError, match=r"call WalletBundles\.execute"):
        await scenario.evm.transact(Call(rollup, account, theft, key=RELAYER_KEY))


@pytest.mark.parametrize("names_chain", [False, True])
async def test_contract_wallet_commits_only_with_signatures_that_it_accepts(
    scenario: Scenario, names_chain: bool
) -> None:
    rollups = ["attested", "geth"]
    calls = [WalletCall(rollup, scenario.target, ADD, [1]) for rollup in rollups]
    bundle = await scenario.bundles.prepare(calls, owner=scenario.target, relayer=RELAYER)
    typed_data = scenario.bundles.make_typed_data(bundle)
    digest = bytes(EthereumAccount.sign_typed_data(SIGNER_KEY, full_message=typed_data).message_hash)
    digests = [keccak(digest + leg.chain_id.to_bytes(32)) if names_chain else digest for leg in bundle.legs]

    def sign(key: bytes) -> SignedWalletBundle:
        return SignedWalletBundle(bundle, tuple(sign_digest(key, signed_digest) for signed_digest in digests))

    before = await scenario.read_totals(rollups, bundle.owner)
    with pytest.raises(RevertedError, match="has not signed"):
        await scenario.relay(sign(RELAYER_KEY))
    await scenario.relay(sign(SIGNER_KEY))
    assert await scenario.read_totals(rollups, bundle.owner) == [total + 1 for total in before]


async def test_key_still_signs_for_an_account_that_has_delegated(scenario: Scenario) -> None:
    authorization = Authorization(0, scenario.target, 0).sign(scenario.key)
    await scenario.evm.transact(Call("embedded", b"\x77" * 20, key=RELAYER_KEY, authorizations=(authorization,)))
    assert await scenario.evm.request("embedded", "eth_getCode", get_address(scenario.key), "latest") != "0x"
    await scenario.relay(await scenario.sign(["embedded", "geth"]))


async def test_expired_bundle_and_call_to_an_address_without_code_revert(scenario: Scenario) -> None:
    call = WalletCall("geth", scenario.target, ADD, [1])
    with pytest.raises(RevertedError, match="deadline has passed"):
        await scenario.relay(await scenario.bundles.sign([call], key=scenario.key, relayer=RELAYER, deadline=1))
    with pytest.raises(RevertedError, match="no code on this chain"):
        await scenario.relay(
            await scenario.bundles.sign([call, replace(call, to=b"\x77" * 20)], key=scenario.key, relayer=RELAYER)
        )


async def test_client_refuses_a_wrong_contract_a_futile_cancellation_and_missing_signatures(
    scenario: Scenario, deployment: Deployment
) -> None:
    signed = await scenario.sign(["attested", "geth"])
    for address in (deployment.foreign_contract, deployment.target, b"\x77" * 20):
        with pytest.raises(LocalError, match="is not this network's WalletBundles on attested"):
            await WalletBundles(scenario.evm, address).relay(signed, key=RELAYER_KEY)
    with pytest.raises(LocalError, match="no leg on embedded"):
        await scenario.bundles.cancel("embedded", signed.bundle, key=scenario.key)
    with pytest.raises(LocalError, match="bundle's owner"):
        await scenario.bundles.cancel("geth", signed.bundle, key=RELAYER_KEY)
    call = WalletCall("geth", scenario.target, ADD, [1])
    with pytest.raises(LocalError, match="nonce: must be 32 bytes"):
        await scenario.bundles.sign([call], key=scenario.key, relayer=RELAYER, nonce="0x11")  # type: ignore[arg-type]
    with pytest.raises(DecodeError, match="each of the 2 legs"):
        SignedWalletBundle.from_json(signed.to_json() | {"signatures": []})


def test_signatures_and_used_nonces_on_a_registered_rollup_survive_an_upgrade(monkeypatch: pytest.MonkeyPatch) -> None:
    def relay(signed: SignedWalletBundle) -> None:
        evm.run(lambda client: WalletBundles(client, contract).relay(signed, key=RELAYER_KEY))

    def sign(nonce: bytes | None = None) -> SignedWalletBundle:
        calls = [WalletCall(rollup, b"\x77" * 20) for rollup in rollups]
        return evm.run(
            lambda client: WalletBundles(client, contract).sign(calls, key=SIGNER_KEY, relayer=RELAYER, nonce=nonce)
        )

    monkeypatch.chdir(ROOT)
    monkeypatch.setattr(wallet, "compile_contracts", compile_once)
    rollups = ["attested", "late"]
    with Devnet(
        validators=1, rollups="attested:evm:executors=1", options=["--epoch-seconds", "3"], time="real"
    ) as devnet:
        relayer = to_hex(get_address(RELAYER_KEY))
        run_json(devnet, "rollup", "register", "late", "--vm", "evm", "--fund", relayer, "--key", "alice", "--wait")
        with SyncEvmClient(devnet.ready["rpc"]) as evm:
            contract = evm.run(WalletBundles.deploy, rollups, key=RELAYER_KEY).address
            used = sign()
            unused = sign(nonce=bytes(32))
            relay(used)

            devnet.schedule_upgrade()
            devnet.wait_for_upgrade()
            devnet.delay("attested-0", milliseconds=300)
            relay(unused)
            with pytest.raises(RevertedError, match="already run"):
                relay(used)
            relay(sign())


async def test_owner_moves_her_assets_from_the_contract_of_an_earlier_release(
    scenario: Scenario, tmp_path: Path
) -> None:
    evm, rollup, owner = scenario.evm, "attested", get_address(scenario.key)
    source = tmp_path / "WalletBundles.sol"
    command = ["git", "show", f"{LAST_COMMIT_WITHOUT_RELAYER}:sequencer/sdk/evm/WalletBundles.sol"]
    source.write_bytes((await trio.run_process(command, cwd=ROOT, capture_stdout=True)).stdout)
    with chdir(ROOT):
        initcode = compile_contracts(source)["WalletBundles"] + evm.client.genesis.network_id
    old = WalletBundles(evm, await evm.deploy(rollup, initcode, key=RELAYER_KEY, salt=bytes(32)))
    account = await old.get_account(rollup, owner)
    arguments = encode_call("(string,string,address,uint256)", "T", "T", account, 100)
    token = await evm.deploy(rollup, load_contract("Token").bytecode + arguments, key=RELAYER_KEY)
    for address in (owner, account):
        await scenario.fund(rollup, address)

    with pytest.raises(LocalError) as refusal:
        await old.sign([WalletCall(rollup, owner, value=1)], key=scenario.key, relayer=RELAYER)
    assert refusal.value.check == "address.version"
    names: dict[str, Any] = {}
    for section in ("From Python", "Move assets from an earlier contract"):
        exec("\n".join(read_blocks("wallets", section, "python")), names)
    await names["move_to_new_account"](evm, old.address, scenario.bundles.address, rollup, token, scenario.key)
    target = await scenario.bundles.get_account(rollup, owner)
    await old.execute(WalletCall(rollup, target, value=10**17), key=scenario.key)

    payee = secrets.token_bytes(20)
    calls = [
        WalletCall(rollup, token, "transfer(address,uint256)", [payee, 100]),
        WalletCall(rollup, payee, value=10**17),
    ]
    await scenario.relay(await scenario.bundles.sign(calls, key=scenario.key, relayer=RELAYER))
    assert await evm.read(rollup, token, "balanceOf(address)(uint256)", payee) == 100
    assert await evm.get_balance(rollup, payee) == 10**17
