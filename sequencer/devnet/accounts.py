"""Say who exists at height 0 of a devnet and what they own.

Every account has a fee deposit, and on every rollup whose machine keeps balances an
amount of each asset; pools of an `amm` are funded. Keys are public by intention:
whoever runs a devnet can spend from all of them.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence

from sequencer.api.results import DevAccount
from sequencer.crypto.signatures import Ed25519Signer
from sequencer.execution.vm.builtin.amm import make_reserve_key
from sequencer.execution.vm.builtin.interpreter import get_operations
from sequencer.execution.vm.builtin.transfer import make_balance_key
from sequencer.types.primitives import Address, StateValue

USER_ACCOUNTS = ("alice", "bob", "carol", "dave")
"""Accounts for people and examples."""
LOAD_ACCOUNTS = 16
"""Accounts `load0`… for `sequencer load`, each with 16 channels."""
HOT_ACCOUNT = "hot"
"""The account that a share of the load's bundles draws on."""
ASSETS = ("copper", "gold", "silver")
POOLS = (("gold", "silver"), ("copper", "silver"))

USER_FEE_BALANCE = 1_000_000_000
"""Fee deposit: about a million transactions."""
USER_BALANCE = 1_000_000
LOAD_FEE_BALANCE = 1_000_000_000_000
LOAD_BALANCE = 1_000_000_000_000
POOL_RESERVE = 100_000_000
"""Of each asset in a pool."""


def make_accounts(derive_seed: Callable[[str], bytes]) -> tuple[DevAccount, ...]:
    """Return all accounts of a devnet; `derive_seed` gives 32 bytes for a label."""
    names = (*USER_ACCOUNTS, HOT_ACCOUNT, *(f"load{number}" for number in range(LOAD_ACCOUNTS)))
    seeds = {name: derive_seed(f"account {name}") for name in names}
    return tuple(DevAccount(name, Ed25519Signer(seed).public_key, seed) for name, seed in seeds.items())


def make_fee_balances(accounts: Sequence[DevAccount]) -> tuple[tuple[Address, int], ...]:
    """Return the fee deposits, ascending by address as the genesis wants them."""
    return tuple(
        sorted(
            (account.address, USER_FEE_BALANCE if is_user_account(account) else LOAD_FEE_BALANCE)
            for account in accounts
        )
    )


def make_rollup_state(machine: str, accounts: Sequence[DevAccount]) -> tuple[tuple[str, StateValue], ...]:
    """Return a rollup's initial state, ascending by key; raises `LocalError` for an unknown machine."""
    operations = get_operations(machine)
    state: dict[str, StateValue] = {}
    if "transfer" in operations:
        state.update(_make_balances(accounts))
    if "swap" in operations:
        state.update(_make_pools())
    return tuple(sorted(state.items()))


def is_user_account(account: DevAccount) -> bool:
    """Tell whether the account is meant for people, not for load."""
    return account.name in USER_ACCOUNTS


def _make_balances(accounts: Sequence[DevAccount]) -> Mapping[str, int]:
    return {
        make_balance_key(asset, account.address): USER_BALANCE if is_user_account(account) else LOAD_BALANCE
        for account in accounts
        for asset in ASSETS
    }


def _make_pools() -> Mapping[str, int]:
    return {make_reserve_key(*pair): POOL_RESERVE for a, b in POOLS for pair in ((a, b), (b, a))}
