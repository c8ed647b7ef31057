"""Every way to send a payment, each as a user would first try it and then continue it without an outcome."""

import io
import json
import shutil
from collections.abc import Awaitable, Callable, Sequence
from contextlib import redirect_stderr, redirect_stdout
from dataclasses import dataclass, field, replace
from functools import partial
from hashlib import sha256
from pathlib import Path
from typing import Any, TypeAlias

import pytest
import trio

from sequencer import sdk
from sequencer.api.discovery import make_discovery_path
from sequencer.api.encoding import to_hex
from sequencer.api.genesis_condition import SUBMITTING_METHODS
from sequencer.api.keys import read_key, write_key
from sequencer.cli.main import main
from sequencer.cli.tracing.outcomes import describe_status
from sequencer.node.home.home import read_home
from sequencer.sdk.evm import Call, EvmClient, Outcome, SignedItem, SyncEvmClient, derive_key, get_address
from sequencer.sdk.faucet import FEE_AMOUNT
from sequencer.testing import Devnet
from sequencer.testing.devnet.ready import publish
from sequencer.testing.rpc import call
from tests.integration.cli.test_stake import make_evidence
from tests.support.addresses import make_address
from tests.support.sending.gate import Gate
from tests.support.typescript import run_node

ROLLUPS = "alpha,log:data,inner:evm,left:evm:executors=3"
GAS = 20_000_000
"""The gas limit on the embedded rollup, which is above the cap that the upgrade sets."""
OPEN = "open"
"""The report on a payment whose outcome the user does not know yet."""
PAYEE = b"\x77" * 20


@dataclass
class Cell:
    """One payment, by accounts that make no other."""

    devnet: Devnet
    gate: Gate
    directory: Path
    package: Path | None
    """The compiled TypeScript client."""
    nodes: Sequence[str] = ()
    """The nodes that the user knows."""
    seconds: float = 60
    kept: Any = None
    """What the user keeps from the first attempt."""
    make_stdout: Callable[[], io.StringIO] = io.StringIO
    """Returns a command's stdout."""
    payer: sdk.Account = field(init=False)
    key: bytes = field(init=False)

    def __post_init__(self) -> None:
        self.directory.mkdir()
        self.key = sha256(self.directory.name.encode()).digest()
        self.payer = sdk.Account(self.key)
        write_key(self.directory / "key.pem", self.key, None)

    @property
    def urls(self) -> list[str]:
        return [self.gate.urls[name] for name in self.nodes]

    def list_journals(self) -> list[Path]:
        return sorted(self.directory.glob("sequencer/*/payments*/*.json"))

    def fund(self, way: Way) -> None:
        """Give the accounts what the way needs."""
        url = self.devnet.get_url("val0")
        with sdk.SyncClient(url) as client:
            genesis = client.fetch_genesis()
            accounts = {account.name: sdk.Account(account.seed) for account in client.get_dev_accounts()}
            alice = accounts["alice"]
            client.pay(accounts["faucet"], self.payer.address, 10**11)
            assets = ["gold", "eth"] if genesis.l1 else ["gold"]
            transfers = [sdk.operation("transfer", asset, self.payer.address, 100) for asset in assets]
            client.transact(sdk.BundleBuilder(genesis).add_leg("alpha", alice, transfers), alice)
        if way.chain in ("inner", "left"):
            with SyncEvmClient(url) as evm:
                evm.transact(Call(way.chain, get_address(self.key), key=derive_key(0), value=10**18))
        if way.chain == "l1":
            call(self.devnet.ready["l1"]["rpc"], "anvil_setBalance", to_hex(get_address(self.key)), hex(10**20))

    def make_call(self, rollup: str) -> Call:
        """Return a complete call, which therefore gives the same transaction whenever it is signed."""
        gas = GAS if rollup == "inner" else 100_000
        return Call(rollup, PAYEE, key=self.key, value=1, gas=gas, nonce=0, max_fee_per_gas=10**10)


