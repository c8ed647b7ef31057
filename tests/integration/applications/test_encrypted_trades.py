"""An encrypted trade waits for a busy pool, and its sender chooses how to limit what that reveals (H11)."""

import json
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest
import trio

from sequencer.api.encoding import to_hex
from sequencer.sdk import Account, BundleBuilder, Client, LocalError, operation
from sequencer.sdk.abi import encode_call
from sequencer.sdk.evm import Call, EvmClient, RevertedError, derive_key, get_address, load_contract
from sequencer.sdk.evm.client import DEFAULT_VALID_SECONDS
from sequencer.sdk.sending.parcels import Parcel
from sequencer.testing import Devnet
from tests.support.devnet import INIT_TIMING, run_cli
from tests.support.tools import needs_engine
from tests.support.waiting import pass_virtual_time, sleep_between_polls

KINDS = {
    "alpha": "key_value",
    "gamma": "key_value:executors=1",
    "hostile": "key_value:executors=1",
    "pool": "amm",
    "inner": "evm",
    "east": "evm:executors=1",
    "west": "evm:executors=1",
}
PAYEE = b"\x77" * 20
SECONDS = 90
VICTIM = 0
ATTACKER = 1
at_each_delay = pytest.mark.parametrize("delay_ms", [50, pytest.param(300, marks=pytest.mark.release)])


@contextmanager
def start_network(rollups: Sequence[str], *, validators: int = 1, delay_ms: int = 50) -> Iterator[Devnet]:
    """Run a devnet with the timing that `sequencer init` gives a network."""
    kinds = ",".join(f"{name}:{KINDS[name]}" for name in dict.fromkeys(rollups))
    with Devnet(validators, kinds, options=INIT_TIMING, time="virtual", seed=1, strict=False) as devnet:
        for node in devnet.nodes:
            devnet.delay(node, delay_ms)
        yield devnet


class Traders:
    """Numbered users, each of whom has a sequencer account and an Ethereum key."""

    def __init__(self, evm: EvmClient, accounts: Sequence[Account]) -> None:
        self.evm = evm
        self.accounts = accounts

    def make_write(self, user: int, rollup: str) -> Call | BundleBuilder:
        """Return a leg that conflicts with those of the other users."""
        genesis = self.evm.client.genesis
        if genesis.get_rollup_by_name(rollup).chain_id:
            return Call(rollup, PAYEE, value=1, gas=100_000, key=derive_key(user))
        return BundleBuilder(genesis).add_leg(rollup, self.accounts[user], [operation("add", "kv/pool", 1)])

    async def send(self, user: int, parts: Sequence[Call | BundleBuilder], **options: Any) -> str:
        """Return "committed" or the reason of the abort."""
        payer = self.accounts[user]
        builders = [part for part in parts if isinstance(part, BundleBuilder)]
        if len(builders) == len(parts):
            merged = BundleBuilder(self.evm.client.genesis).add_legs(leg for part in builders for leg in part.legs)
            receipt = await self.evm.client.transact(merged, payer, seconds=SECONDS, **options)
            return receipt.reason or "committed"
        try:
            await self.evm.send_bundle(parts, payer=payer, seconds=SECONDS, **options)
        except RevertedError as error:
            return error.outcome.reason if error.outcome else str(error)
        return "committed"

    async def wait_for_admission(self, user: int, sequence: int) -> None:
        """Wait until the user's bundle is in the log, where everybody can read it."""
        with trio.fail_after(SECONDS):
            while (await self.evm.client.get_account(self.accounts[user].address)).sequences[0] <= sequence:
                await sleep_between_polls()

    async def send_behind_attacker(
        self, devnet: Devnet, *, attack: Call | BundleBuilder, trade: Sequence[Call | BundleBuilder], **options: Any
    ) -> str:
        """Return the outcome of an encrypted trade, after whose decryption `hostile` commits an earlier bundle."""
        outcomes = {}

        async def send(user: int, parts: Sequence[Call | BundleBuilder], chosen: dict[str, Any]) -> None:
            outcomes[user] = await self.send(user, parts, **chosen)

        async def order(user: int, parts: Sequence[Call | BundleBuilder], **chosen: Any) -> None:
            account = await self.evm.client.get_account(self.accounts[user].address)
            nursery.start_soon(send, user, parts, chosen)
            await self.wait_for_admission(user, account.sequences[0])

        async with trio.open_nursery() as nursery:
            fault = await trio.to_thread.run_sync(lambda: devnet.hold("verdicts", sender="hostile-0"))
            await order(ATTACKER, [attack, self.make_write(ATTACKER, "hostile")])
            await order(VICTIM, trade, encrypt=True, **options)
            assert ATTACKER not in outcomes
            await trio.to_thread.run_sync(fault.release)
        assert outcomes[ATTACKER] == "committed"
        return outcomes[VICTIM]


