"""Deposits and withdrawals of a geth and an attested EVM rollup, with real processes on one devnet (A57)."""

import secrets
from collections.abc import Awaitable, Callable, Iterator
from contextlib import aclosing, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest
import trio

from examples.bridge import ONE_ETHER, WAIT_SECONDS, connect
from sequencer.api.encoding import to_hex
from sequencer.api.genesis_file import read_genesis
from sequencer.api.mnemonic import derive_key
from sequencer.api.results.state import AccountResponse
from sequencer.protocol.ethereum.mailbox import MAILBOX_ADDRESS
from sequencer.protocol.ethereum.transaction import get_address
from sequencer.protocol.ethereum.vault import LOCK_SIGNATURE, RELEASE_SIGNATURE, VAULT_ADDRESS
from sequencer.protocol.ethereum.withdrawals import WITHDRAWALS_ADDRESS
from sequencer.protocol.items.bundle import Leg, Operation
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.extensions.inbox import WEI_PER_GWEI
from sequencer.protocol.items.extensions.wrapper import MAX_WRAPPER_GAS
from sequencer.sdk import Account, BundleBuilder, Client, SyncClient, sign_bundle
from sequencer.sdk.abi import encode_call
from sequencer.sdk.bridge import PaymentJournal
from sequencer.sdk.bridge.vault import GAS_ALLOWANCE_GWEI, LEG_GAS
from sequencer.sdk.evm import Call, EvmClient, RevertedError, SignedItem
from sequencer.testing import Devnet, wait_until
from sequencer.testing.checker.backing import BackingAudit
from sequencer.testing.rpc import CallError, call
from tests.support.cli import JsonCli
from tests.support.geth import needs_geth
from tests.support.tools import TOOL_PATH, needs_engine, needs_foundry

pytestmark = [needs_engine, needs_foundry, needs_geth, pytest.mark.release, pytest.mark.timeout(300)]

ROLLUPS = ("on-geth", "on-evm")


class Interruption(Exception):
    """Ends an operation as a crash would."""


@pytest.fixture(scope="module")
def devnet(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Devnet]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PATH", TOOL_PATH)
        patch.setenv("XDG_RUNTIME_DIR", str(tmp_path_factory.mktemp("vault")))
        patch.setenv("XDG_STATE_HOME", str(tmp_path_factory.mktemp("state")))
        rollups = "escrow:evm,on-geth:geth:executors=1,on-evm:evm:executors=1"
        rollups += ",optimistic:evm:executors=1:security=optimistic"
        options = ["--l1", "anvil", "--epoch-seconds", "2", "--param", "max_price_exponent=22"]
        with Devnet(1, rollups, options=options) as running:
            yield running


def find_differences(devnet: Devnet) -> list[str]:
    audit = BackingAudit(read_genesis(Path(devnet.ready["genesis"])))
    executors = {node["rollup"]: node["rpc"] for node in devnet.ready["executors"]}
    return list(audit.find_differences(devnet.get_url("val0"), executors))


def wait_for_exact_backing(devnet: Devnet) -> None:
    def is_exact() -> bool:
        with suppress(CallError):
            return not find_differences(devnet)
        return False

    wait_until(is_exact, WAIT_SECONDS, "an exact backing")


async def interrupt_around_submission(operation: Callable[[], Awaitable[object]]) -> None:
    """Interrupt an operation before it sends its bundle, and again while that bundle is in flight."""

    async def interrupt(client: EvmClient, item: SignedItem) -> None:
        raise Interruption

    for method in ("submit", "wait"):
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(EvmClient, method, interrupt)
            with pytest.raises(Interruption):
                await operation()


