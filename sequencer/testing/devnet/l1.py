"""Give a new network a settlement contract, and run a devnet's share of the bridge: anvil, deposits and the relayer."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path

import trio
from msgspec import structs

from sequencer.api.encoding import to_hex
from sequencer.protocol.chain.genesis import Genesis, RollupKind
from sequencer.protocol.chain.l1 import L1Config
from sequencer.protocol.errors import SequencerError
from sequencer.protocol.ethereum.transaction import get_address
from sequencer.protocol.items.inbox import WEI_PER_GWEI
from sequencer.protocol.primitives import RollupId
from sequencer.sdk.bridge.contract import DEFAULT_FREEZE_DELAY_SECONDS, SettlementContract
from sequencer.sdk.bridge.l1 import L1Client, L1Error
from sequencer.sdk.bridge.relayer import DEFAULT_REPLACE_SECONDS, Relayer, describe_report
from sequencer.sdk.client import Client
from sequencer.testing.devnet.anvil import run_l1_anvil
from sequencer.testing.devnet.errors import DevnetError
from sequencer.testing.devnet.genesis.accounts import USER_ACCOUNTS
from sequencer.testing.devnet.genesis.evm_genesis import ACCOUNT_BALANCE, ACCOUNT_COUNT, derive_key
from sequencer.testing.devnet.network import NetworkSpec
from sequencer.vm.builtin.assets import verify_genesis_assets
from sequencer.vm.registry import has_balances

ANVIL = "anvil"
"""The value of `--l1` that starts a local chain."""
STATE_FILE = "anvil.json"
EXTERNAL_DEPOSIT_GWEI = 10**6
"""The deposit per account and rollup on an existing chain. It is small, because everyone knows the accounts' keys."""
MIN_FREEZE_EPOCHS = 3
POLL_SECONDS = 0.3
ANVIL_REPLACE_SECONDS = 5.0
FUNDING_TIMEOUT_SECONDS = 60


@dataclass(frozen=True, slots=True)
class L1Access:
    """A running chain and an account on it."""

    url: str
    key: bytes
    """The account that deploys, deposits and relays."""
    pid: int | None = None
    """The process group of anvil, if the devnet has started it."""


@contextmanager
def open_l1(choice: str, key: bytes | None, state: Path | None, port: int | None) -> Iterator[L1Access]:
    """Interpret the `--l1` option. The arguments `state` and `port` are those of `run_l1_anvil`."""
    if choice != ANVIL:
        if not choice.startswith(("http://", "https://")):
            raise DevnetError(f"--l1 {choice}: expected `{ANVIL}` or an http(s) URL", "usage")
        if key is None:
            raise DevnetError("--l1 URL needs --l1-key, the private key of an account with ether there", "usage")
        yield L1Access(choice, key)
        return
    with run_l1_anvil(state, port) as anvil:
        # The account is none of anvil's ten, so the relayer never replaces a user's transaction.
        access = L1Access(anvil.url, key or derive_key(ACCOUNT_COUNT), anvil.pid)
        trio.run(_make_rich, access)
        yield access


async def _make_rich(access: L1Access) -> None:
    async with L1Client(access.url) as l1:
        await l1.call("anvil_setBalance", [get_address(access.key), hex(2**64 * WEI_PER_GWEI)])


def check_settlement(genesis: Genesis, freeze_delay_seconds: int | None) -> None:
    """Raise `LocalError` unless the genesis can have an L1 with this freeze delay. None is the default delay."""
    delay = freeze_delay_seconds or DEFAULT_FREEZE_DELAY_SECONDS
    if 1000 * delay < (minimum := MIN_FREEZE_EPOCHS * genesis.parameters.epoch_ms):
        problem = f"a working network could be frozen after {delay} s"
        raise DevnetError(f"--freeze-delay: {problem}; allow at least {minimum / 1000:g} s, or shorten epochs", "usage")
    settled = structs.replace(genesis, l1=L1Config(1, bytes(20)))
    settled.verify()
    verify_genesis_assets(settled)