@dataclass(frozen=True)
class Way:
    """A row of the table."""

    name: str
    send: Callable[[Cell], str]
    """Makes the payment, or continues it if it was called before. Returns the status, `OPEN` or an error's text."""
    chain: str = "alpha"
    """Where the payment uses a nonce or a sequence number."""
    status: str = "committed"
    command: str | None = None
    triggers: tuple[str, ...] = SUBMITTING_METHODS
    """The requests to which a fault is applied."""
    count: Callable[[Cell], int] | None = None
    """Replaces the count of the accounts' transactions."""
    recovers: bool = True
    """Whether one call outlasts the failure of a node. Some make only one round of attempts, or know only one node."""
    is_real: bool = False
    """Whether it needs an outside program, and so real time."""

    def count_payments(self, cell: Cell) -> int:
        """Return how often the payment has been executed."""
        if self.count is not None:
            return self.count(cell)
        if self.chain == "alpha":
            return count_bundles(cell, cell.payer.address)
        url = (
            cell.devnet.ready["l1"]["rpc"] if self.chain == "l1" else f"{cell.devnet.get_url('val0')}/evm/{self.chain}"
        )
        return int(call(url, "eth_getTransactionCount", to_hex(get_address(cell.key)), "latest"), 16)


def count_bundles(cell: Cell, payer: bytes) -> int:
    return sum(cell.devnet.call("val0", "seq_getAccount", address=to_hex(payer))["sequences"])


_Send: TypeAlias = Callable[[Cell, sdk.Client], Awaitable[sdk.VerifiedReceipt | Outcome | str]]


def with_client(send: _Send, cell: Cell) -> str:
    """Run a function with a new client, and return its report."""

    async def run() -> str:
        async with sdk.Client(cell.urls) as client:
            await client.fetch_genesis()
            try:
                result = await send(cell, client)
            except sdk.DroppedError as error:
                return repr(error)
            except sdk.NotFinalError as error:
                cell.kept = cell.kept or error.bundle_id
                return OPEN
            except sdk.ClientError as error:
                is_behind = isinstance(error, sdk.ResponseError) and error.data.get("reason") == "behind"
                return OPEN if sdk.may_have_been_processed(error) or (is_behind and cell.kept) else repr(error)
        if isinstance(result, Outcome):
            return "committed" if result.is_committed else "aborted"
        return result if isinstance(result, str) else describe_status(result.status)

    return trio.run(run)


def _build(cell: Cell, client: sdk.Client) -> sdk.BundleBuilder:
    transfer = sdk.operation("transfer", "gold", make_address(0), 1)
    return sdk.BundleBuilder(client.genesis).add_leg("alpha", cell.payer, [transfer])


async def _sign(cell: Cell, client: sdk.Client) -> sdk.SignedBundle:
    if cell.kept is None:
        # Being valid from the first block, it is rejected by an old state for the lack of funds.
        cell.kept = sdk.sign_bundle(_build(cell, client).build(cell.payer, 0, 0), [cell.payer])
    signed: sdk.SignedBundle = cell.kept
    return signed


async def transact(cell: Cell, client: sdk.Client, *, encrypt: bool = False) -> sdk.VerifiedReceipt:
    if cell.kept is not None:
        return await client.wait_for_final(cell.kept, cell.seconds)
    return await client.transact(_build(cell, client), cell.payer, encrypt=encrypt, seconds=cell.seconds)


async def send_and_wait(cell: Cell, client: sdk.Client) -> sdk.VerifiedReceipt:
    return await client.send_and_wait(await _sign(cell, client), cell.seconds)


async def send(cell: Cell, client: sdk.Client) -> sdk.VerifiedReceipt:
    await client.send(signed := await _sign(cell, client))
    return await client.wait_and_resend(signed, cell.seconds)


async def send_many(cell: Cell, client: sdk.Client) -> sdk.VerifiedReceipt | str:
    (result,) = await client.send_many([signed := await _sign(cell, client)])
    if result.status in ("rejected", "unknown"):
        return OPEN if result.status == "unknown" else repr(result)
    return await client.wait_and_resend(signed, cell.seconds)


async def use_sender(cell: Cell, client: sdk.Client) -> str:
    signed = await _sign(cell, client)
    done: list[sdk.Completion] = []
    async with sdk.open_sender(client, done.append, accept_seconds=cell.seconds, final_seconds=cell.seconds) as sender:
        await sender.send(signed)
        await sender.drain()
    if done[0].status is not None:
        return describe_status(done[0].status)
    return repr(done[0]) if done[0].fate is sdk.Fate.REJECTED else OPEN


async def _sign_ethereum(rollup: str, is_bundle: bool, cell: Cell, evm: EvmClient) -> SignedItem:
    if is_bundle:
        return await evm.sign_bundle([cell.make_call(rollup)], valid_until=2**40)
    return await evm.sign_transaction(cell.make_call(rollup))


async def send_ethereum(rollup: str, is_bundle: bool, cell: Cell, client: sdk.Client) -> Outcome:
    evm = EvmClient(client)
    if cell.kept is not None:
        return await evm.wait(await _sign_ethereum(rollup, is_bundle, cell, evm), cell.seconds)
    if is_bundle:
        return await evm.send_bundle([cell.make_call(rollup)], valid_until=2**40, seconds=cell.seconds)
    return await evm.transact(cell.make_call(rollup), seconds=cell.seconds)


