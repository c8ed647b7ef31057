"""The contract's binding and the relayer against a real anvil. The network's side comes from the node's encoders."""

import json
import math
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
import trio
from msgspec.structs import replace

from sequencer.api.contracts import load_contract
from sequencer.api.genesis_file import read_genesis
from sequencer.api.mnemonic import derive_key
from sequencer.cli.main import main
from sequencer.node.home.home import change_setting, read_home
from sequencer.node.node import run_node
from sequencer.protocol.chain.epoch_change import EpochChange
from sequencer.protocol.chain.l1 import (
    BridgeState,
    compute_l1_committee_hash,
    encode_l1_committee,
)
from sequencer.protocol.committee import make_committee
from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.errors import SequencerError, VerificationError
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.signatures import sign_digest
from sequencer.protocol.ethereum.transaction import Transaction, get_address, sign_transaction
from sequencer.protocol.items.extensions.inbox import (
    MAX_FORCED_GAS,
    MAX_FORCED_ITEM_BYTES,
    WEI_PER_GWEI,
    AcceptedCheckpoint,
    Deposit,
    ForcedItem,
    Freeze,
    extend_inbox_hash,
)
from sequencer.protocol.light import LightClient
from sequencer.protocol.parameters import Parameters
from sequencer.protocol.results.claims import Claim, ClaimKind, ClaimProof, Sibling, join_nodes
from sequencer.sdk.abi import encode_call
from sequencer.sdk.bridge import (
    Bridge,
    PartialCollectionError,
    PaymentJournal,
    UnconfirmedError,
    collect_claims,
    transactions,
)
from sequencer.sdk.bridge.contract import DEFAULT_FREEZE_DELAY_SECONDS, SettlementContract
from sequencer.sdk.bridge.l1 import L1Client, L1Error, L1Receipt
from sequencer.sdk.bridge.relayer import FeeBudget, PostedCheckpoint, Relayer, Turns
from sequencer.sdk.client import Client
from sequencer.sdk.errors import UnreachableError
from sequencer.testing.devnet.fault_types import ProviderFaults
from sequencer.testing.devnet.l1.anvil import Anvil
from sequencer.testing.devnet.l1.provider import L1Provider, serve_provider
from tests.support.addresses import make_address
from tests.support.checkpoints import make_keys, make_validators, sign_epoch_change
from tests.support.cli import JsonCli
from tests.support.homes import find_validator_address
from tests.support.rpc_backend import make_genesis, make_transfer
from tests.support.tools import needs_foundry

pytestmark = [pytest.mark.release, needs_foundry, pytest.mark.usefixtures("no_retry_delays")]

KEY, RIVAL_KEY = derive_key(0), derive_key(1)
SENDER = get_address(KEY)
EMPTY = BridgeState(ZERO_DIGEST, 0, 0, ZERO_DIGEST)


@dataclass
class Network:
    """Signs checkpoints for a contract."""

    contract: SettlementContract
    changes: list[EpochChange] = field(default_factory=list)

    def end_epoch(self, bridge: BridgeState = EMPTY, signers: tuple[int, ...] = (1, 2, 3)) -> EpochChange:
        self.changes.append(sign_epoch_change(self.contract.config, len(self.changes), bridge, signers))
        return self.changes[-1]

    async def get_epoch_change(self, epoch: int) -> EpochChange | None:
        return self.changes[epoch] if epoch < len(self.changes) else None

    def make_relayer(self, key: bytes = KEY, replace_seconds: float = 60, **options: Any) -> Relayer:
        return Relayer(
            self.contract,
            key,
            make_committee(ZERO_DIGEST, 0, make_validators(0)),
            self.get_epoch_change,
            replace_seconds=replace_seconds,
            **options,
        )

    async def count_anchored(self) -> int:
        return (await self.contract.get_status()).anchored_epochs

    async def wait_for_pending(self, count: int) -> None:
        while (await self.contract.l1.call("txpool_status", []))["pending"] != hex(count):
            pass

    async def get_offer(self) -> transactions.Fees:
        """Return the fees of the only pending transaction."""
        (offers,) = (await self.contract.l1.call("txpool_content", []))["pending"].values()
        (offer,) = offers.values()
        return transactions.Fees(int(offer["maxFeePerGas"], 16), int(offer["maxPriorityFeePerGas"], 16))

    async def set_base_fee(self, gwei: float) -> None:
        await self.call("anvil_setNextBlockBaseFeePerGas", hex(int(gwei * WEI_PER_GWEI)))
        await self.call("evm_mine")

    async def call(self, method: str, *parameters: object) -> None:
        await self.contract.l1.call(method, list(parameters))


