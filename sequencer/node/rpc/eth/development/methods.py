"""The table of the methods that only a development network serves, under the names of anvil and Hardhat."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any, TypeAlias

from msgspec import Struct

from sequencer.api import ethereum_controls as api
from sequencer.api.ethereum import AddressParams, TransactionParams
from sequencer.api.methods import NoParams
from sequencer.node.rpc.eth.chain import Chain
from sequencer.node.rpc.eth.development import wallet
from sequencer.node.rpc.eth.development.controls import Controls, get_metadata

_Method: TypeAlias = tuple[str, type[Struct], Callable[[Chain, Any], Awaitable[object]]]


def list_development_methods(controls: Controls, accounts: wallet.Wallet) -> list[_Method]:
    """Return the name, the parameter struct and the function of each method."""
    of_accounts: list[_Method] = [
        ("setBalance", api.NumberParams, controls.set_balance),
        ("setNonce", api.NumberParams, controls.set_nonce),
        ("setCode", api.CodeParams, controls.set_code),
        ("setStorageAt", api.SlotParams, controls.set_storage),
        ("impersonateAccount", AddressParams, accounts.impersonate),
        ("stopImpersonatingAccount", AddressParams, accounts.stop_impersonating),
        ("autoImpersonateAccount", api.SwitchParams, accounts.impersonate_all),
        ("mine", api.MineParams, controls.mine),
        ("getAutomine", NoParams, controls.get_automine),
        ("metadata", NoParams, get_metadata),
    ]
    of_chains: list[_Method] = [
        ("snapshot", NoParams, controls.take_snapshot),
        ("revert", api.SnapshotParams, controls.revert),
        ("increaseTime", api.TimeParams, controls.increase_time),
        ("setTime", api.TimeParams, controls.set_time),
        ("setNextBlockTimestamp", api.TimeParams, controls.set_next_timestamp),
        ("setAutomine", api.SwitchParams, controls.set_automine),
        ("setIntervalMining", api.TimeParams, controls.set_interval_mining),
    ]
    return [
        *[(prefix + name, params, run) for prefix in ("anvil_", "hardhat_") for name, params, run in of_accounts],
        *[(prefix + name, params, run) for prefix in ("anvil_", "evm_") for name, params, run in of_chains],
        ("evm_mine", api.EvmMineParams, controls.mine_at),
        ("evm_setAccountNonce", api.NumberParams, controls.set_nonce),
        ("eth_accounts", NoParams, accounts.list_accounts),
        ("eth_requestAccounts", NoParams, accounts.list_accounts),
        ("eth_sendTransaction", TransactionParams, accounts.send_transaction),
        ("eth_signTransaction", TransactionParams, accounts.sign_transaction),
        ("eth_sign", api.SignParams, accounts.sign_message),
        ("personal_sign", api.PersonalSignParams, accounts.sign_message),
        ("eth_signTypedData_v4", api.TypedDataParams, accounts.sign_typed_data),
    ]