@pytest.mark.parametrize("rollup", ROLLUPS)
async def test_A57_interrupted_transfers_of_accounts_without_gas_happen_once(devnet: Devnet, rollup: str) -> None:
    payer_key = secrets.token_bytes(32)
    owner_key = secrets.token_bytes(32)
    owner = get_address(owner_key)
    async with connect(devnet, "val0") as bridge:
        evm = EvmClient(bridge.client)
        await bridge.contract.l1.call("anvil_setBalance", [get_address(payer_key), hex(10**20)])
        await bridge.contract.l1.call("evm_mine", [])
        bridge.contract.journal = PaymentJournal()
        deposited = (await bridge.contract.get_status()).deposited

        deposit = partial(bridge.deposit, payer_key, rollup, owner, 5 * ONE_ETHER)
        await interrupt_around_submission(deposit)
        assert await deposit() == await deposit()
        assert (await bridge.contract.get_status()).deposited == deposited + 5 * ONE_ETHER + GAS_ALLOWANCE_GWEI
        wait_for_exact_backing(devnet)
        assert await evm.get_balance(rollup, owner) == 5 * ONE_ETHER * WEI_PER_GWEI

        withdraw = partial(bridge.start_withdrawal, owner_key, rollup, owner, ONE_ETHER)
        await interrupt_around_submission(withdraw)
        await withdraw()
        await withdraw()
        bridge.journal.clear()  # The next withdrawal is a new one.
        await bridge.wait_until_anchored(await withdraw(), WAIT_SECONDS)
        assert await bridge.collect(payer_key, owner) == 2 * ONE_ETHER

        for log in await evm.request("escrow", "eth_getLogs", {"address": VAULT_ADDRESS, "fromBlock": "0x0"}):
            trace = await evm.request(
                "escrow", "debug_traceTransaction", log["transactionHash"], {"tracer": "callTracer"}
            )
            assert "error" not in trace
    wait_for_exact_backing(devnet)


def test_A57_command_resumes_a_deposit_for_a_contract_after_the_l1s_finality(
    devnet: Devnet, capsys: pytest.CaptureFixture[str]
) -> None:
    cli = JsonCli(capsys)
    url = devnet.get_url("val0")
    options = ("--to", to_hex(MAILBOX_ADDRESS), "--rpc", url, "--l1", devnet.ready["l1"]["rpc"])
    l1_url = devnet.ready["l1"]["rpc"]
    call(l1_url, "evm_setAutomine", True)  # The deposit is mined, but no further block finalizes it.
    try:
        (sent,) = cli("bridge", "deposit", "on-geth", "7gwei", *options, "--wait", 0, code=3)["transactions"]
    finally:
        call(l1_url, "evm_setIntervalMining", 1)
    assert cli("bridge", "deposit", "on-geth", "7gwei", *options)["transactions"][0] == sent
    assert int(call(f"{url}/evm/on-geth", "eth_getBalance", to_hex(MAILBOX_ADDRESS), "latest"), 16) == 7 * WEI_PER_GWEI


@pytest.mark.parametrize("rollup", ROLLUPS)
async def test_A57_executors_refuse_an_advance_that_the_escrow_chain_has_not_locked(
    devnet: Devnet, rollup: str
) -> None:
    key = derive_key(3)
    sender = get_address(key)
    (other,) = set(ROLLUPS) - {rollup}
    async with EvmClient(devnet.get_url("val0")) as evm:
        payer = Account((await evm.client.get_dev_accounts())[0].seed)
        balance = await evm.get_balance(rollup, sender)
        for source, value in (("escrow", 99), (other, 100)):
            lock = encode_call(LOCK_SIGNATURE, 100, evm.get_rollup(rollup).chain_id, sender, bytes(32))
            release = encode_call(RELEASE_SIGNATURE, 100, evm.get_rollup(source).chain_id, sender, bytes(32))
            legs = [
                Call(source, VAULT_ADDRESS, lock, key=key, value=value, gas=LEG_GAS),
                Call(rollup, VAULT_ADDRESS, release, key=key, gas=LEG_GAS),
            ]
            item = await evm.sign_wrapper(legs, payer)
            await evm.submit(item)
            assert ":REVERT@" in (await evm.wait(item)).reason
        assert await evm.get_balance(rollup, sender) == balance


@pytest.mark.parametrize("rollup", ROLLUPS)
async def test_S10_withdrawal_contract_of_an_attested_rollup_reverts(devnet: Devnet, rollup: str) -> None:
    call = Call(rollup, WITHDRAWALS_ADDRESS, key=derive_key(4), value=10**18)
    async with EvmClient(devnet.get_url("val0")) as evm:
        with pytest.raises(RevertedError, match="sequencer bridge withdraw"):
            await evm.transact(call)
        with pytest.raises(RevertedError):
            await evm.transact(replace(call, gas=100_000))
        assert await evm.get_balance(rollup, WITHDRAWALS_ADDRESS) == 0