@asynccontextmanager
async def connect(devnet: Devnet) -> AsyncIterator[Traders]:
    async with EvmClient(await trio.to_thread.run_sync(devnet.list_urls)) as evm:
        entries = await evm.client.get_dev_accounts()
        yield Traders(evm, [Account(entry.seed) for entry in entries])


class BuiltInPool:
    """The pool of the `amm` VM, at which users sell gold for silver."""

    def __init__(self, traders: Traders) -> None:
        self._traders = traders

    async def set_up(self) -> None:
        """Do nothing, because the genesis has the pool."""

    async def get_reserves(self) -> tuple[int, int]:
        return await self._read("pool/gold-silver/gold"), await self._read("pool/gold-silver/silver")

    async def get_silver(self, user: int) -> int:
        return await self._read(f"balance/silver/{self._traders.accounts[user].address.hex()}")

    def make_swap(self, user: int, amount: int, minimum: int) -> BundleBuilder:
        swap = operation("swap", "gold", "silver", amount, minimum)
        return BundleBuilder(self._traders.evm.client.genesis).add_leg("pool", self._traders.accounts[user], [swap])

    async def _read(self, key: str) -> int:
        proof = await self._traders.evm.client.get_state_proof("state", rollup="pool", key=key)
        assert isinstance(proof.value, int)
        return proof.value


class ContractPool:
    """The same pool as a contract on an external Ethereum rollup."""

    def __init__(self, traders: Traders) -> None:
        self._evm = traders.evm

    async def set_up(self) -> None:
        holder = get_address(derive_key(VICTIM))
        self._gold = await self._deploy("Token", "(string,string,address,uint256)", "Gold", "G", holder, 10**9)
        self._silver = await self._deploy("Token", "(string,string,address,uint256)", "Silver", "S", holder, 10**9)
        self._pool = await self._deploy("Pool", "(address,address)", self._gold, self._silver)
        transfer = "transfer(address,uint256)"
        calls = [
            self._make_call(VICTIM, self._gold, transfer, self._pool, 10**8),
            self._make_call(VICTIM, self._silver, transfer, self._pool, 10**8),
            self._make_call(VICTIM, self._gold, transfer, get_address(derive_key(ATTACKER)), 10**8),
            self._make_call(VICTIM, self._gold, "approve(address,uint256)", self._pool, 10**8),
            self._make_call(ATTACKER, self._gold, "approve(address,uint256)", self._pool, 10**8),
        ]
        await self._evm.send_bundle(calls)

    async def get_reserves(self) -> tuple[int, int]:
        gold, silver = await self._evm.read("east", self._pool, "getReserves()(uint256,uint256)")
        return gold, silver

    async def get_silver(self, user: int) -> int:
        owner = get_address(derive_key(user))
        return int(await self._evm.read("east", self._silver, "balanceOf(address)(uint256)", owner))

    def make_swap(self, user: int, amount: int, minimum: int) -> Call:
        arguments = (self._gold, amount, minimum, get_address(derive_key(user)))
        return self._make_call(user, self._pool, "swap(address,uint256,uint256,address)", *arguments)

    def _make_call(self, user: int, to: bytes, method: str, *arguments: object) -> Call:
        return Call("east", to, encode_call(method, *arguments), gas=200_000, key=derive_key(user))

    async def _deploy(self, name: str, types: str, *arguments: object) -> bytes:
        initcode = load_contract(name).bytecode + encode_call(types, *arguments)
        return await self._evm.deploy("east", initcode, key=derive_key(VICTIM))


