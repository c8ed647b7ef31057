"""The initial state of a generated network's EVM rollups, which resembles that of anvil."""

from __future__ import annotations

from dataclasses import dataclass

from sequencer.api.contracts import (
    CREATE2_DEPLOYER,
    CREATE2_DEPLOYER_CODE,
    GATEWAY_ADDRESS,
    MULTICALL_ADDRESS,
    TOKEN_BRIDGE_ADDRESS,
    load_contract,
)
from sequencer.api.mnemonic import ACCOUNT_COUNT, MNEMONIC, derive_accounts
from sequencer.protocol.errors import LocalError
from sequencer.protocol.ethereum.cross_chain import CALLS_ADDRESS, SWITCH_ADDRESS
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.mailbox import MAILBOX_ADDRESS
from sequencer.protocol.ethereum.state import list_account_entries
from sequencer.protocol.ethereum.transaction import get_address
from sequencer.protocol.results.claims import WITHDRAWALS_ADDRESS

WEI_PER_ETHER = 10**18
ACCOUNT_BALANCE = 10_000 * WEI_PER_ETHER
FAUCET_INDEX = ACCOUNT_COUNT - 1
LOAD_KEYS = tuple(keccak(f"sequencer load {number}".encode()) for number in range(9))
"""The private keys of `sequencer load` and the checker, which leave the nonces of a user's accounts alone."""
SAMPLE_KEY = keccak(b"sequencer sample")
"""The private key of the dashboard's sample bundles."""
SYSTEM_CONTRACTS = {
    MAILBOX_ADDRESS: "Mailbox",
    WITHDRAWALS_ADDRESS: "Withdrawals",
    CALLS_ADDRESS: "Calls",
    SWITCH_ADDRESS: "CallSwitch",
    GATEWAY_ADDRESS: "Gateway",
    TOKEN_BRIDGE_ADDRESS: "TokenBridge",
}


@dataclass(frozen=True, slots=True)
class FundedAccounts:
    """The options `--mnemonic`, `--accounts` and `--balance`. Raises `LocalError` if the mnemonic is invalid."""

    mnemonic: str = MNEMONIC
    count: int = ACCOUNT_COUNT
    ether: int = ACCOUNT_BALANCE // WEI_PER_ETHER

    def __post_init__(self) -> None:
        if self.mnemonic != MNEMONIC:
            from eth_account.hdaccount.mnemonic import Mnemonic  # The import is slow.

            if not (self.mnemonic.isascii() and Mnemonic().is_mnemonic_valid(self.mnemonic)):
                raise LocalError("--mnemonic: expected 12 to 24 English BIP-39 words with a valid checksum, in quotes")

    @property
    def keys(self) -> dict[bytes, bytes]:
        """The private keys by their addresses."""
        return derive_accounts(self.mnemonic, self.count)

    @property
    def balances(self) -> dict[bytes, int]:
        """The wei of each address. The test tools' are always included, and anvil's ten for the faucet and examples."""
        fixed = (*derive_accounts(), *map(get_address, (*LOAD_KEYS, SAMPLE_KEY)))
        return dict.fromkeys(fixed, ACCOUNT_BALANCE) | dict.fromkeys(self.keys, self.ether * WEI_PER_ETHER)

    def make_entries(self) -> dict[str, bytes]:
        """Return the balances as entries of a rollup's state."""
        return dict(entry for address, wei in self.balances.items() for entry in list_account_entries(address, wei))


def make_development_contracts() -> dict[str, bytes]:
    """Return the entries of the further contracts that a development genesis has."""
    return dict(list_account_entries(MULTICALL_ADDRESS, code=load_contract("Multicall").deployed_bytecode))


def make_evm_state(has_public_keys: bool = True) -> dict[str, bytes]:
    """Return the entries of the preinstalled contracts and, if requested, of the mnemonic's funded accounts."""
    state = dict(list_account_entries(CREATE2_DEPLOYER, code=CREATE2_DEPLOYER_CODE))
    for address, name in SYSTEM_CONTRACTS.items():
        state.update(list_account_entries(address, code=load_contract(name).deployed_bytecode))
    return state | FundedAccounts().make_entries() if has_public_keys else state
