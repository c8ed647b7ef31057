"""Give a new network a settlement contract, and run a devnet's share of the bridge: anvil, deposits and the relayer."""

import socket
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

import trio
from msgspec import structs

from sequencer.api.encoding import to_hex
from sequencer.api.file_lookups import exists
from sequencer.api.l1_urls import resolve_urls
from sequencer.api.mnemonic import ACCOUNT_COUNT, MNEMONIC, derive_key
from sequencer.node.genesis.accounts import USER_ACCOUNTS
from sequencer.node.genesis.evm_accounts import ACCOUNT_BALANCE
from sequencer.node.genesis.network import NetworkSpec
from sequencer.node.genesis.settlement import name_contract
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.chain.l1 import L1Config
from sequencer.protocol.codec import U64_MAX
from sequencer.protocol.errors import LocalError, SequencerError
from sequencer.protocol.ethereum.state import list_account_entries, sum_balances
from sequencer.protocol.ethereum.transaction import Transaction, get_address, sign_transaction
from sequencer.protocol.ethereum.vault import VAULT_ADDRESS
from sequencer.protocol.items.extensions.inbox import WEI_PER_GWEI
from sequencer.protocol.primitives import RollupId
from sequencer.sdk.bridge.contract import DEFAULT_FREEZE_DELAY_SECONDS, SettlementContract
from sequencer.sdk.bridge.l1 import L1Client, L1Error
from sequencer.sdk.bridge.relayer import DEFAULT_REPLACE_SECONDS, Relayer, describe_report
from sequencer.sdk.bridge.transactions import broadcast, wait_for_receipt
from sequencer.sdk.bridge.vault import find_escrow_chain, list_backed_rollups, read_initial_backing
from sequencer.sdk.client import Client
from sequencer.testing.devnet.accounts import FundedAccounts
from sequencer.testing.devnet.errors import DevnetError
from sequencer.testing.devnet.l1.anvil import run_l1_anvil
from sequencer.testing.devnet.ports import HOST
from sequencer.testing.devnet.process import read_log_tail
from sequencer.vm.registry import has_balances

ANVIL = "anvil"
"""The value of `--l1` that starts a local chain."""
STATE_FILE = "anvil.json"
EXTERNAL_DEPOSIT_GWEI = 10**6
"""The deposit per account and rollup on an existing chain. It is small, because everyone knows the accounts' keys."""
POLL_SECONDS = 0.5
EXTERNAL_POLL_SECONDS = 4.0
ANVIL_REPLACE_SECONDS = 5.0
FUNDING_TIMEOUT_SECONDS = 60


@dataclass(frozen=True, slots=True)
class L1Access:
    """A running chain and an account on it."""

    url: str = field(repr=False)
    key: bytes = field(repr=False)
    """The account that deploys, deposits and relays."""
    listener: socket.socket
    """The socket of the provider, which is bound early because the nodes' settings name its port."""
    pid: int | None = None
    """The process group of anvil, if the devnet has started it."""
    provider_url: str = ""
    """The proxy through which the nodes and the relayer reach the chain."""
    port: int = 0
    """The preferred port of the proxy through which users reach anvil."""


@contextmanager
def open_l1(
    choice: str, key: bytes | None, state: Path | None, port: int, accounts: FundedAccounts
) -> Iterator[L1Access]:
    """Interpret the `--l1` option. anvil loads the file `state` if it exists, and saves it on exit."""
    with socket.create_server((HOST, 0)) as listener:
        provider_url = f"http://{HOST}:{listener.getsockname()[1]}"
        if choice != ANVIL:
            try:
                (url,) = resolve_urls(choice)
            except LocalError, ValueError:
                raise DevnetError(
                    f"--l1: expected `{ANVIL}`, or one http(s) URL, env:NAME or file:PATH", "usage"
                ) from None
            if key is None:
                raise DevnetError("--l1 URL needs --l1-key, the private key of an account with ether there", "usage")
            yield L1Access(url, key, listener, None, provider_url)
            return
        # anvil takes a mnemonic only on its command line, which everybody can read. It has the public one by default.
        impersonated = [] if accounts.mnemonic == MNEMONIC else list(accounts.keys)
        options = ["--accounts", str(accounts.count - len(impersonated)), "--balance", str(accounts.ether)]
        balances = {} if state and exists(state) else accounts.balances
        # The account is none of the funded ones, so the relayer never replaces a user's transaction.
        key = key or derive_key(max(ACCOUNT_COUNT, accounts.count))
        with run_l1_anvil([*options, *(["--state", str(state)] if state else [])]) as anvil:
            balances |= {get_address(key): 2 * U64_MAX * WEI_PER_GWEI}
            trio.run(_prepare_accounts, anvil.url, balances, impersonated)
            yield L1Access(anvil.url, key, listener, anvil.pid, provider_url, port)


async def _prepare_accounts(url: str, balances: Mapping[bytes, int], impersonated: Sequence[bytes]) -> None:
    async with L1Client(url) as l1:
        for address, wei in balances.items():
            await l1.call("anvil_setBalance", [address, hex(wei)])
        for address in impersonated:
            await l1.call("anvil_impersonateAccount", [address])