@at_each_delay
@pytest.mark.parametrize(
    ("secret", "plain"),
    [
        pytest.param("alpha,gamma", "", marks=pytest.mark.release),
        pytest.param("alpha,gamma", "alpha,gamma"),
        pytest.param("alpha", "alpha,gamma", marks=pytest.mark.release),
        pytest.param("east,west", "east,west", marks=[needs_engine, pytest.mark.release]),
        pytest.param("east,alpha", "inner,east,alpha", marks=[needs_engine, pytest.mark.release]),
        pytest.param("inner", "inner,east", marks=[needs_engine, pytest.mark.release]),
    ],
)
def test_H11_encrypted_trades_on_a_busy_pool_all_commit(secret: str, plain: str, delay_ms: int) -> None:
    outcomes = []

    async def trade(traders: Traders, user: int, rollups: str, encrypt: bool) -> None:
        parts = [traders.make_write(user, rollup) for rollup in rollups.split(",")]
        outcomes.append(await traders.send(user, parts, encrypt=encrypt))

    async def run() -> None:
        async with connect(devnet) as traders, trio.open_nursery() as nursery:
            for number in range(20):
                if plain:
                    nursery.start_soon(trade, traders, 5 + number % 5, plain, False)
                nursery.start_soon(trade, traders, number % 5, secret, True)
                await pass_virtual_time(0.25)

    with start_network((plain or secret).split(","), validators=4, delay_ms=delay_ms) as devnet:
        trio.run(run)
    assert set(outcomes) == {"committed"}


