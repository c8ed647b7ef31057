"""The funded accounts and initial rollup state of a generated genesis.

Every account gets a fee balance, and a balance of each asset on every rollup that supports transfers. Rollups that
support swaps also get funded pools.
"""

from collections.abc import Callable, Mapping, Sequence

from sequencer.api.results.state import DevAccount
from sequencer.node.genesis.evm_accounts import make_standard_contracts
from sequencer.node.genesis.rollups import RollupConfig
from sequencer.protocol.codec import convert
from sequencer.protocol.crypto.signatures import Ed25519Signer
from sequencer.protocol.items.assets import make_balance_key
from sequencer.protocol.items.bundle import validate_key
from sequencer.protocol.primitives import Address, StateValue, StoredValue
from sequencer.sdk.faucet import FAUCET_ACCOUNT
from sequencer.vm.builtin.amm import make_reserve_key, swap
from sequencer.vm.discovery import load_vm, report_plugin_errors

USER_ACCOUNTS = ("alice", "bob", "carol", "dave")
"""Accounts for interactive use and the examples."""
STAKE_SUFFIX = "-stake"
ASSETS = ("copper", "gold", "silver")
POOLS = (("gold", "silver"), ("copper", "silver"))

USER_FEE_BALANCE = 100_000_000_000
"""Enough to register a rollup with the most seats at the default deposit, and to fund its gateways."""
USER_BALANCE = 1_000_000
SERVICE_BALANCE = 1_000_000_000_000
"""The balance of an account from which a program sends, such as an executor's gateway."""
FAUCET_BALANCE = 10**16
POOL_RESERVE = 100_000_000
"""Initial amount of each asset in a pool."""


def make_accounts(services: Sequence[str], derive_seed: Callable[[str], bytes]) -> tuple[DevAccount, ...]:
    """Create the named accounts. `derive_seed` maps a label to a 32-byte private key seed."""
    names = (*USER_ACCOUNTS, *services, FAUCET_ACCOUNT)
    seeds = {name: derive_seed(f"account {name}") for name in names}
    return tuple(DevAccount(name, Ed25519Signer(seed).public_key, seed) for name, seed in seeds.items())


def make_stake_accounts(validators: Sequence[str], derive_seed: Callable[[str], bytes]) -> tuple[DevAccount, ...]:
    """Create the account NAME-stake for each validator or executor. It holds only fee units."""
    seeds = {f"{name}{STAKE_SUFFIX}": derive_seed(f"stake {name}") for name in validators}
    return tuple(DevAccount(name, Ed25519Signer(seed).public_key, seed) for name, seed in seeds.items())


def make_fee_balances(
    accounts: Sequence[DevAccount], unnamed: Sequence[Address] = (), stakers: Sequence[Address] = ()
) -> tuple[tuple[Address, int], ...]:
    """Return (address, fee balance) pairs, sorted as the genesis requires."""
    balances = dict.fromkeys(unnamed, SERVICE_BALANCE) | dict.fromkeys(stakers, USER_FEE_BALANCE)
    for account in accounts:
        balances[account.address] = _choose_balance(account, USER_FEE_BALANCE)
    return tuple(sorted(balances.items()))


def make_rollup_state(config: RollupConfig, accounts: Sequence[DevAccount]) -> Mapping[str, StateValue]:
    """Return a rollup's initial state. Raise `LocalError` if the VM is unknown."""
    if config.is_ethereum:
        return make_standard_contracts()
    definition = load_vm(config.vm)
    operations = definition.operations
    state: dict[str, StateValue] = {}
    if definition.describe().has_balances:
        state.update(_make_balances(accounts))
    if operations.get("swap") is swap:
        state.update(_make_pools())
    if definition.genesis is not None:
        with report_plugin_errors(config.vm):
            entries = definition.genesis({account.name: account.address for account in accounts})
            for key, value in entries.items():
                state[validate_key(key, f"genesis key {key!r}")] = value and convert(value, StoredValue, key)
    return state


def _choose_balance(account: DevAccount, for_users: int) -> int:
    if account.name == FAUCET_ACCOUNT:
        return FAUCET_BALANCE
    return for_users if account.name in USER_ACCOUNTS else SERVICE_BALANCE


def _make_balances(accounts: Sequence[DevAccount]) -> Mapping[str, int]:
    return {
        make_balance_key(asset, account.address): _choose_balance(account, USER_BALANCE)
        for account in accounts
        for asset in ASSETS
    }


def _make_pools() -> Mapping[str, int]:
    return {make_reserve_key(*pair): POOL_RESERVE for a, b in POOLS for pair in ((a, b), (b, a))}