async def settle_devnet(
    network: NetworkSpec, access: L1Access, freeze_delay_seconds: int | None, accounts: FundedAccounts
) -> NetworkSpec:
    """Deploy the contract, and deposit for each user on every bridged rollup. Call `check_settlement` first."""
    validators = network.genesis.get_committee(0).validators
    delay = freeze_delay_seconds or DEFAULT_FREEZE_DELAY_SECONDS
    async with L1Client(access.url) as l1:
        contract = await SettlementContract.deploy(l1, access.key, validators, delay)
        if access.pid is not None:
            genesis = network.genesis
        else:
            genesis = _lower_attested_balances(network.genesis, accounts)
        genesis = name_contract(genesis, contract.config, get_address(access.key), sum(accounts.balances.values()))
        network = replace(network, genesis=genesis)
        deposits = list(_list_backing_deposits(genesis))
        deposits += [
            (rollup, recipient, EXTERNAL_DEPOSIT_GWEI if access.pid is None else gwei)
            for rollup, recipient, gwei in _list_deposits(network, accounts)
        ]
        if sum(gwei for _, _, gwei in deposits) > U64_MAX:
            raise DevnetError("--balance: the L1 accepts 18 billion ether of deposits in all; choose less", "usage")
        # All deposits are sent before the first is awaited, so that they share a few L1 blocks.
        sent: list[Transaction] = []
        for deposit in deposits:
            transaction = await contract.prepare_deposit(access.key, *deposit)
            if sent:  # A server that lags would not count the pending ones.
                transaction = sign_transaction(structs.replace(transaction, nonce=sent[-1].nonce + 1), access.key)
            await broadcast(l1, transaction)
            sent.append(transaction)
        for transaction in sent:
            await wait_for_receipt(l1, [transaction])
    return network


def _lower_attested_balances(genesis: Genesis, accounts: FundedAccounts) -> Genesis:
    """Give the funded accounts of attested Ethereum rollups only what the devnet deposits on an existing chain."""
    if not any(rollup.is_embedded_evm for rollup in genesis.rollups):
        return genesis
    rollups = []
    for rollup in genesis.rollups:
        state = dict(rollup.state)
        if rollup.has_vault and sum_balances(rollup.state) <= sum(accounts.balances.values()):
            for address in accounts.balances:
                state.update(list_account_entries(address, EXTERNAL_DEPOSIT_GWEI * WEI_PER_GWEI))
        rollups.append(structs.replace(rollup, state=tuple(sorted(state.items()))))
    return structs.replace(genesis, rollups=tuple(rollups))


def _list_backing_deposits(genesis: Genesis) -> Iterator[tuple[RollupId, bytes, int]]:
    """Yield the deposits for the vault that back the funded accounts of attested Ethereum rollups (A57)."""
    if (escrow := find_escrow_chain(genesis)) is not None:
        for rollup in list_backed_rollups(genesis):
            yield escrow.id, VAULT_ADDRESS, -(-read_initial_backing(escrow, rollup) // WEI_PER_GWEI)


def _list_deposits(network: NetworkSpec, accounts: FundedAccounts) -> Iterator[tuple[RollupId, bytes, int]]:
    """Yield the rollup, the recipient and the gwei of each deposit."""
    users = {account.address: ACCOUNT_BALANCE for account in network.accounts if account.name in USER_ACCOUNTS}
    for rollup in network.genesis.rollups:
        if rollup.takes_deposits and (rollup.has_evm_state or has_balances(rollup)):
            balances = accounts.balances if rollup.has_evm_state else users
            yield from ((rollup.id, address, wei // WEI_PER_GWEI) for address, wei in balances.items() if wei)


async def wait_for_funds(access: L1Access, genesis: Genesis, urls: Sequence[str], home: Path) -> None:
    """Wait until a node has credited the deposits on the devnet's own anvil. Another chain may take many minutes.

    Raises:
        DevnetError: It has taken too long. The message quotes the log of the node in `home`.
    """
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
    problem = f"{home.name} has not credited the deposits after {FUNDING_TIMEOUT_SECONDS} s"
    raise DevnetError(f"{problem}; {read_log_tail(home)}", "timeout")


async def relay(
    access: L1Access, genesis: Genesis, urls: Sequence[str], report: Callable[[Mapping[str, object]], object]
) -> None:
    """Post checkpoints until the contract is frozen."""
    assert genesis.l1 is not None
    async with L1Client(access.provider_url) as l1, Client(urls, genesis) as client:
        replace_seconds = DEFAULT_REPLACE_SECONDS if access.pid is None else ANVIL_REPLACE_SECONDS
        relayer = Relayer.for_client(SettlementContract(l1, genesis.l1), access.key, client, replace_seconds)
        try:
            await relayer.run(
                lambda event: report(describe_report(event)),
                EXTERNAL_POLL_SECONDS if access.pid is None else POLL_SECONDS,
            )
        except L1Error as error:
            report(describe_report(error))


def describe_l1(access: L1Access, config: L1Config, proxy_url: str | None) -> dict[str, object]:
    """Return the `l1` entry of the ready file. The provider stands for an existing chain, whose URL is secret."""
    urls = {"rpc": proxy_url or access.provider_url, "provider": access.provider_url}
    return {**urls, "chain_id": config.chain_id, "contract": to_hex(config.contract), "pid": access.pid}