@at_each_delay
@pytest.mark.parametrize(
    "rollups",
    [["pool"], pytest.param(["east"], marks=needs_engine), pytest.param(["pool", "east"], marks=needs_engine)],
    ids=",".join,
)
def test_H11_slippage_limit_bounds_the_loss_to_a_hostile_rollup_and_no_wait_prevents_it(
    rollups: list[str], delay_ms: int
) -> None:
    async def run() -> None:
        async with connect(devnet) as traders:
            pool = BuiltInPool(traders) if rollups[0] == "pool" else ContractPool(traders)
            await pool.set_up()

            async def trade(attack_multiple: int, **options: bool) -> tuple[str, float]:
                """Sell with a slippage limit of 0.5%. Return the outcome, and the proceeds as a share of the quote."""
                gold, silver = await pool.get_reserves()
                amount = gold // 1_000
                quote = 997 * amount * silver // (1_000 * gold + 997 * amount)
                before = await pool.get_silver(VICTIM)
                other_legs = [traders.make_write(VICTIM, rollup) for rollup in rollups[1:]]
                outcome = await traders.send_behind_attacker(
                    devnet,
                    attack=pool.make_swap(ATTACKER, attack_multiple * amount, 0),
                    trade=[pool.make_swap(VICTIM, amount, quote * 995 // 1_000), *other_legs],
                    **options,
                )
                return outcome, (await pool.get_silver(VICTIM) - before) / quote

            outcome, share = await trade(attack_multiple=2)
            assert outcome == "committed"
            assert 0.995 <= share < 0.997
            outcome, share = await trade(attack_multiple=3)
            assert outcome.startswith(f"NO:{rollups[0]}:")
            assert share == 0
            assert await trade(attack_multiple=2, no_wait=True) == ("CONTENDED", 0)

    with start_network([*rollups, "hostile"], delay_ms=delay_ms) as devnet:
        trio.run(run)


@needs_engine
@at_each_delay
def test_H5_encrypted_mixed_bundle_needs_no_wait_and_then_commits_only_on_free_keys(delay_ms: int) -> None:
    async def run() -> None:
        async with connect(devnet) as traders:
            trade = [traders.make_write(VICTIM, rollup) for rollup in ("inner", "alpha")]
            attack = traders.make_write(ATTACKER, "alpha")
            with pytest.raises(LocalError) as refusal:
                await traders.send(VICTIM, trade, encrypt=True)
            assert refusal.value.check == "encrypt.no_wait"
            assert (await traders.evm.client.get_account(traders.accounts[VICTIM].address)).pending_sequences[0] == 0
            assert await traders.send(VICTIM, trade, encrypt=True, no_wait=True) == "committed"
            assert await traders.send_behind_attacker(devnet, attack=attack, trade=trade, no_wait=True) == "CONTENDED"

    with start_network(["inner", "alpha", "hostile"], delay_ms=delay_ms) as devnet:
        trio.run(run)


@needs_engine
@pytest.mark.parametrize("rollups", [["east"], ["inner", "alpha"]], ids=",".join)
@pytest.mark.release
def test_H11_encrypted_wrapper_commits_after_plain_calls_would_have_expired(rollups: list[str]) -> None:
    encrypt = Client.encrypt

    async def encrypt_slowly(*arguments: Any) -> object:
        encrypted = await encrypt(*arguments)
        await pass_virtual_time(DEFAULT_VALID_SECONDS + 10)
        return encrypted

    async def run() -> None:
        async with connect(devnet) as traders:
            parts = [traders.make_write(VICTIM, rollup) for rollup in rollups]
            with pytest.raises(LocalError, match=r"^valid_until:"):
                await traders.send(VICTIM, parts, encrypt=True, valid_until=5)
            with patch.object(Client, "encrypt", encrypt_slowly):
                assert await traders.send(VICTIM, parts, encrypt=True, no_wait=True) == "committed"

    with start_network(rollups) as devnet:
        trio.run(run)


@needs_engine
@pytest.mark.parametrize("rollup", ["inner", "east"])
def test_H11_encrypted_bundle_expires_no_later_than_its_calls(rollup: str) -> None:
    async def run() -> None:
        async with connect(devnet) as traders:
            deadline = await traders.evm.get_timestamp([rollup]) + 60
            with patch.object(Parcel, "for_item", side_effect=Parcel.for_item) as packed:
                call = traders.make_write(VICTIM, rollup)
                assert await traders.send(VICTIM, [call], encrypt=True, valid_until=deadline) == "committed"
            assert packed.call_args_list[0].args[1].signed.bundle.valid_until == deadline

    with start_network([rollup]) as devnet:
        trio.run(run)


def test_H11_bundle_for_a_suspended_rollup_is_not_encrypted(tmp_path: Path) -> None:
    async def run() -> None:
        async with connect(devnet) as traders:
            trade = [traders.make_write(VICTIM, "hostile")]
            assert await traders.send(VICTIM, trade) == "TIMEOUT:hostile"
            with pytest.raises(LocalError) as refusal:
                await traders.send(VICTIM, trade, encrypt=True)
            assert refusal.value.check == "encrypt.suspended"
            assert await traders.send(VICTIM, [traders.make_write(VICTIM, "alpha")], encrypt=True) == "committed"

    with start_network(["alpha", "hostile"]) as devnet:
        devnet.kill("hostile-0")
        trio.run(run)
        leg = {"rollup": "hostile", "signer": "alice", "operations": [{"name": "set", "arguments": ["kv/a", 1]}]}
        (tmp_path / "bundle.json").write_text(json.dumps({"payer": "alice", "legs": [leg]}))
        result = run_cli(devnet, "bundle", "send", str(tmp_path / "bundle.json"), "--encrypt")
        assert (result.returncode, "suspended" in result.stderr) == (2, True)


@needs_engine
def test_A26_no_wait_reaches_every_wrapper_of_a_payer_and_is_refused_for_a_gateway() -> None:
    async def run() -> None:
        async with connect(devnet) as traders:
            evm = traders.evm
            payer = traders.accounts[VICTIM]
            call = Call("east", PAYEE, gas=100_000, key=derive_key(VICTIM))
            for no_wait in (False, True):
                outcome = await evm.transact(call, encrypt=True, payer=payer, no_wait=no_wait)
                for item in (outcome.item, await evm.sign_wrapper([call], payer, no_wait=no_wait)):
                    assert item is not None
                    assert item.wrapper is not None
                    assert item.wrapper.bundle.no_wait == no_wait
            with pytest.raises(LocalError, match=r"^no_wait:"):
                await evm.transact(call, no_wait=True)

    with start_network(["east"]) as devnet:
        trio.run(run)


@needs_engine
@pytest.mark.parametrize("source", ["{file} --encrypt", "--encrypt --payer alice {leg}", "{file} {leg}"])
def test_A26_command_waits_behind_a_pending_bundle_unless_it_is_told_to_abort(source: str, tmp_path: Path) -> None:
    async def lock_keys() -> None:
        async with connect(devnet) as traders:
            parts = [traders.make_write(ATTACKER, rollup) for rollup in rollups]
            await traders.evm.submit(await traders.evm.sign_wrapper(parts, traders.accounts[ATTACKER]))
            await traders.wait_for_admission(ATTACKER, sequence=0)

    rollups = ["east", "alpha", "hostile"]
    write = {"rollup": "alpha", "signer": "alice", "operations": [{"name": "add", "arguments": ["kv/pool", 1]}]}
    path = tmp_path / "bundle.json"
    path.write_text(json.dumps({"payer": "alice", "legs": [write]}))
    leg = f"--leg east {to_hex(PAYEE)} --gas-limit 100000 --private-key {to_hex(derive_key(VICTIM))}"
    command = ["bundle", "send", "--json", *source.format(file=path, leg=leg).split()]
    with start_network(rollups) as devnet, devnet.hold("verdicts", sender="hostile-0"):
        trio.run(lock_keys)
        assert json.loads(run_cli(devnet, *command, "--abort-if-contended").stdout)["reason"] == "CONTENDED"
        assert json.loads(run_cli(devnet, *command).stdout)["status"] == "committed"
