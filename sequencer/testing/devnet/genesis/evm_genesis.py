"""The initial state of a generated network's EVM rollups, which resembles that of anvil."""

from __future__ import annotations

from sequencer.api.contracts import (
    CREATE2_DEPLOYER,
    CREATE2_DEPLOYER_CODE,
    GATEWAY_ADDRESS,
    MULTICALL_ADDRESS,
    TOKEN_BRIDGE_ADDRESS,
    load_contract,
)
from sequencer.api.mnemonic import ACCOUNT_COUNT, derive_key
from sequencer.protocol.ethereum.cross_chain import CALLS_ADDRESS, SWITCH_ADDRESS
from sequencer.protocol.ethereum.mailbox import MAILBOX_ADDRESS
from sequencer.protocol.ethereum.state import list_account_entries
from sequencer.protocol.ethereum.transaction import get_address
from sequencer.protocol.results.claims import WITHDRAWALS_ADDRESS

ACCOUNT_BALANCE = 10_000 * 10**18
FAUCET_INDEX = ACCOUNT_COUNT - 1
SYSTEM_CONTRACTS = {
    MAILBOX_ADDRESS: "Mailbox",
    WITHDRAWALS_ADDRESS: "Withdrawals",
    CALLS_ADDRESS: "Calls",
    SWITCH_ADDRESS: "CallSwitch",
    GATEWAY_ADDRESS: "Gateway",
    TOKEN_BRIDGE_ADDRESS: "TokenBridge",
}


def make_development_contracts() -> dict[str, bytes]:
    """Return the entries of the further contracts that a development genesis has."""
    return dict(list_account_entries(MULTICALL_ADDRESS, code=load_contract("Multicall").deployed_bytecode))


def make_evm_state(has_public_keys: bool = True) -> dict[str, bytes]:
    """Return the entries of the preinstalled contracts and, if requested, of the mnemonic's funded accounts."""
    state = dict(list_account_entries(CREATE2_DEPLOYER, code=CREATE2_DEPLOYER_CODE))
    for address, name in SYSTEM_CONTRACTS.items():
        state.update(list_account_entries(address, code=load_contract(name).deployed_bytecode))
    for index in range(ACCOUNT_COUNT if has_public_keys else 0):
        state.update(list_account_entries(get_address(derive_key(index)), ACCOUNT_BALANCE))
    return state