@pytest.fixture
async def network(l1_anvil: Anvil) -> AsyncIterator[Network]:
    async with L1Client(l1_anvil.url) as l1:
        await l1.call("evm_setIntervalMining", [0])
        await l1.call("evm_setAutomine", [True])
        await l1.call("anvil_dropAllTransactions", [])
        await l1.call("anvil_setNextBlockBaseFeePerGas", [hex(WEI_PER_GWEI)])
        yield Network(await SettlementContract.deploy(l1, KEY, make_validators(0)))


async def test_B3_B6_B10_contract_agrees_with_the_node_on_every_format(network: Network) -> None:
    contract, item = network.contract, b"\xff" * MAX_FORCED_ITEM_BYTES
    first, forced = await contract.deposit(KEY, 7, SENDER, 600), await contract.force(KEY, item)
    assert (first, forced) == ((0, Deposit(SENDER, 7, bytes(12) + SENDER, 600)), (1, ForcedItem(SENDER, item)))
    entries = [first.entry.to_bytes(), forced.entry.to_bytes()]

    kinds = (ClaimKind.WITHDRAWAL, ClaimKind.BALANCE, ClaimKind.REMAINDER)
    a, b, c = (Claim(kind, keccak(bytes(n)), keccak(bytes(n))[:20], 100 * n) for n, kind in enumerate(kinds, 1))
    root = join_nodes(join_nodes(a.node, b.node), c.node)
    change = network.end_epoch(BridgeState(*root, 2, extend_inbox_hash(ZERO_DIGEST, entries)), signers=(0, 1, 2, 3))
    await contract.post_checkpoint(KEY, change, make_validators(0))

    await contract.withdraw(RIVAL_KEY, ClaimProof(a, (Sibling(*b.node, False), Sibling(*c.node, False))))
    late = await contract.deposit(KEY, 7, SENDER, 50)
    with pytest.raises(L1Error) as refusal:
        await contract.freeze(KEY)
    assert refusal.value.reason == "FreezeTooEarly"
    await network.call("evm_increaseTime", DEFAULT_FREEZE_DELAY_SECONDS)
    await network.call("evm_mine")
    await contract.freeze(KEY)
    await contract.exit(KEY, ClaimProof(b, (Sibling(*a.node, True), Sibling(*c.node, False))))
    assert [await contract.get_unpaid(claim) for claim in (a, b, c)] == [0, 0, 300]
    assert [await contract.l1.get_balance(claim.payee) // WEI_PER_GWEI for claim in (a, b, c)] == [100, 200, 0]
    assert [each async for each in contract.iterate_refundable(SENDER)] == [late]
    assert await contract.refund(RIVAL_KEY, late) == 50
    assert [each async for each in contract.iterate_refundable(SENDER)] == []

    entries += [each.to_bytes() for each in (AcceptedCheckpoint(0, 10), late.entry, Freeze())]
    assert await contract.read("inboxAt(uint64)(bytes32,uint64)", 5) == (extend_inbox_hash(ZERO_DIGEST, entries), 650)
    assert (await contract.get_status())[2:] == (1, 10, 5, 2, 650, 300, True, None)


async def test_connect_refuses_another_chain_and_other_code(network: Network) -> None:
    l1, config = network.contract.l1, network.contract.config
    await SettlementContract.connect(l1, config)
    for check, wrong in (
        ("l1.chain_id", replace(config, chain_id=1)),
        ("l1.contract", replace(config, contract=SENDER)),
    ):
        with pytest.raises(VerificationError) as refusal:
            await SettlementContract.connect(l1, wrong)
        assert refusal.value.check == check


async def test_init_deploys_a_contract_for_its_committee_unless_an_option_is_invalid(
    network: Network, l1_anvil: Anvil, tmp_path: Path
) -> None:
    l1, directory = network.contract.l1, tmp_path / "net"
    command = [
        "init",
        "--home",
        str(directory),
        "--validators",
        "a=10.0.0.1:21500,b=10.0.0.2:21500",
        "--l1",
        l1_anvil.url,
    ]
    command += ["--l1-key", KEY.hex(), "--recovery-address", "0x" + SENDER.hex()]
    command += ["--rollups", "alpha,gamma:transfer:executors=1"]
    balance = await l1.get_balance(SENDER)
    for invalid in (
        ["--freeze-delay", "3600"],
        ["--alloc", "0x" + SENDER.hex()],
        ["--recovery-address", "0x" + "0" * 40],
    ):
        assert await trio.to_thread.run_sync(main, command + invalid) == 2
    assert (await l1.get_balance(SENDER), directory.exists()) == (balance, False)

    assert await trio.to_thread.run_sync(main, [*command, "--freeze-delay", "86400"]) == 0
    home = read_home(directory / "a")
    contract = await SettlementContract.connect(l1, home.genesis.l1)
    validators = home.genesis.get_committee(0).validators
    assert await contract.read("committeeHash()(bytes32)") == compute_l1_committee_hash(validators)
    assert (await contract.read("freezeDelay()(uint64)"), home.config.l1.url) == (86_400, l1_anvil.url)
    assert {rollup.recovery_address for rollup in home.genesis.rollups} == {SENDER}
    assert l1_anvil.url not in (directory / "gamma-0/config.toml").read_text()


async def test_member_refuses_a_contract_that_the_coordinator_did_not_create_for_the_genesis(
    network: Network, l1_anvil: Anvil, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    async def init(home: Path, *arguments: object, code: int = 0) -> Any:
        return await trio.to_thread.run_sync(lambda: JsonCli(capsys)("init", "--home", home, *arguments, code=code))

    l1, home, path = network.contract.l1, tmp_path / "a", tmp_path / "net" / "genesis.bin"
    await init(home, "--keys", "a=10.0.0.1:21500", "--stake-account", "0x" + make_address(0).hex())
    deployment = ("--l1", l1_anvil.url, "--l1-key", KEY.hex(), "--recovery-address", "0x" + SENDER.hex())
    await init(path.parent, "--member", home / "member.json", "--rollups", "alpha", *deployment)
    genesis = read_genesis(path)
    validators = genesis.committee.validators
    # Other creation code can return the published runtime code and still write any storage, such as a claim.
    arguments = encode_call("(bytes32,uint64)", compute_l1_committee_hash(validators), DEFAULT_FREEZE_DELAY_SECONDS)
    code = load_contract("Settlement").bytecode + arguments + bytes(32)
    prepare = partial(transactions.prepare_transaction, l1, KEY, b"", code)
    altered = await transactions.transact(l1, KEY, prepare, PaymentJournal(), "deploy")
    hasty = await SettlementContract.deploy(l1, KEY, validators, 60)
    join = ("--genesis", path, "--l1", l1_anvil.url)
    for config, exit_code in (
        (network.contract.config, 1),  # Another committee controls it.
        (replace(hasty.config, contract=altered.contract_address), 1),
        (hasty.config, 2),
    ):
        path.write_bytes(replace(genesis, l1=config).to_bytes())
        await init(home, *join, code=exit_code)
    path.write_bytes(genesis.to_bytes())
    assert (await init(home, *join))["freeze_delay"] == DEFAULT_FREEZE_DELAY_SECONDS


async def test_relayer_posts_in_order_and_again_after_a_reorganization(network: Network) -> None:
    relayer = network.make_relayer()
    assert await relayer.post_next() is None
    for _ in range(3):
        network.end_epoch()
    assert [posted and posted.epoch for posted in [await relayer.post_next() for _ in range(4)]] == [0, 1, 2, None]
    await network.call("anvil_reorg", 2, [])
    assert await network.count_anchored() == 1
    assert [posted and posted.epoch for posted in [await relayer.post_next() for _ in range(3)]] == [1, 2, None]


async def test_relayer_abandons_a_transaction_whose_predecessor_was_reorganized(network: Network) -> None:
    relayer = network.make_relayer(replace_seconds=math.inf)
    network.end_epoch()
    network.end_epoch()
    await relayer.post_next()
    await network.call("evm_setAutomine", False)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(relayer.post_next)
        await network.wait_for_pending(1)
        await network.call("anvil_dropAllTransactions")
        await network.call("anvil_reorg", 1, [])
    await network.call("evm_setAutomine", True)
    assert [posted and posted.epoch for posted in [await relayer.post_next() for _ in range(2)]] == [0, 1]


async def test_relayer_that_loses_a_race_continues_with_the_next_epoch(network: Network) -> None:
    network.end_epoch()
    results: list[PostedCheckpoint | None] = []

    async def step(key: bytes) -> None:
        results.append(await network.make_relayer(key).post_next())

    await network.call("evm_setAutomine", False)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(step, KEY)
        nursery.start_soon(step, RIVAL_KEY)
        await network.wait_for_pending(2)
        await network.call("evm_mine")
    assert (results.count(None), await network.count_anchored()) == (1, 1)


async def test_relayer_replaces_a_stuck_transaction_even_after_a_restart(network: Network) -> None:
    network.end_epoch()
    await network.call("evm_setAutomine", False)

    with pytest.raises(L1Error):
        await network.make_relayer(replace_seconds=0).post_next()
    first, restarted = await network.get_offer(), network.make_relayer(replace_seconds=0)
    for _ in range(2):
        with pytest.raises(SequencerError):
            await restarted.post_next()
    assert all(new > 1.1 * old for new, old in zip(await network.get_offer(), first, strict=True))
    await network.call("evm_mine")
    assert await network.count_anchored() == 1


async def test_relayer_reports_an_outage_once_and_stops_when_the_contract_is_frozen(network: Network) -> None:
    network.end_epoch()
    failures = [UnreachableError("down")] * 3
    reports: list[object] = []

    async def fetch(epoch: int) -> EpochChange | None:
        if failures:
            raise failures.pop()
        if epoch == 1:
            network.end_epoch()
            await network.call("evm_increaseTime", DEFAULT_FREEZE_DELAY_SECONDS)
            await network.call("evm_mine")
            await network.contract.freeze(RIVAL_KEY)
        return await network.get_epoch_change(epoch)

    with pytest.raises(L1Error) as stop:
        await Relayer(network.contract, KEY, make_committee(ZERO_DIGEST, 0, make_validators(0)), fetch).run(
            reports.append, 0
        )
    assert (stop.value.reason, list(map(type, reports))) == ("Frozen", [UnreachableError, PostedCheckpoint])


async def test_relayer_waits_while_fees_exceed_its_cap_until_the_freeze_nears(network: Network) -> None:
    await network.contract.deposit(KEY, 7, SENDER, 1)
    network.end_epoch()
    relayer = network.make_relayer(budget=FeeBudget(50, 500))
    await network.set_base_fee(300)
    with pytest.raises(L1Error) as refusal:
        await relayer.post_next()
    assert (refusal.value.reason, await network.count_anchored()) == ("fee_budget", 0)
    await network.call("evm_increaseTime", DEFAULT_FREEZE_DELAY_SECONDS * 3 // 4)
    await network.set_base_fee(300)
    posted = await relayer.post_next()
    assert posted is not None
    sent = await network.contract.l1.call("eth_getTransactionByHash", [posted.receipt.transaction_hash])
    assert int(sent["maxFeePerGas"], 16) == 500 * WEI_PER_GWEI


async def test_relayer_never_replaces_a_transaction_above_its_cap(network: Network) -> None:
    network.end_epoch()
    await network.call("evm_setAutomine", False)
    relayer, reasons = network.make_relayer(replace_seconds=0, budget=FeeBudget(4, 4)), []
    for _ in range(6):
        with pytest.raises(L1Error) as refusal:
            await relayer.post_next()
        reasons.append(refusal.value.reason)
    assert (reasons[0], reasons[-1]) == ("not_mined", "fee_budget")
    assert 3.5 * WEI_PER_GWEI < (await network.get_offer()).max_fee <= 4 * WEI_PER_GWEI


async def test_relayer_waits_for_its_turn_but_then_posts_a_whole_backlog(
    network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    network.end_epoch()
    network.end_epoch()
    waiting = network.make_relayer(RIVAL_KEY, turns=Turns("late", 10**6))
    assert [await waiting.post_next() for _ in range(2)] == [None, None]
    monkeypatch.setattr(Turns, "get_delay", lambda _self, epoch, _validators: 10**6 * epoch)
    first = network.make_relayer(turns=Turns("first", 10**6))
    assert [posted and posted.epoch for posted in [await first.post_next() for _ in range(2)]] == [0, 1]


async def test_B8_contract_admits_forced_gas_far_below_the_gas_budget(network: Network) -> None:
    read = network.contract.read
    units = await read("forceFee(uint256)(uint256)", 1) // await read("BASE_PRICE()(uint256)")
    assert 20 * MAX_FORCED_GAS * await read("UNITS_PER_SECOND()(uint256)") <= units * Parameters().evm_gas_per_second


@pytest.fixture
async def provider(l1_anvil: Anvil) -> AsyncIterator[L1Provider]:
    async with serve_provider(l1_anvil.url) as running:
        yield running


@pytest.fixture
async def hosted(network: Network, provider: L1Provider) -> AsyncIterator[SettlementContract]:
    """The network's contract behind the provider, with a journal."""
    async with L1Client(provider.url, attempts=40) as l1:
        yield await SettlementContract.connect(l1, network.contract.config, PaymentJournal())


async def test_deposits_are_paid_once_each_despite_lost_responses_and_lag(
    network: Network, provider: L1Provider, hosted: SettlementContract
) -> None:
    await network.call("anvil_mine", 3)
    provider.faults = ProviderFaults(error_rate=0.1, loss_rate=1, lost_method="eth_sendRawTransaction", lag_blocks=2)
    assert [(await hosted.deposit(KEY, 7, SENDER, gwei)).position for gwei in (1, 2, 4)] == [0, 1, 2]
    assert (await network.contract.get_status()).deposited == 7


async def test_deposit_that_was_dropped_and_outpriced_is_resumed_with_its_nonce(
    network: Network, hosted: SettlementContract, monkeypatch: pytest.MonkeyPatch
) -> None:
    await network.call("evm_setAutomine", False)
    hosted.mining_seconds = 0
    with pytest.raises(UnconfirmedError) as unconfirmed:
        await hosted.deposit(KEY, 7, SENDER, 5)
    await network.call("anvil_dropAllTransactions")
    await network.set_base_fee(100)
    await network.call("evm_setAutomine", True)
    hosted.mining_seconds = 60
    assert [(await hosted.deposit(KEY, 7, SENDER, 5)).position for _ in range(2)] == [0, 0]
    monkeypatch.setattr(transactions, "FIRST_RESEND_SECONDS", 0)
    with pytest.raises(L1Error) as refusal:
        await transactions.wait_for_receipt(hosted.l1, unconfirmed.value.transactions)
    assert (refusal.value.reason, (await network.contract.get_status()).deposited) == ("replaced", 5)


async def test_B8_item_is_forced_once_although_an_error_follows_its_l1_transaction(
    network: Network, hosted: SettlementContract, monkeypatch: pytest.MonkeyPatch
) -> None:
    genesis = make_genesis()
    sign = AsyncMock(side_effect=[make_transfer(genesis, sequence).item_bytes for sequence in range(2)])
    async with Client("http://unused", genesis) as client:
        bridge = Bridge(client, hosted)
        with monkeypatch.context() as patch:
            patch.setattr(L1Receipt, "get_event", Mock(side_effect=L1Error("the receipt has no such log", "no_log")))
            with pytest.raises(L1Error, match="no such log"):
                await bridge.force_once(KEY, "pay", sign)
        assert (await bridge.force_once(KEY, "pay", sign)).position == 0
    assert (await network.contract.deposit(KEY, 7, SENDER, 1)).position == 1


async def test_B10_exit_works_with_any_log_limit_and_pays_claims_without_logs(
    network: Network, provider: L1Provider, hosted: SettlementContract
) -> None:
    contract = network.contract
    first = (await contract.deposit(KEY, 7, SENDER, 600)).entry.to_bytes()
    claim = Claim(ClaimKind.BALANCE, keccak(b""), SENDER, 600)
    change = network.end_epoch(BridgeState(*claim.node, 1, extend_inbox_hash(ZERO_DIGEST, [first])))
    await contract.post_checkpoint(KEY, change, make_validators(0))
    for gwei in (1, 2):
        await network.call("anvil_mine", 20)
        await contract.deposit(KEY, 7, SENDER, gwei)
    await network.call("evm_increaseTime", DEFAULT_FREEZE_DELAY_SECONDS)
    await network.call("evm_mine")
    await contract.freeze(KEY)

    async def list_claims(_epoch: int, _payee: bytes) -> list[ClaimProof]:
        return [ClaimProof(claim, ())]

    provider.faults = ProviderFaults(loss_rate=1, lost_method="eth_getLogs")
    with pytest.raises(PartialCollectionError) as partial:
        await collect_claims(hosted, KEY, SENDER, list_claims)
    assert partial.value.gwei == 600
    provider.faults = ProviderFaults(max_log_blocks=1)
    assert await collect_claims(hosted, KEY, SENDER, list_claims) == 3


async def test_commands_that_lose_the_l1_after_paying_exit_with_3_and_resume_without_paying_again(
    network: Network,
    provider: L1Provider,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    l1, directory, wait = network.contract.l1, tmp_path / "net", transactions.wait_for_receipt
    monkeypatch.setenv("PROVIDER", f"{provider.url}/v2/SECRET")

    async def run(*arguments: object, code: int, is_cut_off: bool = False) -> Any:
        with monkeypatch.context() as patch:
            if is_cut_off:
                patch.setattr(transactions, "wait_for_receipt", lambda l1, sent, _seconds: wait(l1, sent, 0))
            returned = await trio.to_thread.run_sync(main, [*map(str, arguments), "--l1", "env:PROVIDER", "--json"])
        output = capsys.readouterr()
        assert (returned, "SECRET" in output.out + output.err) == (code, False), output
        return json.loads(output.out.splitlines()[-1])

    async def count_sent() -> int:
        return await l1.get_nonce(SENDER, (await l1.get_head()).number) - before

    before = 0
    before = await count_sent()
    provider.faults = ProviderFaults(loss_rate=1, lost_method="eth_sendRawTransaction")
    init: tuple[object, ...] = (
        "init",
        "--home",
        directory,
        "--validators",
        "a=10.0.0.1:21500",
        "--rollups",
        "evm-a:evm",
        "--l1-key",
        KEY.hex(),
        "--recovery-address",
        "0x" + SENDER.hex(),
    )
    assert (await run(*init, code=3, is_cut_off=True))["status"] == "incomplete"
    await run(*init, code=0)
    home = read_home(directory / "a")
    assert (home.config.l1.url, await count_sent()) == ("env:PROVIDER", 1)
    await SettlementContract.connect(l1, home.genesis.l1)

    transfer = Transaction(chain_id=home.genesis.rollups[0].chain_id, gas=21_000, to=SENDER, max_fee_per_gas=10**9)
    force = (
        "bridge",
        "force",
        "0x" + sign_transaction(transfer, KEY).raw.hex(),
        "--genesis",
        directory / "genesis.bin",
        "--rpc",
        "http://127.0.0.1:1",
    )
    with monkeypatch.context() as patch:
        patch.setattr(LightClient, "get_expiry", lambda *_: 0)
        assert (await run(*force, code=2))["error"] == "trust_expired"
    assert await count_sent() == 1
    sent = (await run(*force, "--wait", 0, code=3, is_cut_off=True))["transactions"]
    result = await run(*force, "--wait", 0, code=0)
    assert (result["status"], result["transactions"], await count_sent()) == ("pending", sent, 2)

    deposit = ("bridge", "deposit", "evm-a", "1ether", *force[3:], "--wait", 0)
    await run(*deposit, code=3, is_cut_off=True)
    assert [(await run(*deposit, code=0))["inbox_index"] for _ in range(2)] == [1, 2]
    provider.faults = ProviderFaults(is_down=True)
    await run(*deposit, code=2)
    assert await count_sent() == 4


async def test_validator_reports_that_its_fee_cap_holds_up_checkpoints_and_relays_once_fees_fall(
    network: Network, l1_anvil: Anvil, tmp_path: Path, nursery: trio.Nursery
) -> None:
    home = tmp_path / "net" / "a"
    command = [
        "init",
        "--home",
        str(home.parent),
        "--validators",
        f"a={find_validator_address()}",
        "--rollups",
        "alpha",
    ]
    command += ["--param", "epoch_ms=2000", "--l1", l1_anvil.url, "--l1-key", KEY.hex()]
    assert await trio.to_thread.run_sync(main, [*command, "--recovery-address", "0x" + SENDER.hex()]) == 0
    (home / "relayer.hex").write_text(RIVAL_KEY.hex())
    settings = {"relayer_key_file": "relayer.hex", "poll_seconds": "0.1", "max_checkpoint_delay_seconds": "1"}
    for name, value in settings.items():
        change_setting(home, f"l1.{name}", value)
    change_setting(home, "rpc.listen", "127.0.0.1:0")
    await network.set_base_fee(3_000)
    addresses = await nursery.start(run_node, read_home(home))
    contract = await SettlementContract.connect(network.contract.l1, read_home(home).genesis.l1)
    with trio.fail_after(100):
        async with Client(addresses.rpc) as client:
            while "fee cap" not in (await client.get_status()).problems.get("checkpoints_stuck", ""):
                pass
        assert (await contract.get_status()).anchored_epochs == 0
        await network.set_base_fee(1)
        while not (await contract.get_status()).anchored_epochs:
            pass


async def test_U5_contract_is_handed_over_only_by_a_quorum_of_the_committee_that_it_expects(network: Network) -> None:
    contract, heirs = network.contract, compute_l1_committee_hash(make_validators(9))
    config = contract.config
    await contract.post_checkpoint(KEY, network.end_epoch(), make_validators(0))
    before = await contract.get_status()

    async def hand_over(
        epoch: int = 1, signers: tuple[int, ...] = (1, 2, 3), number: int = 1, to: bytes = heirs
    ) -> str:
        words = (config.chain_id.to_bytes(32), config.contract.rjust(32, b"\0"), number.to_bytes(32), ZERO_DIGEST, to)
        signatures = b"".join(sign_digest(make_keys(epoch)[index], keccak(b"".join(words))) for index in signers)
        arguments = (ZERO_DIGEST, to, encode_l1_committee(make_validators(epoch)), sum(1 << each for each in signers))
        try:
            data = encode_call("handOver(bytes32,bytes32,bytes32[],uint256,bytes)", *arguments, signatures)
            await contract._transact(KEY, data)
        except L1Error as error:
            return error.reason
        return "accepted"

    assert await hand_over(signers=(0, 1, 2)) == "NoQuorum"
    assert await hand_over(epoch=0) == "WrongCommittee"
    assert await hand_over(number=0) == "InvalidSignature"
    assert await hand_over(to=compute_l1_committee_hash(make_validators(1))) == "WrongCommittee"
    assert await hand_over() == "accepted"
    assert await hand_over() == "WrongCommittee"
    status = await contract.get_status()
    assert (status.anchored_epochs, status.freezable_at) == (1, before.freezable_at)
    assert status.anchored_height == before.anchored_height > 0
    with pytest.raises(L1Error) as refusal:
        await contract.post_checkpoint(KEY, network.end_epoch(), make_validators(1))
    assert refusal.value.reason == "WrongCommittee"

    await network.call("evm_increaseTime", DEFAULT_FREEZE_DELAY_SECONDS)
    await network.call("evm_mine")
    await contract.freeze(KEY)
    assert await hand_over(epoch=9, to=compute_l1_committee_hash(make_validators(8))) == "Frozen"