@pytest.mark.parametrize("rollup", [*ROLLUPS, "optimistic"])
def test_A57_payer_deposits_and_withdraws_in_its_own_wrappers(
    devnet: Devnet, rollup: str, capsys: pytest.CaptureFixture[str]
) -> None:
    cli = JsonCli(capsys)
    url = devnet.get_url("val0")
    key = secrets.token_bytes(32)
    owner = to_hex(get_address(key))
    options = ("--rpc", url, "--l1", devnet.ready["l1"]["rpc"])
    with SyncClient(url) as client:
        payer = next(to_hex(account.address) for account in client.get_dev_accounts() if account.name == "carol")

    def count_wrappers() -> int:
        return int(call(url, "seq_getAccount", address=payer)["sequences"][0])

    def get_balance() -> int:
        return int(call(f"{url}/evm/{rollup}", "eth_getBalance", owner, "latest"), 16)

    earlier_wrappers = count_wrappers()
    deposit_payer = ("--payer", "carol") if rollup in ROLLUPS else ()
    cli("bridge", "deposit", rollup, "2ether", "--to", owner, *deposit_payer, *options)
    wait_until(lambda: get_balance() == 2 * 10**18, WAIT_SECONDS, "the deposit")
    withdrawal = ("--private-key", key.hex(), "--no-collect", "--payer", "carol")
    assert cli("bridge", "withdraw", rollup, "1ether", *withdrawal, *options)["status"] == "withdrawn"
    wait_until(lambda: 0.99 * 10**18 < get_balance() < 10**18, WAIT_SECONDS, "the withdrawal")
    assert count_wrappers() - earlier_wrappers == (2 if rollup in ROLLUPS else 1)


async def test_A57_account_without_gas_deposits_and_withdraws_with_the_default_payer_at_a_raised_price(
    devnet: Devnet,
) -> None:
    key = secrets.token_bytes(32)
    owner = get_address(key)
    is_raised = trio.Event()

    async def keep_price_raised(client: Client) -> None:
        """Publish junk whenever the price of gas is below twice the lowest."""
        attacker = Account((await client.get_dev_accounts())[1].seed)
        rollup = client.genesis.get_rollup_by_name("on-geth")
        leg = Leg(rollup.id, attacker.address, (), (Operation("transact", (MAX_WRAPPER_GAS,)),), None, (b"x",))
        builder = BundleBuilder(client.genesis).add_legs([leg])

        async def sign(account: AccountResponse, nonce_key: int) -> SignedBundle:
            wrapper = builder.build(attacker, account.pending_sequences[0], account.height, no_verdict=True)
            return sign_bundle(wrapper, [attacker])

        while True:
            status = await client.get_status()
            if status.prices.get(rollup.name, {}).get("gas", 1) > 2:
                is_raised.set()
                async with aclosing(client.follow_final(status.height + 1)) as blocks:
                    await anext(blocks)
            else:
                await client.transact_with(sign, attacker.address)

    async with connect(devnet, "val0") as bridge, trio.open_nursery() as nursery:
        await bridge.contract.l1.call("anvil_setBalance", [owner, hex(10**20)])
        await bridge.contract.l1.call("evm_mine", [])
        nursery.start_soon(keep_price_raised, bridge.client)
        await is_raised.wait()
        await bridge.deposit(key, "on-geth", owner, 2 * ONE_ETHER)
        await bridge.wait_until_anchored(await bridge.start_withdrawal(key, "on-geth", owner, ONE_ETHER), WAIT_SECONDS)
        nursery.cancel_scope.cancel()
    async with connect(devnet, "val0") as bridge:
        assert await bridge.collect(key, owner) == ONE_ETHER


def test_A57_audit_reports_ether_without_backing(devnet: Devnet, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sequencer.testing.checker.backing.COURIER_BALANCE", 2**200 + 1)
    (difference,) = find_differences(devnet)
    assert difference.startswith("on-geth ")