async def deploy_contract(
    network: NetworkSpec, access: L1Access, freeze_delay_seconds: int | None, recovery_address: bytes
) -> NetworkSpec:
    """Deploy the contract, and return the network with a genesis that names it. Call `check_settlement` first."""
    genesis, delay = network.genesis, freeze_delay_seconds or DEFAULT_FREEZE_DELAY_SECONDS
    async with L1Client(access.url) as l1:
        contract = await SettlementContract.deploy(l1, access.key, genesis.get_committee(0).validators, delay)
    rollups = tuple(structs.replace(rollup, recovery_address=recovery_address) for rollup in genesis.rollups)
    return replace(network, genesis=structs.replace(genesis, rollups=rollups, l1=contract.config))


async def settle_devnet(network: NetworkSpec, access: L1Access, freeze_delay_seconds: int | None) -> NetworkSpec:
    """Call `deploy_contract`, and deposit for each of the devnet's users on every rollup that has a bridge."""
    network = await deploy_contract(network, access, freeze_delay_seconds, get_address(access.key))
    gwei = EXTERNAL_DEPOSIT_GWEI if access.pid is None else ACCOUNT_BALANCE // WEI_PER_GWEI
    async with L1Client(access.url) as l1:
        contract = await SettlementContract.connect(l1, network.genesis.l1)
        # Deposits of one L1 block share a segment, so they are all sent before the first is awaited.
        sent = [await contract.send_deposit(access.key, *each, gwei) for each in _list_recipients(network)]
        for transaction_hash in sent:
            await l1.wait(transaction_hash)
    return network


def _list_recipients(network: NetworkSpec) -> Iterator[tuple[RollupId, bytes]]:
    for rollup in network.genesis.rollups:
        if rollup.is_embedded_evm:
            yield from ((rollup.id, get_address(derive_key(index))) for index in range(ACCOUNT_COUNT))
        elif rollup.kind is RollupKind.EMBEDDED and has_balances(rollup):
            yield from ((rollup.id, account.address) for account in network.accounts if account.name in USER_ACCOUNTS)


async def wait_for_funds(access: L1Access, genesis: Genesis, urls: Sequence[str]) -> None:
    """Wait until a node has credited the deposits on the devnet's own anvil. Another chain may take many minutes."""
    if access.pid is None:
        return
    async with L1Client(access.url) as l1, Client(urls, genesis) as client:
        status = await (await SettlementContract.connect(l1, genesis.l1)).get_status()
        with trio.move_on_after(FUNDING_TIMEOUT_SECONDS):
            while True:
                with suppress(SequencerError):
                    if (await client.get_bridge_status()).ether_deposited >= status.deposited:
                        return
                client.switch_endpoint()
                await trio.sleep(POLL_SECONDS)
    raise DevnetError(f"the deposits are not credited after {FUNDING_TIMEOUT_SECONDS} s; see node.log", "timeout")


async def relay(
    access: L1Access, genesis: Genesis, urls: Sequence[str], report: Callable[[Mapping[str, object]], object]
) -> None:
    """Post checkpoints until the contract is frozen."""
    assert genesis.l1 is not None
    async with L1Client(access.url) as l1, Client(urls, genesis) as client:
        replace_seconds = DEFAULT_REPLACE_SECONDS if access.pid is None else ANVIL_REPLACE_SECONDS
        relayer = Relayer.for_client(SettlementContract(l1, genesis.l1), access.key, client, replace_seconds)
        try:
            await relayer.run(lambda event: report(describe_report(event)), POLL_SECONDS)
        except L1Error as error:
            report(describe_report(error))


def describe_l1(access: L1Access, config: L1Config) -> dict[str, object]:
    """Return the `l1` entry of the ready file."""
    return {"rpc": access.url, "chain_id": config.chain_id, "contract": to_hex(config.contract), "pid": access.pid}