async def submit_ethereum(rollup: str, is_bundle: bool, cell: Cell, client: sdk.Client) -> Outcome:
    evm = EvmClient(client)
    cell.kept = await _sign_ethereum(rollup, is_bundle, cell, evm)
    await evm.submit(cell.kept)
    return await evm.wait(cell.kept, cell.seconds)


async def send_with_payer(rollup: str, cell: Cell, client: sdk.Client) -> Outcome | sdk.VerifiedReceipt:
    if cell.kept is not None:
        return await client.wait_for_final(cell.kept, cell.seconds)
    calls = [replace(cell.make_call(rollup), gas=100_000)]
    return await EvmClient(client).send_bundle(calls, payer=cell.payer, encrypt=rollup == "inner", seconds=cell.seconds)


def run_typescript(way: str, cell: Cell) -> str:
    assert cell.package is not None
    script = shutil.copy(Path(__file__).with_name("pay.mjs"), cell.package)
    arguments = [cell.urls[0], way, to_hex(cell.key), cell.directory / "kept", str(GAS), str(1_000 * cell.seconds)]
    return run_node(cell.package, script, *arguments).strip()


def run_command(make_words: Callable[[Cell], Sequence[object]], cell: Cell) -> str:
    """Run a command that knows the cell's nodes as those of the running devnet, and return its report."""
    nodes = [{"name": name, "rpc": cell.gate.urls[name]} for name in cell.nodes]
    with (
        pytest.MonkeyPatch.context() as patch,
        redirect_stdout(cell.make_stdout()) as output,
        redirect_stderr(io.StringIO()) as errors,
    ):
        patch.setenv("XDG_RUNTIME_DIR", str(cell.directory))
        patch.setenv("XDG_STATE_HOME", str(cell.directory))
        discovery_file = make_discovery_path()
        publish(discovery_file, {**cell.devnet.ready, "validators": nodes, "full_nodes": [], "executors": []})
        code = main([*map(str, make_words(cell)), "--json"])
        discovery_file.unlink()
    assert bool(cell.list_journals()) == (code == 3), (code, errors.getvalue())
    if code == 3:
        assert "XDG_STATE_HOME" not in errors.getvalue()
        if output.getvalue() and "transaction 0x" in errors.getvalue():  # The command has come as far as sending.
            assert json.loads(output.getvalue().splitlines()[-1])["transactions"][-1] in errors.getvalue()
        return OPEN
    result = json.loads(output.getvalue().splitlines()[-1])
    return str(result if code == 2 else result.get("status", "committed"))


def _fill_in(line: str, cell: Cell) -> list[str]:
    draft = {"payer": "KEY", "legs": [{"rollup": "alpha", "signer": "KEY", "operations": []}]}
    key_file = str(cell.directory / "key.pem")
    (cell.directory / "draft.json").write_text(json.dumps(draft).replace("KEY", key_file))
    (cell.directory / "evidence.bin").write_bytes(make_evidence(read_home(cell.devnet.get_home("val0")), view=1))
    if cell.kept is None and "SIGNED" in line:
        with sdk.SyncClient(cell.devnet.get_url("val0")) as client:
            client.fetch_genesis()
            signed = client.run(lambda inner: _sign(cell, inner))
        (cell.directory / "signed.json").write_text(json.dumps({"item": to_hex(signed.item_bytes)}))
    values = {
        "KEY": key_file,
        "HEX": cell.key.hex(),
        "ADDRESS": to_hex(get_address(cell.key)),
        "NEW": to_hex(sdk.Account(sha256(cell.key).digest()).address),
        "PAYEE": to_hex(PAYEE),
        "DRAFT": cell.directory / "draft.json",
        "SIGNED": cell.directory / "signed.json",
        "EVIDENCE": cell.directory / "evidence.bin",
        "VALIDATOR": cell.devnet.get_home("val0"),
        "EXECUTOR": cell.devnet.get_home("left-2"),
        "OWNER": _get_seat_owner(cell),
        "GAS": GAS,
        "SECONDS": cell.seconds,
    }
    return [str(values.get(word, word)) for word in line.split()]


def _get_seat_owner(cell: Cell) -> Path:
    return cell.devnet.get_home("val0").with_name("accounts") / "left-2-stake.pem"


def _count_seat_changes(cell: Cell) -> int:
    return count_bundles(cell, sdk.Account(read_key(_get_seat_owner(cell))).address)


def _count_gifts(cell: Cell) -> int:
    account = cell.devnet.call("val0", "seq_getAccount", address=_fill_in("NEW", cell)[0])
    return int(account["fee_balance"]) // FEE_AMOUNT


def _command(line: str, **fields: Any) -> Way:
    return Way(line, partial(run_command, partial(_fill_in, line)), command=" ".join(line.split()[:2]), **fields)


def _python(name: str, send: _Send, chain: str = "alpha", *, recovers: bool = True) -> Way:
    return Way(name, partial(with_client, send), chain, recovers=recovers)


def _typescript(name: str, way: str, chain: str = "alpha") -> Way:
    return Way(f"TypeScript's {name}", partial(run_typescript, way), chain, recovers=False, is_real=True)


_THROUGH_L1 = {"chain": "l1", "is_real": True, "triggers": ("seq_getTransactionReceipt",)}
WAYS = [
    _python("Client.transact", transact),
    _python("Client.transact, encrypted", partial(transact, encrypt=True)),
    _python("Client.send_and_wait", send_and_wait),
    _python("Client.send", send, recovers=False),
    _python("Client.send_many", send_many, recovers=False),
    _python("Sender", use_sender),
    _python("EvmClient.transact", partial(send_ethereum, "inner", False), "inner"),
    _python("EvmClient.transact at a gateway", partial(send_ethereum, "left", False), "left"),
    _python("EvmClient.send_bundle", partial(send_ethereum, "inner", True), "inner"),
    _python("EvmClient.send_bundle, encrypted", partial(send_with_payer, "inner"), "inner"),
    _python("EvmClient.send_bundle in a wrapper", partial(send_with_payer, "left"), "left"),
    _python("EvmClient.submit", partial(submit_ethereum, "inner", False), "inner", recovers=False),
    _python("EvmClient.submit of a bundle", partial(submit_ethereum, "inner", True), "inner", recovers=False),
    _python("EvmClient.submit at a gateway", partial(submit_ethereum, "left", False), "left", recovers=False),
    _command("account send --from KEY --to bob --amount 1"),
    _command("account send --private-key HEX --to PAYEE --amount 1", chain="inner"),
    _command("account send --private-key HEX --to PAYEE --amount 1 --rollup left", chain="left"),
    _command("account pay --from KEY --to bob --amount 1"),
    _command("account faucet NEW --no-assets", count=_count_gifts),
    _command("bundle send DRAFT --key KEY"),
    _command("bundle send DRAFT --key KEY --encrypt"),
    _command("bundle send SIGNED"),
    _command("bundle send --private-key HEX --gas-limit GAS --leg inner PAYEE", chain="inner"),
    _command("bundle send --private-key HEX --gas-limit 99999 --payer KEY --encrypt --leg inner PAYEE", chain="inner"),
    _command("bundle send --private-key HEX --payer KEY --leg left PAYEE", chain="left"),
    _command("bundle send DRAFT --leg left PAYEE --key KEY --private-key HEX", chain="left"),
    _command("bundle cancel --payer KEY --key KEY --sequence 0"),
    _command("bundle publish log hello --from KEY"),
    _command("stake bond 1000000 --key KEY"),
    _command("stake unbond 1 --key KEY", status="aborted"),
    _command("stake unjail --key KEY", status="aborted"),
    _command("stake set-keys --home VALIDATOR --key KEY", status="aborted"),
    _command("rollup register shop --vm key_value --key KEY"),
    _command("rollup transfer-seat left --to bob --key KEY", status="aborted"),
    _command("rollup set-executor left --home EXECUTOR --key OWNER --rotate", count=_count_seat_changes),
    _command("stake accuse EVIDENCE --key KEY"),
    _command("bridge set-exit --from KEY --to PAYEE", is_real=True),
    _command("bridge withdraw alpha 1gwei --from KEY --to PAYEE --no-collect", status="withdrawn", is_real=True),
    _command(
        "bridge withdraw inner 1gwei --private-key HEX --no-collect", chain="inner", status="withdrawn", is_real=True
    ),
    _command("bridge deposit inner 1gwei --private-key HEX --wait SECONDS", **_THROUGH_L1),
    _command("bridge force DRAFT --key KEY --private-key HEX --wait SECONDS", **_THROUGH_L1),
    _typescript("sendAndWait", "native"),
    _typescript("sendAndWait of an EVM bundle", "ethereum", "inner"),
    _typescript("sendBundle", "sendBundle", "inner"),
]
